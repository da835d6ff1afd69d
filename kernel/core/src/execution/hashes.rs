//! Comparison of the servers' state hashes (rule R27).

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::peer::ExecutionMessage;
use folkmoot_proto::{LogIndex, ServerId, Zxid};

use super::ExecutionAction;
use super::context::Context;
use crate::mutation::{self, Mutation};
use crate::state::View;

/// The number of entries whose hashes are kept. Servers that are further apart compare later ones.
const POSITIONS_MAX: usize = 8;

/// The state hashes of the servers.
#[derive(Debug, Default)]
pub(super) struct Hashes {
    /// The last transaction and the hash of each server, by entry.
    positions: BTreeMap<LogIndex, BTreeMap<ServerId, (Zxid, u64)>>,
    /// The differences already reported, so that each is reported once.
    alarmed: BTreeSet<(ServerId, LogIndex)>,
}

impl Hashes {
    /// Sends this server's hash to the others if one is due at this entry. Learners and observers
    /// receive it too, because they also serve their state.
    pub(super) fn applied(&mut self, cx: &mut Context, index: LogIndex) {
        let interval = cx.config.hash_interval;
        if interval == 0 || !index.0.is_multiple_of(interval) {
            return;
        }
        let (zxid, hash) = (cx.state().zxid(), cx.state().state_hash());
        let me = cx.server();
        self.add(index, me, (zxid, hash));
        let servers = cx.state().servers();
        let servers = match mutation::is_on(Mutation::HashesForVotersOnly) {
            true => servers.voters(),
            false => servers.servers.iter().map(|server| server.id).collect(),
        };
        for to in servers.into_iter().filter(|server| *server != me) {
            cx.send(to, ExecutionMessage::StateHash { index, zxid, hash });
        }
        self.compare(cx, index);
    }

    /// Handles the hash of another server. Only those of voters count.
    pub(super) fn received(
        &mut self,
        cx: &mut Context,
        from: ServerId,
        index: LogIndex,
        state: (Zxid, u64),
    ) {
        if voters(cx).contains(&from) {
            self.add(index, from, state);
            self.compare(cx, index);
        }
    }

    fn add(&mut self, index: LogIndex, server: ServerId, state: (Zxid, u64)) {
        let position = self.positions.entry(index).or_default();
        position.insert(server, state);
        while self.positions.len() > POSITIONS_MAX {
            self.positions.pop_first();
        }
    }

    /// Compares the hashes at an entry. A difference raises an alarm, because either side can be
    /// wrong. This server stops only if a majority of the voters agrees on another hash.
    fn compare(&mut self, cx: &mut Context, index: LogIndex) {
        let Some(position) = self.positions.get(&index) else {
            return;
        };
        let Some(mine) = position.get(&cx.server()) else {
            return;
        };
        let mut against: BTreeMap<(Zxid, u64), usize> = BTreeMap::new();
        let mut differing = Vec::new();
        for (server, theirs) in position.iter().filter(|(_, theirs)| *theirs != mine) {
            *against.entry(*theirs).or_default() += 1;
            differing.push(*server);
        }
        let majority = voters(cx).len() / 2 + 1;
        if against.values().any(|servers| *servers >= majority) {
            let reason = format!(
                "the state of this server differs from that of a majority at entry {index}"
            );
            return cx.stop(reason);
        }
        let positions = &self.positions;
        self.alarmed.retain(|(_, at)| positions.contains_key(at));
        for peer in differing {
            if self.alarmed.insert((peer, index)) {
                cx.act(ExecutionAction::HashAlarm { peer, index });
            }
        }
    }
}

fn voters(cx: &Context) -> Vec<ServerId> {
    cx.state().servers().voters()
}
