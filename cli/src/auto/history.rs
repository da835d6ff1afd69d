//! The clusters that have served in a Kubernetes namespace. A ConfigMap remembers them when all volumes
//! are lost, also without backups.
//!
//! Each fact has a key of its own, so servers add theirs in any order. They read the mounted files, and
//! need the API only to add one.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;

use folkmoot_auto::{Lineage, Traces};
use folkmoot_io::text::with_causes;
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::{ClusterId, Zxid};

use crate::failure::Failure;

type Result<T, E = Box<dyn Error + Send + Sync>> = std::result::Result<T, E>;

/// The name of this source in the reason for waiting.
pub(super) const HISTORY: &str = "history";

#[derive(Debug)]
pub(super) struct History {
    /// The keys of the ConfigMap, with the files `token` and `ca.crt` for the API.
    directory: PathBuf,
    url: String,
}

impl History {
    /// The chart uses variables, because servers of c9ed6cbd refuse a file with an unknown key.
    pub(super) fn from_variables() -> Option<Self> {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let api = variable("KUBERNETES_SERVICE_HOST").zip(variable("KUBERNETES_SERVICE_PORT"));
        Some(Self {
            directory: variable("FOLKMOOT_HISTORY")?.into(),
            url: at_address(variable("FOLKMOOT_HISTORY_URL")?, api),
        })
    }

    /// Adds what it remembers to the traces.
    pub(super) fn search(&self, traces: &mut Traces) -> Result<(), Failure> {
        self.read(traces).map_err(|error| {
            Failure::configuration(format!("{}: {error}", self.directory.display()))
        })
    }

    fn read(&self, traces: &mut Traces) -> Result<()> {
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            let value = || fs::read_to_string(entry.path());
            match entry.file_name().to_string_lossy().split_once('-') {
                Some(("served", cluster)) => {
                    traces.served.insert(cluster.parse()?);
                    traces.began_zxid = traces.began_zxid.max(Zxid(value()?.trim().parse()?));
                }
                Some(("replaced", cluster)) => _ = traces.lineage.replaced.insert(cluster.parse()?),
                Some(("used", _)) => _ = traces.lineage.used.insert(value()?),
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns whether it lacks a cluster, as after a tool has replaced the ConfigMap.
    pub(super) fn lacks(&self, cluster: ClusterId) -> bool {
        !self.directory.join(format!("served-{cluster}")).exists()
    }

    /// Notes that a cluster serves.
    pub(super) async fn leave(&self, file: &Bootstrap, lineage: &Lineage) -> Result<(), Failure> {
        let first = file.restored.unwrap_or_default();
        let mut facts = BTreeMap::from([(format!("served-{}", file.cluster), first.0.to_string())]);
        let replaced = lineage.replaced.iter();
        facts.extend(replaced.map(|cluster| (format!("replaced-{cluster}"), String::new())));
        for word in &lineage.used {
            // A key can have only few characters. Another hash would merely repeat the word.
            let mut hash = DefaultHasher::new();
            word.hash(&mut hash);
            facts.insert(format!("used-{:016x}", hash.finish()), word.clone());
        }
        facts.retain(|key, _| !self.directory.join(key).exists());
        if facts.is_empty() {
            return Ok(());
        }
        let added = self.add(facts).await;
        added.map_err(|error| Failure::configuration(with_causes(&*error)))
    }

    async fn add(&self, facts: BTreeMap<String, String>) -> Result<()> {
        // This fails only if another part of the program has chosen one.
        let _ = folkmoot_io::verifier::provider().install_default();
        let authority = fs::read(self.directory.join("ca.crt"))?;
        let client = reqwest::Client::builder()
            .no_proxy()
            .tls_certs_only(reqwest::Certificate::from_pem_bundle(&authority)?)
            .build()?;
        let request = client
            .patch(&self.url)
            .bearer_auth(fs::read_to_string(self.directory.join("token"))?.trim())
            .header("content-type", "application/merge-patch+json")
            .body(serde_json::to_vec(&BTreeMap::from([("data", facts)]))?);
        request.send().await?.error_for_status()?;
        Ok(())
    }
}

/// Replaces the name of the API by the host and port that a pod gets. Kubernetes promises a valid certificate
/// only for these. The chart cannot insert them, because an IPv6 address needs brackets.
fn at_address(url: String, api: Option<(String, String)>) -> String {
    match url.strip_prefix("https://kubernetes.default.svc/").zip(api) {
        Some((path, (host, port))) if host.contains(':') => {
            format!("https://[{host}]:{port}/{path}")
        }
        Some((path, (host, port))) => format!("https://{host}:{port}/{path}"),
        None => url,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_uses_the_address_that_kubernetes_gives_a_pod() {
        let at = |url: &str, host: &str| at_address(url.into(), Some((host.into(), "6443".into())));
        let (named, other) = (
            "https://kubernetes.default.svc/api",
            "https://localhost/api",
        );
        assert_eq!(at(named, "127.0.0.1"), "https://127.0.0.1:6443/api");
        assert_eq!(at(named, "::1"), "https://[::1]:6443/api");
        assert_eq!(at(other, "::1"), other);
        assert_eq!(at_address(named.into(), None), named);
    }
}
