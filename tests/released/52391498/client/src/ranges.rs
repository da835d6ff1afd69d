//! Ranges that split and merge, and the callbacks of their replicas.

use folkmoot_client::{
    ErrorKind, Grant, Group, Layout, MapConfig, MemberSpec, PartitionHandler, PartitionId,
    PartitionKey, PartitionMap, PrepareError, RangeLimits, Session,
};
use tokio::sync::watch;

use crate::{LONG, Result};

/// The callbacks so far. Those of different partitions have no order.
#[derive(Default)]
struct Seen {
    assigned: Vec<PartitionId>,
    parts: Vec<PartitionId>,
    whole: Option<PartitionId>,
}

struct Handler(watch::Sender<Seen>);

impl PartitionHandler for Handler {
    async fn try_assigned(&self, grant: &Grant) -> std::result::Result<(), PrepareError> {
        self.0
            .send_modify(|seen| seen.assigned.push(grant.partition));
        Ok(())
    }

    async fn revoked(&self, _: PartitionId) {}

    async fn lost(&self, _: PartitionId) {}

    async fn keep_following(&self, _: PartitionId, _: &PartitionKey) {}

    async fn replica_dropped(&self, _: PartitionId, _: &PartitionKey) {}

    async fn replica_split(
        &self,
        _: PartitionId,
        _: &PartitionKey,
        parts: &[(PartitionId, PartitionKey)],
    ) {
        self.0
            .send_modify(|seen| seen.parts.extend(parts.iter().map(|part| part.0)));
    }

    async fn replica_merged(
        &self,
        _: PartitionId,
        _: &PartitionKey,
        whole: &(PartitionId, PartitionKey),
    ) {
        self.0.send_modify(|seen| seen.whole = Some(whole.0));
    }
}

pub async fn split_and_merge(session: &Session) -> Result {
    let (group, map) = (
        Group::new(session, "rust"),
        PartitionMap::new(session, "rust"),
    );
    let mut config = MapConfig::default();
    config.prepare_timeout_ms = LONG.as_millis().try_into()?;
    config.revoke_timeout_ms = LONG.as_millis().try_into()?;
    map.create(config, Layout::Ranges(1)).await?;
    let limits = Some(RangeLimits { min: 1, max: 4 });
    map.limit_ranges(limits).await?;
    assert_eq!(map.range_limits().await?, limits);

    let member = group.join("a", MemberSpec::at("a:1")).await?;
    let (sender, mut seen) = watch::channel(Seen::default());
    let owner = member.partitions(Handler(sender)).await?;
    seen.wait_for(|seen| !seen.assigned.is_empty()).await?;
    owner.record_key("key", 1);
    owner.report_member_load(7);
    map.loads().await?;

    let parts = map.split_at(PartitionId(0), vec![7]).await?.partitions;
    let has_all = |seen: &[PartitionId]| parts.iter().all(|part| seen.contains(part));
    seen.wait_for(|seen| has_all(&seen.parts) && has_all(&seen.assigned))
        .await?;
    assert_eq!(map.origins().await?[&parts[1]].from, [PartitionId(0)]);

    map.merge(parts[1], parts[0]).await?;
    let whole = seen.wait_for(|seen| seen.whole.is_some()).await?.whole;
    let origin = map.origin(whole.ok_or("no merge")?).await?;
    assert!(has_all(&origin.ok_or("no origin")?.from));
    assert!(map.merging().await?.is_empty() && map.hot_keys().await?.is_empty());

    group.cordon("a", true).await?;
    assert_eq!(
        group.remove().await.unwrap_err().kind(),
        ErrorKind::MemberInUse
    );
    member.leave().await?;
    group.remove().await?;
    Ok(())
}
