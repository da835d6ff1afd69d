//! Groups and partition maps.

use std::collections::BTreeMap;
use std::time::Duration;

use folkmoot_client::*;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use crate::{LONG, Result, operations};

fn spec(zone: &str) -> MemberSpec {
    MemberSpec {
        address: format!("{zone}:80"),
        zone: zone.to_owned(),
        capacity: Vec::new(),
        meta: BTreeMap::from([("tier".to_owned(), "gold".to_owned())]),
    }
}

pub async fn members(one: &Session, two: &Session) -> Result {
    let (group, observer) = (Group::new(one, "web"), Group::new(two, "web"));
    let mut discovery: Discovery = observer.discover().await?;
    assert!(discovery.view().members.is_empty());
    let member: Member = group.join("w1", spec("east")).await?;
    assert_eq!(member.id(), "w1");
    let view: GroupView = discovery.changed().await?;
    let found: &MemberInfo = &view.members[0];
    assert!(found.is_available() && found.has(&spec("east").meta));
    assert_eq!(found.spec, Some(spec("east")));
    assert_eq!(found.record.incarnation, Some(member.incarnation()));
    assert!(discovery.age() < LONG);
    one.guarded_by(member.guard()).sync().await?;

    group.drain("w1").await?;
    let state = group.members().await?[0].record.state;
    assert_eq!(state, MemberState::Draining);
    group.undrain("w1").await?;
    member.report(false).await?;
    assert!(!group.members().await?[0].record.healthy);
    member.announce_restart(Duration::from_secs(1)).await?;
    member.leave().await?;
    group.remove_member("w1").await?;
    assert_eq!(group.members().await?, []);

    let choice = operations::policy(one, "fixed-timeout").await?;
    one.check_policy(choice.clone()).await?;
    one.set_detector("web", Some(choice.clone())).await?;
    let detectors: Vec<DetectorInfo> = one.detectors().await?;
    assert_eq!(detectors[0].digest, choice.digest);
    one.set_detector("web", None).await?;
    Ok(())
}

/// Reports the grants that a member gets.
struct Handler(UnboundedSender<Grant>);

impl PartitionHandler for Handler {
    async fn prepare(
        &self,
        _: PartitionId,
        _: &PartitionKey,
    ) -> std::result::Result<(), PrepareError> {
        Ok(())
    }

    async fn assigned(&self, grant: &Grant) {
        let _ = self.0.send(grant.clone());
    }

    async fn revoked(&self, _: PartitionId) {}

    async fn lost(&self, _: PartitionId) {}
}

pub async fn partitions(one: &Session, two: &Session) -> Result {
    let first = PartitionId(0);
    let map = PartitionMap::new(one, "shards");
    let missing: MapError = map.view().await.unwrap_err();
    assert!(matches!(missing, MapError::NoMap { .. }) && !missing.is_retryable());
    let config = MapConfig {
        policy: Some(operations::policy(one, "sticky-balanced").await?),
        ..MapConfig::default()
    };
    map.create(config.clone(), Layout::Ranges(1)).await?;

    let group = Group::new(one, "shards");
    let (sender, mut grants) = unbounded_channel();
    let member = group.join("a", spec("east")).await?;
    let owner: PartitionOwner = member.partitions(Handler(sender.clone())).await?;
    let grant = tokio::select! {
        grant = grants.recv() => grant.ok_or("no grant")?,
        error = owner.ended() => return Err(error.into()),
    };
    assert!(owner.owns(first) && owner.owned() == [grant.clone()]);
    assert_eq!(owner.grant(first), owner.owns_key("any"));
    assert_eq!(owner.token(first), Some(grant.token));
    let guard = owner.guard(first).ok_or("no guard")?;
    assert_eq!(guard.path, owner_path("shards", first));
    owner.report_load(first, 7);

    let mut router: Router = group.router().await?;
    while router.zxid() < grant.token {
        router.changed().await?;
    }
    let route: Route = router.route("any").ok_or("no route")?;
    assert_eq!(router.routes(), [route.clone()]);
    assert_eq!(route.owner.ok_or("no owner")?.address, "east:80");
    assert!(router.layout() == owner.layout() && router.age() < LONG);
    assert_eq!(key_hash(b""), 0x2d06_8005_38d3_94c2);

    let other = Group::new(two, "shards").join("b", spec("west")).await?;
    let _other = other.partitions(Handler(sender)).await?;
    let mut changes: MapChanges = map.watch().await?;
    let change = PartitionChange {
        weights: Some(vec![2]),
        move_cost: Some(3),
        pin: Some(Some("b".to_owned())),
        allowed: None,
        frozen: None,
    };
    map.change(vec![first], change).await?;
    let moved = grants.recv().await.ok_or("no grant")?;
    assert!(moved.token > grant.token && !owner.owns(first));
    let labelled = map.label(vec![first], "acme").await?;
    while changes.view()?.zxid < labelled {
        changes.changed().await?;
    }
    assert!(changes.age() < LONG);
    let view: MapView = changes.view()?;
    let partition: &PartitionView = view.partition(first).ok_or("no partition")?;
    assert_eq!((partition.label.as_str(), partition.move_cost), ("acme", 3));
    assert_eq!(partition.live_owner().ok_or("no owner")?.member, "b");
    assert!(view.explain(first, &group.members().await?).is_some());
    let explanation: Explanation = map.explain(first).await?;
    assert_eq!(explanation.members.len(), 2);
    serde_json::from_str::<serde_json::Value>(&map.plan(None).await?)?;

    let none = PartitionId(9);
    for refused in [
        map.move_to(none, vec!["a".to_owned()]).await,
        map.cancel_move(none).await,
        map.split(none).await,
    ] {
        let refused = refused.unwrap_err();
        let refusal = refused.refusal();
        assert!(matches!(refusal, Some(Refusal::UnknownPartition { .. })));
    }
    let stop: std::result::Result<StopPermit, _> = map.permit(vec!["b".to_owned()], LONG).await;
    let refused = stop.unwrap_err();
    assert!(matches!(refused.refusal(), Some(Refusal::NotSafe { .. })));
    map.approve().await?;
    map.freeze(true).await?;
    map.configure(config).await?;
    member.leave().await?;
    other.leave().await?;
    map.remove().await?;
    Ok(())
}
