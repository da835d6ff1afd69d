//! The checks before a worker joins. Another map than its data's own would make it delete or replace that data.

use folkmoot_client::{
    ClusterId, MapView, NodeKind, OnLoss, PartitionMap, Refusal, ServiceError, Session, WriteError,
    Zxid,
};

use super::Disk;

/// Binds a directory to a member and a cluster. `restored` is the zxid as of which that cluster was restored.
pub(crate) async fn bind(
    disk: &Disk,
    session: &Session,
    (id, group, cluster): (&str, &str, ClusterId),
    restored: Option<Zxid>,
) -> Result<(), ServiceError> {
    let member = format!("{id} of {group}");
    check_user(disk, &member, cluster, restored)?;
    check_map(session, group, disk).await?;
    disk.record("user", (member, cluster));
    Ok(())
}

fn check_user(
    disk: &Disk,
    member: &str,
    cluster: ClusterId,
    restored: Option<Zxid>,
) -> anyhow::Result<()> {
    let zxid = disk.map_zxid();
    // Without data, a first start with wrong options must not bind the directory for good.
    if zxid > Zxid::ZERO
        && let Some((own_member, own_cluster)) = disk.fact::<(String, ClusterId)>("user")
    {
        anyhow::ensure!(
            own_member == member,
            "the directory belongs to {own_member}: correct --id, --group or --data"
        );
        anyhow::ensure!(
            own_cluster == cluster || restored >= Some(zxid),
            "the directory needs the map of cluster {own_cluster} as of zxid {zxid}: connect to that \
             cluster, or restore it to the highest such zxid of all workers, and pass --restored-zxid"
        );
    }
    Ok(())
}

/// Checks that the group's map suits a store, and is the one under which the data was written.
async fn check_map(session: &Session, group: &str, disk: &Disk) -> Result<(), ServiceError> {
    let now = session.sync().await?;
    let handle = PartitionMap::new(session, group);
    let map = handle.watch().await?.view().ok();
    map.iter().try_for_each(check_config)?;
    if map.is_some() && handle.on_loss().await? != OnLoss::Wait {
        eprintln!("{group} can give up the data of an absent worker: set --on-loss wait");
    }
    let partitions = map.map(|it| it.partitions).unwrap_or_default();

    // A map has no id. This node has a zxid from before its first owner, and after any former map.
    let path = format!("/sharded-kv-{group}");
    match session.create(&path, "0", NodeKind::PERSISTENT).await {
        Ok(_) | Err(WriteError::Refused(Refusal::NodeExists { .. })) => {}
        Err(error) => return Err(error.into()),
    }
    if partitions.iter().all(|it| it.owner.is_none()) {
        session.set(&path, now.to_string(), None).await?;
    }
    let began: Zxid = serde_json::from_slice(&session.get(&path).await?.data)?;
    let zxid = disk.map_zxid();
    // A restored cluster continues with higher zxids, but a new one does not.
    if (began < zxid && zxid <= now) || !disk.has_data(&(0..=u64::MAX)) {
        return Ok(());
    }
    Err(format!(
        "the directory's map was removed or lost after zxid {zxid}: start with an empty directory, or \
         restore the cluster to the highest such zxid of all workers"
    )
    .into())
}

pub(super) fn check_config(map: &MapView) -> Result<(), ServiceError> {
    let problem = if !map.config.readiness {
        "promotes replicas without data: set --readiness true"
    } else if map.partitions.iter().any(|it| it.name().is_some()) {
        "has named partitions: create its map with --ranges"
    } else {
        return Ok(());
    };
    Err(format!("{} {problem}", map.group).into())
}
