//! Scenarios of recipes: each line is a call, an event, or gives a session its identity and roles.

use std::collections::BTreeMap;
use std::sync::Arc;

use folkmoot_core::plugin::{CallResult, Discard, GuestCall, InstanceKey, PluginRuntime, TxnView};
use folkmoot_core::policy::{PolicyAnswer, PolicyCall};
use folkmoot_host::{Components, WasmRuntime};
use folkmoot_proto::Digest;
use folkmoot_proto::client::Operation;
use folkmoot_proto::released::{Refusal, Reply};
use folkmoot_proto::reply::Outcome;
use folkmoot_test_kernel::{Client, PluginHost, Server};

use super::{Stage, first_word};
use crate::args::duration;

const MOUNT: &str = "/scenario";

/// A mount of the recipe, and its sessions.
pub(super) struct Calls {
    server: Server,
    sessions: BTreeMap<String, Session>,
}

/// A session, and the reply to its last call.
struct Session {
    client: Client,
    reply: Reply,
}

impl Calls {
    pub(super) fn start(component: &[u8], components: &Arc<Components>) -> Result<Self, String> {
        let runtime = WasmRuntime::without_clock(Arc::clone(components));
        let mut server = Server::start(Box::new(Host {
            components: Arc::clone(components),
            runtime,
        }));
        let mut admin = server.open();
        let digest = Digest::sha256(component);
        server
            .install(&mut admin, component)
            .and_then(|_| server.mount(&mut admin, MOUNT, digest, b""))
            .map_err(|refusal| format!("the plugin cannot be mounted: {refusal}"))?;
        Ok(Self {
            server,
            sessions: BTreeMap::new(),
        })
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
                    "unknown event !{event}: use !close or !wait SECONDS"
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

impl Stage for Calls {
    fn act(&mut self, session: &str, line: &str) -> Result<(), String> {
        if let Some(names) = line.strip_prefix('@') {
            return self.open_as(session, names);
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
        let payload = arguments.as_bytes();
        self.session(session);
        if let Some(session) = self.sessions.get_mut(session) {
            let client = &mut session.client;
            session.reply = self.server.invoke(client, MOUNT, operation, payload);
        }
        Ok(())
    }

    fn check(&mut self, session: &str, expected: &str) -> Result<(), String> {
        let reply = self.session(session).reply.clone();
        check(expected, &result(&self.server, &reply))
    }
}

/// Returns whether a word can be an operation. Others are mistakes, such as `->` in place of `=>`.
fn is_operation(word: &str) -> bool {
    let is_usual = |c: char| c.is_alphanumeric() || "-_./".contains(c);
    word.starts_with(char::is_alphabetic) && word.chars().all(is_usual)
}

/// Returns the present result of a call: its reply, `waits`, or an error code and its message.
fn result(server: &Server, reply: &Reply) -> (String, String) {
    let text = |bytes: &[u8]| (String::from_utf8_lossy(bytes).into_owned(), String::new());
    match reply {
        Ok(Outcome::Invoked(bytes)) => text(bytes),
        Ok(Outcome::Waiting(ticket)) => match server.completion(*ticket) {
            Some(reply) => result(server, reply),
            None => text(b"waits"),
        },
        Ok(other) => text(format!("{other:?}").as_bytes()),
        Err(Refusal::Rejected { code, message, .. }) => (code.clone(), message.clone()),
        Err(refusal) => (refusal.code().to_owned(), refusal.to_string()),
    }
}

fn check(expected: &str, (actual, message): &(String, String)) -> Result<(), String> {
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
        self.runtime.call(key, config, call, view)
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
