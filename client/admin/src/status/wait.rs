//! Asks for the status until a passing state has ended.

use std::time::Duration;

use folkmoot_client::{Absence, AttemptError, EndpointReport, LogIndex, cluster_report};
use tokio::time::{Instant, sleep};

use super::state::{Outage, State};
use super::{Assessment, ClusterStatus, check_admitted};
use crate::{Admin, Failure, Notes};

/// The pause between two looks at the servers.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The time in which servers have to apply an entry before they count as behind. Under load, each of
/// them lacks the latest one.
pub const SETTLE: Duration = Duration::from_secs(1);
/// The longest silence towards its leader for which a server counts as busy, and not as down.
const BUSY_MS_MAX: u64 = 60_000;
/// The wait after which the operator gets its reason.
const EXPLAIN_AFTER: Duration = Duration::from_secs(3);

/// The last answers of the servers.
#[derive(Clone, Debug)]
pub struct Observation {
    pub status: ClusterStatus,
    /// The last entry that was committed when a leader first answered.
    expected: Option<LogIndex>,
    /// The endpoints that may answer later.
    absent: Vec<(String, Absence)>,
    /// The endpoints whose servers run, but have turned the request away, for now or for good.
    refusing: Vec<String>,
}

impl Observation {
    fn new(reports: Vec<EndpointReport>) -> Self {
        let absent = reports
            .iter()
            .filter_map(|it| Some((it.endpoint.endpoint.clone(), it.absence?)));
        let mut absent = Vec::from_iter(absent);
        let refusals = reports.iter().filter(|report| is_refusal(report));
        let refusing = Vec::from_iter(refusals.map(|it| it.endpoint.endpoint.clone()));
        let status = ClusterStatus::from(reports);
        absent.retain(|(endpoint, _)| !status.former.contains(endpoint));
        Self {
            expected: status.committed(),
            status,
            absent,
            refusing,
        }
    }

    /// Returns the verdict, with all that follows from it.
    pub fn assess(&self) -> Assessment {
        let any_declines = self.absent.iter().any(|it| it.1 == Absence::Declines);
        let any_runs = any_declines || !self.refusing.is_empty();
        let state = match self.status.state() {
            State::Down(Outage::Unreachable) if any_runs => State::Down(Outage::Declined),
            // These outages would advise starting servers that already run.
            State::Down(Outage::CutOff | Outage::TooFew) if !self.refusing.is_empty() => {
                State::Down(Outage::Refused)
            }
            state => state,
        };
        let expected = self.expected.unwrap_or(LogIndex(0));
        self.status.assess_as(state, expected, &self.refusing)
    }

    /// Returns whether the server at an endpoint runs, but has turned the request away for now.
    pub fn has_declined(&self, endpoint: &str) -> bool {
        let mut absent = self.absent.iter();
        absent.any(|(at, absence)| at == endpoint && *absence == Absence::Declines)
    }

    /// Returns whether the server at an endpoint runs, but has turned the request away for any reason.
    pub fn has_refused(&self, endpoint: &str) -> bool {
        self.refusing.iter().any(|at| at == endpoint)
    }

    /// Describes the end of a passing state.
    fn awaited(&self) -> Option<String> {
        let mut absent = self.absent.iter();
        match absent.find(|it| it.1 == Absence::Declines || !self.status.is_down(&it.0)) {
            Some((endpoint, _)) => Some(format!("the status of {endpoint}")),
            None => self.status.awaits_leader().then(|| "a leader".to_owned()),
        }
    }
}

fn is_refusal(report: &EndpointReport) -> bool {
    let refuses_identity = |error: &AttemptError| {
        error.denial().is_some() || matches!(error, AttemptError::CertificateRefused { .. })
    };
    let error = report.endpoint.status.as_ref().err();
    report.absence == Some(Absence::Declines) || error.is_some_and(refuses_identity)
}

impl Admin<'_> {
    /// Asks all servers for their status, and waits out an election or a busy server within the
    /// timeout. Followers then get the time `settle` to catch up, usually [`SETTLE`]. It does not
    /// wait for a server whose port is closed, or that has long been silent, unless none answers.
    pub async fn observe(&self, settle: Duration) -> Result<Observation, Failure> {
        let ask = |within: Duration| {
            let mut config = self.config.clone();
            config.connect_timeout = within;
            async move {
                let reports = cluster_report(config).await?;
                check_admitted(&reports)?;
                Ok::<_, Failure>(Observation::new(reports))
            }
        };
        wait_out(self.config.connect_timeout, settle, self.note, ask).await
    }
}

async fn wait_out<F: Future<Output = Result<Observation, Failure>>>(
    timeout: Duration,
    settle: Duration,
    note: Notes<'_>,
    ask: impl Fn(Duration) -> F,
) -> Result<Observation, Failure> {
    let began = Instant::now();
    let left = || timeout.saturating_sub(began.elapsed());
    let (mut steady_since, mut has_explained) = (None::<Instant>, false);
    let mut last = ask(timeout).await?;
    // Servers open their ports only after they have loaded their data, and not all at once.
    let may_be_starting = last.status.servers().count() == 0;
    while left() > 2 * LOOK_EVERY {
        let is_starting = may_be_starting && last.status.leader().is_none();
        let start = is_starting.then(|| "the servers".to_owned());
        if let Some(awaited) = last.awaited().or(start) {
            steady_since = None;
            if began.elapsed() >= EXPLAIN_AFTER && !has_explained {
                note(format!("waiting for {awaited} until the timeout"));
                has_explained = true;
            }
        } else if steady_since.get_or_insert_with(Instant::now).elapsed() >= settle
            || !last.status.is_settling(last.expected)
        {
            break;
        }
        sleep(LOOK_EVERY).await;
        let mut next = ask(left()).await?;
        let worth = |it: &ClusterStatus| (it.leader().is_some(), it.servers().count());
        // The timeout has cut this round short, so a missing answer proves nothing.
        if left() <= LOOK_EVERY && worth(&next.status) <= worth(&last.status) {
            break;
        }
        next.expected = last.expected.or(next.expected);
        last = next;
    }
    Ok(last)
}

impl ClusterStatus {
    /// Asks until an election has ended, and the servers have applied an entry that was committed at
    /// first, for a second at most. Returns the last answer, and that entry.
    pub async fn settled<E, F: Future<Output = Result<Self, E>>>(
        ask: impl Fn() -> F,
    ) -> Result<(Self, LogIndex), E> {
        let mut status = ask().await?;
        let (mut expected, until) = (status.committed(), Instant::now() + SETTLE);
        while (status.awaits_leader() || status.is_settling(expected)) && Instant::now() < until {
            sleep(LOOK_EVERY).await;
            status = ask().await?;
            expected = expected.or(status.committed());
        }
        Ok((status, expected.unwrap_or(LogIndex(0))))
    }

    /// A host without power refuses no connection, and would delay each status by the whole timeout.
    fn is_down(&self, endpoint: &str) -> bool {
        self.leader().is_some_and(|leader| {
            let mut listed = leader.servers.iter();
            listed.any(|it| {
                it.client_address == endpoint && leader.silent_ms(it.server) > BUSY_MS_MAX
            })
        })
    }

    fn committed(&self) -> Option<LogIndex> {
        self.leader().map(|leader| leader.commit_index)
    }

    /// Returns whether the answers disagree with the leader's, as they do just after a change.
    fn is_settling(&self, expected: Option<LogIndex>) -> bool {
        self.leader()
            .zip(expected)
            .is_some_and(|(leader, expected)| {
                self.behind(expected).count() > 0
                    || !self.out_of_touch(leader).is_empty()
                    || !self.without_vote(leader).is_empty()
                    || self.spare_failures(leader, expected) < leader.failures_survived
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::stop::tests::cluster;

    /// Observes three servers that have a fault for some seconds. Returns the headline, and the whole
    /// seconds of the wait.
    async fn observe(
        (answering, has_leader, absence): (u64, bool, Option<Absence>),
        lasts: u64,
    ) -> (String, u64) {
        let began = Instant::now();
        let ask = |_: Duration| {
            let is_over = began.elapsed().as_secs() >= lasts;
            let status = cluster(&["voter"; 3], |id, own| {
                if !is_over && !has_leader {
                    own.role = "candidate".into();
                }
                is_over || id <= answering
            });
            let absence = absence.filter(|_| !is_over);
            std::future::ready(Ok::<_, Failure>(Observation {
                expected: status.committed(),
                status,
                absent: Vec::from_iter(absence.map(|it| (String::new(), it))),
                refusing: Vec::new(),
            }))
        };
        let timeout = Duration::from_secs(10);
        let seen = wait_out(timeout, Duration::ZERO, &drop::<String>, ask).await;
        let title = seen.unwrap().assess().headline.title;
        (title, began.elapsed().as_secs())
    }

    #[test]
    fn a_server_that_has_long_been_silent_is_not_awaited() {
        for (endpoint, absence, contact_ms, waits) in [
            ("third", Absence::Silent, None, true),
            ("third", Absence::Silent, Some(BUSY_MS_MAX), true),
            ("third", Absence::Silent, Some(BUSY_MS_MAX + 1), false),
            ("third", Absence::Declines, Some(BUSY_MS_MAX + 1), true),
            ("other", Absence::Silent, Some(BUSY_MS_MAX + 1), true),
        ] {
            let status = cluster(&["voter"; 3], |id, own| {
                own.servers[2].client_address = "third".into();
                own.peers[1].status.last_contact_ms = contact_ms;
                id < 3
            });
            let seen = Observation {
                status,
                expected: None,
                absent: vec![(endpoint.to_owned(), absence)],
                refusing: Vec::new(),
            };
            assert_eq!(seen.awaited().is_some(), waits, "{seen:?}");
        }
    }

    #[test]
    fn servers_that_refuse_the_certificate_are_not_reported_as_unreachable() {
        let seen = Observation {
            status: cluster(&["voter"; 3], |_, _| false),
            expected: None,
            absent: Vec::new(),
            refusing: vec!["first".to_owned()],
        };
        let lead = seen.assess().headline.lead;
        assert!(lead.contains("the CA of your certificate"), "{lead}");
    }

    #[test]
    fn a_server_that_refuses_is_not_reported_as_absent() {
        for (answering, has_leader, title) in [
            (2, true, "Server 3 refuses the request"),
            (1, false, "Servers 2 and 3 refuse the request"),
        ] {
            let status = cluster(&["voter"; 3], |id, own| {
                for listed in &mut own.servers {
                    listed.client_address = listed.server.to_string();
                }
                if !has_leader {
                    own.role = "candidate".into();
                }
                id <= answering
            });
            let seen = Observation {
                status,
                expected: None,
                absent: Vec::new(),
                refusing: Vec::from_iter((answering + 1..=3).map(|id| id.to_string())),
            };
            let found = seen.assess();
            let all = format!("{found:?}");
            assert_eq!(found.headline.title, title);
            assert!(!all.contains("cannot be reached"), "{all}");
            assert_eq!(all.contains("--authority"), !has_leader, "{all}");
        }
    }

    #[test]
    fn a_server_that_refuses_does_not_hide_one_that_is_down() {
        let status = cluster(&["voter"; 3], |id, own| {
            for listed in &mut own.servers {
                listed.client_address = listed.server.to_string();
            }
            own.role = "candidate".into();
            id == 1
        });
        let seen = Observation {
            status,
            expected: None,
            absent: Vec::new(),
            refusing: vec!["2".to_owned()],
        };
        let headline = seen.assess().headline;
        assert_eq!(headline.title, "Server 2 refuses the request");
        let advice = "Server 3 cannot be reached: start what is down.";
        assert!(headline.lead.ends_with(advice), "{}", headline.lead);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_passing_state_is_waited_out_and_only_within_the_timeout() {
        let (silent, declines) = (Some(Absence::Silent), Some(Absence::Declines));
        for (fault, lasts, title, waited) in [
            ((3, false, None), 4, "The cluster is healthy", 4),
            ((3, false, None), 60, "The cluster has no leader", 9),
            ((2, true, silent), 6, "The cluster is healthy", 6),
            ((2, true, silent), 60, "Server 3 cannot be reached", 9),
            ((2, true, None), 1, "Server 3 cannot be reached", 0),
            ((1, false, None), 1, "Server 1 cannot reach a leader", 0),
            ((0, false, None), 4, "The cluster is healthy", 4),
            ((0, false, None), 60, "No server can be reached", 9),
            (
                (0, false, declines),
                60,
                "No server reports its status yet",
                9,
            ),
        ] {
            let expected = (title.to_owned(), waited);
            assert_eq!(observe(fault, lasts).await, expected, "{fault:?}");
        }
    }
}
