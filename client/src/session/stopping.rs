//! The settings by which the work of a client stops, and the incidents that it reports meanwhile.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::Client;
use crate::session::shutdown::ShutdownBudgets;

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// `EX_SOFTWARE` of `sysexits.h`.
const OVERRUN_STATUS: i32 = 70;
/// A filter for the warnings of services, such as that of `folkmoot consume`, shows the incidents too.
const LOG_TARGET: &str = "folkmoot_client::service";

/// Something that has gone wrong while work was stopping.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Incident {
    /// Work outlasts its lease. The text names the work.
    Overrun(String),
    /// A shutdown has waited this long for the cluster, and waits no longer.
    ShutdownTimedOut(Duration),
}

type Reporter = Arc<dyn Fn(Incident) + Send + Sync>;

/// The settings that a client shares with its clones and its sessions.
#[derive(Clone, Default)]
pub(crate) struct Stopping(Arc<Mutex<Settings>>);

#[derive(Default)]
pub(super) struct Settings {
    shutdown_timeout: Option<Duration>,
    exits_on_overrun: bool,
    pub(super) budgets: ShutdownBudgets,
    reporter: Option<Reporter>,
}

impl Client {
    /// Limits the time for which a shutdown waits for the cluster, for this client and its clones.
    /// The default is 5 s.
    ///
    /// After the signal of a service, its acknowledgements, releases, cancellations, leaves and closes
    /// share this time with those of other services, and with [`Client::close`]. The time of your
    /// work does not count, nor does a request that is answered within a second. When the time is
    /// spent, those requests fail as after a timeout, and their sessions are left to expire.
    pub fn set_shutdown_timeout(&self, timeout: Duration) {
        self.stopping.settings().shutdown_timeout = Some(timeout);
    }

    /// Ends the process with status 70 if the work of a service or a partition outlasts its lease by
    /// 250 ms, and has not returned a second after its stop was requested. By default, this is only
    /// logged.
    pub fn exit_on_overrun(&self) {
        self.stopping.settings().exits_on_overrun = true;
    }

    /// Lets a binding for another language log the incidents, and share budgets among its clients.
    #[doc(hidden)]
    pub fn stop_in_binding(
        &self,
        budgets: ShutdownBudgets,
        report: impl Fn(Incident) + Send + Sync + 'static,
    ) {
        let mut settings = self.stopping.settings();
        settings.budgets = budgets;
        settings.reporter = Some(Arc::new(report));
    }
}

impl Stopping {
    pub(super) fn settings(&self) -> MutexGuard<'_, Settings> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn shutdown_timeout(&self) -> Duration {
        self.settings().shutdown_timeout.unwrap_or(SHUTDOWN_TIMEOUT)
    }

    pub(super) fn report(&self, incident: Incident) {
        let reporter = self.settings().reporter.clone();
        if let Some(report) = reporter {
            return report(incident);
        }
        let exits = self.settings().exits_on_overrun;
        match incident {
            Incident::Overrun(work) if exits => {
                tracing::error!(target: LOG_TARGET, "{work} outlasts its lease: `exit_on_overrun` ends the process");
                std::process::exit(OVERRUN_STATUS);
            }
            Incident::Overrun(work) => tracing::error!(
                target: LOG_TARGET,
                "{work} outlasts its lease, and can overlap with its successor: return at the stop \
                 request, or call `exit_on_overrun`"
            ),
            Incident::ShutdownTimedOut(after) => tracing::warn!(
                target: LOG_TARGET,
                "the cluster has not answered within the shutdown timeout of {} s: leaving the \
                 session to expire",
                after.as_secs_f64()
            ),
        }
    }
}

#[cfg(test)]
impl Stopping {
    /// Returns a receiver for the incidents, which are then not logged.
    pub(crate) fn record(&self) -> tokio::sync::mpsc::UnboundedReceiver<Incident> {
        let (sender, incidents) = tokio::sync::mpsc::unbounded_channel();
        self.settings().reporter = Some(Arc::new(move |incident| {
            let _ = sender.send(incident);
        }));
        incidents
    }
}
