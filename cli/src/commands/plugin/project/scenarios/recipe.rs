//! Scenarios of recipes: each line is a call, an event, or gives a session its identity and roles.

mod surroundings;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use folkmoot_core::plugin::{CallResult, Discard, GuestCall, InstanceKey, PluginRuntime, TxnView};
use folkmoot_core::policy::{PolicyAnswer, PolicyCall};
use folkmoot_core::state::View as _;
use folkmoot_host::{Components, WasmRuntime};
use folkmoot_proto::client::Operation;
use folkmoot_proto::released::{Refusal, Reply};
use folkmoot_proto::replacement::{ChangePlugin, Replacement};
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::{Digest, Ticket};
use folkmoot_test_kernel::{Client, PluginHost, Server};

use super::changes::{Plugin, Refused, Replaceable};
use super::replies::{self, Replies};
use super::uses::Handler;
use super::{Stage, first_word};
use crate::args::duration;

const MOUNT: &str = "/scenario";

/// A mount of the recipe, and its sessions.
pub(super) struct Calls {
    server: Server,
    admin: Client,
    plugin: Rc<Plugin>,
    installed: BTreeSet<Digest>,
    sessions: BTreeMap<String, Session>,
    /// The operations of the waits that had not ended before the last line.
    waits: BTreeMap<Ticket, String>,
    replies: Replies,
    is_mounted: bool,
    /// The capabilities that lines before the first mount have allowed.
    early_capabilities: Vec<String>,
}

/// A session, and the reply to its last call.
struct Session {
    client: Client,
    reply: Reply,
}

impl Calls {
    pub(super) fn start(plugin: &Rc<Plugin>) -> Self {
        let components = &plugin.examined.components;
        let runtime = WasmRuntime::measuring(Arc::clone(components));
        let mut server = Server::start(Box::new(Host {
            components: Arc::clone(components),
            runtime,
            built: Rc::clone(plugin),
        }));
        Self {
            admin: server.open(),
            server,
            plugin: Rc::clone(plugin),
            installed: BTreeSet::new(),
            sessions: BTreeMap::new(),
            waits: BTreeMap::new(),
            replies: Replies::default(),
            is_mounted: false,
            early_capabilities: Vec::new(),
        }
    }

    /// Returns the result of a session's last call, as far as it has one by now.
    pub(super) fn reply(&mut self, name: &str) -> Reply {
        let reply = self.session(name).reply.clone();
        settled(&self.server, reply)
    }

    /// Returns the `czxid` of a node below the mount.
    pub(super) fn czxid(&self, path: &str) -> Option<u64> {
        let node = self.server.state().node(&format!("{MOUNT}/{path}"))?;
        Some(node.stat.czxid.0)
    }

    /// Makes a call. Its arguments may violate their schema only if the recipe rejects them.
    fn call(&mut self, name: &str, operation: &str, arguments: &str) -> Result<(), String> {
        self.session(name);
        let Some(session) = self.sessions.get_mut(name) else {
            unreachable!("the session was just opened");
        };
        let (client, payload) = (&mut session.client, arguments.as_bytes());
        session.reply = self.server.invoke(client, MOUNT, operation, payload);
        let Ok(outcome) = session.reply.clone() else {
            return Ok(());
        };
        let checked = self.plugin.schemas.check_arguments(operation, payload);
        checked.map_err(|error| format!("the recipe accepts {arguments}, but {error}"))?;
        if let Outcome::Waiting(ticket) = &outcome {
            self.waits.insert(*ticket, operation.to_owned());
        }
        self.check_reply(operation, &outcome)
    }

    fn check_reply(&self, operation: &str, outcome: &Outcome) -> Result<(), String> {
        let Outcome::Invoked(reply) = outcome else {
            return Ok(());
        };
        let checked = self.plugin.schemas.check_reply(operation, reply);
        let reply = String::from_utf8_lossy(reply);
        checked.map_err(|error| format!("the recipe replies {reply}, but {error}"))
    }

    /// Forgets the waits whose replies are checked. Another version can have other schemas.
    fn forget_ended_waits(&mut self) {
        let server = &self.server;
        self.waits
            .retain(|ticket, _| server.completion(*ticket).is_none());
    }

    /// Replaces a session by a new one. `names` has its identity, and then its roles.
    fn open_as(&mut self, name: &str, names: &str) -> Result<(), String> {
        let (identity, roles) = first_word(names);
        let roles: Vec<_> = roles.split_whitespace().collect();
        let opened = self.server.open_as(identity, &roles);
        let session = Session {
            client: opened.map_err(|refusal| refusal.to_string())?,
            reply: Err(Refusal::WaitCancelled),
        };
        self.sessions.insert(name.to_owned(), session);
        Ok(())
    }

    /// Closes a session, or lets time pass.
    fn cause(&mut self, name: &str, event: &str) -> Result<(), String> {
        match first_word(event) {
            ("close", "") => {
                let session = self.sessions.remove(name);
                let mut client = session
                    .ok_or("the session is not open: make a call first")?
                    .client;
                let closed = self
                    .server
                    .request(&mut client, Vec::new(), Operation::CloseSession);
                closed.map_err(|refusal| refusal.to_string())?;
            }
            ("wait", time) => self
                .server
                .advance_millis(duration(time)?.as_millis() as u64),
            _ => {
                return Err(format!(
                    "unknown event !{event}: use !close, !wait SECONDS, !configure JSON, !upgrade [FILE], \
                     !allow, !withdraw, !date, !set, !delete or !member"
                ));
            }
        }
        Ok(())
    }

    fn session(&mut self, name: &str) -> &mut Session {
        let server = &mut self.server;
        self.sessions
            .entry(name.to_owned())
            .or_insert_with(|| Session {
                client: server.open(),
                reply: Err(Refusal::WaitCancelled),
            })
    }
}

impl Replaceable for Calls {
    fn replace(&mut self, plugin: &Rc<Plugin>, configuration: &str) -> Result<(), Refused> {
        self.forget_ended_waits();
        let (server, admin) = (&mut self.server, &mut self.admin);
        let component = &plugin.examined.component.bytes;
        let digest = plugin.digest;
        if self.installed.insert(digest) {
            server.install(admin, component).map_err(refused)?;
        }
        let mut replacement = Replacement::new(digest).config(configuration);
        if !self.is_mounted {
            replacement = replacement.only_new();
        }
        // It checks as much as `mount add`.
        let change = ChangePlugin::new(MOUNT, replacement)
            .try_way_back(false)
            .end_grants(true);
        let mounted = server.request(admin, Vec::new(), change.into());
        settled(server, mounted).map_err(refused)?;
        (self.plugin, self.is_mounted) = (Rc::clone(plugin), true);
        for capability in std::mem::take(&mut self.early_capabilities) {
            let allowed = self.server.allow(&mut self.admin, MOUNT, &capability);
            allowed.map_err(refused)?;
        }
        Ok(())
    }

    fn expand(&self, json: &str) -> Result<String, String> {
        self.replies.expand(json)
    }

    fn calls(&mut self) -> Option<&mut Calls> {
        Some(self)
    }
}

impl Stage for Calls {
    fn act(&mut self, session: &str, line: &str) -> Result<(), String> {
        self.forget_ended_waits();
        if let Some(names) = line.strip_prefix('@') {
            return self.open_as(session, names);
        }
        if let Some(result) = self.change_surroundings(line) {
            return result;
        }
        // Earlier lines can choose the first version, or a configuration that the recipe requires.
        if !self.is_mounted {
            let plugin = Rc::clone(&self.plugin);
            self.replace(&plugin, "").map_err(|(code, message)| {
                format!("the plugin cannot be mounted without `!configure JSON`: {code}: {message}")
            })?;
        }
        if let Some(event) = line.strip_prefix('!') {
            return self.cause(session, event);
        }
        let (operation, arguments) = match first_word(line) {
            (operation, "") => (operation, "{}"),
            call => call,
        };
        if !is_operation(operation) {
            return Err(format!(
                "{operation} is not the name of an operation: write a call, or => and its result"
            ));
        }
        let arguments = self.expand(arguments)?;
        self.call(session, operation, &arguments)
    }

    fn check(&mut self, session: &str, expected: &str) -> Result<(), String> {
        if let Some(result) = self.check_revocation(session, expected) {
            return result;
        }
        match (replies::name(expected), self.reply(session)) {
            (Some(name), Ok(Outcome::Invoked(reply))) => {
                self.replies.keep(name, &reply);
                Ok(())
            }
            (None, reply) if expected.starts_with(['{', '[', '$']) => {
                check(&self.expand(expected)?, &result(reply))
            }
            (_, reply) => check(expected, &result(reply)),
        }
    }

    fn require_success(&self) -> Result<(), String> {
        for (ticket, operation) in &self.waits {
            if let Some(Ok(outcome)) = self.server.completion(*ticket) {
                self.check_reply(operation, outcome)?;
            }
        }
        Ok(())
    }
}

/// Returns whether a word can be an operation. Others are mistakes, such as `->` in place of `=>`.
fn is_operation(word: &str) -> bool {
    let is_usual = |c: char| c.is_alphanumeric() || "-_./".contains(c);
    word.starts_with(char::is_alphabetic) && word.chars().all(is_usual)
}

/// Returns the result of a wait that has ended, and any other reply unchanged.
fn settled(server: &Server, reply: Reply) -> Reply {
    match reply {
        Ok(Outcome::Waiting(ticket)) => server.completion(ticket).cloned().unwrap_or(reply),
        reply => reply,
    }
}

/// Returns the result of a call: its reply, `waits`, or an error code and its message.
pub(super) fn result(reply: Reply) -> (String, String) {
    let text = |bytes: &[u8]| (String::from_utf8_lossy(bytes).into_owned(), String::new());
    match reply {
        Ok(Outcome::Invoked(bytes)) => text(&bytes),
        Ok(Outcome::Waiting(_)) => text(b"waits"),
        Ok(other) => text(format!("{other:?}").as_bytes()),
        Err(refusal) => refused(refusal),
    }
}

fn refused(refusal: Refusal) -> Refused {
    match refusal {
        Refusal::Rejected { code, message, .. } => (code, message),
        refusal => (refusal.code().to_owned(), refusal.to_string()),
    }
}

pub(super) fn check(expected: &str, (actual, message): &(String, String)) -> Result<(), String> {
    let json = |text: &str| serde_json::from_str::<serde_json::Value>(text).ok();
    if expected == actual || json(expected).is_some_and(|value| json(actual) == Some(value)) {
        return Ok(());
    }
    let explained = expected.split_once(": ");
    if explained.is_some_and(|(code, part)| code == actual && message.contains(part)) {
        return Ok(());
    }
    let colon = if message.is_empty() { "" } else { ": " };
    Err(format!("expected {expected}, not {actual}{colon}{message}"))
}

/// The plugin host of the kernel in memory.
struct Host {
    components: Arc<Components>,
    runtime: WasmRuntime,
    /// The project's own component, whose calls are measured.
    built: Rc<Plugin>,
}

impl PluginHost for Host {
    fn examine(&mut self, digest: Digest, bytes: &[u8]) -> Result<String, String> {
        let examined = self
            .components
            .examine(digest, bytes, bytes.len(), &|| false);
        let manifest = examined.map_err(|error| error.to_string())?;
        Ok(manifest.json)
    }

    /// The examination has compiled the component.
    fn compile(&mut self, _digest: Digest, _bytes: &[u8]) {}

    fn ask_policy(&mut self, _call: PolicyCall) -> PolicyAnswer {
        panic!("a scenario has no policies")
    }
}

impl PluginRuntime for Host {
    fn is_ready(&self, digest: Digest) -> bool {
        self.runtime.is_ready(digest)
    }

    fn call(
        &mut self,
        key: InstanceKey,
        config: &[u8],
        call: GuestCall,
        view: TxnView,
    ) -> (TxnView, CallResult) {
        let handler = Handler::new(&call);
        let called = self.runtime.call(key, config, call, view);
        let uses = self.runtime.take_uses();
        if key.digest == self.built.digest {
            self.built.uses.borrow_mut().add(handler, uses);
        }
        called
    }

    fn discard(&mut self, which: Discard) {
        self.runtime.discard(which);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistyped_results_are_no_calls() {
        assert!(
            ["add", "set-limit", "v2/take_all"]
                .into_iter()
                .all(is_operation)
        );
        assert!(!["->", "=", "bob:", "5"].into_iter().any(is_operation));
    }

    #[test]
    fn results_are_compared_as_json_or_text() {
        let result = |text: &str| (text.to_owned(), "2 are left".to_owned());
        assert_eq!(
            check(r#"{"a": 1, "b": 2}"#, &result(r#"{"b":2,"a":1}"#)),
            Ok(())
        );
        assert_eq!(check("too-few", &result("too-few")), Ok(()));
        assert_eq!(
            check("5", &result("too-few")),
            Err("expected 5, not too-few: 2 are left".to_owned())
        );
    }

    #[test]
    fn an_error_code_can_be_followed_by_a_part_of_the_message() {
        let result = ("too-few".to_owned(), "2 are left".to_owned());
        assert_eq!(check("too-few: 2 are", &result), Ok(()));
        assert!(check("too-few: 3 are", &result).is_err());
        assert!(check("too-many: 2 are", &result).is_err());
    }
}
