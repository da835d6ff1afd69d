//! Updates the nodes of the servers, and the record of their services, unless the voters are changing.

use std::collections::BTreeMap;

use folkmoot_proto::ServerId;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::expected::Service;

use super::Job;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::plugin::PluginRuntime;
use crate::state::{AppliedTxn, State};
use crate::transaction::servers;
use crate::turn::{Turn, Work};

#[derive(Debug, Default)]
pub(in crate::execution::leader) struct ServerNodes {
    are_current: bool,
    /// The last report of each server to this leader.
    reports: BTreeMap<ServerId, Vec<Service>>,
}

impl ServerNodes {
    pub(in crate::execution::leader) fn reported(
        &mut self,
        server: ServerId,
        services: Vec<Service>,
    ) {
        self.reports.insert(server, services);
        self.are_current = false;
    }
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
            let (current, reports) = (current.clone(), leader.jobs.servers.reports.clone());
            leader.turn(cx).transact(|builder| {
                servers::publish(builder, &current)?;
                servers::record_services(builder, &current, &reports)
            });
        }
    }

    fn applied(&mut self, _: &State, entry: &Entry, _: &[AppliedTxn]) {
        self.are_current &= entry.kind != EntryKind::Servers;
    }
}
