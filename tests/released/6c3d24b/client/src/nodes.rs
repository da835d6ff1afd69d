//! Nodes, transactions and watches.

use folkmoot_client::*;

use crate::Result;

pub async fn read_and_write(session: &Session) -> Result {
    let Created { path, zxid } = session.create("/app", "one", NodeKind::PERSISTENT).await?;
    assert_eq!(path, "/app");
    let SetResult { version, .. } = session.set("/app", b"two", Some(0)).await?;
    let node: Node = session.linearizable().get("/app").await?;
    assert_eq!((version, node.data), (1, b"two".to_vec()));
    assert_eq!((node.stat.czxid, node.stat.version), (zxid, 1));

    let stale: WriteError = session.set("/app", "", Some(0)).await.unwrap_err();
    assert!(!stale.is_retryable() && !stale.outcome_is_unknown());
    let expected = Refusal::BadVersion {
        path,
        expected: 0,
        actual: 1,
    };
    assert_eq!(stale.refusal(), Some(&expected));
    let missing: ReadError = session.get("/missing").await.unwrap_err();
    assert!(!missing.is_retryable() && !missing.outcome_is_unknown());
    let path = "/missing".to_owned();
    assert_eq!(missing, ReadError::Refused(ReadRefusal::NoNode { path }));

    let guard = Guard {
        path: "/app".to_owned(),
        token: zxid,
    };
    let multi = Multi::new()
        .guard(guard.clone())
        .check("/app", Some(1))
        .create("/app/job-", "", NodeKind::PERSISTENT_SEQUENTIAL)
        .create("/app/own", "", NodeKind::EPHEMERAL)
        .create("/app/own-", "", NodeKind::EPHEMERAL_SEQUENTIAL)
        .set("/app", "three", None);
    let done: MultiResult = session.multi(multi).await?;
    assert_eq!(done.outcomes[0], TreeOutcome::Checked);
    assert_eq!(done.outcomes[4], TreeOutcome::Set { version: 2 });
    assert!(session.sync().await? >= done.zxid);
    let job = done.created(1).ok_or("no path")?;
    assert_eq!(job, "/app/job-00000000000000000000");
    let own: Option<Stat> = session.exists("/app/own").await?;
    assert_eq!(own.and_then(|own| own.ephemeral_owner), Some(session.id()));
    assert_eq!(session.children("/app").await?.names.len(), 3);
    let page: Children = session.children_page("/app", Some("k"), 1).await?;
    assert_eq!(page.names, ["own"]);

    let token = guard.token.next();
    let fenced = session.guarded_by(Guard { token, ..guard });
    let refused = fenced.delete(&job, None).await.unwrap_err();
    assert!(matches!(
        refused,
        WriteError::Refused(Refusal::GuardFailed { current, .. }) if current == Some(zxid)
    ));
    session.multi(Multi::new().delete(&job, Some(0))).await?;
    assert_eq!(session.exists(&job).await?, None);

    let path = NodePath::parse("/app")?.child("own")?;
    assert_eq!((path.as_str(), path.name()), ("/app/own", "own"));
    assert!(NodePath::root().contains(&path) && path.parent().is_some());
    Ok(())
}

pub async fn watch(client: &Client, session: &Session) -> Result {
    let options = WatchOptions::recursive("/app").with_data();
    let (snapshot, mut watch): (Snapshot, Watch) = session.watch_and_read(options).await?;
    assert_eq!(snapshot.nodes[0].data, b"three");
    assert_eq!(watch.position(), snapshot.zxid);

    let other = client.open_session().await?;
    let created = other.create("/app/new", "x", NodeKind::EPHEMERAL).await?;
    other.close().await?;
    let change = Change {
        path: created.path,
        kind: ChangeKind::Created,
        data: b"x".to_vec(),
        version: 0,
    };
    let expected = Transaction {
        zxid: created.zxid,
        changes: vec![change],
    };
    assert_eq!(watch.next().await, Some(Ok(expected)));
    let deleted = watch.next().await.ok_or("the watch ended")??;
    assert_eq!(deleted.changes[0].kind, ChangeKind::Deleted);

    for options in [
        WatchOptions::node("/app/new"),
        WatchOptions::children("/app"),
    ] {
        let mut again = session.watch(options.from(snapshot.zxid)).await?;
        let first = again.next().await.ok_or("the watch ended")??;
        assert_eq!(first.zxid, created.zxid);
    }
    Ok(())
}

const _: () = {
    const fn streams<T, S: futures_core::Stream<Item = std::result::Result<T, WatchError>>>() {}
    streams::<Transaction, Watch>();
    streams::<Option<Leader>, Leaders>();
};
