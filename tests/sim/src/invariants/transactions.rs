//! Passes each committed transaction through the invariants, and applies it to the oracle.

use folkmoot_proto::WallTime;
use folkmoot_proto::batch::{Batch, Txn};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::session::REVOCATIONS;
use xxhash_rust::xxh3::xxh3_64;

use super::*;
use crate::oracle::TxnPosition;

/// The circumstances under which a leader has executed a batch. The log does not have them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Proposal {
    /// The limit of the state's size.
    pub(crate) limit: u64,
    /// The latest time that the leader's wall clock has shown since its overlay was empty.
    pub(crate) wall: WallTime,
    /// The feature level when its overlay was last empty.
    pub(crate) level: u32,
}

impl Checks {
    pub(crate) fn proposed(&mut self, payload: &[u8], proposal: Proposal) {
        self.proposals.insert(xxh3_64(payload), proposal);
    }

    /// Records the size of a server's applied state.
    pub(crate) fn measured(&mut self, zxid: Zxid, bytes: u64) {
        self.size = self.size.max((zxid, bytes));
    }

    /// Checks a newly committed batch, and applies it to the oracle.
    pub(super) fn learn(&mut self, entry: &Entry) -> Checked {
        let batch = Batch::decode(&entry.payload).map_err(|error| {
            violation!("chain", "entry {} cannot be decoded: {error}", entry.index)
        })?;
        let proposal = self.proposals.remove(&xxh3_64(&entry.payload));
        let proposal = proposal
            .ok_or_else(|| violation!("chain", "no leader has proposed entry {}", entry.index))?;
        let first = batch.txns.first().and_then(|txn| txn.origin.as_ref());
        let accepted = first.filter(|origin| origin.reply.is_ok());
        let request = accepted.and_then(|from| self.requests.get(&(from.session, from.request)));
        chain::check(
            &self.oracle,
            entry,
            &batch,
            request.and_then(chain::floor_of),
        )?;
        if batch.first_zxid > batch.base_zxid.next() {
            self.events.push(Event::ZxidJumped);
        }
        self.oracle.begin_batch(&batch);
        let mut zxid = batch.first_zxid;
        for txn in batch.txns {
            self.learn_txn(
                TxnPosition {
                    zxid,
                    term: entry.term,
                },
                proposal,
                txn,
            )?;
            zxid = zxid.next();
        }
        Ok(())
    }

    fn learn_txn(&mut self, place: TxnPosition, proposal: Proposal, mut txn: Txn) -> Checked {
        let zxid = place.zxid;
        // These change nothing.
        txn.effects.retain(|effect| {
            !matches!(
                effect,
                Effect::Intent { .. }
                    | Effect::Announce { .. }
                    | Effect::ExplainExpiry { .. }
                    | Effect::ExplainRefusal { .. }
                    | Effect::ExplainMoves { .. }
            )
        });
        if let Some(audit) = &mut self.audit {
            audit.logged(&self.oracle, zxid, &txn);
        }
        exactly_once::logged(&self.oracle, zxid, &txn)?;
        waits::logged(&self.oracle, zxid, &txn)?;
        let origin = txn.origin.as_ref();
        if let Some(origin) = origin {
            let key = (origin.session, origin.request);
            if let Some(step) = self.steps.executed(key, &origin.reply) {
                self.requests.entry(key).or_insert(step);
            }
        }
        let request = origin.and_then(|from| self.requests.get(&(from.session, from.request)));
        self.events
            .extend(access::writes::check(&self.oracle, zxid, &txn, request)?);
        self.events
            .extend(quotas::check(&self.oracle, zxid, &txn, request)?);
        if let Some(request) = request {
            self.events
                .extend(self.keys.answered(&self.oracle, &txn, request)?);
            truthful::check(&self.oracle, zxid, &txn, request)?;
            plugins::check(&self.oracle, zxid, &txn, request)?;
            let named = components::check(&self.oracle, zxid, &txn, request)?;
            self.events.extend(named);
            let size = (self.size.0 == self.oracle.zxid).then_some(self.size.1);
            memory::check(&self.oracle, (proposal.limit, size), zxid, &txn, request)?;
        }
        self.events
            .extend(endings::check(&self.oracle, zxid, &txn)?);
        let ended = self
            .lives
            .check(&self.oracle, (zxid, proposal.wall), &txn)?;
        self.events.extend(ended);
        let locked = self.reentry.check(&self.oracle, zxid, &txn, request)?;
        self.events.extend(locked);
        queues::check(&self.oracle, zxid, &txn, request)?;
        let at = (zxid, self.oracle.log_time);
        self.events.extend(self.barriers.check(at, &txn, request)?);
        self.events.extend(self.latches.check(at, &txn, request)?);
        let awaited = self.rate_limits.check(at, &txn, request)?;
        self.events.extend(awaited);
        let shadow = shadows::check(zxid, &txn, |ticket| {
            let wait = self.oracle.waits.get(&ticket)?;
            self.requests.get(&(wait.session, wait.request))
        })?;
        self.events.extend(shadow);
        let events = maps::logged(&self.oracle, zxid, &txn, request)?;
        self.events.extend(events);
        let executed = (zxid, proposal.level);
        let events = (self.replicas).logged(&self.oracle, executed, &txn, request)?;
        self.events.extend(events);
        self.events
            .extend(retention::check(&self.oracle, zxid, &txn)?);
        // An end in steps is checked at its first step.
        let ending = |id: &SessionId| self.oracle.sessions.get(id).and_then(|life| life.ending);
        let mut expired = leases::expired(&txn, request);
        expired.retain(|session| ending(session).is_none());
        if let Some(request) = request.filter(|_| origin.is_some_and(|it| it.reply.is_ok())) {
            self.data.requested(&self.oracle, zxid, &txn, request);
        }
        let expected = request.map(|request| conditional::check(&self.oracle, zxid, &txn, request));
        let expected = expected.transpose()?.unwrap_or_default();
        self.oracle.apply(place, &txn)?;
        expected.check_applied(&self.oracle)?;
        self.events.extend(expected.event);
        self.keys.applied(&self.oracle, &txn)?;
        self.events
            .extend(self.data.applied(&self.oracle, &txn, proposal.level)?);
        self.events.extend(self.ranges.applied(&self.oracle, &txn)?);
        if let Some((origin, request)) = origin.zip(request) {
            written::check(&self.oracle, zxid, &txn, request)?;
            self.reached.written(&request.operation, &origin.reply);
        }
        for completion in &txn.completions {
            if let Some(request) = self.requests.get(&(completion.session, completion.request)) {
                self.reached.written(&request.operation, &completion.reply);
            }
        }
        let completed = txn.completions.iter().map(|completion| &completion.reply);
        let replies = completed.chain(origin.map(|origin| &origin.reply));
        for refusal in replies.filter_map(|reply| reply.as_ref().err()) {
            self.reached.refused(refusal);
        }
        ephemerals::check(&self.oracle, zxid, &txn)?;
        waits::closed(&self.oracle, zxid, &txn)?;
        let is_revoked = |effect: &Effect| matches!(effect, Effect::DeleteNode { path, .. } if path.starts_with(REVOCATIONS));
        if !expired.is_empty() && txn.effects.iter().any(is_revoked) {
            self.events.push(Event::RevokedSessionExpired);
        }
        self.expiries
            .extend(expired.into_iter().map(|session| (zxid, session)));
        Ok(())
    }
}
