//! Lost and damaged volumes, and restores.

use anyhow::{Context as _, Result, ensure};

use super::holder::Holder;
use super::node::eventually;
use super::release::Release;

const WAITS: &str = "a cluster has served here before";

pub(super) fn delete_all_without_backups(release: &mut Release) -> Result<String> {
    // The second time, the first word is still in the values.
    for word in ["first", "second"] {
        let (cluster, former) = (release.voters(3)?, Holder::new(release)?);
        release.delete_volumes("{1,2,3}")?;
        release.logs(1, WAITS)?;
        release.node.set("WORD", word);
        release.follow("Begin without data")?;
        ensure!(release.voters(3)? != cluster, "the id is the same");
        let early = release.folkmoot("member join early --id a --wait 2 -- true 2>&1 || true")?;
        ensure!(
            early.contains("may still hold locks"),
            "while former leases can run: {early}"
        );
        release.has_locks()?;
        // This cluster ends its wait by itself.
        former.check_fenced_by(&Holder::new(release)?)?;
    }
    Ok("the servers wait, and each word lets one cluster begin, with its plugins".to_owned())
}

pub(super) fn damage_a_volume(release: &mut Release) -> Result<String> {
    let cluster = release.voters(3)?;
    release.node.shell(
        "volume=$(kubectl get pvc data-folkmoot-2 --output 'jsonpath={.spec.volumeName}')
         for file in $volume/data/log/*; do dd if=/dev/urandom of=$file bs=4096 count=4 conv=notrunc; done",
    )?;
    release.delete_pods("2")?;
    release.logs(2, "discard a damaged or outdated volume")?;
    release.follow("A volume is damaged")?;
    release.logs(2, "data of this server was lost")?;
    ensure!(release.voters(3)? == cluster, "there is a second cluster");
    Ok("the log names the step, and the server votes again".to_owned())
}

pub(super) fn delete_a_volume(release: &mut Release) -> Result<String> {
    let cluster = release.voters(3)?;
    let status = release.status()?;
    let leader = status.iter().position(|line| line["role"] == "leader");
    let pod = leader.context("a leader")? + 1;
    release.delete_volumes(&pod.to_string())?;
    ensure!(release.voters(3)? == cluster, "there is a second cluster");
    release.logs(pod, "data of this server was lost")?;
    Ok("the former leader votes again".to_owned())
}

pub(super) fn delete_two_volumes(release: &mut Release) -> Result<String> {
    let cluster = release.voters(3)?;
    release.folkmoot("put /kept value")?;
    let former = Holder::new(release)?;
    release.delete_volumes("{1,2}")?;
    eventually("advice in the status", || {
        let advice = release.folkmoot("cluster status --timeout 2 2>&1 || true")?;
        let expected = format!("set `replace` to {cluster}");
        ensure!(advice.contains(&expected), "{advice}");
        Ok(())
    })?;
    let status = release.status()?;
    let is_same = status.iter().all(|line| line["cluster"] == *cluster);
    ensure!(is_same, "there is a second cluster: {status:?}");

    release.node.set("RUNNING", &cluster);
    release.follow("A majority is lost")?;
    let second = release.voters(3)?;
    ensure!(release.folkmoot("get /kept")?.trim() == "value");
    former.check_succeeded(release)?;
    release.folkmoot("put /kept later")?;
    release.archived(&second, release.zxid("stat /kept", "mzxid")?)?;
    release.node.set("FORMER", second);
    Ok("no second cluster; the status names `replace`, which keeps the data".to_owned())
}

pub(super) fn delete_all_volumes(release: &mut Release) -> Result<String> {
    let (cluster, former) = (release.voters(3)?, Holder::new(release)?);
    release.delete_volumes("{1,2,3}")?;
    release.logs(1, &format!("set auto.replace to {cluster}"))?;
    release.node.set("RUNNING", &cluster);
    release.follow("A majority is lost")?;
    ensure!(release.voters(3)? != cluster, "the id is the same");
    ensure!(release.folkmoot("get /kept")?.trim() == "later");
    former.check_succeeded(release)?;
    Ok("the servers wait, and `replace` continues from the backups".to_owned())
}

pub(super) fn restore(release: &mut Release) -> Result<String> {
    let (running, former) = (release.voters(3)?, Holder::new(release)?);
    release.folkmoot("put /kept given-up")?;
    release.node.set("RUNNING", running);
    release.follow("Restore a backup")?;
    release.voters(3)?;
    ensure!(release.folkmoot("get /kept")?.trim() == "later");
    former.check_succeeded(release)?;
    Ok("the last write of the lost cluster, and larger tokens".to_owned())
}
