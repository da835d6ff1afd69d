//! Descriptions of nodes, errors, holders and partitions.

use folkmoot_admin::errors::exit;
use folkmoot_admin::inspect::mounts::{self, Extent, MountedName};
use folkmoot_admin::inspect::sessions::OpenSession;
use folkmoot_admin::inspect::tables::ShownMount;
use folkmoot_admin::inspect::{explain, groups, unless_missing};
use folkmoot_admin::nodes::Content;
use folkmoot_admin::retry::retry_transient;
use folkmoot_admin::{Code, Failure};
use folkmoot_client::{
    Group, Layout, Lock, MapConfig, MemberSpec, NodeKind, PartitionId, PartitionMap, Session,
};
use serde_json::json;

use crate::{LONG, Result};

pub async fn nodes(session: &Session) -> Result {
    assert!(unless_missing(session.get("/admin").await)?.is_none());
    let read = retry_transient(LONG, |_| false, async || session.get("/admin").await);
    let failure = Failure::from(read.await.unwrap_err()).and_all(["more".to_owned()]);
    assert_eq!(
        (failure.code.name(), failure.exit),
        ("no-node", exit::REFUSED)
    );
    assert_eq!(json!(failure)["error"], "no-node");
    assert_eq!(Code::from("sold-out"), Code::Plugin("sold-out".to_owned()));

    session
        .create("/admin", "one", NodeKind::PERSISTENT)
        .await?;
    let node = session.get("/admin").await?;
    assert_eq!(
        json!(Content::new("/admin", &node.data, node.stat))["data"],
        "one"
    );
    Ok(())
}

pub async fn holders(session: &Session) -> Result {
    let guard = Lock::new(session, "/locks", "admin")
        .acquire()
        .await
        .unwrap();
    let listed = mounts::list(session, None, 10).await?;
    assert!(listed.mounts.iter().any(|mount| mount.holders == 1));
    let place = MountedName::find(session, "/locks/admin").await?.unwrap();
    let shown = ShownMount::read(session, &place, &Extent::first(10)).await?;
    let mut rows = shown.tables.iter().flat_map(|table| &table.rows);
    assert!(rows.any(|row| row.session == Some(session.id())));
    let open = OpenSession::read(session, session.id()).await?.unwrap();
    assert_eq!(open.grants[0].token, guard.token());
    guard.release().await.unwrap();
    Ok(())
}

pub async fn partitions(session: &Session) -> Result {
    let member = Group::new(session, "admin")
        .join("a", MemberSpec::at("a:1"))
        .await?;
    assert!(
        groups::names(session, None, 10)
            .await?
            .0
            .contains(&"admin".to_owned())
    );
    assert_eq!(
        groups::size(session, "admin").await?.unwrap().members_live,
        1
    );
    assert_eq!(
        groups::member_ids(session, "admin", None, 10).await?.0,
        ["a"]
    );
    member.leave().await?;

    let map = PartitionMap::new(session, "admin");
    map.create(MapConfig::default(), Layout::Names(vec!["acme".to_owned()]))
        .await?;
    let explained = explain::explain(session, &map.watch().await?, PartitionId(0)).await?;
    assert!(explained.keys.contains("acme"));
    Ok(())
}
