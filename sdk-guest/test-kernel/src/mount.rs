//! A mount and its clients.

mod capabilities;

use std::collections::BTreeMap;

use folkmoot_core::state::{View as _, Wait};
use folkmoot_proto::client::{Guard, Operation, TreeOperation};
use folkmoot_proto::released::{Refusal, Reply};
use folkmoot_proto::replacement::{ReplacePlugin, Replacement};
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::{self as proto, Digest, MountId};
use folkmoot_sdk::event::WaitEndCause;
use folkmoot_sdk::host::Node;
use folkmoot_sdk::ids::{LogTime, SessionId, Ticket, Zxid};
use folkmoot_sdk::instance::Instance;
use folkmoot_sdk::recipe::Recipe;
use folkmoot_sdk::rejection::Rejection;
use serde_json::Value;

use crate::native::{Native, Recipes};
use crate::server::{Client, PluginHost, Server};
use crate::transcript::{ARGUMENTS, REPLY, Transcript};
use crate::view;

const PATH: &str = "/mount";
/// The steps in which [`Mount::deliver_events`] advances the clock, in milliseconds.
const DELIVERY_STEP_MS: u64 = 100;
/// The number of these steps after which every event was delivered at least once: the kernel retries
/// after 10 s at the latest.
const DELIVERY_STEPS_MAX: u64 = 101;

/// A mount in a cluster of its own, with its clients. Each call is a transaction.
///
/// The clock stands still, except in [`Mount::advance_millis`] and [`Mount::deliver_events`]. Events
/// are delivered immediately, unless [`Mount::hold_events`] was called. Sessions do not expire.
pub struct Mount {
    server: Server,
    recipes: Recipes,
    digest: Digest,
    admin: Client,
    clients: BTreeMap<SessionId, Client>,
    transcript: Transcript,
    /// The operations of the waits whose results are not in the transcript yet.
    unrecorded: BTreeMap<proto::Ticket, String>,
}

/// The answer to a client's call.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Answer {
    /// An immediate reply, as JSON.
    Reply(Value),
    /// A wait. [`Mount::completion`] returns its result.
    Waits(Ticket),
    /// The plugin has rejected the call.
    Rejected(Rejection),
    /// The kernel has refused the call, for example because of a plugin fault.
    Refused(Refusal),
}

/// The result of a wait.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Completion {
    /// The plugin has replied, with JSON.
    Reply(Value),
    /// The plugin has rejected the request.
    Rejected(Rejection),
    /// The kernel has ended the wait.
    Ended(WaitEndCause),
}

impl Mount {
    /// Mounts a recipe natively, with an empty configuration.
    ///
    /// # Panics
    ///
    /// If the recipe rejects that configuration. Use [`Mount::configured`] then.
    #[must_use]
    #[track_caller]
    pub fn of<R: Recipe>() -> Self {
        Self::configured::<R>(b"")
    }

    /// Mounts a recipe natively.
    ///
    /// # Panics
    ///
    /// If the recipe rejects the configuration.
    #[must_use]
    #[track_caller]
    pub fn configured<R: Recipe>(configuration: &[u8]) -> Self {
        let recipes = Recipes::default();
        let component = recipes.add(Instance::of::<R>);
        let host = Native::new(recipes.clone());
        Self {
            recipes,
            ..Self::in_host(Box::new(host), &component, configuration)
        }
    }

    /// Mounts a component, which runs in `host`.
    ///
    /// # Panics
    ///
    /// If the component cannot be installed, or rejects the configuration.
    #[must_use]
    #[track_caller]
    pub fn in_host(host: Box<dyn PluginHost>, component: &[u8], configuration: &[u8]) -> Self {
        let mut server = Server::start(host);
        let mut admin = server.open();
        let digest = Digest::sha256(component);
        assert_eq!(
            server.install(&mut admin, component),
            Ok(Outcome::Installed)
        );
        let mounted = server.mount(&mut admin, PATH, digest, configuration);
        assert_eq!(mounted, Ok(Outcome::Mounted));
        Self {
            transcript: transcript(&server, digest, configuration),
            unrecorded: BTreeMap::new(),
            server,
            recipes: Recipes::default(),
            digest,
            admin,
            clients: BTreeMap::new(),
        }
    }

    /// Changes the configuration of the mount. The recipe then gets the event
    /// [`ConfigurationChanged`](folkmoot_sdk::event::Event::ConfigurationChanged).
    ///
    /// # Errors
    ///
    /// The plugin's rejection. The mount then keeps its old configuration.
    ///
    /// # Panics
    ///
    /// If the kernel refuses the change, for example because of a plugin fault.
    #[track_caller]
    pub fn configure(&mut self, configuration: &[u8]) -> Result<(), Rejection> {
        let (admin, digest) = (&mut self.admin, self.digest);
        let reply = self.server.mount(admin, PATH, digest, configuration);
        self.changed(reply, digest, configuration)
    }

    /// Replaces the recipe by another version of it, which can be an older one, and keeps the
    /// configuration. If their state versions differ, the nodes are converted. As with `--force`, the
    /// recipe can have any name.
    ///
    /// # Errors
    ///
    /// The rejection of the configuration or the conversion. The mount then keeps the recipe and
    /// all nodes.
    ///
    /// # Panics
    ///
    /// If the mount does not run natively, or the kernel refuses the change.
    #[track_caller]
    pub fn upgrade<R: Recipe>(&mut self) -> Result<(), Rejection> {
        let component = self.recipes.add(Instance::of::<R>);
        let installed = self.server.install(&mut self.admin, &component);
        assert_eq!(installed, Ok(Outcome::Installed));
        let mount = self.server.state().mount_at(PATH);
        let configuration = mount.map_or_else(Vec::new, |mount| mount.config.clone());
        let digest = Digest::sha256(&component);
        let replace = ReplacePlugin::new(PATH, Replacement::new(digest).force(true));
        let reply = self
            .server
            .request(&mut self.admin, Vec::new(), replace.into());
        self.changed(reply, digest, &configuration)
    }

    #[track_caller]
    fn changed(
        &mut self,
        reply: Reply,
        digest: Digest,
        configuration: &[u8],
    ) -> Result<(), Rejection> {
        match reply {
            Ok(_) => {
                self.digest = digest;
                self.transcript = transcript(&self.server, digest, configuration);
                self.record_completions();
                Ok(())
            }
            Err(refusal) => match rejection(refusal) {
                Ok(rejection) => Err(rejection),
                Err(refusal) => panic!("the mount cannot be changed: {refusal}"),
            },
        }
    }

    /// Opens a session.
    pub fn open_session(&mut self) -> SessionId {
        let client = self.server.open();
        self.keep(client)
    }

    /// Opens a session with an identity, such as `pay/api`. That identity then has these roles, in
    /// all of its sessions. Other sessions have the identity `client`.
    ///
    /// # Panics
    ///
    /// If the name of the identity or of a role is invalid.
    #[track_caller]
    pub fn open_session_as(&mut self, identity: &str, roles: &[&str]) -> SessionId {
        match self.server.open_as(identity, roles) {
            Ok(client) => self.keep(client),
            Err(refusal) => panic!("there can be no session of {identity}: {refusal}"),
        }
    }

    fn keep(&mut self, client: Client) -> SessionId {
        let session = SessionId(client.session.0);
        self.clients.insert(session, client);
        session
    }

    /// Closes a session. The kernel deletes its nodes and ends its waits, and then notifies the
    /// plugin.
    ///
    /// # Panics
    ///
    /// If the session is not open.
    #[track_caller]
    pub fn close_session(&mut self, session: SessionId) {
        let closed = self.request(session, Operation::CloseSession);
        assert_eq!(closed, Ok(Outcome::SessionClosed));
        self.clients.remove(&session);
    }

    /// Calls an operation on behalf of a session.
    ///
    /// # Panics
    ///
    /// If the session is not open.
    #[track_caller]
    pub fn invoke(&mut self, session: SessionId, operation: &str, payload: &[u8]) -> Answer {
        let invoke = Operation::Invoke {
            mount: PATH.to_owned(),
            operation: operation.to_owned(),
            payload: payload.to_vec(),
        };
        let reply = self.request(session, invoke);
        if reply.is_ok() {
            self.transcript.record(ARGUMENTS, operation, payload);
        }
        match reply {
            Ok(Outcome::Invoked(reply)) => {
                self.transcript.record(REPLY, operation, &reply);
                Answer::Reply(json(&reply))
            }
            Ok(Outcome::Waiting(ticket)) => {
                if self.transcript.is_wanted() {
                    self.unrecorded.insert(ticket, operation.to_owned());
                    self.record_completions();
                }
                Answer::Waits(Ticket(ticket.0))
            }
            Ok(other) => panic!("a call cannot have the outcome {other:?}"),
            Err(refusal) => rejection(refusal).map_or_else(Answer::Refused, Answer::Rejected),
        }
    }

    /// Calls an operation that replies immediately, and returns the reply.
    ///
    /// # Panics
    ///
    /// If the plugin answers in any other way.
    #[track_caller]
    pub fn call(&mut self, session: SessionId, operation: &str, arguments: Value) -> Value {
        match self.invoke(session, operation, arguments.to_string().as_bytes()) {
            Answer::Reply(reply) => reply,
            other => panic!("{operation} {arguments} should reply, but returned {other:?}"),
        }
    }

    /// Calls an operation that answers with a wait, and returns the ticket.
    ///
    /// # Panics
    ///
    /// If the plugin answers in any other way.
    #[track_caller]
    pub fn call_and_wait(
        &mut self,
        session: SessionId,
        operation: &str,
        arguments: Value,
    ) -> Ticket {
        match self.invoke(session, operation, arguments.to_string().as_bytes()) {
            Answer::Waits(ticket) => ticket,
            other => panic!("{operation} {arguments} should wait, but returned {other:?}"),
        }
    }

    /// Calls an operation that the plugin rejects, and returns the rejection.
    ///
    /// # Panics
    ///
    /// If the plugin answers in any other way.
    #[track_caller]
    pub fn call_rejected(
        &mut self,
        session: SessionId,
        operation: &str,
        arguments: Value,
    ) -> Rejection {
        match self.invoke(session, operation, arguments.to_string().as_bytes()) {
            Answer::Rejected(rejection) => rejection,
            other => panic!("{operation} {arguments} should be rejected, but returned {other:?}"),
        }
    }

    /// Returns the result of a wait, or `None` while it continues.
    #[must_use]
    pub fn completion(&self, ticket: Ticket) -> Option<Completion> {
        if self.waits(ticket) {
            return None;
        }
        Some(match self.server.completion(proto::Ticket(ticket.0)) {
            Some(Ok(Outcome::Invoked(reply))) => Completion::Reply(json(reply)),
            Some(Ok(other)) => panic!("a wait cannot have the outcome {other:?}"),
            Some(Err(Refusal::DeadlineExceeded)) => Completion::Ended(WaitEndCause::Deadline),
            Some(Err(Refusal::WaitCancelled)) => Completion::Ended(WaitEndCause::Cancelled),
            Some(Err(refusal)) => match rejection(refusal.clone()) {
                Ok(rejection) => Completion::Rejected(rejection),
                Err(refusal) => panic!("a wait cannot be refused with {refusal:?}"),
            },
            // The session does not receive it.
            None => Completion::Ended(WaitEndCause::SessionEnded),
        })
    }

    /// Returns whether a wait continues.
    #[must_use]
    pub fn waits(&self, ticket: Ticket) -> bool {
        self.wait(ticket).is_some()
    }

    /// Cancels a wait, as its client can. Returns false if it has already ended.
    pub fn cancel_wait(&mut self, ticket: Ticket) -> bool {
        let Some(wait) = self.wait(ticket) else {
            return false;
        };
        let (session, request) = (SessionId(wait.session.0), wait.request);
        self.request(session, Operation::CancelWait { request }) == Ok(Outcome::Cancelled)
    }

    /// Deletes a node below the mount without a call of the plugin, as a client can. The request is
    /// guarded by the node and its `czxid`.
    ///
    /// # Errors
    ///
    /// The refusal of the kernel, for example because the node has another `czxid`.
    ///
    /// # Panics
    ///
    /// If the session is not open.
    #[track_caller]
    pub fn delete_guarded(
        &mut self,
        session: SessionId,
        path: &str,
        token: Zxid,
    ) -> Result<(), Refusal> {
        let path = absolute(path);
        let guard = Guard {
            path: path.clone(),
            token: proto::Zxid(token.0),
        };
        let delete = TreeOperation::delete(path, None).into();
        self.request_with(session, vec![guard], delete).map(drop)
    }

    /// Advances the log clock. Waits end at their deadlines, and timers fire.
    pub fn advance_millis(&mut self, millis: u64) {
        let end = self.server.log_time().plus_millis(millis);
        loop {
            let now = self.server.log_time();
            if now == end {
                return;
            }
            // The handler of an event can set a timer that is due before the end.
            let due = self.server.state().next_due().unwrap_or(end);
            let next = due.clamp(now.plus_millis(1), end);
            self.server.advance_millis(next.0 - now.0);
            self.record_completions();
        }
    }

    /// Holds back all events from now on, as the kernel does while a handler fails.
    pub fn hold_events(&mut self) {
        self.server.hold_events(true);
    }

    /// Delivers the events that were held back, and later ones immediately. This takes at least
    /// 100 ms on the log clock if there are any.
    ///
    /// # Panics
    ///
    /// If a handler keeps failing.
    #[track_caller]
    pub fn deliver_events(&mut self) {
        self.server.hold_events(false);
        for _ in 0..DELIVERY_STEPS_MAX {
            if self.queued_events() == 0 {
                return;
            }
            self.advance_millis(DELIVERY_STEP_MS);
        }
        panic!("the plugin does not handle its events");
    }

    /// Replaces all events that are held back by one `resync`, as the kernel does when there are too
    /// many.
    ///
    /// # Panics
    ///
    /// If there are no such events.
    #[track_caller]
    pub fn lose_events(&mut self) {
        let count = self.queued_events();
        assert!(count > 0, "no events are held back");
        self.server.lose_events(count);
    }

    /// Discards the instance, as the kernel can at any time.
    pub fn discard_instance(&mut self) {
        self.server.discard_instances();
    }

    /// Returns a node below the mount, or `None` if it does not exist.
    #[must_use]
    pub fn node(&self, path: &str) -> Option<Node> {
        let node = self.server.state().node(&absolute(path))?;
        Some(Node {
            data: node.data.to_vec(),
            stat: view::stat(node.stat),
        })
    }

    /// Returns the names of the node's children. Empty if the node does not exist.
    #[must_use]
    pub fn children(&self, path: &str) -> Vec<String> {
        let state = self.server.state();
        state.children(&absolute(path), None, usize::MAX)
    }

    /// Returns the lines that the plugin has logged, the oldest first.
    #[must_use]
    pub fn log(&self) -> &[String] {
        self.server.lines()
    }

    /// Returns the time on the log clock.
    #[must_use]
    pub fn now(&self) -> LogTime {
        LogTime(self.server.log_time().0)
    }

    /// Returns the time of the next timer, or of the next deadline of a wait.
    #[must_use]
    pub fn next_due(&self) -> Option<LogTime> {
        let due = self.server.state().next_due();
        due.map(|due| LogTime(due.0))
    }

    /// Returns the server, for tests that need more than one mount.
    #[must_use]
    pub fn server(&mut self) -> &mut Server {
        &mut self.server
    }

    #[track_caller]
    fn request(&mut self, session: SessionId, operation: Operation) -> Reply {
        self.request_with(session, Vec::new(), operation)
    }

    #[track_caller]
    fn request_with(
        &mut self,
        session: SessionId,
        guards: Vec<Guard>,
        operation: Operation,
    ) -> Reply {
        let Some(client) = self.clients.get_mut(&session) else {
            panic!("session {session} is not open");
        };
        let reply = self.server.request(client, guards, operation);
        self.record_completions();
        reply
    }

    fn record_completions(&mut self) {
        self.unrecorded.retain(|ticket, operation| {
            let completion = self.server.completion(*ticket);
            if let Some(Ok(Outcome::Invoked(reply))) = completion {
                self.transcript.record(REPLY, operation, reply);
            }
            completion.is_none()
        });
    }

    fn wait(&self, ticket: Ticket) -> Option<&Wait> {
        self.server.state().wait(proto::Ticket(ticket.0))
    }

    fn queued_events(&self) -> u64 {
        let state = self.server.state();
        let mount = state.mount_at(PATH).map_or(MountId::ZERO, |mount| mount.id);
        state.event_queue(mount).count()
    }
}

fn transcript(server: &Server, digest: Digest, configuration: &[u8]) -> Transcript {
    let Some(component) = server.state().component(digest) else {
        unreachable!("a mounted component is installed");
    };
    Transcript::begin(&component.description, configuration)
}

fn absolute(path: &str) -> String {
    match path {
        "" => PATH.to_owned(),
        path => format!("{PATH}/{path}"),
    }
}

fn json(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes)
        .unwrap_or_else(|_| Value::String(String::from_utf8_lossy(bytes).into_owned()))
}

/// Returns the plugin's rejection, or the refusal if it is one of the kernel.
fn rejection(refusal: Refusal) -> Result<Rejection, Refusal> {
    match refusal {
        Refusal::Rejected {
            code,
            message,
            details,
        } => Ok(Rejection {
            code,
            message,
            details,
        }),
        refusal => Err(refusal),
    }
}
