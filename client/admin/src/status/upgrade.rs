//! The check before a server is restarted, as for an upgrade.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use folkmoot_proto::health::{COMPILING, LOCK_OUT};
use folkmoot_proto::trust::is_within;

use super::wait::LOOK_EVERY;
use super::{Answer, ClusterStatus, Server, Versions};
use crate::{Admin, Code, Failure};

/// The time in which the servers have to catch up before an upgrade continues.
const CATCH_UP: Duration = Duration::from_secs(5);
/// The time for which new plugins delay an upgrade. It has a limit, because a team can keep mounting them.
const COMPILE: Duration = Duration::from_secs(60);

/// The facts about a restart that the running servers lack.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlannedRestart {
    /// Whether the operator accepts that it locks out connected clients (rule R81).
    pub may_lock_out: bool,
    /// The prefixes of `tls.client_authority` in the next configuration, if that is known.
    pub external_prefixes: Option<Vec<String>>,
}

impl Admin<'_> {
    /// Checks whether the cluster continues if one more server stops, as for an upgrade.
    pub async fn check_upgrade(&self) -> Result<Versions, Failure> {
        self.check_restart(&PlannedRestart::default()).await
    }

    /// Does the same for a restart of which more is known.
    pub async fn check_restart(&self, restart: &PlannedRestart) -> Result<Versions, Failure> {
        let began = Instant::now();
        let mut expected = None;
        let mut has_waited_for_plugins = false;
        loop {
            let mut status = self.status().await?;
            let mut warnings = Vec::from_iter(status.lock_outs());
            let dropped = restart.external_prefixes.as_deref();
            let dropped = dropped.map_or_else(Vec::new, |next| status.dropped_authorities(next));
            if restart.may_lock_out {
                status.disregard(LOCK_OUT);
                warnings.extend(dropped);
            } else if !dropped.is_empty() {
                let text = "the next configuration would lock out connected clients: keep their \
                            tls.client_authority, or accept that with --lock-out-clients";
                return Err(Code::NotReady.because(text).and_all(dropped));
            }
            let is_compiling = status.servers().any(Server::is_compiling);
            let waits_for_plugins = is_compiling && began.elapsed() < COMPILE;
            if is_compiling && !waits_for_plugins {
                status.disregard(COMPILING);
                warnings.push("servers still compile new plugins, whose calls can wait".to_owned());
            }
            // While the leader changes, there is none for a moment.
            let ready = status.serving().and_then(|leader| {
                let expected = *expected.get_or_insert(leader.commit_index);
                status.check_spare_server(leader, expected)
            });
            match ready {
                Ok(versions) => {
                    warnings.into_iter().for_each(self.note);
                    return Ok(versions);
                }
                Err(failure) if began.elapsed() > CATCH_UP && !waits_for_plugins => {
                    return Err(failure.and_all(warnings));
                }
                Err(_) => {}
            }
            if waits_for_plugins && !has_waited_for_plugins {
                (self.note)("waiting for the servers to compile a new plugin".to_owned());
                has_waited_for_plugins = true;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

impl ClusterStatus {
    /// Describes the connected clients that the restart of each server would lock out.
    fn lock_outs(&self) -> impl Iterator<Item = String> {
        self.servers().flat_map(|own| {
            let problems = own.all_problems();
            let present = problems.filter(|it| it.code == LOCK_OUT && it.is_present);
            present.map(|it| format!("server {}: {}", own.server, it.message))
        })
    }

    /// Describes the external authorities of connected clients that the `next` prefixes drop entirely.
    /// Servers report issuers and not identities, so a narrower prefix may still cover all clients.
    fn dropped_authorities(&self, next: &[String]) -> Vec<String> {
        let mut dropped = BTreeSet::new();
        for port in self.healths().flat_map(|(_, health)| &health.trust) {
            // A prefix that the port already has is another entry, and not a narrowed one.
            let is_new = |next: &str| {
                let mut present = port.authorities.iter();
                present.all(|it| it.prefix.as_deref() != Some(next))
            };
            let remains = |own: &&str| {
                let is_narrowed = |next: &str| is_within(next, own) && is_new(next);
                next.iter().any(|it| is_within(own, it) || is_narrowed(it))
            };
            for issuer in &port.issuers {
                let entries = port.authorities.iter().filter(|it| it.key == *issuer);
                let prefixes = Vec::from_iter(entries.filter_map(|it| it.prefix.as_deref()));
                if !prefixes.iter().any(remains) {
                    dropped.extend(prefixes);
                }
            }
        }
        let describe = |prefix| format!("clients are connected with certificates for {prefix}");
        dropped.into_iter().map(describe).collect()
    }

    /// Removes a problem or a notice from the answers of all servers.
    fn disregard(&mut self, code: &str) {
        for endpoint in &mut self.endpoints {
            if let Answer::Server(server) = &mut endpoint.answer {
                server.pending.retain(|it| it.code != code);
                if let Some(health) = &mut server.health {
                    health.problems.retain(|it| it.code != code);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_client::Digest;
    use folkmoot_proto::trust::{PortTrust, TrustedAuthority};

    use crate::status::stop::tests::cluster;

    #[test]
    fn r81_the_next_configuration_must_cover_the_authorities_in_use() {
        let mut port = PortTrust::default();
        for (key, prefix) in [
            (b"a", "spiffe://a/pay"),
            (b"a", "spiffe://a/old"),
            (b"b", "spiffe://unused"),
            (b"c", "spiffe://a/pay/other"),
        ] {
            let key = Digest::sha256(key);
            let authority = TrustedAuthority::new(key, Some(prefix.to_owned()));
            port.authorities.push(authority);
        }
        port.issuers.push(port.authorities[0].key);
        let status = cluster(&["voter"; 3], |_, server| {
            server.health.get_or_insert_default().trust = vec![port.clone()];
            true
        });
        for (next, dropped) in [
            ("spiffe://a/pay", 0),
            ("spiffe://a/", 0),
            ("spiffe://a/pay/api", 0),
            ("spiffe://a/old", 0),
            ("spiffe://unused", 2),
            ("spiffe://a/pay/other", 2),
        ] {
            let found = status.dropped_authorities(&[next.to_owned()]);
            assert_eq!(found.len(), dropped, "{next}");
        }
    }
}
