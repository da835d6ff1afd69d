//! Groups, their members, and routers. Descriptions cross to Python as JSON.

use std::sync::{Arc, Mutex};

use folkmoot_client as client;
use folkmoot_client::{GroupView, MemberSpec};
use pyo3::prelude::*;
use serde_json::to_string as json;

use crate::error::{Result, duration};
use crate::local::{Local, lock};
use crate::operation::Operation;
use crate::owner;
use crate::recipes::pair;
use crate::stream::{Age, Sink, Stream};

#[pyclass(frozen, module = "folkmoot._native")]
pub(crate) struct Group(Local<client::Group>, Local<client::PartitionMap>);

impl Group {
    pub(crate) fn new(session: &client::Session, name: &str) -> Self {
        Self(
            Local::new(client::Group::new(session, name)),
            Local::new(client::PartitionMap::new(session, name)),
        )
    }
}

#[pymethods]
impl Group {
    fn join(&self, id: String, spec: &str) -> Result<Operation> {
        let (group, spec) = (self.0.get()?, serde_json::from_str::<MemberSpec>(spec)?);
        Operation::start(async move {
            let member = group.join(&id, spec).await?;
            let guard = pair(member.guard());
            Ok((Member(Local::new(member)), guard))
        })
    }

    fn ensure_map(&self, spec: &str) -> Result<Operation> {
        let (map, spec) = (
            self.1.get()?,
            serde_json::from_str::<client::MapSpec>(spec)?,
        );
        Operation::start(async move { Ok(map.ensure(&spec).await?) })
    }

    fn drain(&self, id: String, drain: bool) -> Result<Operation> {
        let group = self.0.get()?;
        Operation::start(async move {
            Ok(match drain {
                true => group.drain(&id).await?.0,
                false => group.undrain(&id).await?.0,
            })
        })
    }

    fn members(&self) -> Result<Operation> {
        let group = self.0.get()?;
        Operation::start(async move { Ok(json(&group.members().await?)?) })
    }

    /// Returns the copy, and a stream that keeps it up to date and has an item after changes.
    fn discover(&self) -> Result<Operation> {
        let group = self.0.get()?;
        Operation::start(async move {
            let mut discovery = group.discover().await?;
            let view = Arc::new(Mutex::new(discovery.view()));
            let age: Age = Box::new(discovery.age_reader());
            let copy = Discovery(Local::new(Arc::clone(&view)), Local::new(age));
            let changes = Stream::new(Sink::default(), |sink| async move {
                loop {
                    sink.replace(true);
                    let changed = discovery.changed().await?;
                    *lock(&view) = changed;
                }
            });
            Ok((copy, changes))
        })
    }

    /// Returns the router, and a stream that has an item after changes of the map.
    fn router(&self) -> Result<Operation> {
        let group = self.0.get()?;
        Operation::start(async move {
            // Waiting for changes borrows a router exclusively. Both share the session's copy.
            let (router, mut follower) = (group.router().await?, group.router().await?);
            let changes = Stream::new(Sink::default(), |sink| async move {
                loop {
                    sink.replace(true);
                    follower.changed().await?;
                }
            });
            Ok((Router(Local::new(router)), changes))
        })
    }
}

#[pyclass(frozen, module = "folkmoot._native")]
pub(crate) struct Member(Local<client::Member>);

#[pymethods]
impl Member {
    fn report(&self, healthy: bool) -> Result<Operation> {
        let member = self.0.get()?;
        Operation::start(async move { Ok(member.report(healthy).await?.0) })
    }

    fn announce_restart(&self, delay: f64) -> PyResult<Operation> {
        let (member, delay) = (self.0.get()?, duration(delay)?);
        let announce = async move { Ok(member.announce_restart(delay).await?.0) };
        Ok(Operation::start(announce)?)
    }

    fn leave(&self) -> Result<Operation> {
        let member = self.0.get()?;
        Operation::start(async move { Ok(member.leave().await?.0) })
    }

    fn partitions(&self) -> Result<Operation> {
        let member = self.0.get()?;
        Operation::start(async move { owner::begin(&member).await })
    }
}

#[pyclass(frozen, module = "folkmoot._native")]
pub(crate) struct Discovery(Local<Arc<Mutex<GroupView>>>, Local<Age>);

#[pymethods]
impl Discovery {
    fn members(&self) -> Result<String> {
        let view = self.0.get()?;
        let members = Arc::clone(&lock(&view).members);
        Ok(json(&*members)?)
    }

    fn age(&self) -> Result<f64> {
        let age = self.1.get()?;
        Ok(age().as_secs_f64())
    }
}

#[pyclass(frozen, module = "folkmoot._native")]
pub(crate) struct Router(Local<client::Router>);

#[pymethods]
impl Router {
    fn route(&self, key: &[u8]) -> Result<String> {
        Ok(json(&self.0.get()?.route(key))?)
    }

    fn routes(&self) -> Result<String> {
        Ok(json(&self.0.get()?.routes())?)
    }

    fn age(&self) -> Result<f64> {
        Ok(self.0.get()?.age().as_secs_f64())
    }

    fn close(&self) -> Result<()> {
        self.0.close()
    }
}
