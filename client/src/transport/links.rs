//! The source of a client's connections: a cluster, or a server in this process.

use std::sync::Arc;

use folkmoot_io::pipes;
use folkmoot_io::urgency::Urgency;
use tokio::sync::Mutex;

use crate::ClientConfig;
use crate::error::{LinkError, Unreachable};
use crate::transport::connector::Connector;
use crate::transport::link::{Greeted, Link};
use crate::transport::wire::{Transport, Wire};

/// The name of the server in this process, in errors.
const ENDPOINT: &str = "this server";

#[derive(Clone)]
pub(crate) enum Links {
    Cluster(Arc<Connector>),
    Local(Arc<Local>),
}

pub(crate) struct Local {
    pub(crate) config: ClientConfig,
    pub(crate) dial: Box<dyn Fn() -> pipes::Connection + Send + Sync>,
    pub(crate) current: Mutex<Option<Arc<Link>>>,
}

impl Links {
    pub(crate) fn config(&self) -> &ClientConfig {
        match self {
            Self::Cluster(connector) => connector.config(),
            Self::Local(local) => &local.config,
        }
    }

    /// Returns the shared connection. If there are other servers, it does not have the generation
    /// `avoid`.
    pub(crate) async fn link(
        &self,
        avoid: Option<u64>,
        urgency: Urgency,
    ) -> Result<Arc<Link>, Unreachable> {
        match self {
            Self::Cluster(connector) => connector.link(avoid, urgency).await,
            Self::Local(local) => local
                .link()
                .await
                .map_err(|error| Unreachable::at(ENDPOINT, error)),
        }
    }

    pub(crate) fn transport(&self) -> Option<Transport> {
        match self {
            Self::Cluster(connector) => connector.transport(),
            Self::Local(_) => None,
        }
    }

    /// Returns whether the client can never connect again.
    pub(crate) fn is_closed(&self) -> bool {
        matches!(self, Self::Cluster(connector) if connector.is_closed())
    }

    pub(crate) async fn close(&self) {
        match self {
            Self::Cluster(connector) => connector.close().await,
            Self::Local(local) => *local.current.lock().await = None,
        }
    }
}

impl Local {
    async fn link(&self) -> Result<Arc<Link>, LinkError> {
        let mut current = self.current.lock().await;
        if let Some(open) = current.as_ref().filter(|link| !link.is_closed()) {
            return Ok(open.clone());
        }
        let wire = Wire::Pipes((self.dial)());
        let greeted = tokio::select! {
            Ok(greeted) = Greeted::new(wire.clone(), None, None) => greeted,
            // The server closes a connection whose hello it does not answer.
            error = wire.closed() => return Err(error),
        };
        let link = Link::start(0, ENDPOINT.to_owned(), greeted);
        Ok(current.insert(Arc::new(link)).clone())
    }
}
