//! The actions that a testbed leaves to the test: questions to policies, and reports of bugs.

use folkmoot_proto::{ServerId, SessionId};

use super::{Plugins, Testbed};
use crate::execution::{Bug, ExecutionAction};
use crate::policy::{PolicyAnswer, PolicyCall, PolicyCallId};

impl<P: Plugins> Testbed<P> {
    /// Takes the questions to policies, and drops the rest of [`Testbed::others`].
    pub fn questions(&mut self) -> Vec<(ServerId, PolicyCallId, PolicyCall)> {
        let question = |(at, action)| match action {
            ExecutionAction::AskPolicy { id, call } => Some((at, id, *call)),
            _ => None,
        };
        self.others.drain(..).filter_map(question).collect()
    }

    /// Passes a policy's answer to a server.
    pub fn answer(&mut self, at: ServerId, id: PolicyCallId, answer: PolicyAnswer) {
        let now = self.now();
        self.server(at).execution.handle_policy(now, id, answer);
    }

    /// Has an idle leader mark the member of a group as suspect, or remove the mark, as it does for a
    /// failure detector. The mark stays as long as no detector is chosen and the leader does not change.
    pub fn mark_suspect(
        &mut self,
        at: ServerId,
        member: (&str, &str),
        session: SessionId,
        suspect: bool,
    ) {
        let execution = &mut self.server(at).execution;
        let Some(leader) = &mut execution.leader else {
            panic!("server {at} does not lead");
        };
        leader.mark_suspect(&mut execution.cx, member, session, suspect);
    }

    /// Takes the bugs that the servers have reported.
    pub fn take_bugs(&mut self) -> Vec<(ServerId, Bug)> {
        let bug = |(id, action): &(ServerId, ExecutionAction)| match action {
            ExecutionAction::ReportBug(bug) => Some((*id, (**bug).clone())),
            _ => None,
        };
        let bugs = self.others.iter().filter_map(bug).collect();
        self.others.retain(|other| bug(other).is_none());
        bugs
    }
}
