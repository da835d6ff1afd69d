//! An HTTP session that lives through the whole upgrade, and follows `docs/use/http-sessions.md`.
//! Servers of both versions share it (rule R64).

use std::thread;

use anyhow::{Context as _, Result, ensure};
use folkmoot_e2e::http::{Answer, Http};
use folkmoot_e2e::{Cluster, PATIENCE, wait_until};
use serde_json::{Value, json};

/// The node whose version counts the updates.
pub(crate) const NODE: &str = "/http";
/// The header that marks the reply to a numbered write.
const NEXT: &str = "folkmoot-next-request";

/// The way in which a request gets its answer.
#[derive(Clone, Copy)]
enum Route<'a> {
    /// The request is repeated at these servers in turn.
    Repeated(&'a [Http]),
    /// The first attempt must succeed.
    Once(&'a Http),
}

struct Request {
    method: &'static str,
    path: String,
    body: Value,
    number: Option<u64>,
}

impl Request {
    fn post(path: &str, body: Value) -> Self {
        Self {
            method: "POST",
            path: path.to_owned(),
            body,
            number: None,
        }
    }

    fn heartbeat() -> Self {
        Self::post("/v1/session/heartbeat", Value::Null)
    }

    fn attempt(&self, server: &Http) -> reqwest::Result<Answer> {
        let http = match self.number {
            Some(number) => server.with("folkmoot-request", number),
            None => server.clone(),
        };
        http.try_send(self.method, &self.path, &self.body)
    }

    /// Returns the body of the answer, which must be a success.
    fn send(&self, route: Route) -> Result<Value> {
        let what = format!(
            "{} {} with number {:?}",
            self.method, self.path, self.number
        );
        let answer = match route {
            Route::Once(server) => self.attempt(server)?,
            Route::Repeated(servers) => {
                let mut attempts = servers.iter().cycle().map(|server| self.attempt(server));
                let further = attempts.clone().take(servers.len());
                let look = || attempts.next()?.ok().filter(is_final);
                wait_until(&what, look, || format!("{:?}", Vec::from_iter(further)))
            }
        };
        ensure!(
            (200..300).contains(&answer.status),
            "{what} failed: {answer:?}"
        );
        if let Some(number) = self.number {
            let next = reqwest::header::HeaderValue::from(number + 1);
            let is_reply = answer.headers.get(NEXT) == Some(&next);
            ensure!(is_reply, "{what} has a wrong next number: {answer:?}");
        }
        Ok(answer.body)
    }
}

fn is_final(answer: &Answer) -> bool {
    let is_retryable = answer.body.pointer("/error/retryable") == Some(&Value::Bool(true));
    !is_retryable || answer.headers.contains_key(NEXT)
}

pub(crate) struct HttpSession {
    /// A client of each server, with the session's header.
    servers: [Http; 3],
    /// The number of the last write.
    number: u64,
    updates: u64,
}

impl HttpSession {
    pub(crate) fn open(cluster: &Cluster) -> Result<Self> {
        let servers = [1, 2, 3].map(|id| Http::of(cluster, id));
        let body = json!({"timeout_ms": (2 * PATIENCE).as_millis()});
        let opened = Request::post("/v1/sessions", body).send(Route::Repeated(&servers))?;
        let header = opened.get("session").and_then(Value::as_str);
        let header = header.context("the response lacks the session")?;
        Ok(Self {
            servers: servers.map(|server| server.with("folkmoot-session", header)),
            number: 0,
            updates: 0,
        })
    }

    pub(crate) fn updates(&self) -> u64 {
        self.updates
    }

    /// Sends an update to the next server, its repetition to another one, and a heartbeat.
    pub(crate) fn round(&mut self) -> Result<()> {
        self.servers.rotate_left(1);
        let (first, mut again) = (self.servers.clone(), self.servers.clone());
        again.rotate_right(1);
        self.update(Route::Repeated(&first), Route::Repeated(&again))?;
        Request::heartbeat().send(Route::Repeated(&first)).map(drop)
    }

    /// Checks that no request fails while each server has an open poll for a wait of the session.
    /// Another session must hold the lock.
    pub(crate) fn check_sharing(&mut self, lock: &str) -> Result<()> {
        let servers = self.servers.clone();
        let [one, two, three] = servers.each_ref().map(Route::Once);
        let acquire = json!({"operation": "acquire", "argument": {"name": lock}});
        let waiting = self.numbered("/v1/call/locks", acquire).send(one)?;
        let wait = waiting.get("wait").context("a held lock was granted")?;
        let path = format!("/v1/session/waits/{wait}");
        let poll = &format!("{path}?wait_ms=30000");
        thread::scope(|scope| -> Result<()> {
            let polls = servers
                .each_ref()
                .map(|server| scope.spawn(move || server.get(poll)));
            self.update_at_all_pairs([one, two, three])?;
            for route in [one, two, three] {
                Request::heartbeat().send(route)?;
            }
            self.numbered(&format!("{path}/cancel"), Value::Null)
                .send(two)?;
            for poll in polls {
                let answer = poll.join().ok().context("a poll got no response")?;
                let has_ended = answer.headers.contains_key("folkmoot-wait-ended");
                ensure!(has_ended, "a poll ended before its wait: {answer:?}");
            }
            Ok(())
        })?;
        let acknowledge = self.numbered("/v1/session/acknowledge", json!({"waits": [wait]}));
        acknowledge.send(three).map(drop)
    }

    fn update_at_all_pairs(&mut self, routes: [Route; 3]) -> Result<()> {
        for first in routes {
            for again in routes {
                self.update(first, again)?;
            }
        }
        Ok(())
    }

    /// Updates the node, and repeats the request as if its reply were lost. The write has no condition,
    /// so a second execution would raise the version.
    fn update(&mut self, first: Route, again: Route) -> Result<()> {
        self.updates += 1;
        let version = self.updates;
        let body = json!({"data": version.to_string()});
        let request = Request {
            method: "PUT",
            ..self.numbered(&format!("/v1/nodes{NODE}"), body)
        };
        let (reply, repeated) = (request.send(first)?, request.send(again)?);
        let is_own = reply.get("version").and_then(Value::as_u64) == Some(version);
        ensure!(
            is_own && repeated == reply,
            "update {version} over HTTP got the replies {reply} and {repeated}"
        );
        Ok(())
    }

    /// Returns a `POST` with the next number.
    fn numbered(&mut self, path: &str, body: Value) -> Request {
        self.number += 1;
        Request {
            number: Some(self.number),
            ..Request::post(path, body)
        }
    }
}
