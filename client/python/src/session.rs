//! Connections, sessions, nodes, watches and calls.

use std::path::PathBuf;
use std::time::Duration;

use folkmoot_client as client;
use folkmoot_client::failure::Code;
use folkmoot_client::{
    Call, CallError, CancelOutcome, ChangeKind, Client, ClientConfig, Context, ContextChoice,
    NoResponse, NodeKind, SessionState, ShutdownCause, Subtree, Watch, WatchOptions, Zxid,
};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

use crate::error::{Error, Result, duration};
use crate::groups::Group;
use crate::incidents::Incidents;
use crate::local::Local;
use crate::nodes::{self, stat};
use crate::operation::{Operation, ToPython};
use crate::recipes::Recipes;
use crate::stream::{Sink, Stream};
use crate::transactions::{self, Comparison, Step, committed, executed, guard, multi};

/// The time after a timeout in which the cluster must confirm the cancellation.
const CANCEL_GRACE: Duration = Duration::from_secs(1);

/// The arguments of `folkmoot.connect`.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct Settings {
    endpoints: String,
    context: Option<PathBuf>,
    ca: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
    token: Option<String>,
    /// Whether `FOLKMOOT_TOKEN` applies. Python reads the other variables.
    environment: bool,
    learn_servers: bool,
    session_timeout: f64,
    connect_timeout: f64,
    request_timeout: Option<f64>,
    shutdown_timeout: f64,
}

impl Settings {
    fn resolve(self) -> Result<ClientConfig> {
        let mut choice = ContextChoice {
            endpoints: client::split_endpoints(&self.endpoints),
            context: self.context,
            ca: self.ca,
            certificate: self.certificate,
            key: self.key,
        };
        let context = || Context::load(choice.context.as_deref());
        let Some(token) = self.token else {
            if !self.environment && choice.key.is_none() {
                choice.key = Some(context()?.key);
            }
            return Ok(choice.resolve()?);
        };
        let ca = match choice.ca {
            Some(ca) => ca,
            None => context()?.ca,
        };
        let endpoints = match choice.endpoints.is_empty() {
            true => context()?.endpoints,
            false => choice.endpoints,
        };
        // In this way, the client follows renewals of the file.
        let read = ClientConfig::from_files(endpoints, &ca, &ca, &ca)?;
        Ok(ClientConfig::with_token(read.endpoints, read.ca, &token))
    }
}

#[pyfunction]
pub(crate) fn connect(settings: Settings) -> PyResult<Operation> {
    let session_timeout = duration(settings.session_timeout)?;
    let connect_timeout = duration(settings.connect_timeout)?;
    let request_timeout = settings.request_timeout.map(duration).transpose()?;
    let shutdown_timeout = duration(settings.shutdown_timeout)?;
    let learn_servers = settings.learn_servers;
    // Files are read here, because a slow one would delay the heartbeats of other sessions.
    let config = ClientConfig {
        session_timeout,
        connect_timeout,
        request_timeout,
        learn_servers,
        ..settings.resolve()?
    };
    Ok(Operation::start(async move {
        let client = Client::connect(config).await?;
        client.set_shutdown_timeout(shutdown_timeout);
        let incidents = Incidents::collect(&client).await?;
        let session = client.open_session().await?;
        Ok(Session(Local::new(Connected {
            client,
            session,
            incidents,
        })))
    })?)
}

#[pyclass(frozen, module = "folkmoot._native")]
pub(crate) struct Session(Local<Connected>);

#[derive(Clone)]
struct Connected {
    client: Client,
    session: client::Session,
    incidents: Incidents,
}

fn state_name(state: SessionState) -> &'static str {
    match state {
        SessionState::Active => "active",
        SessionState::Jeopardy => "jeopardy",
        SessionState::LeaseExpired => "lease-expired",
        SessionState::Ended { expired: true } => "expired",
        SessionState::Ended { expired: false } => "closed",
    }
}

/// Waits for the reply to a call until `stop` completes. Returns `None` if the wait was cancelled.
pub(crate) async fn reply_until(
    mut call: Call,
    stop: impl Future<Output = ()>,
) -> Result<Option<Vec<u8>>> {
    tokio::select! {
        reply = call.reply() => return Ok(Some(reply?)),
        () = stop => {}
    }
    Ok(match call.cancel().await? {
        CancelOutcome::Completed(reply) => Some(reply),
        CancelOutcome::Cancelled => None,
    })
}

/// Gives up on a call soon after its timeout, if the cluster does not answer.
pub(crate) async fn within<T>(
    timeout: Option<Duration>,
    call: impl Future<Output = Result<T>>,
) -> Result<T> {
    let Some(after) = timeout.map(|timeout| timeout.saturating_add(CANCEL_GRACE)) else {
        return call.await;
    };
    let result = tokio::time::timeout(after, call).await;
    result.map_err(|_| CallError::from(NoResponse::TimedOut { after }))?
}

pub(crate) async fn sleep(time: Option<Duration>) {
    match time {
        Some(time) => tokio::time::sleep(time).await,
        None => std::future::pending().await,
    }
}

fn events(mut watch: Watch) -> Stream {
    let age = Box::new(watch.age_reader());
    Stream::new(Sink::default(), |sink| async move {
        while let Some(transaction) = watch.next().await {
            let (changes, end) = match transaction {
                Ok(transaction) => (transaction.changes, Ok(())),
                // An item without changes reports the last position, from which to resume.
                Err(error) => (Vec::new(), Err(error)),
            };
            let changes = changes.into_iter().map(|change| {
                let kind = match change.kind {
                    ChangeKind::Created => "created",
                    ChangeKind::Set => "set",
                    ChangeKind::Deleted => "deleted",
                };
                (kind, change.path, change.data, change.version)
            });
            let item = (watch.position().0, changes.collect::<Vec<_>>());
            sink.send(item).await;
            end?;
        }
        Ok(())
    })
    .with_age(age)
}

impl Session {
    fn start<R: ToPython, F: Future<Output = Result<R>> + Send + 'static>(
        &self,
        work: impl FnOnce(client::Session) -> F,
    ) -> Result<Operation> {
        Operation::start(work(self.0.get()?.session.clone()))
    }

    fn derive(&self, derive: impl FnOnce(&client::Session) -> client::Session) -> Result<Self> {
        let connected = self.0.get()?;
        Ok(Self(Local::new(Connected {
            session: derive(&connected.session),
            ..Connected::clone(&connected)
        })))
    }
}

#[pymethods]
impl Session {
    fn id(&self) -> Result<u64> {
        Ok(self.0.get()?.session.id().0)
    }

    fn timeout(&self) -> Result<f64> {
        Ok(self.0.get()?.session.timeout().as_secs_f64())
    }

    fn state(&self) -> Result<&'static str> {
        Ok(state_name(self.0.get()?.session.state()))
    }

    fn states(&self) -> Result<Operation> {
        self.start(|session| async move {
            let mut changes = session.state_changes();
            Ok(Stream::new(Sink::default(), |sink| async move {
                while let Some(state) = changes.next().await {
                    sink.send(state_name(state)).await;
                }
                Ok(())
            }))
        })
    }

    fn cluster_id(&self) -> Result<Operation> {
        let client = self.0.get()?.client.clone();
        Operation::start(async move { Ok(client.cluster_id().await?.to_string()) })
    }

    fn guarded_by(&self, path: String, token: u64) -> Result<Self> {
        self.derive(|session| session.guarded_by(guard((path, token))))
    }

    fn linearizable(&self) -> Result<Self> {
        self.derive(client::Session::linearizable)
    }

    fn recipes(&self, mount: String) -> Result<Recipes> {
        Ok(Recipes::new(self.0.get()?.session.clone(), mount))
    }

    fn group(&self, name: &str) -> Result<Group> {
        Ok(Group::new(&self.0.get()?.session, name))
    }

    fn get(&self, path: String) -> Result<Operation> {
        self.start(|session| async move {
            let node = session.get(&path).await?;
            Ok((node.data, stat(&node.stat), node.zxid.0))
        })
    }

    fn exists(&self, path: String) -> Result<Operation> {
        self.start(|session| async move { Ok(session.exists(&path).await?.as_ref().map(stat)) })
    }

    fn children(&self, path: String) -> Result<Operation> {
        self.start(|session| async move { Ok(session.children(&path).await?.names) })
    }

    fn get_many(&self, paths: Vec<String>) -> Result<Operation> {
        self.start(|session| async move { Ok(nodes::read(session.get_many(paths).await?)) })
    }

    fn get_tree(
        &self,
        path: &str,
        recursive: bool,
        prefix: &str,
        after: Option<&str>,
        limit: Option<u64>,
        data: bool,
    ) -> Result<Operation> {
        let mut subtree = match recursive {
            true => Subtree::new(path).prefix(prefix),
            false => Subtree::children(path).prefix(prefix),
        };
        if let Some(after) = after {
            subtree = subtree.after(after);
        }
        if let Some(limit) = limit {
            subtree = subtree.limit(limit);
        }
        if !data {
            subtree = subtree.without_values();
        }
        self.start(|session| async move { Ok(nodes::read(session.get_tree(subtree).await?)) })
    }

    fn put(
        &self,
        path: &str,
        data: Vec<u8>,
        parents: bool,
        ttl: Option<f64>,
    ) -> PyResult<Operation> {
        let put = nodes::put(path, data, parents, ttl.map(duration).transpose()?);
        Ok(self.start(|session| async move {
            let written = session.put_with(put).await?;
            Ok((written.version, written.zxid.0))
        })?)
    }

    fn create(
        &self,
        path: String,
        data: Vec<u8>,
        ephemeral: bool,
        sequential: bool,
        ttl: Option<f64>,
    ) -> PyResult<Operation> {
        let ttl = ttl.map(duration).transpose()?;
        let kind = NodeKind {
            ephemeral,
            sequential,
        };
        Ok(self.start(|session| async move {
            let created = match ttl {
                Some(ttl) => session.create_with_ttl(&path, data, kind, ttl).await?,
                None => session.create(&path, data, kind).await?,
            };
            Ok((created.path, created.zxid.0))
        })?)
    }

    fn set_ttl(
        &self,
        path: String,
        data: Vec<u8>,
        version: Option<u64>,
        ttl: Option<f64>,
    ) -> PyResult<Operation> {
        let ttl = ttl.map(duration).transpose()?;
        Ok(self.start(|session| async move {
            let set = session.set_with_ttl(&path, data, version, ttl).await?;
            Ok((set.version, set.zxid.0))
        })?)
    }

    fn ttl(&self, path: String) -> Result<Operation> {
        self.start(
            |session| async move { Ok(session.ttl(&path).await?.map(|ttl| ttl.as_secs_f64())) },
        )
    }

    fn set(&self, path: String, data: Vec<u8>, version: Option<u64>) -> Result<Operation> {
        self.start(|session| async move {
            let set = session.set(&path, data, version).await?;
            Ok((set.version, set.zxid.0))
        })
    }

    fn delete(&self, path: String, version: Option<u64>) -> Result<Operation> {
        self.start(|session| async move { Ok(session.delete(&path, version).await?.0) })
    }

    fn commit(&self, steps: Vec<Step>, guards: Vec<(String, u64)>) -> PyResult<Operation> {
        let multi = multi(steps, guards)?;
        Ok(self.start(|session| async move { Ok(committed(&session.multi(multi).await?)) })?)
    }

    fn txn(
        &self,
        comparisons: Vec<Comparison>,
        then: Vec<Step>,
        otherwise: Vec<Step>,
        guards: Vec<(String, u64)>,
    ) -> PyResult<Operation> {
        let txn = transactions::txn(comparisons, then, otherwise, guards)?;
        Ok(self.start(|session| async move { Ok(executed(&session.txn(txn).await?)) })?)
    }

    fn sync(&self) -> Result<Operation> {
        self.start(|session| async move { Ok(session.sync().await?.0) })
    }

    fn watch(
        &self,
        path: &str,
        scope: &str,
        after: Option<u64>,
        data: bool,
        snapshot: bool,
    ) -> PyResult<Operation> {
        let mut options = match scope {
            "node" => WatchOptions::node(path),
            "children" => WatchOptions::children(path),
            "recursive" => WatchOptions::recursive(path),
            _ => {
                let text = format!("{scope:?} is no scope: pass node, children or recursive");
                return Err(PyValueError::new_err(text));
            }
        };
        (options.from, options.data) = (after.map(Zxid), data);
        Ok(self.start(|session| async move {
            let (nodes, watch) = match snapshot {
                false => (Vec::new(), session.watch(options).await?),
                true => {
                    let (snapshot, watch) = session.watch_and_read(options).await?;
                    (snapshot.nodes, watch)
                }
            };
            let nodes = nodes.into_iter();
            let nodes = nodes.map(|node| (node.path, node.data, stat(&node.stat)));
            Ok((watch.position().0, nodes.collect::<Vec<_>>(), events(watch)))
        })?)
    }

    fn call(
        &self,
        mount: String,
        operation: String,
        payload: Vec<u8>,
        timeout: Option<f64>,
    ) -> PyResult<Operation> {
        let timeout = timeout.map(duration).transpose()?;
        Ok(self.start(|session| {
            within(timeout, async move {
                let call = session.begin_call(&mount, &operation, payload).await?;
                reply_until(call, sleep(timeout)).await?.ok_or_else(|| {
                    let text = format!("`{operation}` at {mount} still waited, and was cancelled");
                    Error::with_code(Code::WaitEnded, text)
                })
            })
        })?)
    }

    /// Limits the steps that end something by the shutdown timeout.
    fn begin_shutdown(&self, is_close: bool) -> Result<()> {
        let cause = match is_close {
            true => ShutdownCause::Close,
            false => ShutdownCause::Signal,
        };
        self.0.get()?.session.begin_shutdown(cause);
        Ok(())
    }

    fn withdraw_shutdown(&self) -> Result<()> {
        self.0.get()?.session.withdraw_shutdown();
        Ok(())
    }

    fn has_shutdown_timed_out(&self) -> Result<bool> {
        Ok(self.0.get()?.session.shutdown_time_left() == Some(Duration::ZERO))
    }

    fn take_incidents(&self) -> Result<Vec<(&'static str, String)>> {
        Ok(self.0.get()?.incidents.take())
    }

    /// Closes the session, and waits only briefly. The connection keeps trying until `close`.
    fn retire(&self) -> Result<Operation> {
        self.start(|session| async move {
            session.retire(false).await;
            Ok(matches!(session.state(), SessionState::Ended { .. }))
        })
    }

    /// Closes the session and its connection, even if the operation is dropped. A session whose
    /// cluster does not answer within `timeout` is left to expire, and the result is false. So it is
    /// without a `timeout`. The time begins when the work on partitions has ended. During a shutdown,
    /// the shutdown timeout takes its place.
    fn close(&self, timeout: Option<f64>) -> PyResult<Operation> {
        let (timeout, connected) = (timeout.map(duration).transpose()?, self.0.get()?);
        Ok(Operation::start(async move {
            let closing = tokio::spawn(async move {
                let Connected {
                    client, session, ..
                } = &*connected;
                session.stop_owners().await;
                if let Some(timeout) = timeout {
                    let timeout = match session.shutdown_time_left() {
                        Some(_) => {
                            // Otherwise, a withdrawal would leave this close without any limit.
                            session.begin_shutdown(ShutdownCause::Close);
                            Duration::MAX
                        }
                        None => timeout,
                    };
                    // Python has waited for the holders, which are its own threads and tasks.
                    let _ = tokio::time::timeout(timeout, session.close_without_holders()).await;
                }
                client.close().await;
                matches!(session.state(), SessionState::Ended { .. })
            });
            Ok(closing.await.unwrap_or(false))
        })?)
    }
}
