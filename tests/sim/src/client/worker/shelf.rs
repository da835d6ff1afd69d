//! The data of a member by key, as a program keeps it that follows the library's events. A member must
//! have the data of each key that it serves or follows (rules R39, R40, R66).

use folkmoot_client_core::{OwnerEvent, SharedTable};
use folkmoot_proto::partition::{PartitionId, PartitionKey, key_hash};
use folkmoot_proto::{Tick, Zxid};

use crate::ctx::Ctx;
use crate::dice::Dice;
use crate::hashes::{ByHash, hashes};
use crate::oracle::Oracle;
use crate::seen::Event;
use crate::violation::{Checked, violation};

/// The time for which one key is the hottest, in microseconds.
const HOT_MICROS: u64 = 20_000_000;

#[derive(Debug, Default)]
pub(crate) struct Shelf(ByHash<bool>);

impl Shelf {
    pub(crate) fn prepare(&mut self, oracle: &Oracle, partition: PartitionId) {
        if let Some(hashes) = oracle.maps.hashes(partition) {
            self.0.spans(hashes).for_each(|(_, has)| *has = true);
        }
    }

    pub(super) fn handle(
        &mut self,
        ctx: &mut Ctx,
        incarnation: Zxid,
        event: &OwnerEvent,
    ) -> Checked {
        let oracle = &ctx.checks.oracle;
        match event {
            OwnerEvent::Assign(grant) => {
                self.check(oracle, incarnation, grant.partition, &grant.key)?
            }
            OwnerEvent::Follow { partition, key } => {
                self.check(oracle, incarnation, *partition, key)?
            }
            OwnerEvent::Dropped { key, .. } => self.free(key, &[]),
            OwnerEvent::Split { key, parts, .. } => self.free(key, parts),
            OwnerEvent::Merged { key, whole, .. } => {
                ctx.seen.count(Event::ReplicaMerged);
                self.free(key, std::slice::from_ref(whole));
            }
            _ => {}
        }
        Ok(())
    }

    /// Deletes the data of a former range, except that of its successors on this member.
    fn free(&mut self, former: &PartitionKey, successors: &[(PartitionId, PartitionKey)]) {
        let Some(former) = hashes(former) else {
            return;
        };
        let mut kept = ByHash::<bool>::default();
        for successor in successors.iter().filter_map(|(_, key)| hashes(key)) {
            kept.spans(successor).for_each(|(_, it)| *it = true);
        }
        let mut last = *former.end();
        let spans = Vec::from_iter(kept.spans(former));
        for (first, is_kept) in spans.into_iter().rev() {
            self.0
                .spans(*first..=last)
                .for_each(|(_, has)| *has &= *is_kept);
            last = first.saturating_sub(1);
        }
    }

    fn check(
        &mut self,
        oracle: &Oracle,
        incarnation: Zxid,
        partition: PartitionId,
        key: &PartitionKey,
    ) -> Checked {
        let logged = oracle.maps.hashes(partition);
        if logged != hashes(key) {
            return Err(violation!(
                "keys",
                "a member has {key:?} as partition {partition}, but the log has {logged:?}"
            ));
        }
        let logged = logged.filter(|_| oracle.maps.needs_reports_since(incarnation));
        if let Some(logged) = logged
            && let Some((hash, _)) = self.0.spans(logged).find(|(_, has)| !**has)
        {
            return Err(violation!(
                "keys",
                "incarnation {incarnation} is ready for partition {partition} without the data of hash {hash:x}"
            ));
        }
        Ok(())
    }
}

/// Serves a few requests of a skewed load. The library must find the one grant that contains each key.
pub(super) fn serve(ctx: &Ctx, dice: &mut Dice, table: &SharedTable, tick: Tick) -> Checked {
    let table = table.read();
    for keys in [1, 8, 1_000] {
        let key = (ctx.now.0 / HOT_MICROS * 8 + dice.below(keys)).to_le_bytes();
        let (hash, found) = (key_hash(&key), table.owned_key(&key, tick));
        let grants = table.grants(tick);
        let grants = Vec::from_iter(
            grants.filter(|it| hashes(&it.key).is_some_and(|it| it.contains(&hash))),
        );
        if grants != found.as_slice() {
            return Err(violation!(
                "keys",
                "a member finds {found:?} for hash {hash:x}, but owns {grants:?}"
            ));
        }
        table.record_key(&key, 20, tick);
    }
    Ok(())
}
