//! A map whose members store data: the source of a copy, and the loss of the newest data.

use folkmoot_client::{
    Client, DataState, Grant, Group, MapSpec, MemberSpec, OnLoss, PartitionHandler, PartitionId,
    PartitionKey, PartitionMap, Preparation, PrepareError, Session,
};
use tokio::sync::watch;

use crate::{LONG, Result};

const ONLY: PartitionId = PartitionId(0);

/// The callbacks so far.
#[derive(Default)]
struct Seen {
    at_start: Option<usize>,
    preparation: Option<Preparation>,
    is_owner: bool,
}

struct Handler(watch::Sender<Seen>);

impl PartitionHandler for Handler {
    async fn started(&self, replicas: &[(PartitionId, PartitionKey)]) {
        self.0
            .send_modify(|seen| seen.at_start = Some(replicas.len()));
    }

    async fn prepare(
        &self,
        _: PartitionId,
        _: &PartitionKey,
    ) -> std::result::Result<(), PrepareError> {
        self.0
            .send_modify(|seen| seen.preparation = Preparation::current());
        Ok(())
    }

    async fn assigned(&self, _: &Grant) {
        self.0.send_modify(|seen| seen.is_owner = true);
    }

    async fn revoked(&self, _: PartitionId) {}

    async fn lost(&self, _: PartitionId) {}
}

pub async fn copy_and_lose(client: &Client, session: &Session) -> Result {
    let (group, map) = (
        Group::new(session, "rust"),
        PartitionMap::new(session, "rust"),
    );
    let mut spec = MapSpec::ranges(1);
    spec.settings.prepare_timeout_ms = Some(LONG.as_millis().try_into()?);
    spec.settings.revoke_timeout_ms = Some(LONG.as_millis().try_into()?);
    assert!(map.ensure(&spec).await?);
    assert!(!map.ensure(&spec).await?);
    assert_eq!(map.on_loss().await?, OnLoss::Continue);
    map.set_on_loss(OnLoss::Wait).await?;
    assert_eq!(map.on_loss().await?, OnLoss::Wait);

    let a = group.join("a", MemberSpec::at("a:1")).await?;
    let (sender, mut seen_by_a) = watch::channel(Seen::default());
    let _owner = a.partitions(Handler(sender)).await?;
    let first = seen_by_a
        .wait_for(|seen| seen.is_owner)
        .await?
        .preparation
        .clone();
    let first = first.ok_or("no preparation")?;
    assert_eq!((first.data, first.source), (DataState::Empty, None));
    assert!(seen_by_a.borrow().at_start.is_some());

    // `b` copies from `a`, and then has the only replica.
    let other = client.open_session().await?;
    let b = Group::new(&other, "rust");
    let b = b.join("b", MemberSpec::at("b:1")).await?;
    let (sender, mut seen_by_b) = watch::channel(Seen::default());
    let owner = b.partitions(Handler(sender)).await?;
    map.move_to(ONLY, vec!["b".to_owned()]).await?;
    let copy = seen_by_b
        .wait_for(|seen| seen.is_owner)
        .await?
        .preparation
        .clone();
    let source = copy.and_then(|it| it.source).ok_or("no source")?;
    assert_eq!((&*source.member, &*source.address), ("a", "a:1"));
    assert_eq!(owner.preparation(ONLY), None);

    session.expire_session_now(other.id()).await?;
    let mut changes = map.watch().await?;
    while changes.view()?.partitions[0]
        .owner
        .as_ref()
        .is_some_and(|it| it.lives)
    {
        changes.changed().await?;
    }
    let lost = map.accept_loss(vec![ONLY], session.sync().await?).await?;
    assert_eq!(lost.partitions, [ONLY]);
    assert!(map.abandoned_merges().await?.is_empty());
    assert_eq!(map.policy_reason(ONLY).await?, None);
    client.router("rust").await?;
    client.discover("rust").await?;
    Ok(())
}
