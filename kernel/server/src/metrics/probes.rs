//! The checks of liveness and readiness.

use std::fmt;
use std::time::Duration;

use super::figures::between;
use super::sample::Sample;

/// The time without a turn after which a thread hangs. Each one turns twice a second when idle.
const TURN_GAP_MAX: Duration = Duration::from_secs(60);
/// The staleness up to which a server is ready. It outlasts an election.
const STALENESS_MAX: Duration = Duration::from_secs(5);

/// The result of one check. It is displayed as a line for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    pub name: &'static str,
    /// The failure, and after a colon what to do.
    pub failure: Option<String>,
}

impl Check {
    fn new(name: &'static str, failure: Option<impl Into<String>>) -> Self {
        let failure = failure.map(Into::into);
        Self { name, failure }
    }

    #[must_use]
    pub const fn is_ok(&self) -> bool {
        self.failure.is_none()
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.failure {
            None => write!(f, "ok      {}", self.name),
            Some(failure) => write!(f, "FAILED  {}: {failure}", self.name),
        }
    }
}

/// Loading, a missing leader and a bad disk do not count, because a restart makes them worse.
pub(super) fn liveness(sample: &Sample) -> Vec<Check> {
    let check = |(name, turned): (_, Option<_>)| {
        let gap = turned
            .or(sample.loaded_at)
            .map(|at| between(at, sample.now));
        let failure = gap.filter(|gap| *gap > TURN_GAP_MAX).map(|gap| {
            let seconds = gap.as_secs();
            format!("the thread has finished no turn for {seconds} s: restart the server")
        });
        Check::new(name, failure)
    };
    let threads = [
        ("network", sample.figures.network_turned),
        ("execution", sample.figures.execution_turned),
        ("clients", sample.figures.clients_turned),
    ];
    threads.map(check).into()
}

/// A fault that all servers share does not count as such, because their clients have no other place.
pub(super) fn readiness(sample: &Sample) -> Vec<Check> {
    const LOADING: &str = "the server loads its data: wait, because a restart begins again";
    const NOT_ADMITTED: &str = "the server is neither a voter that may vote nor an observer: let it \
        catch up, and see `folkmoot cluster status`";
    const STOPPING: &str = "the server is stopping: use another one";
    const PLUGINS: &str = "the server compiles the plugins that are in use: wait";
    let gap = sample
        .figures
        .clients_turned
        .map(|at| between(at, sample.now));
    let deaf = gap.filter(|gap| gap.as_secs() >= 5);
    let deaf = deaf.map(|_| "the thread for clients has stalled: use another server".to_owned());
    let is_loading = sample.figures.is_loading_plugins;
    let replication = sample.figures.replication.as_ref();
    let is_admitted = replication.is_some_and(|replication| replication.is_admitted);
    vec![
        Check::new("loaded", sample.loaded_at.is_none().then_some(LOADING)),
        Check::new("current", staleness_failure(sample)),
        Check::new("role", (!is_admitted).then_some(NOT_ADMITTED)),
        Check::new("serving", sample.service.reason().or(deaf)),
        Check::new("plugins", is_loading.then_some(PLUGINS)),
        Check::new("running", sample.is_stopping.then_some(STOPPING)),
    ]
}

fn staleness_failure(sample: &Sample) -> Option<String> {
    let limit = STALENESS_MAX.max(Duration::from_millis(sample.figures.tolerance_ms));
    let what = match sample.staleness() {
        Some(staleness) if staleness < limit => return None,
        Some(staleness) => format!("the state was last current {} s ago", staleness.as_secs()),
        None => "the state has not been current since the start".to_owned(),
    };
    let advice = match &sample.figures.replication {
        None => "wait until the data is loaded",
        Some(replication) if replication.has_leader => {
            "let the server catch up, or look for a stall of its disk or execution in the log"
        }
        Some(_) => {
            "the server has no leader, so start a majority of the voters, and check the network"
        }
    };
    Some(format!("{what}: {advice}"))
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::Tick;

    use super::*;

    fn failed(checks: Vec<Check>) -> Vec<&'static str> {
        let failed = checks.into_iter().filter(|check| !check.is_ok());
        failed.map(|check| check.name).collect()
    }

    #[test]
    fn only_a_thread_without_a_turn_for_a_minute_is_dead() {
        let mut sample = Sample {
            now: Tick::ZERO.plus_millis(3_600_000),
            ..Sample::default()
        };
        assert!(failed(liveness(&sample)).is_empty(), "while loading");
        sample.loaded_at = Some(sample.now);
        sample.now = sample.now.plus_millis(60_000);
        sample.figures.network_turned = Some(sample.now);
        assert!(failed(liveness(&sample)).is_empty());
        sample.now = sample.now.plus_millis(1);
        assert_eq!(failed(liveness(&sample)), ["execution", "clients"]);
        sample.now = sample.now.plus_millis(60_000);
        sample.figures.execution_turned = Some(sample.now);
        sample.figures.clients_turned = Some(sample.now);
        assert_eq!(failed(liveness(&sample)), ["network"]);
    }

    #[test]
    fn a_stale_or_stopping_server_is_not_ready() {
        let mut sample = Sample::default();
        assert_eq!(failed(readiness(&sample)), ["loaded", "current", "role"]);
        (sample.loaded_at, sample.figures.current_at) = (Some(Tick::ZERO), Some(Tick::ZERO));
        sample.now = Tick::ZERO.plus_millis(4_999);
        assert_eq!(failed(readiness(&sample)), ["role"]);
        (sample.now, sample.is_stopping) = (Tick::ZERO.plus_millis(5_000), true);
        assert_eq!(failed(readiness(&sample)), ["current", "role", "running"]);
        sample.figures.tolerance_ms = 5_001;
        assert_eq!(failed(readiness(&sample)), ["role", "running"]);
        sample.figures.tolerance_ms = 0;
        sample.service = crate::views::Service::SendsAway(crate::views::Fault::Disk);
        sample.figures.is_loading_plugins = true;
        assert_eq!(failed(readiness(&sample))[2..4], ["serving", "plugins"]);
    }
}
