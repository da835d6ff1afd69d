//! New certificates without a restart.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use folkmoot_proto::ServerId;
use folkmoot_proto::handshake::{Protocol, Version};

use super::further_files::FurtherFiles;
use crate::config::Tls;
use crate::error::StartError;
use crate::lock::lock;
use crate::metrics::Metrics;
use crate::problems::{ProblemKind, Problems};
use crate::services::trust::Trust;
use crate::tls::{self, Expiries, Identity, LOOK_EVERY, Modified};
use crate::transport::{self, DialConfig};
use crate::views::ServerKeys;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The longest time before a certificate expires from which the server warns, once a day.
const NOTICE: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The files with this server's certificate, and the parts that use them.
pub(super) struct Certificates {
    pub(super) files: Tls,
    pub(super) server: ServerId,
    pub(super) protocol: Version,
    pub(super) used: Modified,
    pub(super) expiry: Expiries,
    pub(super) further: FurtherFiles,
    pub(super) keys: ServerKeys,
    pub(super) trust: Trust,
    pub(super) problems: Problems,
    pub(super) metrics: Option<Metrics>,
    pub(super) peers: folkmoot_quic::Endpoint,
    pub(super) clients: folkmoot_quic::Endpoint,
    pub(super) tcp: transport::tcp::Settings,
    pub(super) dial_config: DialConfig,
}

impl Certificates {
    /// Reads the files again whenever they have changed, and uses them for new connections.
    pub(super) async fn renew(self) {
        let (mut used, mut warned) = (self.used.clone(), self.used.clone());
        let (mut expiry, mut days_left) = (self.expiry.clone(), None);
        let certificates = Arc::new(self);
        let problems = &certificates.problems;
        loop {
            let all = [expiry.clone(), certificates.further.expiries()].concat();
            days_left = warn_of(problems, &all, days_left);
            if let Some(metrics) = &certificates.metrics {
                metrics.figures().certificate_expires = expiry.iter().map(|(_, it)| it.at).min();
            }
            let _ = tokio::time::timeout(LOOK_EVERY, certificates.keys.until_replaced()).await;
            let (files, known) = (certificates.clone(), used.clone());
            // The files can be on a disk that does not answer.
            let look = tokio::task::spawn_blocking(move || {
                files.further.look(&files.problems);
                let modified = tls::modified(&files.files);
                let read = (modified != known).then(|| files.read());
                (modified, read)
            });
            match look.await {
                Ok((modified, Some(Ok(new)))) => {
                    tracing::info!("new connections use the new certificates");
                    (used, expiry) = (modified, new);
                    problems.end(ProblemKind::Certificate, "files");
                }
                // A certificate without its new key is not usable yet.
                Ok((modified, Some(Err(error)))) if modified != warned => {
                    let message = format!("the former certificates remain in use: {error}");
                    tracing::warn!("{message}");
                    problems.begin(ProblemKind::Certificate, "files", message);
                    problems.set_restart_obstacle(Some(error.to_string()));
                    warned = modified;
                }
                // The former files can have been moved back.
                Ok((modified, None)) => {
                    problems.end(ProblemKind::Certificate, "files");
                    warned = modified;
                }
                _ => {}
            }
        }
    }

    fn read(&self) -> Result<Expiries, StartError> {
        let identity = Identity::load(&self.files, self.server, self.protocol)?;
        let key = identity.unrevoked_key(|key| self.keys.is_revoked(key))?;
        let peers = transport::serving(identity.peer_server()?, Protocol::Peer)?;
        let clients = transport::serving(identity.client_server()?, Protocol::Client)?;
        let dial_config = transport::dialler(identity.peer_client()?)?;
        let tcp = Arc::new(identity.client_server()?);
        self.trust.set_cluster(&identity.trusted);
        *lock(&self.tcp) = tcp;
        self.peers.set_server_config(Some(peers));
        self.clients.set_server_config(Some(clients));
        *lock(&self.dial_config) = dial_config;
        self.keys.set_own(key, identity.issuers());
        Ok(identity.expiries)
    }
}

/// Warns of a certificate that expires soon, unless the last warning had the same number of days.
/// Returns that number.
fn warn_of(problems: &Problems, all: &Expiries, warned: Option<u64>) -> Option<u64> {
    let now = SystemTime::now();
    let near = all.iter().filter(|(_, it)| it.is_near(now, NOTICE));
    let soon = near.min_by_key(|(_, it)| it.at).map(|(file, it)| {
        let left = it.at.duration_since(now).ok();
        (
            file,
            left.map_or(0, |left| left.as_secs() / DAY.as_secs() + 1),
        )
    });
    let Some((file, days)) = soon else {
        problems.end(ProblemKind::Certificate, "expiry");
        return None;
    };
    if warned != Some(days) {
        let when = match days {
            0 => "has expired".to_owned(),
            1 => "expires within a day".to_owned(),
            _ => format!("expires within {days} days"),
        };
        let message = format!(
            "the certificate {} {when}, and new connections need it: replace it. For a \
             server's own, run `folkmoot cluster rotate-certificates`",
            file.display()
        );
        tracing::warn!("{message}");
        problems.begin(ProblemKind::Certificate, "expiry", message);
    }
    Some(days)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::expiry::Expiry;

    #[test]
    fn a_certificate_is_reported_once_a_day_for_its_last_30_days() {
        let problems = Problems::default();
        let after = |days: u32| -> Expiries {
            let end = SystemTime::now() + DAY * days;
            vec![("ca.pem".into(), Expiry::new(None, end))]
        };
        assert_eq!(warn_of(&problems, &after(31), None), None);
        assert!(problems.list().is_empty());
        assert_eq!(warn_of(&problems, &after(30), None), Some(30));
        assert_eq!(warn_of(&problems, &after(30), Some(30)), Some(30));
        let problem = problems.list().remove(0);
        assert!(problem.message.contains("ca.pem expires within 30 days"));
        assert_eq!((problem.count, problem.is_present), (1, true));
        warn_of(&problems, &after(400), Some(30));
        assert!(!problems.list()[0].is_present);
    }

    #[test]
    fn a_short_certificate_is_reported_in_its_last_quarter_and_hides_no_authority() {
        let now = SystemTime::now() - DAY / 2;
        let warned = |chain: &[(u32, u32)]| {
            let all = chain
                .iter()
                .map(|&(age, left)| Expiry::new(Some(now - DAY * age), now + DAY * left));
            let all: Expiries = all.map(|it| ("a.pem".into(), it)).collect();
            warn_of(&Problems::default(), &all, None)
        };
        assert_eq!(warned(&[(5, 3)]), None);
        assert_eq!(warned(&[(6, 2)]), Some(2));
        assert_eq!(warned(&[(5, 3), (900, 20)]), Some(20));
    }
}
