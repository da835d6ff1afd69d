//! Scenarios of a ZooKeeper client that calls a lock.

use core::fmt::Debug;
use std::net::Ipv4Addr;

use folkmoot_core::execution::{ClientEvent, ConnectionId, ExecutionAction, StreamId};
use folkmoot_core::state::View as _;
use folkmoot_proto::client::{ControlReply, Operation};
use folkmoot_proto::zookeeper::ROOT;
use folkmoot_zookeeper::{Action, Gateway, GatewayConfig};
use serde_json::json;

use super::access::with_document;
use super::gateway::{at, exchange, hello};
use super::leader::{Client, Leader, create};
use crate::runtime::Known;
use crate::server::gateway_thread::GATEWAY;

const MOUNT: &str = "/zk/locks";
const ACQUIRE: &str = "/locks/call:acquire";
const NAME: &str = r#"{"name":"a"}"#;
const BAD_ARGUMENTS: i32 = -8;
const NO_NODE: i32 = -101;
const NO_AUTH: i32 = -102;
const BAD_VERSION: i32 = -103;

/// The kind and the body of a request.
type Asked = (i32, Vec<u8>);

fn int(number: i32) -> Vec<u8> {
    number.to_be_bytes().to_vec()
}

fn int_at(bytes: &[u8], at: usize) -> i32 {
    i32::from_be_bytes([0, 1, 2, 3].map(|byte| bytes[at + byte]))
}

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u32).to_be_bytes()[..], text.as_bytes()].concat()
}

fn creation(path: &str, flags: i32) -> Asked {
    let acl = [int(1), int(31), text("world"), text("anyone")].concat();
    let (kind, millis) = match flags {
        0..=3 => (1, Vec::new()),
        4 => (19, Vec::new()),
        _ => (21, 60_000_i64.to_be_bytes().to_vec()),
    };
    (
        kind,
        [text(path), text(NAME), acl, int(flags), millis].concat(),
    )
}

fn deletion(path: &str, version: i32) -> Asked {
    (2, [text(path), int(version)].concat())
}

fn guard(rest: &str) -> Asked {
    let path = format!("/zookeeper/calls/guard/{rest}");
    (13, [text(&path), int(-1)].concat())
}

fn same<T: Copy + Debug + PartialEq>(what: &str, found: T, expected: T) -> Result<(), String> {
    match found == expected {
        true => Ok(()),
        false => Err(format!(
            "{what}: expected {expected:?}, but found {found:?}"
        )),
    }
}

/// A ZooKeeper client, and a native one that begins as the holder of the lock.
struct Rivals {
    leader: Leader,
    native: Client,
    gateway: Gateway,
    stream: StreamId,
    hello: Vec<u8>,
}

impl Rivals {
    fn new() -> Result<Self, String> {
        Self::with_right("write", ROOT)
    }

    fn with_right(right: &str, path: &str) -> Result<Self, String> {
        let document = json!({"role": {"all": {"members": ["zookeeper"], right: [path]}}});
        let (mut leader, mut native) = with_document(&document)?;
        leader.execution().subscribe(GATEWAY, ROOT);
        leader.install(&mut native, Known::Lock.bytes())?;
        let config = GatewayConfig::new(ConnectionId(GATEWAY.first_id()));
        let mut this = Self {
            leader,
            native,
            gateway: Gateway::new(config, at(0)),
            stream: StreamId(GATEWAY.first_id()),
            hello: hello(),
        };
        this.connect()?;
        this.mount(MOUNT)?;
        this.invoke("acquire", NAME)?;
        Ok(this)
    }

    fn mount(&mut self, path: &str) -> Result<(), String> {
        let mount = Operation::Mount {
            path: path.to_owned(),
            digest: Known::Lock.digest(),
            config: Vec::new(),
        };
        self.leader.call_ok(&mut self.native, mount)
    }

    fn invoke(&mut self, operation: &str, argument: &str) -> Result<(), String> {
        let call = Operation::call(
            MOUNT.to_owned(),
            operation.to_owned(),
            argument.as_bytes().to_vec(),
        );
        self.leader.call_ok(&mut self.native, call)
    }

    /// Returns the holder's token, or 0.
    fn token(&self) -> u64 {
        let token = self.leader.state().grant("/zk/locks/holders/a");
        token.unwrap_or_default().0
    }

    /// Releases the native client's lock. The gateway receives the consequences later.
    fn release(&mut self) -> Result<(), String> {
        let grant = json!({"token": self.token(), "guard": "holders/a"});
        self.invoke("release", &grant.to_string())
    }

    /// Opens the session, or resumes it. The gateway keeps nothing of an earlier connection.
    fn connect(&mut self) -> Result<(), String> {
        self.gateway.disconnected(self.stream);
        self.stream.0 += 1;
        let (address, random) = ((Ipv4Addr::LOCALHOST, 1).into(), [self.stream.0 as u8; 16]);
        self.gateway.connected(at(0), self.stream, address, None);
        self.gateway
            .received(at(0), self.stream, &self.hello, || random);
        let mut answer = self.receive()?;
        self.confirm();
        answer.extend(self.receive()?);
        let session = answer.get(12..40).ok_or("the client gets no session")?;
        self.hello[16..].copy_from_slice(session);
        Ok(())
    }

    /// Acknowledges the heartbeat for which a resumed session waits (rule R44).
    fn confirm(&mut self) {
        self.gateway.handle_timeout(at(20));
        if let Some(Action::Event(ClientEvent::Heartbeat {
            connection,
            sequence,
            sessions,
            ..
        })) = self.gateway.poll_action()
        {
            let sessions = sessions.iter().map(|(id, _)| (*id, None)).collect();
            let reply = ControlReply::HeartbeatAck { sequence, sessions };
            self.gateway
                .handle_execution(at(20), ExecutionAction::ToControl { connection, reply });
        }
    }

    fn receive(&mut self) -> Result<Vec<u8>, String> {
        let mut received = Vec::new();
        for action in exchange(&mut self.gateway, &mut self.leader)? {
            if let Action::Send { bytes, .. } = action {
                received.extend(bytes);
            }
        }
        Ok(received)
    }

    fn send(&mut self, (kind, body): Asked) {
        let frame = [int(1), int(kind), body].concat();
        self.gateway
            .received(at(0), self.stream, &frame, || [0; 16]);
    }

    /// Lets the leader execute what the gateway has sent, and keeps the replies from the gateway.
    fn execute(&mut self) -> Result<(), String> {
        while let Some(action) = self.gateway.poll_action() {
            if let Action::Event(event) = action {
                self.leader.client_event(event);
            }
        }
        self.leader.run()
    }

    /// Sends a request whose reply must have this error, and returns the body of the reply.
    fn ask(&mut self, what: &str, request: Asked, error: i32) -> Result<Vec<u8>, String> {
        self.send(request);
        let reply = self.receive()?;
        let body = reply.get(20..).ok_or_else(|| format!("{what}: no reply"))?;
        same(what, int_at(&reply, 16), error).map(|()| body.to_vec())
    }

    /// Returns the position and the error of the operation for which a `multi` is refused.
    fn multi(&mut self, operations: &[Asked]) -> Result<Option<(usize, i32)>, String> {
        let mut body = Vec::new();
        for (kind, operation) in operations {
            body.extend([int(*kind), vec![0], int(-1), operation.clone()].concat());
        }
        body.extend([int(-1), vec![1], int(-1)].concat());
        let results = self.ask("a multi", (14, body), 0)?;
        if int_at(&results, 0) != -1 {
            return Ok(None);
        }
        let mut errors = (0..operations.len()).map(|at| (at, int_at(&results, 13 * at + 9)));
        Ok(errors.find(|(_, error)| *error != 0))
    }

    /// Returns the path of the only pending call.
    fn pending(&mut self) -> Result<String, String> {
        let list = (8, [text("/zookeeper/calls/pending"), vec![0]].concat());
        let names = self.ask("a listing", list, 0)?;
        same("pending calls", int_at(&names, 0), 1)?;
        let name = String::from_utf8_lossy(&names[8..]);
        Ok(format!("/zookeeper/calls/{name}"))
    }

    fn acquire(&mut self, flags: i32) -> Result<String, String> {
        let reply = self.ask("a call", creation(ACQUIRE, flags), 0)?;
        let result = self.pending()?;
        same("it is listed", reply.starts_with(&text(&result)), true).map(|()| result)
    }

    fn exists(&self, path: &str) -> bool {
        self.leader.state().node(&format!("{ROOT}{path}")).is_some()
    }
}

/// A client withdraws calls, also after lost replies and a new term, and never gets the lock.
pub(super) fn deleting_its_result_withdraws_a_call() -> Result<(), String> {
    let mut rivals = Rivals::with_right("call", MOUNT)?;
    let result = rivals.acquire(0)?;
    let refused = rivals.multi(&[deletion(&result, -1)])?;
    same("in a multi", refused, Some((0, BAD_ARGUMENTS)))?;
    rivals.ask("a withdrawal", deletion(&result, -1), 0)?;
    same("a result is left", rivals.exists(&result), false)?;

    rivals.send(creation(ACQUIRE, 0));
    rivals.execute()?;
    rivals.leader.elect()?;
    rivals.connect()?;
    let result = rivals.pending()?;
    rivals.send(deletion(&result, 1));
    rivals.execute()?;
    rivals.connect()?;
    rivals.ask("a repeated withdrawal", deletion(&result, 1), NO_NODE)?;
    rivals.release()?;
    same("the holder's token", rivals.token(), 0)
}

/// The grant overtakes a withdrawal. No connection can delete the result until one has read it.
pub(super) fn a_late_withdrawal_is_refused() -> Result<(), String> {
    let mut rivals = Rivals::with_right("call", MOUNT)?;
    let result = rivals.acquire(0)?;
    rivals.release()?;
    for what in ["in the race", "on the next connection"] {
        rivals.ask(what, deletion(&result, -1), BAD_VERSION)?;
        let refused = rivals.multi(&[deletion(&result, -1)])?;
        same(what, refused, Some((0, BAD_VERSION)))?;
        rivals.connect()?;
    }
    same("the unread grant", &rivals.pending()?, &result)?;
    rivals.ask("a read", (4, [text(&result), vec![0]].concat()), 0)?;
    rivals.connect()?;
    rivals.ask("with a version", deletion(&result, 1), BAD_VERSION)?;
    rivals.ask("after the read", deletion(&result, -1), 0)?;
    rivals.connect()?;
    same("a result is left", rivals.exists(&result), false)?;
    same("the lock is held", rivals.token() > 0, true)
}

/// Only the holder's token lets a `multi` pass, even if a node has the path of the check.
pub(super) fn a_check_guards_a_multi() -> Result<(), String> {
    let mut rivals = Rivals::new()?;
    let former = rivals.token();
    rivals.acquire(0)?;
    rivals.release()?;
    let mut path = "/zk/zookeeper/calls".to_owned();
    for name in ["guard", &former.to_string(), "locks", "holders", "a"] {
        path = format!("{path}/{name}");
        rivals
            .leader
            .call_ok(&mut rivals.native, create(&path, false))?;
    }
    let token = rivals.token();
    let wrapped = |bits: u32| u128::from(token) + (1 << bits);
    for (rest, error) in [
        (format!("{former}/locks/holders/a"), Some(BAD_VERSION)),
        (
            format!("{}/locks/holders/a", wrapped(32)),
            Some(BAD_VERSION),
        ),
        (format!("{token}/locks/holders/b"), Some(BAD_VERSION)),
        (
            format!("{}/locks/holders/a", wrapped(64)),
            Some(BAD_ARGUMENTS),
        ),
        (format!("+{token}/locks/holders/a"), Some(BAD_ARGUMENTS)),
        (format!("{token}/../locks"), Some(BAD_ARGUMENTS)),
        ("None/locks/holders/a".to_owned(), Some(BAD_ARGUMENTS)),
        (former.to_string(), Some(BAD_ARGUMENTS)),
        (format!("{token}/locks/holders/a"), None),
    ] {
        let refused = rivals.multi(&[creation("/report", 0), guard(&rest)])?;
        same(&rest, refused, error.map(|error| (1, error)))?;
        same(&rest, rivals.exists("/report"), error.is_none())?;
    }
    Ok(())
}

/// A guard needs the right to call or read the grant, and the permission to read its node.
pub(super) fn a_checked_guard_needs_a_right() -> Result<(), String> {
    let check = |rivals: &mut Rivals| {
        let rest = format!("{}/locks/holders/a", rivals.token());
        rivals.multi(&[guard(&rest)])
    };
    let denied = Some((0, NO_AUTH));
    for (right, path, expected) in [
        ("call", MOUNT, None),
        ("read", MOUNT, None),
        ("write", "/zk/zookeeper", denied),
    ] {
        same(
            right,
            check(&mut Rivals::with_right(right, path)?)?,
            expected,
        )?;
    }
    let mut rivals = Rivals::new()?;
    let acl = [int(1), int(2), text("world"), text("anyone")].concat();
    let hide = (7, [text("/locks/holders/a"), acl, int(-1)].concat());
    rivals.ask("a new list", hide, 0)?;
    same("an unreadable node", check(&mut rivals)?, denied)
}

/// Each form of creation makes the call or is refused. Only outside mounts does it create a node.
pub(super) fn a_call_leaves_no_node() -> Result<(), String> {
    let mut rivals = Rivals::new()?;
    for flags in 0..=6 {
        let outside = creation(&format!("/call:{flags}"), flags);
        let refused = rivals.multi(&[outside.clone(), creation(ACQUIRE, flags)])?;
        same("in a multi", refused, Some((1, BAD_ARGUMENTS)))?;
        rivals.ask("outside mounts", outside, 0)?;
        let deeper = creation("/locks/holders/call:acquire", flags);
        rivals.ask("deeper in the mount", deeper, BAD_ARGUMENTS)?;
        let result = rivals.acquire(flags)?;
        rivals.ask("a withdrawal", deletion(&result, -1), 0)?;
    }
    same("an ordinary node", rivals.exists("/call:0"), true)?;
    rivals.send(creation("/later/call:acquire", 0));
    rivals.execute()?;
    rivals.mount("/zk/later")?;
    same("a new mount", int_at(&rivals.receive()?, 16), BAD_ARGUMENTS)
}
