//! The commands from the handles of a session to its task.

use folkmoot_client_core::{MapKey, OwnerEvent, SharedTable};
use folkmoot_proto::client::{Guard, Operation, Query, Watch};
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::{Tick, Zxid};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::partitions::map_watch::MapState;
use crate::session::clock;
use crate::session::pending::{Answered, PendingRequest};

use super::{Driver, Following, Key, PendingRead, WatchSink};

/// The maximum number of commands that are handled in one turn. Their frames can share a packet.
const COMMANDS_PER_TURN: usize = 256;

/// A command from a handle to the task.
pub(crate) enum Command {
    Request {
        operation: Operation,
        guards: Vec<Guard>,
        pending: PendingRequest,
    },
    /// Cancels the wait of a call. `pending` is `None` if the caller does not need the result.
    Cancel {
        key: Key,
        pending: Option<PendingRequest>,
    },
    /// The reply was sent to a handle that was dropped before it received it.
    Missed(Answered),
    Read {
        linearizable: bool,
        /// Whether the read waits for the requests before it.
        ordered: bool,
        query: Query,
        answer: PendingRead,
    },
    Watch {
        key: Key,
        watch: Watch,
        sink: WatchSink,
    },
    EndWatch {
        key: Key,
    },
    WatchMap {
        key: Key,
        map: MapKey,
        updates: watch::Sender<MapState>,
    },
    EndMap {
        key: Key,
    },
    Hold {
        key: Key,
        holding: Holding,
    },
    EndHold {
        key: Key,
    },
    FollowGrant {
        key: Key,
        guard: Guard,
        following: Following,
    },
    ForgetGrant {
        key: Key,
    },
    /// Makes the task check again whether there is something to send.
    Wake,
    /// Ends the task without a close, so that the session expires.
    Abandon,
}

/// A member whose partitions are to be tracked.
pub(crate) struct Holding {
    pub(crate) group: String,
    pub(crate) member: String,
    pub(crate) incarnation: Zxid,
    pub(crate) table: SharedTable,
    pub(crate) events: mpsc::UnboundedSender<OwnerEvent>,
}

impl Driver {
    /// Handles a command, and those that wait behind it.
    pub(super) fn handle_commands(&mut self, first: Command) {
        // Counted first, so that no time limit begins before its command was sent.
        let waiting = self.commands.len().min(COMMANDS_PER_TURN - 1);
        let now = (clock::now(), Instant::now());
        self.handle_command(now, first);
        for _ in 0..waiting {
            if let Ok(command) = self.commands.try_recv() {
                self.handle_command(now, command);
            }
        }
    }

    fn handle_command(&mut self, (tick, now): (Tick, Instant), command: Command) {
        if matches!(command, Command::Request { .. } | Command::Read { .. }) {
            self.grants.watch_new(tick, &mut self.core);
        }
        match command {
            Command::Request {
                operation,
                guards,
                pending,
            } => {
                let id = self.core.submit(operation, guards);
                if let Some(key) = pending.key {
                    self.calls.insert(key, id);
                }
                self.pending.insert(id, pending);
            }
            Command::Cancel { key, pending } => {
                let call = self.calls.get(&key).copied();
                match (call, pending) {
                    (Some(id), None) => self.core.abandon(id),
                    (None, None) => {}
                    (call, Some(pending)) => match call.and_then(|id| self.core.cancel(id)) {
                        Some(cancel) => {
                            self.pending.insert(cancel, pending);
                        }
                        None => {
                            pending.answer(Ok((Zxid::ZERO, Outcome::AlreadyCompleted)));
                        }
                    },
                }
            }
            Command::Missed(answered) => self.follow(answered.follow()),
            Command::Read {
                linearizable,
                ordered,
                query,
                answer,
            } => {
                let id = match ordered {
                    true => self.core.submit_read(linearizable, query),
                    false => self.core.submit_read_at_once(linearizable, query),
                };
                self.reads.push(now, id, answer);
            }
            Command::Watch { key, watch, sink } => {
                let id = self.core.submit_watch(watch);
                self.watches.insert(id, (sink, key));
                self.watch_keys.insert(key, id);
            }
            Command::EndWatch { key } => {
                if let Some(id) = self.watch_keys.remove(&key) {
                    self.watches.remove(&id);
                    self.core.end_watch(id);
                }
            }
            Command::WatchMap { key, map, updates } => {
                let (copy, through) = self.core.submit_map(map.clone());
                updates.send_replace(MapState {
                    copy: Some(copy),
                    through,
                    ..MapState::default()
                });
                self.maps.insert(key, (map, Some(updates)));
            }
            Command::EndMap { key } => self.end_map(key),
            Command::Hold { key, holding } => self.hold(key, holding),
            Command::EndHold { key } => {
                self.owners.remove(&key);
                self.core.end_hold(key);
                self.end_map(key);
            }
            Command::FollowGrant {
                key,
                guard,
                following,
            } => self.follow_grant(key, guard, following),
            Command::ForgetGrant { key } => self.forget_grant(key),
            // The frames are sent at the end of this turn.
            Command::Wake => {}
            Command::Abandon => self.deadline = Some(now),
        }
    }
}
