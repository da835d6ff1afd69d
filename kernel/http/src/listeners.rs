//! The listeners of `[http]`, and their thread.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use folkmoot_server::{
    Entrance, ForeignTls, HttpCertificates, Metrics, ServerConfig, StartError, config,
};
use rustix::process::{Resource, getrlimit};
use tokio::sync::watch;

use crate::api::{self, Callers};
use crate::monitor;
use crate::serve::{Api, Listener, Thread};

/// The number of connections of a listener, unless the limit of open files is low.
const CONNECTIONS_MAX: u64 = 16 * 1024;
/// The time between two looks at the files of certificates.
const LOOK_EVERY: Duration = Duration::from_secs(2);

type Renewal = (HttpCertificates, watch::Sender<ForeignTls>);

/// The bound sockets of `[http]`.
#[derive(Debug)]
pub struct Listeners {
    section: config::Http,
    listeners: Vec<Listener>,
    urls: Vec<String>,
    renewal: Option<Renewal>,
}

impl Listeners {
    /// Binds the sockets and reads the certificates, so that mistakes show before the data loads.
    /// Returns none without the section.
    ///
    /// # Errors
    ///
    /// Returns the reason, and what to do about it.
    pub fn bind(config: &ServerConfig) -> Result<Option<Self>, StartError> {
        let Some(section) = &config.http else {
            return Ok(None);
        };
        let mut bound = Self {
            section: section.clone(),
            listeners: Vec::new(),
            urls: Vec::new(),
            renewal: None,
        };
        if let Some(address) = section.listen {
            let listener = bound.listen("http", "http", address)?;
            bound.listeners.push(listener);
        }
        if let Some(tls) = &section.tls {
            let certificates = HttpCertificates::new(config, tls);
            let (settings, receiver) = watch::channel(certificates.load()?);
            let mut listener = bound.listen("http.tls", "https", tls.listen)?;
            listener.tls = Some(receiver);
            bound.listeners.push(listener);
            bound.renewal = Some((certificates, settings));
        }
        Ok(Some(bound))
    }

    fn listen(
        &mut self,
        what: &'static str,
        scheme: &str,
        address: SocketAddr,
    ) -> Result<Listener, StartError> {
        let failed = |error| StartError::listening(what, address, error);
        let listener = Listener::bind(what, address).map_err(failed)?;
        let address = listener.address().map_err(failed)?;
        self.urls.push(format!("{scheme}://{address}/"));
        Ok(listener)
    }

    /// Begins to serve the clients of a started server.
    ///
    /// # Errors
    ///
    /// The thread cannot start.
    pub fn serve(self, entrance: Entrance, metrics: Option<Metrics>) -> Result<Http, StartError> {
        let callers = Arc::new(Callers::new(entrance.clone(), self.section));
        let router = monitor::counted(api::router(&callers), metrics);
        // The log and the other listeners need files too.
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let connections_max = (files / 4).min(CONNECTIONS_MAX) as usize;
        let idle = callers.clone();
        let handshakes = Arc::new(entrance.handshakes("HTTP clients"));
        let api = Api {
            entrance,
            handshakes: handshakes.clone(),
        };
        let run = async move {
            tokio::spawn(async move { handshakes.run().await });
            for mut listener in self.listeners {
                listener.connections_max = connections_max;
                listener.api = Some(api.clone());
                tokio::spawn(listener.serve(router.clone()));
            }
            if let Some(renewal) = self.renewal {
                tokio::spawn(renew(renewal));
            }
            idle.remove_idle().await;
        };
        let what = "http";
        let thread = Thread::spawn(what, run);
        Ok(Http {
            _thread: thread.map_err(|source| StartError::Thread { what, source })?,
            urls: self.urls,
            callers,
        })
    }
}

/// Reads the certificates again whenever their files have changed, for new connections.
async fn renew((certificates, settings): Renewal) {
    // The files can have changed while the data was loading, so the first look reads them.
    let mut seen = Vec::new();
    loop {
        let (files, known) = (certificates.clone(), seen.clone());
        // The files can be on a disk that does not answer.
        let look = tokio::task::spawn_blocking(move || {
            let modified = files.modified();
            (modified != known).then(|| (modified, files.load()))
        });
        if let Ok(Some((modified, loaded))) = look.await {
            seen = modified;
            match loaded {
                Ok(new) => _ = settings.send_replace(new),
                Err(error) => tracing::warn!("HTTP keeps its former certificates: {error}"),
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// The running API and dashboard. They end when this is dropped.
pub struct Http {
    _thread: Thread,
    urls: Vec<String>,
    callers: Arc<Callers>,
}

impl Http {
    /// Returns the addresses of the listeners, first that without TLS.
    #[must_use]
    pub fn urls(&self) -> &[String] {
        &self.urls
    }

    /// Closes the server's own sessions, which would otherwise expire, and ends the thread. The
    /// sessions of clients continue on other servers.
    pub async fn stop(self) {
        self.callers.close().await;
    }
}
