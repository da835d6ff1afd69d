//! The configuration of groups, and maps whose names change.

use folkmoot_client::*;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use crate::{LONG, Result};

pub async fn retention(session: &Session) -> Result {
    let group = Group::new(session, "kept");
    assert_eq!(group.config().await?, None);
    let mut config = GroupConfig::default();
    assert_eq!(config.retention_ms, Some(3_600_000));
    config.retention_ms = None;
    config.check()?;
    let _: Zxid = group.configure(config).await?;
    assert_eq!(group.config().await?, Some(config));
    Ok(())
}

/// Reports the grants that a member gets.
struct Handler(UnboundedSender<Grant>);

impl PartitionHandler for Handler {
    async fn assigned(&self, grant: &Grant) {
        let _ = self.0.send(grant.clone());
    }

    async fn revoked(&self, _: PartitionId) {}

    async fn lost(&self, _: PartitionId) {}
}

pub async fn names(session: &Session) -> Result {
    let map = PartitionMap::new(session, "tenants");
    let layout = Layout::Names(vec!["acme".to_owned()]);
    map.create(MapConfig::default(), layout).await?;
    let new = vec![NewPartition::named("globex").with_label("eu")];
    let added: ChangedPartitions = map.add_partitions(new).await?;
    assert_eq!(added.partitions, [PartitionId(1)]);

    let group = Group::new(session, "tenants");
    let spec = MemberSpec {
        address: "a:1".to_owned(),
        zone: String::new(),
        capacity: Vec::new(),
        meta: Default::default(),
    };
    let member = group.join("a", spec).await?;
    let (sender, mut assigned) = unbounded_channel();
    let owner = member.partitions(Handler(sender)).await?;
    let grants = [assigned.recv().await, assigned.recv().await];
    let left = owner.time_left(grants.iter().flatten());
    assert!(left.is_some_and(|left| !left.is_zero() && left < LONG));
    assert_eq!(group.router().await?.partition_count(), 2);

    let view: MapView = map.view().await?;
    let globex: &PartitionView = view.named("globex").ok_or("no partition")?;
    assert_eq!((globex.name(), &*globex.label), (Some("globex"), "eu"));
    assert!(!globex.is_dropping());
    let dropped = map.drop_partitions(vec!["acme".to_owned()]).await?;
    assert!(dropped.zxid > added.zxid);
    map.until_dropped(&dropped).await?;
    assert!(map.view().await?.named("acme").is_none());
    member.leave().await?;
    Ok(())
}
