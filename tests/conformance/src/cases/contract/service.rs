//! A service whose work ends when and how a case commands it.

use std::time::Duration;

use folkmoot_client::{EndCause, Guard, Queue, SessionId, Zxid};
use serde::Serialize;
use serde_json::{Value, json};

use crate::driver::{Driver, Id, eventually, number};
use crate::stage::Stage;
use crate::verdict::{Verdict, ensure, same};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    Lead,
    Consume,
    Run,
    /// It has no work.
    Join,
}

impl Kind {
    pub(super) const WITH_WORK: [Self; 3] = [Self::Lead, Self::Consume, Self::Run];
}

/// The result of a service's work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Ending {
    Success,
    /// An error of the program, such as a failed flush or "signal: killed".
    OwnError,
    /// An error of the library that a new attempt can cure.
    CurableError,
    /// The error with which a stop ends a wait.
    Cancellation,
}

/// The recipes of a case's services. Its rows share them, because the server rations new mounts.
pub(super) struct Mounts {
    pub(super) elections: String,
    pub(super) queues: String,
}

impl Mounts {
    pub(super) fn new(stage: &Stage) -> Self {
        Self {
            elections: stage.mount("election", ""),
            queues: stage.mount("queue", r#"{"backoff_ms": 1, "backoff_max_ms": 1}"#),
        }
    }
}

/// The description of a service.
pub(super) struct Plan {
    kind: Kind,
    name: String,
    command: Value,
    item: Option<&'static str>,
}

impl Plan {
    /// Describes a service whose election, queue or member has a name that ends in `label`.
    pub(super) fn new(stage: &Stage, kind: Kind, label: &str) -> Self {
        let name = format!("{}-{label}", stage.name);
        Self {
            kind,
            command: json!({"op": "serve", "service": kind, "name": name}),
            name,
            item: (kind == Kind::Consume).then_some("first"),
        }
    }

    /// Sets the mount of `lead` and `consume`, and the time for which an item is taken.
    pub(super) fn at(self, mounts: &Mounts, ack_timeout: Duration) -> Self {
        match self.kind {
            Kind::Lead => self.with("mount", json!(mounts.elections)),
            Kind::Consume => self
                .with("mount", json!(mounts.queues))
                .with("timeout_ms", json!(ack_timeout.as_millis())),
            Kind::Run | Kind::Join => self,
        }
    }

    /// Makes `join`, or the work of `run`, a member of the run's group.
    pub(super) fn in_group(self, stage: &Stage) -> Self {
        self.with("group", json!(stage.name))
    }

    /// Lets the work succeed at its stop, without a command.
    pub(super) fn obeying(self) -> Self {
        self.with("obeys", json!(true))
    }

    pub(super) fn without_item(self) -> Self {
        Self { item: None, ..self }
    }

    fn with(mut self, argument: &str, value: Value) -> Self {
        self.command[argument] = value;
        self
    }

    /// Starts the service, and does not wait for its work.
    pub(super) fn begin(self, stage: &Stage, client: &mut Driver) -> Service {
        let mount = self.command["mount"].as_str().unwrap_or_default();
        let service = Service {
            kind: self.kind,
            name: self.name,
            mount: mount.to_owned(),
            id: client.begin(self.command),
        };
        if let Some(item) = self.item {
            service.put(stage, item);
        }
        service
    }

    /// Starts the service, and waits until its work runs, or until it is a member.
    pub(super) fn start(self, stage: &Stage, client: &mut Driver) -> Verdict<Service> {
        let service = self.begin(stage, client);
        service.session(stage, client)?;
        Ok(service)
    }
}

#[derive(Debug)]
pub(super) struct Service {
    pub(super) kind: Kind,
    pub(super) name: String,
    mount: String,
    pub(super) id: Id,
}

impl Service {
    pub(super) fn put(&self, stage: &Stage, item: &str) {
        stage.call(async || self.queue(stage).put(&item).await);
    }

    fn queue(&self, stage: &Stage) -> Queue {
        Queue::new(&stage.direct, &self.mount, &self.name)
    }

    /// Waits until the service, which must not return, calls its work. Calls count from 0.
    pub(super) fn work(&self, rule: &str, client: &mut Driver, call: usize) -> Verdict<Value> {
        eventually(rule, || {
            self.continues(rule, client)?;
            Ok(client.events(self.id, "work")?.into_iter().nth(call))
        })
    }

    fn first_work(&self, client: &mut Driver) -> Verdict<Value> {
        self.work("a service runs its work", client, 0)
    }

    /// Returns the session of the first work, also after the service has returned.
    pub(super) fn first_session(&self, client: &mut Driver) -> Verdict<SessionId> {
        let work = client.event("a service runs its work", self.id, "work")?;
        number(&work["session"]).map(SessionId)
    }

    /// Waits for the session of the first work, or for the present one of `join`.
    pub(super) fn session(&self, stage: &Stage, client: &mut Driver) -> Verdict<SessionId> {
        const JOINS: &str = "`join` makes its process a member";
        if self.kind != Kind::Join {
            self.first_work(client)?;
            return self.first_session(client);
        }
        eventually(JOINS, || {
            self.continues(JOINS, client)?;
            Ok(stage.member(&self.name))
        })
    }

    pub(super) fn expire(&self, stage: &Stage, client: &mut Driver) -> Verdict {
        let session = self.session(stage, client)?;
        let expired = stage.run(stage.direct.expire_session_now(session));
        let rule = "a service keeps its session open";
        ensure(rule, expired.is_ok(), format_args!("{expired:?}"))
    }

    /// Returns the guard of the first work's leadership or item, which must still hold.
    pub(super) fn guard(&self, stage: &Stage, client: &mut Driver) -> Verdict<Guard> {
        let work = self.first_work(client)?;
        let guard = Guard {
            path: work["guard"].as_str().unwrap_or_default().to_owned(),
            token: Zxid(number(&work["token"])?),
        };
        let rule = "a service keeps what its work relies on";
        same(rule, stage.created(&guard.path), Some(guard.token))?;
        Ok(guard)
    }

    /// Revokes the first work's leadership, or gives its item back. The session stays.
    pub(super) fn revoke(&self, stage: &Stage, client: &mut Driver) -> Verdict {
        let guard = self.guard(stage, client)?;
        if self.kind == Kind::Lead {
            stage.call(async || stage.direct.revoke(&guard).await);
            return Ok(());
        }
        let node = guard.path.strip_prefix(&format!("{}/", self.mount));
        let receipt = json!({"guard": node, "token": guard.token, "delay_ms": 0}).to_string();
        stage.call(async || {
            stage
                .direct
                .call(&self.mount, "release", receipt.clone())
                .await
        });
        Ok(())
    }

    pub(super) fn shut_down(&self, client: &mut Driver) -> Verdict {
        client
            .ok(json!({"op": "shutdown", "of": self.id}))
            .map(drop)
    }

    /// Waits for the first stop.
    pub(super) fn stop(&self, rule: &str, client: &mut Driver) -> Verdict {
        client.event(rule, self.id, "stop").map(drop)
    }

    /// Waits until a shutdown has reached the work. That of `consume` gets no stop.
    pub(super) fn stop_by_shutdown(&self, client: &mut Driver) -> Verdict {
        match self.kind {
            Kind::Lead | Kind::Run => self.stop("a shutdown stops the work", client),
            Kind::Consume | Kind::Join => Ok(()),
        }
    }

    /// Returns the text of the work's errors, which occurs in no other message.
    pub(super) fn failure(&self) -> String {
        format!("failure-of-{}-", self.name)
    }

    /// Commands the work to return, and does not wait for that.
    pub(super) fn end(&self, client: &mut Driver, ending: Ending) {
        client.begin(json!({"op": "end", "of": self.id, "with": ending, "text": self.failure()}));
    }

    /// Waits until the first work returns.
    pub(super) fn returning(&self, client: &mut Driver) -> Verdict {
        let returning = client.event("work ends on command", self.id, "returning");
        returning.map(drop)
    }

    /// Checks that the service has not returned.
    pub(super) fn continues(&self, rule: &str, client: &mut Driver) -> Verdict {
        same(rule, client.reply_so_far(self.id)?, None)
    }

    /// Waits for the service's reply. It must not call its work again.
    pub(super) fn reply(&self, rule: &str, client: &mut Driver) -> Verdict<Value> {
        eventually(rule, || {
            let calls = client.events(self.id, "work")?.len();
            ensure(rule, calls <= 1, "the work runs again")?;
            client.reply_so_far(self.id)
        })
    }

    pub(super) fn succeeds(&self, rule: &str, client: &mut Driver) -> Verdict {
        let reply = self.reply(rule, client)?;
        ensure(rule, reply.get("ok").is_some(), reply)
    }

    /// Returns the number of the queue's items that are not acknowledged.
    pub(super) fn items(&self, stage: &Stage) -> u64 {
        let length = stage.call(async || self.queue(stage).length().await);
        length.ready + length.delayed + length.taken + length.dead
    }
}

pub(super) fn is_closed(stage: &Stage, session: SessionId) -> bool {
    let end = stage.end_of_session(session);
    end.is_some_and(|end| end.cause == EndCause::Closed)
}

/// Waits for the end of a session, which must be a close.
pub(super) fn gets_closed(rule: &str, stage: &Stage, session: SessionId) -> Verdict {
    let end = eventually(rule, || Ok(stage.end_of_session(session)))?;
    same(rule, end.cause, EndCause::Closed)
}
