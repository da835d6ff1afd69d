//! The recipes that grant something, which must be given back if Python stops waiting for it.
//! Python builds the other recipes on `Session.call`.

use folkmoot_client as client;
use folkmoot_client::{
    Barrier, CallError, Election, GrantGuard, GrantRequest, Guard, Lock, Queue, SessionState,
};
use pyo3::prelude::*;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::error::{Error, Result, duration};
use crate::local::Local;
use crate::operation::Operation;
use crate::stream::{Sink, Stream};
use crate::transactions::{Step, committed, multi};

/// A session's access to one mount.
#[pyclass(frozen, module = "folkmoot._native")]
pub(crate) struct Recipes(Local<Mount>);

struct Mount {
    session: client::Session,
    path: String,
}

impl Recipes {
    pub(crate) fn new(session: client::Session, path: String) -> Self {
        Self(Local::new(Mount { session, path }))
    }
}

#[pymethods]
impl Recipes {
    /// Acquires an exclusive lock, at which the threads and tasks of the session take turns.
    fn lock(&self, name: &str, timeout: Option<f64>) -> PyResult<Operation> {
        let (timeout, mount) = (timeout.map(duration).transpose()?, self.0.get()?);
        let lock = Lock::new(&mount.session, &mount.path, name);
        Ok(Operation::start(async move {
            let guard = match timeout {
                None => Some(lock.acquire().await?),
                Some(timeout) => lock.try_acquire_for(timeout).await?,
            };
            Ok(guard.map(Grant::new))
        })?)
    }

    fn acquire(&self, arguments: &str, timeout: Option<f64>) -> PyResult<Operation> {
        self.hold("acquire", arguments.as_bytes(), timeout)
    }

    /// Acquires a grant with the operation of this name.
    fn hold(&self, name: &str, payload: &[u8], timeout: Option<f64>) -> PyResult<Operation> {
        let (timeout, mount) = (timeout.map(duration).transpose()?, self.0.get()?);
        let arguments: Map<String, Value> = serde_json::from_slice(payload).map_err(Error::from)?;
        let mut request = GrantRequest::new(&mount.session, &mount.path).with_operation(name);
        for (name, value) in arguments {
            request = request.with(&name, value);
        }
        Ok(Operation::start(async move {
            let guard = match timeout {
                None => Some(request.acquire().await?),
                Some(timeout) => request.try_acquire_for(timeout).await?,
            };
            Ok(guard.map(Grant::new))
        })?)
    }

    fn leaders(&self, name: String) -> Result<Operation> {
        let mount = self.0.get()?;
        Operation::start(async move {
            let election = Election::new(&mount.session, &mount.path, &name);
            let mut leaders = election.observe().await?;
            Ok(Stream::new(Sink::default(), |sink| async move {
                while let Some(leader) = leaders.next().await {
                    let leader = leader?.map(|leader| (leader.id, leader.data, leader.token.0));
                    sink.send(leader).await;
                }
                Ok(())
            }))
        })
    }

    /// Takes at least one item and at most `max`. With a timeout, takes one item or none.
    fn take(
        &self,
        name: &str,
        max: u32,
        timeout: Option<f64>,
        ack_timeout: Option<f64>,
        backoff: bool,
    ) -> PyResult<Operation> {
        let (timeout, mount) = (timeout.map(duration).transpose()?, self.0.get()?);
        let mut queue = Queue::new(&mount.session, &mount.path, name);
        if backoff {
            queue = queue.with_backoff();
        }
        if let Some(ack_timeout) = ack_timeout {
            queue = queue.with_ack_timeout(duration(ack_timeout)?);
        }
        Ok(Operation::start(async move {
            let taken = match timeout {
                None => queue.take_up_to(max).await,
                Some(timeout) => queue.try_take_for(timeout).await.map(Vec::from_iter),
            };
            let taken = taken.map_err(Error::from_grant_call)?;
            let describe = |delivery: client::Delivery| {
                delivery.set_seen(false);
                let item = delivery.item::<Box<RawValue>>()?.get().to_owned();
                let (attempt, guard) = (delivery.attempt(), pair(delivery.guard()));
                Ok((Delivery(Local::new(delivery)), item, attempt, guard))
            };
            taken.into_iter().map(describe).collect::<Result<Vec<_>>>()
        })?)
    }

    fn enter(&self, name: &str, participants: u32) -> Result<Operation> {
        let mount = self.0.get()?;
        let barrier = Barrier::new(&mount.session, &mount.path, name);
        Operation::start(async move {
            let participant = barrier
                .enter(participants)
                .await
                .map_err(Error::from_grant_call)?;
            let guard = pair(participant.guard());
            Ok((Participant(Local::new(participant)), guard))
        })
    }
}

pub(crate) fn pair(guard: Guard) -> (String, u64) {
    (guard.path, guard.token.0)
}

/// A guard, and its reply, which outlasts the release.
#[pyclass(frozen, module = "folkmoot._native")]
pub(crate) struct Grant(
    Local<GrantGuard>,
    std::result::Result<Box<RawValue>, CallError>,
);

impl Grant {
    fn new(guard: GrantGuard) -> Self {
        let reply = guard.reply();
        Self(Local::new(guard), reply)
    }
}

#[pymethods]
impl Grant {
    fn guard(&self) -> Result<(String, u64)> {
        Ok(pair(self.0.get()?.guard()))
    }

    fn reply(&self) -> Result<String> {
        Ok(self.1.clone()?.get().to_owned())
    }

    fn is_safe(&self) -> Result<bool> {
        Ok(self.0.read(GrantGuard::is_safe)?.unwrap_or(false))
    }

    /// Returns the seconds until the grant is `lost`, or else until it is in jeopardy.
    fn time_until(&self, lost: bool) -> Result<f64> {
        let state = match lost {
            true => SessionState::LeaseExpired,
            false => SessionState::Jeopardy,
        };
        let left = self.0.read(|guard| guard.time_until(state))?;
        Ok(left.unwrap_or_default().as_secs_f64())
    }

    /// Waits until the grant is `lost`, or else until it is in jeopardy.
    fn wait(&self, lost: bool) -> Result<Operation> {
        self.0.start_or(Ok(true), |guard| async move {
            match lost {
                true => guard.lost().await,
                false => guard.jeopardy().await,
            }
            Ok(true)
        })
    }

    fn release(&self) -> Result<Operation> {
        self.0
            .finish(|guard| async { Ok(guard.release().await.map(|()| true)?) })
    }

    fn release_with(&self, outcome: &[u8]) -> Result<Operation> {
        let outcome: Box<RawValue> = serde_json::from_slice(outcome)?;
        self.0.finish(move |guard| async move {
            guard.release_with(&outcome).await?;
            Ok(true)
        })
    }

    fn close(&self) -> Result<()> {
        self.0.close()
    }
}

#[pyclass(frozen, module = "folkmoot._native")]
pub(crate) struct Delivery(Local<client::Delivery>);

#[pymethods]
impl Delivery {
    /// Records that the program has got the delivery.
    fn accept(&self) -> Result<()> {
        self.0.read(|delivery| delivery.set_seen(true)).map(drop)
    }

    fn ack(&self) -> Result<Operation> {
        self.0
            .finish(|delivery| async { Ok(delivery.ack().await.map(|()| true)?) })
    }

    fn ack_with(&self, steps: Vec<Step>, guards: Vec<(String, u64)>) -> PyResult<Operation> {
        let writes = multi(steps, guards)?;
        Ok(self
            .0
            .finish(|delivery| async { Ok(committed(&delivery.ack_with(writes).await?)) })?)
    }

    fn extend(&self, timeout: f64) -> PyResult<Operation> {
        let timeout = duration(timeout)?;
        Ok(self
            .0
            .start(|delivery| async move { Ok(delivery.extend(timeout).await.map(|()| true)?) })?)
    }

    fn release(&self, delay: f64) -> PyResult<Operation> {
        let delay = duration(delay)?;
        Ok(self.0.finish(move |delivery| async move {
            Ok(delivery.release(delay).await.map(|()| true)?)
        })?)
    }

    fn close(&self) -> Result<()> {
        self.0.close()
    }
}

#[pyclass(frozen, module = "folkmoot._native")]
pub(crate) struct Participant(Local<client::Participant>);

#[pymethods]
impl Participant {
    fn leave(&self) -> Result<Operation> {
        self.0
            .finish(|participant| async { Ok(participant.leave().await.map(|()| true)?) })
    }

    fn close(&self) -> Result<()> {
        self.0.close()
    }
}
