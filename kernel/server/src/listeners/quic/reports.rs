//! The reports of all servers, as far as a client may read them.

use std::collections::BTreeMap;
use std::time::Duration;

use folkmoot_proto::ServerId;
use folkmoot_proto::access::Credential;
use folkmoot_proto::client::{ControlReply, ControlRequest, ServerStatus};
use folkmoot_proto::handshake::Version;
use folkmoot_proto::health::ServerHealth;
use folkmoot_proto::intent::Refused;
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep_until};

use super::{ClientsContext, OperatorEvent, Report, audit};
use crate::transport::close::Close;

/// The time for which the reports of all servers are used again. It bounds the work that clients
/// can cause on the network stages.
const REPORTS_KEPT: Duration = Duration::from_millis(200);
/// The time in which a server must answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

type Answer = Result<(ServerStatus, ServerHealth), String>;
/// The recipient of a round. It gets this server's answer first.
pub(crate) type Answers = mpsc::UnboundedSender<(ServerId, Answer)>;

#[derive(Debug)]
pub(super) struct Kept {
    /// This server's address for clients.
    endpoint: String,
    last: Mutex<Option<Round>>,
}

#[derive(Debug)]
struct Round {
    began: Instant,
    kept_until: Instant,
    reports: Vec<Report>,
}

impl Kept {
    pub(super) fn new(endpoint: &str) -> Self {
        Self {
            endpoint: endpoint.to_owned(),
            last: Mutex::default(),
        }
    }
}

impl ClientsContext {
    /// Returns recent reports, which the servers have created `after` this time if there is one.
    pub(super) async fn reports(
        &self,
        credential: &Credential,
        after: Option<Instant>,
    ) -> Result<Vec<Report>, Close> {
        let mut reports = self.recent_reports(after).await;
        let view = &self.services.view;
        let (gate, mounts) = (view.gate(), view.mounts());
        if let Err(denial) = gate.permit(credential, ControlRequest::Status) {
            let intent = audit::intent(&ControlRequest::Status, &self.services);
            audit::log_refusal(intent, Refused::denied(&denial), credential, &self.services);
            return Err(Close::Denied(denial.to_string()));
        }
        for (status, health) in reports.iter_mut().flat_map(|report| &mut report.answer) {
            let path_of = |id| mounts.get(&id).map(String::as_str);
            gate.filter_status(&credential.identity, status, path_of);
            gate.filter_health(&credential.identity, health);
        }
        Ok(reports)
    }

    async fn recent_reports(&self, after: Option<Instant>) -> Vec<Report> {
        loop {
            let mut last = self.reports.last.lock().await;
            let began = Instant::now();
            let Some(round) = last.as_ref().filter(|round| round.kept_until > began) else {
                let reports = collect(&self.operators, &self.reports.endpoint).await;
                *last = Some(Round {
                    began,
                    kept_until: Instant::now() + REPORTS_KEPT,
                    reports: reports.clone(),
                });
                return reports;
            };
            if after.is_none_or(|after| round.began >= after) {
                return round.reports.clone();
            }
            let next = round.kept_until;
            drop(last);
            sleep_until(next).await;
        }
    }
}

/// Returns the frames with the parts of a report for which `Health` has no room, as far as the client can
/// read them.
pub(super) fn later_parts(health: &ServerHealth, version: Version) -> Vec<ControlReply> {
    let mut frames = Vec::new();
    if version >= Version::V5 {
        frames.extend(health.links.clone().map(ControlReply::ServerLinks));
    }
    if version >= Version::V6 {
        frames.push(ControlReply::ServerTrust(health.trust.clone()));
    }
    frames
}

/// Runs a round, and returns a report for each server. `endpoint` stands for this server while its
/// log does not list it.
async fn collect(events: &mpsc::Sender<OperatorEvent>, endpoint: &str) -> Vec<Report> {
    let (sender, mut arrivals) = mpsc::unbounded_channel();
    let (mut endpoints, mut answers) = (BTreeMap::new(), BTreeMap::new());
    let round = async {
        events.send(OperatorEvent::Reports(sender)).await.ok()?;
        let (here, own) = arrivals.recv().await?;
        endpoints.insert(here, endpoint.to_owned());
        let listed = own.iter().flat_map(|(status, _)| &status.members).flatten();
        endpoints.extend(listed.map(|listed| (listed.server, listed.client_address.clone())));
        answers.insert(here, own);
        while answers.len() < endpoints.len() {
            answers.extend([arrivals.recv().await?]);
        }
        Some(())
    };
    let _ = tokio::time::timeout(ANSWER_TIMEOUT, round).await;
    let silent = || Err(format!("no answer within {} s", ANSWER_TIMEOUT.as_secs()));
    if endpoints.is_empty() {
        endpoints.insert(ServerId::ZERO, endpoint.to_owned());
    }
    let report = |(server, endpoint)| Report {
        endpoint,
        answer: answers.remove(&server).unwrap_or_else(silent),
    };
    endpoints.into_iter().map(report).collect()
}
