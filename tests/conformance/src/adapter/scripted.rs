//! The command `serve`: a service whose work ends when and how the suite commands it.

use std::cell::RefCell;
use std::time::Duration;

use folkmoot_client::{
    Campaign, Client, Consumer, GrantError, Group, Guard, MemberSpec, ServiceError, Session, Stop,
    Zxid,
};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::Notify;

use super::emit;

const ADDRESS: &str = "w.example:9000";

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    Lead,
    Consume,
    Run,
    Join,
}

/// The arguments of the command `end`.
#[derive(Debug, Deserialize)]
#[serde(tag = "with", rename_all = "snake_case")]
pub(super) enum Ending {
    Success,
    OwnError {
        text: String,
    },
    /// A stop causes no error of its own in Rust.
    #[serde(alias = "cancellation")]
    CurableError {
        text: String,
    },
}

impl Ending {
    fn into_result(self) -> Result<(), ServiceError> {
        match self {
            Self::Success => Ok(()),
            Self::OwnError { text } => Err(text.into()),
            Self::CurableError { text } => Err(Box::new(GrantError::NotHeld {
                path: text,
                token: Zxid(0),
            })),
        }
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct Scripted {
    service: Kind,
    name: String,
    #[serde(default)]
    mount: String,
    #[serde(default)]
    timeout_ms: u64,
    group: Option<String>,
    #[serde(default)]
    obeys: bool,
    #[serde(skip)]
    ending: RefCell<Option<Ending>>,
    #[serde(skip)]
    has_ending: Notify,
}

impl Scripted {
    pub(super) fn end(&self, ending: Ending) {
        self.ending.replace(Some(ending));
        self.has_ending.notify_one();
    }

    pub(super) async fn serve(
        &self,
        id: u64,
        client: &Client,
        shutdown: impl Future,
    ) -> Result<(), ServiceError> {
        match self.service {
            Kind::Lead => {
                let campaign = Campaign::new(&self.mount, &self.name, &self.name);
                let service = client.lead(campaign, shutdown, |leadership, stop| async move {
                    started(id, leadership.session(), Some(leadership.guard()), None);
                    self.work(id, stop).await
                });
                service.await
            }
            Kind::Consume => {
                let consumer = Consumer::new(&self.mount, &self.name)
                    .with_ack_timeout(Duration::from_millis(self.timeout_ms));
                let service = client.consume(consumer, shutdown, |delivery, stop| async move {
                    let item = Some(delivery.item()?);
                    started(id, delivery.session(), Some(delivery.guard()), item);
                    self.work(id, stop).await
                });
                service.await
            }
            Kind::Run => {
                let work = |session, stop| self.work_in_session(id, session, stop);
                client.run(shutdown, work).await
            }
            Kind::Join => {
                let group = self.group.as_deref().expect("a group");
                let spec = MemberSpec::at(ADDRESS);
                client.join(group, &self.name, spec, shutdown).await
            }
        }
    }

    async fn work_in_session(
        &self,
        id: u64,
        session: Session,
        stop: Stop,
    ) -> Result<(), ServiceError> {
        let mut member = None;
        if let Some(group) = &self.group {
            let group = Group::new(&session, group);
            member = Some(group.join(&self.name, MemberSpec::at(ADDRESS)).await?);
        }
        started(id, &session, None, None);
        self.work(id, stop).await?;
        if let Some(member) = member {
            member.leave().await?;
        }
        Ok(())
    }

    async fn work(&self, id: u64, stop: Stop) -> Result<(), ServiceError> {
        if stop.or(self.has_ending.notified()).await.is_none() {
            emit(&json!({"event": "stop", "of": id}));
            if !self.obeys {
                self.has_ending.notified().await;
            }
        }
        emit(&json!({"event": "returning", "of": id}));
        self.ending.take().map_or(Ok(()), Ending::into_result)
    }
}

fn started(id: u64, session: &Session, guard: Option<Guard>, item: Option<String>) {
    let mut event = json!({"event": "work", "of": id, "session": session.id(), "item": item});
    if let Some(guard) = guard {
        event["guard"] = json!(guard.path);
        event["token"] = json!(guard.token);
    }
    emit(&event);
}
