//! The installed chart, as its operator sees it.

use anyhow::{Context as _, Result, ensure};
use folkmoot_client::ClientConfig;
use serde_json::Value;

use super::node::{Node, eventually};

const MANUAL: &str = include_str!("../../../../docs/operate/kubernetes.md");
const SERVERS: &str = "--selector app.kubernetes.io/component=server";

pub(super) struct Release {
    pub(super) node: Node,
}

impl Release {
    /// Runs the manual's commands below a heading, and returns their output.
    pub(super) fn follow(&self, heading: &str) -> Result<String> {
        self.node.shell(&commands(heading).join("\n"))
    }

    /// Runs the manual's commands below a heading, which must fail.
    pub(super) fn follow_in_vain(&self, heading: &str) -> Result<()> {
        ensure!(self.follow(heading).is_err(), "{heading} has succeeded");
        Ok(())
    }

    /// Runs `helm upgrade` with these options.
    pub(super) fn upgrade(&self, options: &str) -> Result<String> {
        let upgrade = "helm upgrade folkmoot $CHART --reuse-values --wait";
        self.node.shell(&format!("{upgrade} {options}"))
    }

    /// Waits until the log of a pod contains a text.
    pub(super) fn logs(&self, pod: usize, text: &str) -> Result<()> {
        eventually(text, || {
            let log = self.node.shell(&format!("kubectl logs folkmoot-{pod}"))?;
            ensure!(log.contains(text), "{log}");
            Ok(())
        })
    }

    /// Returns the configuration of a client that knows only the Service.
    pub(super) fn client(&self) -> Result<ClientConfig> {
        let [ca, certificate, key] = ["ca.crt", "tls.crt", "tls.key"].map(|it| self.node.file(it));
        let service = ["folkmoot.default.svc.cluster.local:7201"];
        Ok(ClientConfig::from_files(service, &ca, &certificate, &key)?)
    }

    /// Runs `folkmoot` in the first pod.
    pub(super) fn folkmoot(&self, arguments: &str) -> Result<String> {
        let command = format!("kubectl exec folkmoot-1 -- folkmoot {arguments}");
        self.node.shell(&command)
    }

    /// Returns a zxid in the result of a command.
    pub(super) fn zxid(&self, arguments: &str, key: &str) -> Result<u64> {
        let printed = self.folkmoot(&format!("{arguments} --output json"))?;
        let zxid = serde_json::from_str::<Value>(&printed)?[key].as_u64();
        zxid.with_context(|| format!("no {key} in {printed}"))
    }

    /// Waits until the founder of an empty cluster has installed the locks. Its pod is ready before.
    pub(super) fn has_locks(&self) -> Result<()> {
        eventually("the standard plugins", || {
            self.folkmoot("mount show /locks")
        })
        .map(drop)
    }

    /// Waits until the backups of a cluster contain a transaction.
    pub(super) fn archived(&self, cluster: &str, zxid: u64) -> Result<()> {
        eventually("the write in the backups", || {
            let archived = self.zxid(&format!("backup verify /backups/{cluster}"), "zxid")?;
            ensure!(archived >= zxid, "they end at {archived}");
            Ok(())
        })
    }

    /// Returns a line for each server, even without a leader.
    pub(super) fn status(&self) -> Result<Vec<Value>> {
        let printed =
            self.folkmoot("cluster status --timeout 2 --output json 2>/dev/null || true")?;
        Ok(serde_json::from_str(&printed)?)
    }

    /// Waits until this number of pods is ready and votes. Returns the id of their cluster.
    pub(super) fn voters(&self, count: usize) -> Result<String> {
        self.node
            .shell("kubectl rollout status statefulset/folkmoot")?;
        eventually(&format!("{count} voters"), || {
            let lines = self.status()?;
            let votes = |line: &&Value| line["role"] == "leader" || line["role"] == "follower";
            let is_redundant = |line: &Value| line["failures_survived"] == count / 2;
            ensure!(
                lines.iter().filter(votes).count() == count && lines.iter().any(is_redundant),
                "the status is {lines:?}"
            );
            Ok(lines[0]["cluster"].as_str().context("an id")?.to_owned())
        })
    }

    /// Returns a text for each pod that changes if its process is replaced.
    pub(super) fn processes(&self) -> Result<Vec<String>> {
        let ids = "{.items[*].status.containerStatuses[0].containerID}";
        let ids = format!("kubectl get pods {SERVERS} --output 'jsonpath={ids}'");
        let ids = self.node.shell(&ids)?;
        Ok(ids.split_whitespace().map(str::to_owned).collect())
    }

    pub(super) fn metric(&self, pod: usize, name: &str) -> Result<f64> {
        let path = format!("/api/v1/namespaces/default/pods/folkmoot-{pod}:7301/proxy/metrics");
        let metrics = self.node.shell(&format!("kubectl get --raw {path}"))?;
        let line = metrics.lines().find(|line| line.starts_with(name));
        let value = line.and_then(|line| line.rsplit(' ').next());
        Ok(value.with_context(|| format!("no {name}"))?.parse()?)
    }

    /// Deletes pods, and waits for their successors. `kubectl` itself can miss the end of a pod
    /// whose successor has the same name.
    pub(super) fn delete_pods(&self, pods: &str) -> Result<()> {
        let pods = format!("pod folkmoot-{pods}");
        let ids = format!("kubectl get {pods} --no-headers --output custom-columns=:metadata.uid");
        let former = self.node.shell(&ids)?;
        self.node
            .shell(&format!("kubectl delete --wait=false {pods}"))?;
        eventually("new pods", || {
            let present = self.node.shell(&ids)?;
            ensure!(!former.lines().any(|id| present.contains(id)), "one is old");
            Ok(())
        })
    }

    /// Deletes the volumes of these pods. A claim ends with the pod that uses it.
    pub(super) fn delete_volumes(&self, pods: &str) -> Result<()> {
        let claims = format!("kubectl delete --wait=false pvc data-folkmoot-{pods}");
        self.node.shell(&claims)?;
        self.delete_pods(pods)
    }
}

/// Returns the manual's example of values.
pub(super) fn example_values() -> Result<&'static str> {
    let block = MANUAL.split("```yaml\n").nth(1);
    block
        .and_then(|rest| rest.split("```").next())
        .context("the manual has no values")
}

fn commands(heading: &str) -> Vec<&'static str> {
    let is_heading = |line: &&str| line.starts_with("##");
    let lines = MANUAL.lines();
    let section = lines.skip_while(|line| !(is_heading(line) && line.ends_with(heading)));
    let section = section.skip(1).take_while(|line| !is_heading(line));
    let commands: Vec<_> = section.filter_map(|line| line.strip_prefix("$ ")).collect();
    assert!(!commands.is_empty(), "the manual has no steps in {heading}");
    commands
}
