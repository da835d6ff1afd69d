//! The driver of a map's members: they join, stop, and report their part of each move.
//!
//! The core's tests, the scenarios and the trials share it. Each of them chooses which of the due
//! reports its members send, and when. The simulator's invariants must not use it, so that they stay
//! independent.

use core::ops::{Deref, DerefMut};
use std::collections::BTreeMap;

use folkmoot_proto::client::Operation;
use folkmoot_proto::group::{GroupOperation, MemberSpec};
use folkmoot_proto::limits::MAP_NAMED_MAX;
use folkmoot_proto::partition::{
    Assignment, MapOperation, MemberIndex, MovePhase, PartitionId, PartitionReport,
};

use crate::state::{State, View};

/// The process of a member, with its session.
pub trait Process {
    /// The servers that it calls.
    type Kernel;
    type Reply;

    /// Returns the leader's state.
    fn state(kernel: &Self::Kernel) -> &State;

    /// Executes a request in the session.
    fn call(&mut self, kernel: &mut Self::Kernel, operation: Operation) -> Self::Reply;
}

/// A report that a move waits for, and the member that must send it.
pub type Due = (MemberIndex, PartitionReport);

/// The running processes of a group, by the names of their members.
///
/// A test can remove or replace one directly, as if it had paused. A request of a member without a
/// process is not sent, and returns `None`.
pub struct Members<P> {
    group: String,
    processes: BTreeMap<String, P>,
}

impl<P: Process> Members<P> {
    #[must_use]
    pub fn new(group: &str) -> Self {
        Self {
            group: group.to_owned(),
            processes: BTreeMap::new(),
        }
    }

    /// Adds a process, which joins the group without a predecessor.
    pub fn join(
        &mut self,
        kernel: &mut P::Kernel,
        name: &str,
        mut process: P,
        spec: MemberSpec,
    ) -> P::Reply {
        let predecessor = None;
        let join = self.write(name, GroupOperation::Join { spec, predecessor });
        let reply = process.call(kernel, join);
        self.processes.insert(name.to_owned(), process);
        reply
    }

    /// Removes a process, and closes its session. The member does not leave the group.
    pub fn stop(&mut self, kernel: &mut P::Kernel, name: &str) -> Option<P::Reply> {
        let mut process = self.processes.remove(name)?;
        Some(process.call(kernel, Operation::CloseSession))
    }

    pub fn call(
        &mut self,
        kernel: &mut P::Kernel,
        name: &str,
        operation: Operation,
    ) -> Option<P::Reply> {
        Some(self.processes.get_mut(name)?.call(kernel, operation))
    }

    /// Executes a member's request about itself.
    pub fn act(
        &mut self,
        kernel: &mut P::Kernel,
        name: &str,
        operation: GroupOperation,
    ) -> Option<P::Reply> {
        self.call(kernel, name, self.write(name, operation))
    }

    fn write(&self, name: &str, operation: GroupOperation) -> Operation {
        Operation::Group {
            group: self.group.clone(),
            member: name.to_owned(),
            operation,
        }
    }

    /// Sends a member's reports in one request.
    pub fn report(
        &mut self,
        kernel: &mut P::Kernel,
        name: &str,
        reports: Vec<PartitionReport>,
    ) -> Option<P::Reply> {
        let (group, member) = (self.group.clone(), name.to_owned());
        let operation = MapOperation::Report { member, reports };
        self.call(kernel, name, Operation::Map { group, operation })
    }

    /// Sends reports in as few requests as possible, in the order of the members' numbers.
    pub fn report_all(&mut self, kernel: &mut P::Kernel, due: Vec<Due>) -> Vec<P::Reply> {
        let mut by_member: BTreeMap<MemberIndex, Vec<PartitionReport>> = BTreeMap::new();
        for (member, report) in due {
            by_member.entry(member).or_default().push(report);
        }
        let mut replies = Vec::new();
        for (member, reports) in by_member {
            let name = self.name(kernel, member).unwrap_or_default();
            for chunk in reports.chunks(MAP_NAMED_MAX) {
                replies.extend(self.report(kernel, &name, chunk.to_vec()));
            }
        }
        replies
    }

    /// Returns the partitions that have a move in progress.
    #[must_use]
    pub fn moving(&self, kernel: &P::Kernel) -> Vec<PartitionId> {
        let state = P::state(kernel);
        let map = state.map_of(&self.group);
        map.map(|(map, _)| state.moving(map)).unwrap_or_default()
    }

    #[must_use]
    pub fn name(&self, kernel: &P::Kernel, member: MemberIndex) -> Option<String> {
        let (_, record) = P::state(kernel).map_of(&self.group)?;
        record.members.get(member.0 as usize).cloned()
    }

    /// Returns the name of the owner, if the promoted incarnation is alive (rule R33).
    #[must_use]
    pub fn owner(&self, kernel: &P::Kernel, assignment: &Assignment) -> Option<String> {
        let owner = assignment.owner?;
        let name = self.name(kernel, owner.member)?;
        let live = P::state(kernel).incarnation(&self.group, &name)?;
        (live == owner.incarnation).then_some(name)
    }
}

impl<P> Deref for Members<P> {
    type Target = BTreeMap<String, P>;

    fn deref(&self) -> &Self::Target {
        &self.processes
    }
}

impl<P> DerefMut for Members<P> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.processes
    }
}

/// Returns all reports that the move of a partition waits for. The release comes last.
#[must_use]
pub fn due_reports(partition: PartitionId, assignment: &Assignment) -> Vec<Due> {
    let mut due = due_readiness(partition, assignment);
    due.extend(due_release(partition, assignment));
    due
}

/// Returns the reports of the replicas that are not ready, if the partition moves.
#[must_use]
pub fn due_readiness(partition: PartitionId, assignment: &Assignment) -> Vec<Due> {
    let Some(moving) = &assignment.movement else {
        return Vec::new();
    };
    let ready = PartitionReport::Ready {
        partition,
        movement: moving.id,
    };
    let unready = assignment.replicas.iter().filter(|it| !it.is_ready());
    unready.map(|replica| (replica.member, ready)).collect()
}

/// Returns the owner's report, if a move revokes the partition.
#[must_use]
pub fn due_release(partition: PartitionId, assignment: &Assignment) -> Option<Due> {
    let (moving, owner) = (assignment.movement.as_ref()?, assignment.owner?);
    let released = PartitionReport::Released {
        partition,
        movement: moving.id,
        token: owner.token,
    };
    (moving.phase == MovePhase::Revoking).then_some((owner.member, released))
}
