//! A client whose lock spans the end of its cluster.

use std::sync::Arc;

use anyhow::{Result, bail, ensure};
use folkmoot_client::{Client, ClientConfig, GrantGuard, Lock, Session, SessionState, Zxid};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

use super::node::eventually;
use super::release::Release;

/// A client that holds a lock.
pub(super) struct Holder {
    guard: GrantGuard,
    session: Session,
    client: Client,
    runtime: Arc<Runtime>,
    /// While this exists, a thread sends the heartbeats.
    _running: oneshot::Sender<()>,
}

impl Holder {
    pub(super) fn new(release: &Release) -> Result<Self> {
        Self::with(release.client()?)
    }

    pub(super) fn with(config: ClientConfig) -> Result<Self> {
        let config = config.request_timeout(folkmoot_e2e::LOADING);
        let acquire = || match Self::acquire(config.clone()) {
            Err(error) if error.to_string().contains("may still hold locks") => Err(error),
            other => Ok(other),
        };
        eventually("the end of the former leases", acquire)?
    }

    pub(super) fn acquire(config: ClientConfig) -> Result<Self> {
        let runtime = Arc::new(crate::runtime()?);
        let ((running, ended), driver) = (oneshot::channel(), Arc::clone(&runtime));
        std::thread::spawn(move || driver.block_on(ended));
        let (client, session, guard) = runtime.block_on(async {
            let client = Client::connect(config).await?;
            let session = client.open_session().await?;
            let name = format!("held-by-{}", session.id());
            let guard = Lock::new(&session, "/locks", &name).acquire().await?;
            anyhow::Ok((client, session, guard))
        })?;
        Ok(Self {
            guard,
            session,
            client,
            runtime,
            _running: running,
        })
    }

    fn token(&self) -> Zxid {
        self.guard.token()
    }

    /// Ends the new cluster's wait as soon as this client has given up its lock, and checks the fencing.
    pub(super) fn check_succeeded(self, release: &Release) -> Result<()> {
        eventually("the end of the former lease", || {
            ensure!(!self.guard.is_safe(), "the client relies on its lock");
            Ok(())
        })?;
        release.folkmoot("cluster end-wait")?;
        self.check_fenced_by(&Self::new(release)?)
    }

    /// Checks that this client has noticed the end of its cluster, and that a later one's token is
    /// larger.
    pub(super) fn check_fenced_by(self, later: &Self) -> Result<()> {
        let (own, other) = (self.token(), later.token());
        ensure!(other > own, "the token {other} follows {own}");
        ensure!(!self.guard.is_safe(), "a former client relies on its lock");
        eventually("the end of the former session", || {
            let state = self.session.state();
            ensure!(
                matches!(state, SessionState::Ended { .. }),
                "it is {state:?}"
            );
            Ok(())
        })?;
        let Err(error) = self.runtime.block_on(self.client.open_session()) else {
            bail!("a former client has continued with the new cluster");
        };
        let error = error.to_string();
        ensure!(error.contains("its cluster was replaced"), "{error}");
        println!("  token {own}, then {other}");
        Ok(())
    }
}
