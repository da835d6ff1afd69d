//! Updates the nodes of the servers once a change of the servers is complete.

use folkmoot_proto::entry::{Entry, EntryKind};

use super::Job;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::plugin::PluginRuntime;
use crate::state::{AppliedTxn, State};
use crate::transaction::servers;
use crate::turn::{Turn, Work};

#[derive(Debug, Default)]
pub(super) struct ServerNodes {
    are_current: bool,
}

impl Job for ServerNodes {
    const WORK: Option<Work> = Some(Work::Servers);

    fn run(leader: &mut Leader, cx: &mut Context, _: &mut dyn PluginRuntime) {
        let current = cx.state().servers();
        if !leader.jobs.servers.are_current
            && leader.executor.may_execute(cx)
            && !current.is_joint()
        {
            leader.jobs.servers.are_current = true;
            let current = current.clone();
            leader
                .turn(cx)
                .transact(|draft| servers::publish(draft, &current));
        }
    }

    fn applied(&mut self, _: &State, entry: &Entry, _: &[AppliedTxn]) {
        self.are_current &= entry.kind != EntryKind::Servers;
    }
}
