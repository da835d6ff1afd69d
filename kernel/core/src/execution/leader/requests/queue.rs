//! The queue of commands for the leader, and the limits on how much of its time one client can use.

use std::collections::{BTreeMap, VecDeque};

use folkmoot_proto::access::{Credential, Team};
use folkmoot_proto::client::{KernelOperation, Operation, Request, TreeOperation, request_bytes};
use folkmoot_proto::intent::{Announcement, Refused};
use folkmoot_proto::session::ClientProcess;
use folkmoot_proto::zookeeper::WriteOperation;
use folkmoot_proto::{ConnEpoch, Digest, SecretHash, ServerId, SessionId, Tick, Ticket};

use crate::access::team_of;
use crate::execution::leader::Attempt;
use crate::execution::properties::properties;
use crate::fairness::{FairQueue, Pool, TokenBuckets, queue_share};
use crate::state::{State, View};

/// Maximum size of all queued requests: about a second's worth of large values.
const QUEUE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Approximate number of keys that requests can read and write in one step. This takes a few
/// milliseconds, after which new input is read. The request that exceeds the limit is the last one
/// of the step.
pub(in crate::execution::leader) const KEYS_PER_STEP: u64 = 16 * 1024;
/// Keys that a request can touch without a pause for its session.
const KEYS_WITHOUT_PAUSE: u64 = 64 * 1024;
/// Further keys for each operation of a `multi`: more than any of them touches.
const KEYS_PER_OPERATION: u64 = 64;
/// Length of the pause for each touched key, in nanoseconds. It is several times the time needed to
/// execute and apply, so that one client gets only a small part of the leader's time.
const PAUSE_NANOS_PER_KEY: u64 = 2_000;

/// Maximum number of commands whose nodes are prefetched for a step. More would displace each other.
const PREFETCHED_MAX: usize = 256;
/// Longer paths are not prefetched.
const PREFETCHED_PATH_BYTES_MAX: usize = 256;

/// A command for the leader.
#[derive(Debug)]
pub(in crate::execution::leader) enum QueuedCommand {
    /// A client at a server opens a session.
    Open {
        attempt: Attempt,
        secret: SecretHash,
        timeout_ms: u32,
        process: Option<Box<ClientProcess>>,
        /// `None` from a server that has not applied feature level 2.
        credential: Option<Box<Credential>>,
    },
    /// A client at a server resumes a session.
    Attach {
        attempt: Attempt,
        session: SessionId,
        secret: SecretHash,
        credential: Option<Box<Credential>>,
    },
    /// A server names the client of a session that was attached without a credential.
    Identify(Box<(SessionId, ConnEpoch, Credential)>),
    /// A server logs a request that is no write.
    Announce(Box<Announcement>),
    Refusal(Box<(Announcement, Refused)>),
    Request {
        sender: Sender,
        request: Request,
    },
    /// A server asks whether its earlier requests were executed (rule R2).
    Probe {
        server: ServerId,
        sequence: u64,
    },
    /// The examination of a component has ended.
    Examined {
        upload: (Digest, Ticket),
        result: Result<String, String>,
    },
}

/// The session that has sent a request, and its attachment to the server that has forwarded it.
#[derive(Clone, Copy, Debug)]
pub(in crate::execution::leader) struct Sender {
    pub(in crate::execution::leader) server: ServerId,
    pub(in crate::execution::leader) session: SessionId,
    pub(in crate::execution::leader) epoch: ConnEpoch,
}

impl QueuedCommand {
    /// Returns the approximate size of the request, or 0 for other commands.
    fn bytes(&self) -> usize {
        match self {
            Self::Request { request, .. } => request_bytes(&request.operation, &request.guards),
            _ => 0,
        }
    }

    /// Returns the team that has sent the command.
    pub(in crate::execution::leader) fn team(&self, view: &impl View) -> Option<Team> {
        let credential = match self {
            Self::Request { sender, .. } => return team_of(view, sender.session),
            Self::Open { credential, .. } | Self::Attach { credential, .. } => {
                credential.as_deref()?
            }
            Self::Announce(announcement) => &announcement.credential,
            Self::Refusal(refusal) => &refusal.0.credential,
            Self::Identify(_) | Self::Probe { .. } | Self::Examined { .. } => return None,
        };
        view.access()?.identity_team(&credential.identity)
    }

    fn calls_guest(&self) -> bool {
        matches!(self, Self::Request { request, .. } if properties(&request.operation).calls_guest)
    }

    /// Returns the session whose requests must keep their order. An attachment does not have to
    /// wait for them: older requests are then refused, and the client sends them again (rule R15).
    fn session(&self) -> Option<SessionId> {
        match self {
            Self::Request { sender, .. } => Some(sender.session),
            Self::Attach { .. }
            | Self::Open { .. }
            | Self::Identify(_)
            | Self::Announce(_)
            | Self::Refusal(_)
            | Self::Probe { .. }
            | Self::Examined { .. } => None,
        }
    }

    /// Returns the path of the node whose value the command sets, if that is all it does.
    fn set_path(&self) -> Option<&str> {
        let Self::Request { request, .. } = self else {
            return None;
        };
        match &request.operation {
            Operation::Tree(TreeOperation::Set { path, .. }) => Some(path),
            Operation::Kernel(operation) => match &**operation {
                KernelOperation::Put(put) => Some(&put.path),
                _ => None,
            },
            Operation::ZooKeeper(write) => match write.operations.as_slice() {
                [WriteOperation::Set { path, .. }] => Some(path),
                _ => None,
            },
            _ => None,
        }
    }

    /// Returns the path of the mount that a client calls.
    fn called_mount(&self) -> Option<&str> {
        match self {
            Self::Request { request, .. } => properties(&request.operation).called_mount,
            _ => None,
        }
    }
}

/// The commands that wait for their execution, in the order of their arrival, except that calls of
/// a mount beyond its share of time let other sessions go first (rule R7). The requests of a session
/// keep their order.
#[derive(Debug, Default)]
pub(in crate::execution::leader) struct Queue {
    commands: VecDeque<QueuedCommand>,
    /// For the path of each mount beyond its share: its calls, and all later requests of their
    /// sessions.
    yielding: FairQueue<String, QueuedCommand>,
    yielding_count: usize,
    /// For each session with requests in `yielding`: the path, and their number.
    yielding_of: BTreeMap<SessionId, (String, u32)>,
    /// Bytes of all requests.
    bytes: usize,
    /// The number of queued attachments of each session.
    attaching: BTreeMap<SessionId, u32>,
    /// The requests and bytes that each team has added since the queue was last half empty.
    crowding: (Pool, Pool),
}

impl Queue {
    /// Returns whether a client's command may be pushed. At most `commands_max` and `bytes_max` fit. Once
    /// the queue is half full, a team can add only its [`queue_share`] (rule R55).
    pub(in crate::execution::leader) fn admits(
        &mut self,
        command: &QueuedCommand,
        (commands_max, bytes_max): (usize, usize),
        team: impl FnOnce() -> Option<Team>,
    ) -> bool {
        let bytes_max = bytes_max.min(QUEUE_BYTES_MAX);
        let is_below = |(commands, bytes): (usize, usize), divisor: usize| {
            commands < commands_max.div_ceil(divisor) && bytes < bytes_max / divisor
        };
        let queued = (self.len(), self.bytes);
        if is_below(queued, 2) {
            self.crowding = Default::default();
            return true;
        }
        // Large requests must not keep clients from opening and attaching sessions.
        let is_request = matches!(command, QueuedCommand::Request { .. });
        let counted = |(commands, bytes)| (commands, if is_request { bytes } else { 0 });
        if !is_below(counted(queued), 1) {
            return false;
        }
        let Some(team) = team() else {
            return true;
        };
        let (commands, bytes) = &mut self.crowding;
        let fits = |added: &Pool, limit| added.held_by(&team) < queue_share(limit) as u64;
        let has_room = fits(commands, commands_max) && (!is_request || fits(bytes, bytes_max));
        if has_room {
            commands.add(Some(&team), 1);
            bytes.add(Some(&team), command.bytes() as u64);
        }
        has_room
    }

    pub(in crate::execution::leader) fn push(&mut self, command: QueuedCommand) {
        self.bytes += command.bytes();
        if let QueuedCommand::Attach { session, .. } = command {
            *self.attaching.entry(session).or_default() += 1;
        }
        self.commands.push_back(command);
    }

    /// Takes the next command. Returns none if it calls a guest, unless that is allowed. `yields`
    /// returns whether the calls of the mount at a path let others go first.
    pub(in crate::execution::leader) fn pop(
        &mut self,
        guest_allowed: bool,
        yields: impl Fn(&str) -> bool,
    ) -> Option<QueuedCommand> {
        let is_allowed = |next: &QueuedCommand| guest_allowed || !next.calls_guest();
        self.set_aside(&yields);
        let yielding = match self.yielding.peek() {
            Some((path, _)) if !self.commands.is_empty() && yields(path) => {
                // Another mount is looked at next: it may have paid.
                self.yielding.rotate();
                None
            }
            Some((_, next)) if is_allowed(next) => self.pop_yielding(),
            _ => None,
        };
        let command = yielding.or_else(|| self.commands.pop_front_if(|next| is_allowed(next)))?;
        self.bytes -= command.bytes();
        if let QueuedCommand::Attach { session, .. } = command
            && let Some(count) = self.attaching.get_mut(&session)
        {
            *count -= 1;
            if *count == 0 {
                self.attaching.remove(&session);
            }
        }
        Some(command)
    }

    fn pop_yielding(&mut self) -> Option<QueuedCommand> {
        let command = self.yielding.pop()?;
        self.yielding_count -= 1;
        if let Some(session) = command.session()
            && let Some((_, count)) = self.yielding_of.get_mut(&session)
        {
            *count -= 1;
            if *count == 0 {
                self.yielding_of.remove(&session);
            }
        }
        Some(command)
    }

    /// Moves the first commands, as long as they let others go first, or follow such a call of their
    /// session.
    fn set_aside(&mut self, yields: impl Fn(&str) -> bool) {
        while let Some(next) = self.commands.front() {
            let followed = next
                .session()
                .and_then(|session| self.yielding_of.get(&session));
            let followed = followed.map(|(path, _)| path.as_str());
            let called = next.called_mount().filter(|path| yields(path));
            let Some(path) = followed.or(called).map(str::to_owned) else {
                return;
            };
            let Some(command) = self.commands.pop_front() else {
                return;
            };
            if let Some(session) = command.session() {
                let yielding = self.yielding_of.entry(session);
                yielding.or_insert_with(|| (path.clone(), 0)).1 += 1;
            }
            self.yielding.push(path, command);
            self.yielding_count += 1;
        }
    }

    /// Prefetches the nodes that the commands of the next step set.
    pub(super) fn prefetch(&self, state: &State) {
        let next = self.commands.iter().take(PREFETCHED_MAX);
        let next = next.take_while(|command| !command.calls_guest());
        let paths = next.clone().filter_map(QueuedCommand::set_path);
        // No path is checked yet, and a command can wait here for many steps.
        state.prefetch(
            next.count(),
            paths.filter(|path| path.len() <= PREFETCHED_PATH_BYTES_MAX),
        );
    }

    /// Returns whether an attachment of the session is queued.
    pub(in crate::execution::leader) fn attaches(&self, session: SessionId) -> bool {
        self.attaching.contains_key(&session)
    }

    /// Returns whether a command is queued that does not let others go first.
    pub(in crate::execution::leader) fn has_next_in_order(&self) -> bool {
        !self.commands.is_empty()
    }

    pub(in crate::execution::leader) fn len(&self) -> usize {
        self.commands.len() + self.yielding_count
    }

    pub(in crate::execution::leader) fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Sessions whose last request touched a large part of the state, and until when their next one
/// waits (rule R7). Their clients send it again; meanwhile, other sessions have their turn.
#[derive(Debug, Default)]
pub(in crate::execution::leader) struct Pauses {
    sessions: TokenBuckets<SessionId, 0>,
    /// The pauses of each team for its expensive requests. These add up, so neither more sessions
    /// nor smaller maps get a team more time (rule R55).
    teams: TokenBuckets<Team, { KEYS_WITHOUT_PAUSE * PAUSE_NANOS_PER_KEY }>,
}

/// Returns the keys that do not count towards a pause, because the request's size reflects them.
pub(super) fn keys_allowed(operation: &Operation) -> u64 {
    properties(operation).parts as u64 * KEYS_PER_OPERATION
}

impl Pauses {
    /// Records how many keys a request of the session touched.
    pub(in crate::execution::leader) fn executed(
        &mut self,
        session: SessionId,
        now: Tick,
        keys: u64,
    ) {
        if keys > KEYS_WITHOUT_PAUSE {
            self.sessions.take(session, now, keys * PAUSE_NANOS_PER_KEY);
        }
    }

    /// Records how many keys an expensive request of the team touched.
    pub(super) fn charge_team(&mut self, team: Team, now: Tick, keys: u64) {
        self.teams.take(team, now, keys * PAUSE_NANOS_PER_KEY);
    }

    /// Returns whether the expensive requests of a team wait.
    pub(super) fn holds_team(&self, team: &Team, now: Tick) -> bool {
        self.teams.due(team) > now
    }

    pub(in crate::execution::leader) fn holds(&self, session: SessionId, now: Tick) -> bool {
        self.sessions.due(&session) > now
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::RequestId;
    use folkmoot_proto::peer::AttachAttempt;

    use super::*;

    fn request(session: u64, operation: Operation) -> QueuedCommand {
        QueuedCommand::Request {
            sender: Sender {
                server: ServerId(1),
                session: SessionId(session),
                epoch: ConnEpoch(1),
            },
            request: Request {
                id: RequestId(1),
                acked_up_to: RequestId::ZERO,
                guards: Vec::new(),
                operation,
            },
        }
    }

    fn call(session: u64, mount: &str) -> QueuedCommand {
        let invoke = Operation::Invoke {
            mount: mount.to_owned(),
            operation: String::new(),
            payload: Vec::new(),
        };
        request(session, invoke)
    }

    fn queue(commands: impl IntoIterator<Item = QueuedCommand>) -> Queue {
        let mut queue = Queue::default();
        commands.into_iter().for_each(|command| queue.push(command));
        queue
    }

    /// Takes commands until none is left, and returns their sessions.
    fn taken(queue: &mut Queue, is_ahead: impl Fn(&str) -> bool) -> Vec<u64> {
        let commands = std::iter::from_fn(|| queue.pop(true, &is_ahead));
        let sessions = commands.filter_map(|command| command.session());
        sessions.map(|session| session.0).collect()
    }

    #[test]
    fn r7_calls_of_a_mount_ahead_of_its_share_let_other_sessions_go_first() {
        let commands = || {
            [
                call(1, "/busy"),
                request(1, Operation::Sync),
                call(2, "/busy"),
                call(3, "/quiet"),
                request(4, Operation::Sync),
            ]
        };
        let mut busy = queue(commands());
        assert_eq!(taken(&mut busy, |mount| mount == "/busy"), [3, 4, 1, 1, 2]);
        assert!(busy.is_empty() && busy.yielding_of.is_empty());
        assert_eq!(taken(&mut queue(commands()), |_| false), [1, 1, 2, 3, 4]);
    }

    #[test]
    fn r7_the_calls_of_a_mount_have_their_turn_when_it_has_paid() {
        let mut queue = queue([call(1, "/busy"), call(2, "/quiet"), call(3, "/quiet")]);
        let first = queue.pop(true, |mount| mount == "/busy");
        assert_eq!(
            first.and_then(|command| command.session()),
            Some(SessionId(2))
        );
        assert_eq!(taken(&mut queue, |_| false), [1, 3]);
    }

    /// Otherwise, the client would lose its lease while its attachment waits.
    #[test]
    fn r7_an_attachment_does_not_wait_for_calls_of_a_busy_mount() {
        let attach = QueuedCommand::Attach {
            attempt: Attempt {
                server: ServerId(2),
                stream: AttachAttempt { run: 1, stream: 1 },
            },
            session: SessionId(1),
            secret: SecretHash([0; 32]),
            credential: None,
        };
        let mut queue = queue([call(1, "/busy"), attach, call(2, "/quiet")]);
        let first = queue.pop(true, |mount| mount == "/busy");
        assert!(matches!(first, Some(QueuedCommand::Attach { .. })));
        assert!(!queue.attaches(SessionId(1)));
    }

    #[test]
    fn r7_a_mount_that_has_paid_does_not_wait_for_another() {
        for (slow, light) in [("/a", "/b"), ("/b", "/a")] {
            let mut queue = queue([call(1, slow), call(2, light)]);
            (3..8).for_each(|session| queue.push(call(session, "/quiet")));
            let mut next = |mounts: &[&str]| {
                let command = queue.pop(true, |mount| mounts.contains(&mount));
                command
                    .and_then(|command| command.session())
                    .map(|session| session.0)
            };
            assert_eq!(next(&[slow, light]), Some(3));
            let then = [next(&[slow]), next(&[slow])];
            assert!(then.contains(&Some(2)), "{then:?}");
        }
    }

    /// After its guest call, a step asks for further commands.
    #[test]
    fn r7_busy_mounts_take_turns() {
        let mut queue = queue([call(1, "/a"), call(1, "/a"), call(2, "/b"), call(2, "/b")]);
        let mut step = || {
            let command = queue.pop(true, |_| true);
            assert!(queue.pop(false, |_| true).is_none());
            command
                .and_then(|command| command.session())
                .map(|session| session.0)
        };
        assert_eq!([step(), step(), step(), step()], [1, 2, 1, 2].map(Some));
    }

    #[test]
    fn r55_one_party_cannot_fill_the_queue() {
        let mut queue = Queue::default();
        let mut admitted = |session, party: Option<&str>| {
            let commands = (0..100).map(|_| request(session, Operation::Sync));
            let mut count = 0;
            for command in commands {
                if queue.admits(&command, (80, usize::MAX), || party.map(Team::from)) {
                    queue.push(command);
                    count += 1;
                }
            }
            count
        };
        assert_eq!(admitted(1, Some("pay")), 50);
        assert_eq!(admitted(2, Some("pay")), 0);
        assert_eq!(admitted(3, Some("shop")), 10);
        assert_eq!(admitted(4, None), 20);
    }

    #[test]
    fn r51_the_queue_stays_within_its_allowance() {
        let (queue, next) = (&mut queue([call(1, "/a")]), call(2, "/a"));
        let bytes = queue.bytes;
        assert!(queue.admits(&next, (80, bytes + 1), || None));
        assert!(!queue.admits(&next, (80, bytes), || None));
        let credential = (*folkmoot_proto::access::Credential::client()).clone();
        let other = QueuedCommand::Identify(Box::new((SessionId(3), ConnEpoch(1), credential)));
        assert!(queue.admits(&other, (80, bytes), || None));
    }

    #[test]
    fn a_guest_is_called_only_if_that_is_allowed() {
        let mut queue = queue([call(1, "/busy"), call(2, "/quiet")]);
        assert!(queue.pop(false, |mount| mount == "/busy").is_none());
        assert!(queue.pop(false, |_| true).is_none());
        assert_eq!(queue.len(), 2);
    }
}
