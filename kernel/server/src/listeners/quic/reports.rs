//! The reports of all servers, as far as a client may read them.

use std::time::Duration;

use folkmoot_proto::access::Credential;
use folkmoot_proto::client::ControlRequest;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

use super::{ClientsContext, Report};
use crate::network::reports::collect;
use crate::transport::close::Close;

/// The time for which the reports of all servers are used again. It bounds the work that clients
/// can cause on the network threads.
const REPORTS_KEPT: Duration = Duration::from_millis(200);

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
                let reports = collect(&self.events, &self.reports.endpoint).await;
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
