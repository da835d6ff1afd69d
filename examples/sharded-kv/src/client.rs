//! The client, which finds the owner of a key and sends it requests.

use std::time::Duration;

use anyhow::{Result, bail};
use folkmoot_client::{Group, Router, Session, Zxid};

use crate::wire::{Answer, Connections, Lost, Request, Versioned};

/// The time limit for a reply. A worker that does not reply may be paused or cut off.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// The time limit for an update of the map, after which the client tries the same route again.
const AGAIN_AFTER: Duration = Duration::from_millis(20);

/// A client of the store.
pub(crate) struct KvClient {
    router: Router,
    connections: Connections,
    /// The worker that has sent the last answer.
    pub(crate) answered_by: String,
}

impl KvClient {
    pub(crate) async fn new(session: &Session, group: &str) -> Result<Self> {
        let router = Group::new(session, group).router().await?;
        if router.layout() == Zxid::ZERO {
            bail!("{group} has no partition map: see `folkmoot partition create`");
        }
        Ok(Self {
            router,
            connections: Connections::default(),
            answered_by: String::new(),
        })
    }

    /// Returns the value of a key.
    pub(crate) async fn get(&mut self, key: &str) -> Result<Option<Versioned>> {
        loop {
            let request = Request::Get {
                key: key.to_owned(),
            };
            match self.ask(key, request).await? {
                Some(Answer::Value(value)) => return Ok(value),
                Some(other) => bail!("unexpected answer to a read: {other:?}"),
                // A read can be repeated.
                None => {}
            }
        }
    }

    /// Sets the value of a key that has the version `expected`. Returns the new version.
    ///
    /// A write without a reply is repeated. It can take effect only once, because it names the
    /// version that it replaces. If the first attempt succeeded, the second one conflicts, and the
    /// key already has the new value.
    pub(crate) async fn put(
        &mut self,
        key: &str,
        value: &str,
        expected: Option<u64>,
    ) -> Result<u64> {
        let mut sent_again = false;
        loop {
            let request = Request::Put {
                key: key.to_owned(),
                value: value.to_owned(),
                expected,
            };
            match self.ask(key, request).await? {
                Some(Answer::Written { version }) => return Ok(version),
                Some(Answer::Conflict) => {
                    let next = expected.map_or(0, |expected| expected + 1);
                    let read = self.get(key).await?;
                    match read {
                        Some(read) if sent_again && read.version == next && read.value == value => {
                            return Ok(next);
                        }
                        read => bail!("{key} does not have version {expected:?}: it is {read:?}"),
                    }
                }
                Some(other) => bail!("unexpected answer to a write: {other:?}"),
                None => sent_again = true,
            }
        }
    }

    /// Sends a request to the owner of a key. Returns `None` if the request was sent but not
    /// answered.
    async fn ask(&mut self, key: &str, request: Request) -> Result<Option<Answer>> {
        loop {
            let route = self.router.route(key);
            if let Some(route) = route
                && let Some(owner) = route.owner
            {
                match self
                    .connections
                    .exchange(&owner.address, &request, ANSWER_WITHIN)
                    .await
                {
                    Ok(Answer::Moved) => {}
                    Ok(answer) => {
                        self.answered_by = owner.id;
                        return Ok(Some(answer));
                    }
                    Err(Lost::BeforeSending) => {}
                    Err(Lost::Sent) => return Ok(None),
                }
            }
            // The map is outdated, or the owner does not know of its promotion yet.
            if let Ok(changed) = tokio::time::timeout(AGAIN_AFTER, self.router.changed()).await {
                changed?;
            }
        }
    }
}
