//! The listeners, which serve the clients of this server, each with a protocol of its own.
//!
//! A listener sends the events of its clients to execution's queue, with ids from its own range.
//! The table [`Listeners`] passes it the actions for these ids, and for its subscription.

pub(crate) mod admission;
pub(crate) mod handshakes;
mod mailbox;
pub(crate) mod quic;
pub(crate) mod zookeeper;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use folkmoot_core::execution::{Execution, ExecutionAction, ListenerId, Recipient};

/// The queue from execution to a listener. The execution stage calls it, and serves no client
/// while a call waits.
pub(crate) trait Listener: Send {
    /// Returns the subtree whose changes the listener subscribes to.
    fn subtree(&self) -> Option<&str> {
        None
    }

    /// Takes the next action. It must not reach a client before the end of the turn, which can still
    /// show that the state is wrong.
    fn push(&mut self, action: ExecutionAction);

    /// Passes on the actions of a turn.
    fn end_turn(&mut self);
}

/// The unused ids of a listener, for its streams and connections. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Ids(Arc<AtomicU64>);

impl Ids {
    fn new(listener: ListenerId) -> Self {
        Self(Arc::new(AtomicU64::new(listener.first_id() + 1)))
    }

    pub(crate) fn next(&self) -> u64 {
        self.next_block(1)
    }

    /// Returns the first of `count` consecutive ids.
    pub(crate) fn next_block(&self, count: u64) -> u64 {
        self.0.fetch_add(count, Ordering::Relaxed)
    }
}

/// The listeners of a server, in the order of their ids.
#[derive(Default)]
pub(crate) struct Listeners(Vec<Box<dyn Listener>>);

impl Listeners {
    /// Adds a listener. `create` gets its ids, and returns its queue and the rest of it.
    pub(crate) fn add<L: Listener + 'static, T>(
        &mut self,
        create: impl FnOnce(Ids) -> (L, T),
    ) -> T {
        let Ok(id) = self.0.len().try_into().map(ListenerId) else {
            panic!("a server has at most 256 listeners");
        };
        let (listener, rest) = create(Ids::new(id));
        self.0.push(Box::new(listener));
        rest
    }

    /// Passes the subscriptions of all listeners to execution.
    pub(crate) fn subscribe(&self, execution: &mut Execution) {
        for (id, listener) in (0..=u8::MAX).zip(&self.0) {
            if let Some(subtree) = listener.subtree() {
                execution.subscribe(ListenerId(id), subtree);
            }
        }
    }

    /// Passes an action to its listeners. Returns it if it does not concern clients.
    pub(crate) fn route(&mut self, action: ExecutionAction) -> Option<ExecutionAction> {
        match action.recipient() {
            Recipient::Listener(ListenerId(id)) => match self.0.get_mut(usize::from(id)) {
                Some(listener) => listener.push(action),
                None => panic!("an action is for listener {id}, which does not exist"),
            },
            Recipient::AllListeners => {
                for listener in &mut self.0 {
                    listener.push(action.clone());
                }
            }
            Recipient::Server => return Some(action),
        }
        None
    }

    pub(crate) fn end_turn(&mut self) {
        for listener in &mut self.0 {
            listener.end_turn();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use folkmoot_core::execution::{ConnectionId, StreamId};
    use folkmoot_proto::client::ControlReply;
    use folkmoot_proto::{LogIndex, Zxid};

    use super::*;

    impl Listener for mpsc::Sender<ExecutionAction> {
        fn push(&mut self, action: ExecutionAction) {
            self.send(action).expect("a receiver");
        }

        fn end_turn(&mut self) {}
    }

    #[test]
    fn each_listener_gets_only_its_own_actions() {
        let reply = || ControlReply::Leader { leader: None };
        let mut listeners = Listeners::default();
        let added = [0, 1, 2].map(|id| {
            let (sender, received) = mpsc::channel();
            let ids = listeners.add(|ids| (sender, ids));
            let (stream, connection) = (StreamId(ids.next()), ConnectionId(ids.next()));
            let own = vec![
                ExecutionAction::CloseStream { stream },
                ExecutionAction::ToControl {
                    connection,
                    reply: reply(),
                },
                ExecutionAction::NodesChanged {
                    listener: ListenerId(id),
                    zxid: Zxid(1),
                    changes: Vec::new(),
                    access: None,
                },
            ];
            (own, received)
        });
        let for_all = ExecutionAction::ToAllControls { reply: reply() };
        for action in added.iter().flat_map(|(own, _)| own).chain([&for_all]) {
            assert_eq!(listeners.route(action.clone()), None);
        }
        let applied = ExecutionAction::Applied { index: LogIndex(1) };
        assert_eq!(listeners.route(applied.clone()), Some(applied));
        for (mut own, received) in added {
            own.push(for_all.clone());
            assert_eq!(received.try_iter().collect::<Vec<_>>(), own);
        }
    }
}
