//! A relay renews a lease only with the acknowledgement of a heartbeat that it sent after the request
//! arrived, and that names the session. Its lists of partitions reflect the position in that
//! acknowledgement, and all that the client says it has seen, or else that any client had seen (rule R58).
//! The lease in a response to wishes ends no later than that heartbeat's (rule R87).
//!
//! `leases` and `grants` check the consequences, which need a coincidence of several more faults.

use std::collections::BTreeMap;

use folkmoot_proto::client::ControlReply;
use folkmoot_proto::partition::{Assignment, MovePhase, PartitionId, Replica};
use folkmoot_proto::{SessionId, Tick, Zxid};
use folkmoot_relay::{
    Ask, Call, CallId, Duty, Holding, Member, Partition, Renewal, Response, Synced, Terms,
};

use super::maps;
use crate::http::Answer;
use crate::oracle::Oracle;
use crate::violation::{Checked, Violation, violation};

/// The heartbeats of one relay.
#[derive(Debug, Default)]
pub(crate) struct Renewals {
    /// The number of the last heartbeat that the relay has sent.
    sequence: u64,
    requests: BTreeMap<CallId, Requested>,
    /// The times at which the heartbeats were sent, by their numbers.
    sent: BTreeMap<u64, Tick>,
    /// For each session, the latest of these times among the accepted heartbeats.
    accepted: BTreeMap<SessionId, Tick>,
}

#[derive(Debug)]
struct Requested {
    session: SessionId,
    arrived: Tick,
    /// The last heartbeat that is too old for this request.
    after: u64,
    /// The newest transaction that a client had seen.
    floor: Zxid,
    /// The positions in the acknowledgements of later ones.
    positions: Vec<Option<Zxid>>,
}

impl Renewals {
    pub(crate) fn requested(&mut self, now: Tick, id: CallId, call: &Call, floor: Zxid) {
        let (key, seen) = match call {
            Call::Session(key, Ask::Heartbeat(interests)) => (key, interests.seen),
            Call::Session(key, Ask::Sync(wishes)) => (key, wishes.seen),
            _ => return,
        };
        let requested = Requested {
            session: key.id,
            arrived: now,
            after: self.sequence,
            floor: seen.unwrap_or(floor),
            positions: Vec::new(),
        };
        self.requests.insert(id, requested);
    }

    pub(crate) fn abandoned(&mut self, id: CallId) {
        self.requests.remove(&id);
    }

    pub(crate) fn sent(&mut self, now: Tick, sequence: u64) {
        self.sequence = sequence;
        self.sent.insert(sequence, now);
    }

    pub(crate) fn received(&mut self, reply: &ControlReply) {
        let ControlReply::HeartbeatAck { sequence, sessions } = reply else {
            return;
        };
        for request in self.requests.values_mut().filter(|of| of.after < *sequence) {
            let named = sessions.iter().filter(|(id, _)| *id == request.session);
            request.positions.extend(named.map(|(_, at)| *at));
        }
        let Some(sent) = self.sent.remove(sequence) else {
            return;
        };
        for (session, _) in sessions {
            let latest = self.accepted.entry(*session).or_insert(sent);
            *latest = sent.max(*latest);
        }
    }

    /// Checks a response. If it has differences of partitions, returns the position that the client's list must
    /// then reflect.
    pub(crate) fn responded(
        &mut self,
        oracle: &Oracle,
        id: CallId,
        answer: &Answer,
    ) -> Result<Option<Zxid>, Violation> {
        match (self.requests.remove(&id), answer) {
            (Some(request), Ok(Response::Synced(synced))) => {
                let accepted = self.accepted.get(&request.session).copied();
                request.synced(oracle, accepted, synced)
            }
            (Some(request), Ok(Response::Renewed(renewal))) => {
                request.renewed(oracle, renewal).map(|()| None)
            }
            _ => Ok(None),
        }
    }
}

impl Requested {
    fn synced(
        &self,
        oracle: &Oracle,
        accepted: Option<Tick>,
        synced: &Synced,
    ) -> Result<Option<Zxid>, Violation> {
        let life = oracle.sessions.get(&self.session);
        let latest_end = life
            .zip(accepted)
            .map(|(life, sent)| sent.plus_millis(Terms::for_timeout(life.timeout_ms).lease_ms));
        let lease_ms = synced.terms.lease_ms;
        let is_covered =
            !self.positions.is_empty() && Some(self.arrived.plus_millis(lease_ms)) <= latest_end;
        let has_list = synced.wishes.iter().any(|it| it.partitions.is_some());
        let position = self.positions.iter().flatten().min().copied();
        if (lease_ms > 0 && !is_covered) || (has_list && position.is_none()) {
            return Err(violation!(
                "renewals",
                "the acknowledgements for {self:?} do not justify {synced:?}"
            ));
        }
        Ok(position.filter(|_| has_list))
    }

    fn renewed(&self, oracle: &Oracle, renewal: &Renewal) -> Checked {
        let position = self.positions.iter().flatten().min();
        let is_current = |(member, holding): &(Member, Holding)| match holding {
            Holding::Listed {
                incarnation,
                partitions,
                idle,
                ..
            } => position.is_some_and(|at| {
                let at = self.floor.max(*at);
                // A replica that the kernel has queued is listed as one to prepare (rule R88).
                let is_kept = |id: &PartitionId| {
                    idle.iter().any(|it| it.0 == *id)
                        || (is_queued(oracle, *id, &member.id)
                            && partitions.iter().any(|it| it.id == *id))
                };
                reflects(oracle, at, *incarnation, partitions)
                    && inherited(oracle, at, &member.id, *incarnation)
                        .iter()
                        .all(is_kept)
            }),
            _ => true,
        };
        if !self.positions.is_empty() && renewal.members.iter().all(is_current) {
            return Ok(());
        }
        Err(violation!(
            "renewals",
            "the acknowledgements for {self:?} do not justify {renewal:?}"
        ))
    }
}

/// Returns the replicas that have carried a former incarnation of a member from `position` until now. The member
/// deletes their data if its list lacks them.
fn inherited(oracle: &Oracle, position: Zxid, id: &str, incarnation: Zxid) -> Vec<PartitionId> {
    let is_former =
        |it: &Replica| it.incarnation < incarnation && oracle.maps.name(it.member) == Some(id);
    let has_former = |it: &Assignment| it.replicas.iter().any(is_former);
    let mut then = oracle.maps.at(position);
    then.retain(|id, it| has_former(it) && oracle.maps.now.get(id).is_some_and(has_former));
    then.into_keys().collect()
}

/// Returns whether a member's replica now belongs to none of its incarnations.
fn is_queued(oracle: &Oracle, partition: PartitionId, id: &str) -> bool {
    let assignment = oracle.maps.now.get(&partition);
    let mut replicas = assignment.into_iter().flat_map(|it| &it.replicas);
    replicas
        .any(|it| it.incarnation == Replica::UNASSIGNED && oracle.maps.name(it.member) == Some(id))
}

/// Returns whether a list extends nothing that was revoked by `position`, and lacks nothing that the
/// member has owned since then.
fn reflects(oracle: &Oracle, position: Zxid, incarnation: Zxid, listed: &[Partition]) -> bool {
    let then = oracle.maps.at(position);
    let is_kept = |of: &Assignment, token| {
        let phase = of.movement.as_ref().map(|movement| movement.phase);
        of.owner.is_some_and(|owner| owner.token == token) && phase != Some(MovePhase::Revoking)
    };
    let may_extend = |partition: &Partition| match partition.duty {
        Duty::Own { token } if token <= position => {
            then.get(&partition.id).is_some_and(|of| is_kept(of, token))
        }
        _ => true,
    };
    let mut owned = then.iter().filter(|(partition, of)| {
        let owner = of.owner.filter(|owner| owner.incarnation == incarnation);
        owner.is_some_and(|owner| maps::owns(oracle, **partition) == Some(owner.token))
    });
    listed.iter().all(may_extend) && owned.all(|(id, _)| listed.iter().any(|of| of.id == *id))
}
