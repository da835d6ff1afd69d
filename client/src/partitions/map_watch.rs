//! Watches of partition maps. The session's task keeps the copies up to date.

use std::time::Duration;

use folkmoot_client_core::{MapEvent, MapKey, SharedCopy};
use folkmoot_proto::partition::MapDetail;
use folkmoot_proto::{Tick, Zxid};
use tokio::sync::watch;

use crate::error::MapError;
use crate::groups::group::Group;
use crate::session::driver::{Command, Key};
use crate::session::{Session, clock};

/// The state of a watched map.
#[derive(Clone, Debug, Default)]
pub(crate) struct MapState {
    pub(crate) copy: Option<SharedCopy>,
    /// The last transaction that the copy reflects. `None` until the map has arrived.
    pub(crate) through: Option<Zxid>,
    /// The reason the watch ended.
    pub(crate) end: Option<MapError>,
    /// The time at which the server stopped sending the map.
    pub(crate) refused_at: Option<Tick>,
}

impl MapState {
    pub(crate) fn apply(&mut self, map: &MapKey, event: &MapEvent) {
        match event {
            MapEvent::Through(zxid) => self.through = Some(*zxid),
            MapEvent::Refused { reason } => {
                self.refused_at = Some(clock::now());
                self.end = Some(MapError::Refused {
                    group: map.group.clone(),
                    reason: reason.clone(),
                });
            }
            MapEvent::SessionEnded { expired } => {
                self.end = Some(MapError::SessionEnded { expired: *expired });
            }
        }
    }
}

/// A watch of a map, which ends when this is dropped.
#[derive(Debug)]
pub(crate) struct MapWatch {
    session: Session,
    key: Key,
    updates: watch::Receiver<MapState>,
}

impl Group {
    /// Begins to download the map, and keeps the session's copy until the result is dropped. This is
    /// for the HTTP API, whose requests can end before a large map has arrived.
    #[doc(hidden)]
    pub fn keep_map(&self, detail: MapDetail) -> Result<Box<dyn Send>, MapError> {
        Ok(Box::new(MapWatch::new(
            self.session(),
            self.name(),
            detail,
        )?))
    }
}

impl MapWatch {
    fn new(session: &Session, group: &str, detail: MapDetail) -> Result<Self, MapError> {
        let (sender, updates) = watch::channel(MapState::default());
        let key = session.key();
        session.command(Command::WatchMap {
            key,
            map: MapKey {
                group: group.to_owned(),
                detail,
            },
            updates: sender,
        })?;
        Ok(Self {
            session: session.clone(),
            key,
            updates,
        })
    }

    /// Starts to watch a map, and returns when it has arrived.
    pub(crate) async fn begin(
        session: &Session,
        group: &str,
        detail: MapDetail,
    ) -> Result<(Self, SharedCopy), MapError> {
        let mut watch = Self::new(session, group, detail)?;
        let first = watch.first();
        let copy = match session.request_timeout() {
            None => first.await?,
            Some(after) => tokio::time::timeout(after, first)
                .await
                .map_err(|_| MapError::TimedOut { after })??,
        };
        Ok((watch, copy))
    }

    async fn first(&mut self) -> Result<SharedCopy, MapError> {
        loop {
            let state = self.updates.borrow_and_update().clone();
            match (state.end, state.copy, state.through) {
                (Some(error), _, _) => return Err(error),
                (None, Some(copy), Some(_)) => return Ok(copy),
                _ => self
                    .updates
                    .changed()
                    .await
                    .map_err(|_| MapError::RuntimeStopped)?,
            }
        }
    }

    /// Returns how old the copy may be.
    pub(crate) fn age(&self) -> Duration {
        self.session.age_of_copy(self.updates.borrow().refused_at)
    }

    /// Waits until the copy has changed since the last call. Cancel safe.
    pub(crate) async fn changed(&mut self) -> Result<(), MapError> {
        let changed = self.updates.changed().await;
        match (&self.updates.borrow_and_update().end, changed) {
            (Some(error), _) => Err(error.clone()),
            (None, Err(_)) => Err(MapError::RuntimeStopped),
            (None, Ok(())) => Ok(()),
        }
    }
}

impl Drop for MapWatch {
    fn drop(&mut self) {
        // This fails only if the session, and with it the watch, has ended.
        let _ = self.session.command(Command::EndMap { key: self.key });
    }
}
