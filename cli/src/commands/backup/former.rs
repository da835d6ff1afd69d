//! Finds out whether the cluster of a backup still runs, before `restore` creates its successor.

use std::collections::BTreeSet;
use std::path::Path;

use folkmoot_admin::certificates::root_config_with_notes;
use folkmoot_client::{AttemptError, ClientConfig, EndpointStatus, cluster_status};
use folkmoot_core::state::{State, View as _};
use folkmoot_proto::ClusterId;
use folkmoot_proto::bootstrap::Bootstrap;

use crate::args::Global;
use crate::connect;
use crate::failure::{Code, Failure};

/// The answers of the former servers.
#[derive(Debug, Default)]
pub(super) struct Former {
    /// The addresses for peers and for clients, from the backup and from the answers.
    addresses: BTreeSet<String>,
    /// The endpoints of the servers that run.
    running: BTreeSet<String>,
    has_leader: bool,
    /// The endpoints at which a server runs that does not reveal its cluster to these credentials.
    refusing: BTreeSet<String>,
    /// The endpoints at which a server of another cluster answers, which can be a successor.
    others: BTreeSet<String>,
    /// Whether there were credentials with which to ask.
    was_asked: bool,
    /// Whether the backups record an earlier restore.
    pub(super) was_restored: bool,
}

/// The operator's plan for the new cluster.
#[derive(Debug)]
pub(super) struct Successor {
    /// Its addresses for peers and for clients.
    pub(super) addresses: Vec<String>,
    /// Whether the operator permits it beside a cluster with a leader.
    pub(super) may_run_beside: bool,
}

impl Former {
    /// Asks the servers in `state` and those of the contexts, with the credentials of the context
    /// and as `root` of the `authority`. Either can be the only one that the servers accept.
    pub(super) async fn ask(global: &Global, authority: Option<&Path>, state: &State) -> Self {
        let servers = &state.servers().servers;
        let mut former = Self::default();
        for server in servers {
            let addresses = [&server.peer_address, &server.client_address];
            former.addresses.extend(addresses.map(String::clone));
        }
        let ask = async |config: Option<ClientConfig>| {
            let mut config = config?;
            for server in servers {
                if !config.endpoints.contains(&server.client_address) {
                    config.endpoints.push(server.client_address.clone());
                }
            }
            cluster_status(config).await.ok()
        };
        // A restore needs no context, and reports a broken authority when it issues certificates.
        let as_root = |directory| root_config_with_notes(directory, Vec::new(), &|_| {}).ok();
        let answers = tokio::join!(
            ask(authority.and_then(as_root)),
            ask(connect::config(global).ok())
        );
        // After an earlier restore, the authority's cluster is not that of the backup.
        let own = state.bootstrap().cluster;
        let successor = authority.and_then(cluster_in).filter(|it| *it != own);
        let clusters = [Some(own), successor];
        for answers in <[_; 2]>::from(answers).into_iter().flatten() {
            former.was_asked = true;
            for answer in answers {
                former.add(answer, &clusters);
            }
        }
        former
    }

    fn add(&mut self, answer: EndpointStatus, clusters: &[Option<ClusterId>]) {
        match answer.status {
            Ok(status) if clusters.contains(&Some(status.cluster)) => {
                self.has_leader |= status.leader.is_some();
                self.running.insert(answer.endpoint);
                for server in status.members.into_iter().flatten() {
                    let addresses = [server.peer_address, server.client_address];
                    self.addresses.extend(addresses);
                }
            }
            Ok(_) => _ = self.others.insert(answer.endpoint),
            Err(error) if is_refusal(&error) && self.addresses.contains(&answer.endpoint) => {
                self.refusing.insert(answer.endpoint);
            }
            _ => {}
        }
    }

    /// Fails if `new` would replace a cluster that has a leader. Otherwise returns any warning.
    pub(super) fn judge(&self, new: &Successor) -> Result<Option<String>, Failure> {
        let list = |endpoints: &BTreeSet<String>| Vec::from_iter(endpoints.clone()).join(", ");
        let running = list(&self.running);
        // Scripts of releases rehearse a restore at other addresses, while their cluster runs.
        let replaces = new.addresses.iter().any(|it| self.addresses.contains(it));
        if self.has_leader && replaces && !new.may_run_beside {
            return Err(Code::BackupFailed.because(format!(
                "the former cluster still has a leader, and answers at {running}, so a lock could \
                 have a holder in each cluster: stop all its servers first, or rebuild only the \
                 lost ones. If no client will reach both clusters, add --beside-running-cluster"
            )));
        }
        const STOP: &str = "if the new cluster replaces the former one, stop all former servers \
                            before you start it";
        // The record of a restore can be missing, for example in a copy of the backups.
        let may_succeed = self.was_restored || !self.others.is_disjoint(&self.addresses);
        let finding = if self.has_leader {
            format!("the former cluster still has a leader, and answers at {running}")
        } else if !self.running.is_empty() {
            format!("former servers still run at {running}, and can elect a leader again")
        } else if !self.others.is_empty() && may_succeed {
            let others = list(&self.others);
            format!("another cluster answers at {others}, and can come from an earlier restore")
        } else if !self.refusing.is_empty() {
            let refusing = list(&self.refusing);
            format!("servers run at {refusing}, but your context or --authority is not theirs")
        } else if !self.was_asked {
            "the former servers were not asked, which needs their context or --authority".to_owned()
        } else if self.was_restored {
            "an earlier restore has created a cluster, which can run at addresses that were not asked"
                .to_owned()
        } else {
            return Ok(None);
        };
        Ok(Some(format!("warning: {finding}: {STOP}")))
    }
}

/// Returns the cluster for which `folkmoot init` or `restore` has created this directory.
fn cluster_in(directory: &Path) -> Option<ClusterId> {
    let bytes = folkmoot_io::input::read(directory.join("bootstrap.json")).ok()?;
    Some(Bootstrap::from_bytes(&bytes).ok()?.cluster)
}

/// Returns whether a server has answered, but one side has rejected the other's credentials.
fn is_refusal(error: &AttemptError) -> bool {
    let is_untrusted = matches!(
        error,
        AttemptError::NotTrusted { .. } | AttemptError::CertificateRefused { .. }
    );
    is_untrusted || error.denial().is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_replacement_of_a_cluster_with_a_leader_is_refused() {
        // Returns whether there is a warning; none after a refusal.
        let judge = |has_leader, address: &str, may_run_beside| {
            let former = Former {
                addresses: ["a:1".to_owned(), "b:1".to_owned()].into(),
                running: ["b:1".to_owned()].into(),
                has_leader,
                was_asked: true,
                ..Former::default()
            };
            let new = Successor {
                addresses: vec![address.to_owned()],
                may_run_beside,
            };
            former.judge(&new).ok().map(|warning| warning.is_some())
        };
        assert_eq!(judge(true, "a:1", false), None);
        assert_eq!(judge(true, "a:1", true), Some(true));
        assert_eq!(judge(true, "c:1", false), Some(true));
        assert_eq!(judge(false, "a:1", false), Some(true));
    }
}
