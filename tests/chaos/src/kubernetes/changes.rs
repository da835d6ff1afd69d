//! Installations and upgrades, and those that the chart must refuse.

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::holder::Holder;
use super::node::eventually;
use super::release::Release;

const EXPIRY: &str = "folkmoot_certificate_expiry_timestamp_seconds";

pub(super) fn wrong_image(release: &mut Release) -> Result<String> {
    let install =
        "helm install folkmoot $CHART --wait --timeout 10s --set image.repository=localhost/wrong";
    ensure!(release.node.shell(install).is_err(), "the image exists");
    release
        .node
        .set("CORRECTION", "image.repository=localhost/folkmoot");
    release.follow("If no pod starts")?;
    release.voters(3)?;
    release.has_locks()?;
    release.follow("Connect")?;
    Holder::new(release)?;
    release.node.shell(
        "helm uninstall folkmoot --wait; kubectl delete pvc data-folkmoot-{1,2,3}
         kubectl delete configmap folkmoot-history; kubectl delete secret folkmoot-{ca,client,server,operator}",
    )?;
    Ok("the manual's steps lead to three voters and a lock".to_owned())
}

pub(super) fn install(release: &mut Release) -> Result<String> {
    release.follow("Install")?;
    release.voters(3)?;
    release.follow("Connect")?;
    Holder::new(release)?;
    let bytes = release.metric(1, "folkmoot_state_limit_bytes")?;
    let mebibytes = bytes / f64::from(1 << 20);
    ensure!(mebibytes < 512.0, "the state can have {mebibytes} MiB");
    Ok(format!(
        "three voters and a lock; the state can have {mebibytes:.0} of 1024 MiB"
    ))
}

pub(super) fn rolling_update(release: &mut Release) -> Result<String> {
    let before = release.processes()?;
    release.follow("Backups")?;
    release.voters(3)?;
    let after = release.processes()?;
    let is_new = |process| !before.contains(process);
    ensure!(after.iter().all(is_new), "a server has not restarted");
    Ok("three new pods".to_owned())
}

pub(super) fn delete_each_pod(release: &mut Release) -> Result<String> {
    for pod in 1..=3 {
        release.delete_pods(&pod.to_string())?;
        release.voters(3)?;
    }
    Ok("three voters".to_owned())
}

pub(super) fn renew_certificates(release: &mut Release) -> Result<String> {
    let (processes, expiry) = (release.processes()?, release.metric(1, EXPIRY)?);
    release.follow("Renew certificates")?;
    // The running clients read these files for their next connections.
    release.follow("Connect")?;
    for pod in 1..=3 {
        eventually("the new certificate", || {
            ensure!(release.metric(pod, EXPIRY)? > expiry, "it is the former");
            Ok(())
        })?;
    }
    ensure!(release.processes()? == processes, "a server has restarted");
    Ok("all servers use them, and none has restarted".to_owned())
}

pub(super) fn grow(release: &mut Release) -> Result<String> {
    let (cluster, processes) = (release.voters(3)?, release.processes()?);
    release.follow("Add servers")?;
    ensure!(release.voters(5)? == cluster, "there is a second cluster");
    ensure!(release.processes()?.starts_with(&processes), "a restart");
    Ok("five voters".to_owned())
}

pub(super) fn shrink(release: &mut Release) -> Result<String> {
    let cluster = release.voters(5)?;
    release.follow("Remove servers")?;
    ensure!(release.voters(3)? == cluster, "there is a second cluster");
    Ok("three voters".to_owned())
}

pub(super) fn use_other_ports(release: &mut Release) -> Result<String> {
    let zookeeper = release.node.shell(
        "echo srvr | openssl s_client -quiet -verify_return_error -CAfile ca.crt -cert tls.crt \
         -key tls.key -connect folkmoot.default.svc.cluster.local:2281 || true",
    )?;
    ensure!(
        zookeeper.contains("Mode: "),
        "ZooKeeper's port says {zookeeper:?}"
    );
    // It ends with its pod.
    let forward = "kubectl port-forward folkmoot-2 7201 >forward.log 2>&1 &";
    release.node.shell(forward)?;
    let mut config = release.client()?;
    config.endpoints = vec!["127.0.0.1:7201".to_owned()];
    config.learn_servers = false;
    eventually("a lock through the port", || {
        Holder::acquire(config.clone())
    })?;
    Ok("ZooKeeper's port answers, and a lock through `port-forward`".to_owned())
}

/// Checks that a change fails for this reason, and touches no pod.
fn refuses(release: &Release, reason: &str, change: impl Fn() -> Result<()>) -> Result<()> {
    let set = "kubectl get statefulset folkmoot --output 'jsonpath={.spec}'";
    let pods = || anyhow::Ok((release.node.shell(set)?, release.processes()?));
    let before = pods()?;
    change()?;
    let log = release.follow("Upgrade and roll back")?;
    ensure!(log.contains(reason), "the log lacks {reason:?}: {log}");
    ensure!(pods()? == before, "a refused change has touched the pods");
    let jobs =
        "kubectl delete jobs --cascade=foreground --selector app.kubernetes.io/component=check";
    release.node.shell(jobs).map(drop)
}

fn refuses_upgrade(release: &Release, options: &str, reason: &str) -> Result<()> {
    refuses(release, reason, || {
        ensure!(release.upgrade(options).is_err(), "{options} has passed");
        Ok(())
    })
}

pub(super) fn invalid_setting(release: &mut Release) -> Result<String> {
    refuses_upgrade(
        release,
        "--set 'settings.log\\.segment_byte=8MiB'",
        "segment_byte",
    )?;
    let mistyped = "--set tls.operatorSecret=mistyped";
    refuses_upgrade(release, mistyped, "the Secret mistyped")?;
    Ok("refused".to_owned())
}

pub(super) fn upgrade_with_a_server_down(release: &mut Release) -> Result<String> {
    release
        .node
        .shell("kubectl set image pod/folkmoot-1 server=localhost/wrong")?;
    let is_down = "kubectl wait pod/folkmoot-1 --timeout 200s \
                   --for 'jsonpath={.status.containerStatuses[0].state.waiting.reason}=ImagePullBackOff'";
    release.node.shell(is_down)?;
    refuses_upgrade(release, "--set backups.keep=12", "folkmoot-1.folkmoot-pods")?;
    release.upgrade("--wait=false --set updateCheck=false --set monitoring.board=true")?;
    release.node.shell("kubectl get configmap folkmoot-board")?;
    release.delete_pods("1")?;
    release.voters(3)?;
    release.upgrade("--set updateCheck=true")?;
    Ok("refused, and `updateCheck=false` overrides that".to_owned())
}

/// Tries each way from five replicas back to three.
pub(super) fn fewer_replicas(release: &mut Release) -> Result<String> {
    const REASON: &str = "cluster remove 5";
    let status = release.node.shell("helm status folkmoot --output json")?;
    let present = serde_json::from_str::<Value>(&status)?["version"].as_u64();
    let present = present.context("a revision")?;
    refuses(release, REASON, || {
        let rollback = release.node.shell("helm rollback folkmoot");
        ensure!(rollback.is_err(), "the rollback has passed");
        Ok(())
    })?;
    release.node.set("PRESENT", present);
    release.follow("After a refused rollback")?;
    refuses_upgrade(release, "--set replicas=3", REASON)?;
    release.node.shell(
        "echo '{replicas: 3, tls: {serverSecret: folkmoot-server, clientSecret: folkmoot-client}}' > three.yaml",
    )?;
    release.node.set("VALUES", "three.yaml");
    refuses(release, REASON, || {
        release.follow_in_vain("With `helm template`")
    })?;
    release.voters(5)?;
    Ok("a rollback, an upgrade and `helm template` are refused".to_owned())
}

/// The policy stays, so the later events show that it does not hinder Helm.
pub(super) fn scale_down(release: &mut Release) -> Result<String> {
    let processes = release.processes()?;
    release.follow("Guard against `kubectl scale`")?;
    let refuses = |options: &str| {
        let scale = format!("kubectl scale statefulset folkmoot {options} 2>&1 || true");
        let printed = release.node.shell(&scale)?;
        ensure!(printed.contains("folkmoot cluster remove"), "{printed}");
        Ok(())
    };
    // Kubernetes loads a policy in the background.
    eventually("the policy", || refuses("--replicas 2 --dry-run=server"))?;
    refuses("--replicas 1")?;
    refuses("--replicas 0")?;
    release.voters(3)?;
    ensure!(release.processes()? == processes, "a server has stopped");
    Ok("refused".to_owned())
}

pub(super) fn grow_disks(release: &mut Release) -> Result<String> {
    let processes = release.processes()?;
    release.follow("Grow the disks")?;
    release.voters(3)?;
    ensure!(release.processes()? == processes, "a server has restarted");
    let size = "kubectl get statefulset folkmoot --output 'jsonpath={..requests.storage}'";
    ensure!(
        release.node.shell(size)? == "16Gi",
        "the size is the former"
    );
    Ok("no server has restarted".to_owned())
}

/// Helm cannot manage the release afterwards.
pub(super) fn apply_template(release: &mut Release) -> Result<String> {
    let (cluster, processes) = (release.voters(3)?, release.processes()?);
    release.node.shell(
        "helm get values folkmoot --output yaml > own.yaml
         echo 'tls: {serverSecret: folkmoot-server, clientSecret: folkmoot-client,
             operatorSecret: folkmoot-operator}' >> own.yaml",
    )?;
    release.node.set("VALUES", "own.yaml");
    release.follow("With `helm template`")?;
    ensure!(release.voters(3)? == cluster, "there is a second cluster");
    ensure!(release.processes()? != processes, "no server has restarted");
    Ok("the check passes, and the servers restart with Secrets of their own".to_owned())
}
