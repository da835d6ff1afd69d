//! A member whose list of partitions is built from differences.

use std::collections::BTreeMap;

use folkmoot_proto::group::{MemberSpec, live_path};
use folkmoot_proto::partition::PartitionId;
use folkmoot_proto::{RequestId, Zxid};
use folkmoot_relay::{
    Difference, Duty, Holding, Leases, Member, Membership, News, Partition, SessionKey, Subject,
    WishState,
};

use super::wish_list::WishList;
use crate::ctx::Ctx;
use crate::dice::Dice;
use crate::http::program::Program;
use crate::invariants::wishes;
use crate::seen::Event;
use crate::violation::{Checked, Violation, violation};

/// The wish for a membership that the program still wants. Former ones can still be leaving.
#[derive(Debug)]
struct Wanted {
    id: u64,
    /// Its versions, in ascending order.
    versions: Vec<RequestId>,
    incarnation: Option<Zxid>,
    /// An idle replica has no task.
    list: BTreeMap<PartitionId, Option<Partition>>,
    /// Whether the session cannot follow the map.
    is_refused: bool,
}

#[derive(Debug, Default)]
pub(super) struct Joiner {
    wanted: Option<Wanted>,
    /// Whether the last join was refused, because a live session has the name.
    was_refused: bool,
}

impl Joiner {
    /// Joins or leaves, now and then.
    pub(super) fn work(
        &mut self,
        ctx: &Ctx,
        dice: &mut Dice,
        program: &mut Program,
        leases: &mut Leases,
        list: &mut WishList,
    ) {
        if program.is_quiet {
            return;
        }
        if self.wanted.is_some() && dice.chance(4) {
            self.leave(program, leases, list);
        }
        if self.wanted.is_none() && dice.chance(200) {
            let member = program.member().clone();
            let takes_over = self.was_refused && dice.chance(200);
            let secret = ctx.secrets.get(&member.id).copied();
            let id = list.add(Subject::Member(Membership {
                spec: MemberSpec::at(member.id.clone()),
                member,
                predecessor: secret.filter(|_| takes_over),
                with_partitions: true,
                with_followers: true,
            }));
            self.wanted = Some(Wanted {
                id,
                versions: Vec::new(),
                incarnation: None,
                list: BTreeMap::new(),
                is_refused: false,
            });
        }
    }

    pub(super) fn leave(
        &mut self,
        program: &mut Program,
        leases: &mut Leases,
        list: &mut WishList,
    ) {
        let Some(wanted) = self.wanted.take() else {
            return;
        };
        if let Some(incarnation) = wanted.incarnation {
            leases.leave(program.member(), incarnation);
        }
        program.replace_duties(Vec::new());
        list.give_up(wanted.id);
    }

    /// Returns the number of partitions whose leases the responses must extend.
    pub(super) fn owned(&self) -> usize {
        let following = self.wanted.iter().filter(|it| !it.is_refused);
        let partitions = following.flat_map(|it| it.list.values().flatten());
        partitions
            .filter(|it| matches!(it.duty, Duty::Own { .. }))
            .count()
    }

    pub(super) fn has(&self, id: u64) -> bool {
        self.wanted.as_ref().is_some_and(|it| it.id == id)
    }

    /// Records a version, if the wish is the wanted membership.
    pub(super) fn numbered(&mut self, id: u64, version: RequestId) {
        if let Some(wanted) = self.wanted.as_mut().filter(|it| it.id == id) {
            wanted.versions.push(version);
        }
    }

    /// Checks and handles the news of the wanted membership. Returns its whole list, if the response extends it.
    /// That must show a state from `floor` to `seen`. After `Lost` and `Ended`, the caller must call [`Self::leave`].
    pub(super) fn apply(
        &mut self,
        ctx: &mut Ctx,
        (member, key): (&Member, SessionKey),
        news: &News,
        (floor, seen): (Zxid, Zxid),
    ) -> Result<Option<Holding>, Violation> {
        let Some(wanted) = &mut self.wanted else {
            return Ok(None);
        };
        wanted.incarnation = wanted.incarnation.or(news.incarnation);
        wanted.is_refused |= news.refusal.is_some();
        match (&news.result, news.state) {
            (_, WishState::Ended) => {
                wishes::check_join_refused(&ctx.checks.oracle, (key.id, &wanted.versions), news)?;
                self.was_refused = true;
                return Ok(None);
            }
            (_, WishState::Lost) => check_lost(ctx, member, wanted.incarnation)?,
            (Some((_, Ok(_))), _) => {
                self.was_refused = false;
                ctx.secrets.insert(member.id.clone(), key.secret);
            }
            _ => {}
        }
        let Some((difference, incarnation)) = news.partitions.as_ref().zip(wanted.incarnation)
        else {
            return Ok(None);
        };
        if !difference.is_complete && !difference.removed.is_empty() {
            ctx.seen.count(Event::SyncPartitionRemoved);
        }
        wanted.apply(difference);
        let duties = wanted.list.iter();
        let duties = duties.map(|(id, it)| (*id, it.as_ref().map(|it| it.duty)));
        let member = (member.id.as_str(), incarnation);
        wishes::check_list(&ctx.checks.oracle, member, &duties.collect(), floor..=seen)?;
        Ok(Some(Holding::Listed {
            incarnation,
            layout: difference.layout,
            partitions: wanted.list.values().flatten().cloned().collect(),
            idle: Vec::new(),
        }))
    }
}

impl Wanted {
    fn apply(&mut self, difference: &Difference) {
        self.is_refused = false;
        if difference.is_complete {
            self.list.clear();
        }
        for id in &difference.removed {
            self.list.remove(id);
        }
        let idle = difference.idle.iter().map(|(id, _)| (*id, None));
        let changed = difference.changed.iter();
        self.list
            .extend(changed.map(|it| (it.id, Some(it.clone()))).chain(idle));
    }
}

/// Checks that a lost membership has ended in the log.
fn check_lost(ctx: &Ctx, member: &Member, incarnation: Option<Zxid>) -> Checked {
    let path = format!("{}/{}", live_path(&member.group), member.id);
    let live = ctx.checks.oracle.tree.now(&path).map(|node| node.czxid);
    match live.is_some() && live == incarnation {
        true => Err(violation!("http_protocol", "{member:?} is not lost")),
        false => Ok(()),
    }
}
