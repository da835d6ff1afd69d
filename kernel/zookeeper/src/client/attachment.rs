//! The beginning of a connection, until the client is served.

use folkmoot_core::execution::ClientEvent;
use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::client::{ClientFrame, MOVING, Operation, ReadOutcome, ReadRefusal};
use folkmoot_proto::session::ClientProcess;
use folkmoot_proto::zookeeper::{
    self, AclEntry, Identity, Life, NewNode, ReadKind, SESSION, permission,
};
use folkmoot_proto::{RequestId, SessionId, SessionSecret, Tick, Zxid};

use super::calls::hex;
use super::{ATTACH_MS, Client, Kind, Phase, RETRY_MS, UnderWay};
use crate::lease::Lease;
use crate::records::{Hello, OWN, RESULTS, kernel_path};
use crate::{Action, Shared};

/// A client that has waited for its timeout divided by this gets the answer to its hello before its session
/// is attached. It tries another server after its timeout divided by their number.
const GREETING_DIVISOR: u32 = 20;
/// The longest wait for the attachment after that, in milliseconds.
const COMMITS_MS_MAX: u64 = 60_000;

impl Client {
    pub(super) fn attach(
        &mut self,
        now: Tick,
        mut hello: Hello,
        random: impl FnOnce() -> [u8; 16],
        cx: &mut Shared,
    ) {
        if cx.is_refusing {
            return self.close(cx);
        }
        let (least, most) = cx.config.timeouts_ms;
        hello.timeout_ms = hello
            .timeout_ms
            .clamp(least, most)
            .min(i32::MAX.cast_unsigned());
        if hello.accepts_read_only == Some(true) && cx.is_read_only(now) {
            return self.attach_read_only(now, hello, cx);
        }
        let password = random();
        if hello.is_new {
            hello.password = password;
            // The leader counts the timeout from a later moment.
            self.lease.confirm(now, now);
            cx.act(Action::Event(ClientEvent::Open {
                connection: cx.config.connection,
                stream: self.id,
                credential: self.credential.clone(),
                secret: secret_of(&password).hash(),
                timeout_ms: Lease::kernel_timeout_ms(hello.timeout_ms),
                process: Box::new(ClientProcess::default().at(self.address)),
            }));
        } else {
            self.probe = Some((RequestId::ZERO, hex(&password)));
            let resume = ClientFrame::Resume {
                session: SessionId(hello.session),
                secret: secret_of(&hello.password),
                last_seen: Zxid(hello.last_seen),
            };
            self.to_kernel(resume, cx);
        }
        self.password = hello.password;
        self.is_unused = hello.is_new && cx.naming.needs_login && self.can_log_in(cx);
        let wait_ms = ATTACH_MS.max(hello.timeout_ms.into());
        self.phase = Phase::Attaching(hello, now.plus_millis(wait_ms));
    }

    /// Makes a write that changes nothing, with a reply that only this connection gets.
    ///
    /// A server that has crashed can attach the session before it has applied the last requests of an
    /// earlier connection. The next request would then have the id of one of these, and get its reply
    /// in place of being executed. The gateway or the kernel ends such a connection (rule R10).
    pub(super) fn probe(&mut self, text: String, cx: &mut Shared) {
        let write = zookeeper::Write::probe(&text);
        self.write(Operation::ZooKeeper(Box::new(write)), cx);
        self.probe = Some((self.writes.last, text));
    }

    /// Asks whether ZooKeeper's root and the gateway's own nodes exist. The last one is created last.
    pub(super) fn find_root(&mut self, cx: &mut Shared) {
        let id = self.reading.next_ids(1);
        self.root_read = Some(id);
        let read = zookeeper::Read {
            identities: self.identities.clone(),
            path: kernel_path(RESULTS),
            kind: ReadKind::Stat,
        };
        self.read(id, vec![read], (usize::MAX, 0), cx);
    }

    pub(super) fn handle_root(
        &mut self,
        now: Tick,
        zxid: Zxid,
        result: &Result<ReadOutcome, ReadRefusal>,
        cx: &mut Shared,
    ) {
        if let Phase::Attaching(hello, _) = self.phase
            && zxid.0 < hello.last_seen
        {
            // The client has seen a later state on another server.
            self.read_again = Some(now.plus_millis(RETRY_MS));
            return;
        }
        self.root_read = None;
        match result.is_ok() || self.is_read_only {
            true => self.open(now, cx),
            false => self.create_root(cx),
        }
    }

    /// Creates the gateway's own nodes that do not exist.
    pub(super) fn create_root(&mut self, cx: &mut Shared) {
        for path in core::iter::once("/").chain(OWN) {
            let permissions = match path {
                // Clients connect to the addresses in `config`, so that nobody may write it.
                "/zookeeper/config" => Some(permission::READ),
                // A client can delete a result that it has read.
                RESULTS => Some(permission::DELETE),
                _ => None,
            };
            let entry = permissions.map(|permissions| AclEntry {
                permissions,
                identity: Identity::new("world", "anyone"),
            });
            let new = NewNode {
                path: kernel_path(path),
                data: Some(Vec::new()),
                acl: entry.into_iter().collect(),
                ephemeral: false,
                sequential: false,
                life: Life::Unlimited,
            };
            self.create(new, cx);
        }
        self.under_way.push_back(UnderWay {
            xid: 0,
            bytes: 0,
            kind: Kind::CreateRoot,
            write: self.writes.last,
            reply: None,
        });
    }

    /// Lets heartbeats renew a session that moves here, and returns it.
    pub(crate) fn begin_move(&mut self, timeout_ms: u32) -> Option<SessionId> {
        let Phase::Attaching(hello, _) = self.phase else {
            return None;
        };
        self.lease.begin(timeout_ms);
        Some(self.session.insert((SessionId(hello.session), MOVING)).0)
    }

    /// Keeps a client whose session is confirmed, while its move waits for slow commits (rule R15). Until
    /// they end, only its pings are answered.
    pub(super) fn greet_if_slow(&mut self, now: Tick, cx: &mut Shared) {
        if let Phase::Attaching(hello, _) = self.phase
            && !(hello.is_new || self.is_greeted)
            && self.lease.is_open(now)
            && now.millis_since(self.heard) >= u64::from(hello.timeout_ms / GREETING_DIVISOR)
            && !mutation::is_on(Mutation::NoRenewalWhileMoving)
        {
            self.phase = Phase::Attaching(hello, now.plus_millis(COMMITS_MS_MAX));
            self.greet(now, hello, cx);
        }
    }

    /// Sends the answer to the client's hello, once.
    fn greet(&mut self, now: Tick, hello: Hello, cx: &mut Shared) {
        if core::mem::replace(&mut self.is_greeted, true) {
            return;
        }
        let session = self.session.map_or(hello.session, |(session, _)| session.0);
        let timeout_ms = self.lease.timeout_ms();
        let mut answer = hello.answer(timeout_ms, session, &hello.password, self.is_read_only);
        answer.append(&mut self.early);
        self.send(now, answer, cx);
        self.answer_pings(now, cx);
        if self.is_refused {
            self.close_after_reply(now, cx);
        }
    }

    /// Begins to handle the client's requests.
    pub(super) fn open(&mut self, now: Tick, cx: &mut Shared) {
        let Phase::Attaching(hello, _) = self.phase else {
            return;
        };
        self.phase = Phase::Open;
        self.greet(now, hello, cx);
        if self.is_closed() {
            return;
        }
        for result in core::mem::take(&mut self.postponed) {
            self.keep(result, cx);
        }
        self.proceed(now, cx);
    }
}

/// Returns the identity of a session in the access control lists of the gateway.
pub(super) fn session_identity(session: SessionId) -> Identity {
    Identity::new(SESSION, format!("{:x}", session.0))
}

/// Returns the kernel's secret for a password of ZooKeeper.
pub(super) fn secret_of(password: &[u8; 16]) -> SessionSecret {
    let mut secret = [0; 32];
    let (first, _) = secret.split_at_mut(password.len());
    first.copy_from_slice(password);
    SessionSecret(secret)
}
