//! The Rust client's reads of several nodes, puts and transactions, also with an earlier protocol.

use std::time::Duration;

use folkmoot_client::{
    Client, Compare, ErrorKind, Guard, NodeKind, Nodes, Put, Refusal, Session, Step, Subtree, Txn,
    WriteError, Zxid,
};
use folkmoot_e2e::Cluster;

use super::earlier_protocol;
use crate::support::{client_config, runtime};

const HOUR: Duration = Duration::from_secs(3600);

async fn open(cluster: &Cluster) -> Session {
    let client = Client::connect(client_config(cluster)).await.unwrap();
    client.open_session().await.unwrap()
}

fn paths(read: &Nodes) -> Vec<&str> {
    Vec::from_iter(read.nodes.iter().map(|node| node.path.as_str()))
}

fn refused_kind<T: std::fmt::Debug>(result: Result<T, WriteError>) -> ErrorKind {
    result.unwrap_err().kind()
}

async fn put_and_read_subtrees(session: &Session) {
    let without_parent = session.put("/app/a/x", "1").await;
    assert_eq!(refused_kind(without_parent), ErrorKind::NoParent);
    let put = Put::new("/app/a/x", "1").with_parents().with_ttl(HOUR);
    let first = session.put_with(put).await.unwrap();
    assert_eq!((first.created, first.version), (true, 0));
    let second = session.put("/app/a/x", "2").await.unwrap();
    assert_eq!((second.created, second.version), (false, 1));
    let stranger = session.guarded_by(Guard {
        path: "/app".to_owned(),
        token: Zxid(1),
    });
    let guarded = stranger.put("/app/b", "").await;
    assert_eq!(refused_kind(guarded), ErrorKind::GuardFailed);
    // It needs several pages.
    let large = vec![7; 300_000];
    session.put("/app/a-b", large.clone()).await.unwrap();
    let last = session.put("/app/b", "3").await.unwrap();

    let all = session.get_tree(Subtree::new("/app")).await.unwrap();
    let expected = ["/app", "/app/a", "/app/a/x", "/app/a-b", "/app/b"];
    assert_eq!(paths(&all), expected);
    assert!(all.zxid >= last.zxid && !all.is_truncated);
    assert_eq!(all.get("/app/a-b").unwrap().data, large);
    let node = all.get("/app/a/x").unwrap();
    assert_eq!(node.data, b"2");
    assert_eq!(node.stat.mzxid, second.zxid);
    assert_eq!(node.ttl_ms, Some(3_600_000));

    let part = Subtree::children("/app").prefix("a").without_values();
    let head = session.get_tree(part.clone().limit(1)).await.unwrap();
    assert_eq!((paths(&head), head.is_truncated), (vec!["/app/a"], true));
    let rest = part.after("/app/a").limit(1);
    let rest = session.linearizable().get_tree(rest).await.unwrap();
    assert_eq!((paths(&rest), rest.is_truncated), (vec!["/app/a-b"], false));
    assert!(rest.nodes[0].data.is_empty());
    assert_eq!(rest.nodes[0].stat.data_length, 300_000);

    let missing = session.get_tree(Subtree::new("/none")).await.unwrap();
    assert!(missing.nodes.is_empty());
    let invalid = session.get_tree(Subtree::new("app")).await.unwrap_err();
    assert_eq!(invalid.kind(), ErrorKind::BadPath);
    let permanent = Put::new("/app/a/x", "").without_ttl();
    session.put_with(permanent).await.unwrap();
    assert_eq!(session.ttl("/app/a/x").await.unwrap(), None);
}

#[test]
fn the_library_puts_and_reads_several_nodes() {
    let cluster = Cluster::start(1);
    runtime().block_on(async {
        let session = open(&cluster).await;
        put_and_read_subtrees(&session).await;
        let read = session.get_many(["/app/b", "/none", "/app", "/app/b"]);
        assert_eq!(paths(&read.await.unwrap()), ["/app", "/app/b"]);
        let too_many = session.get_many(vec!["/a"; 16_385]).await;
        assert_eq!(too_many.unwrap_err().kind(), ErrorKind::TooLarge);
    });
}

#[test]
fn the_library_needs_the_new_protocol_only_for_several_paths() {
    let cluster = earlier_protocol();
    runtime().block_on(async {
        let session = open(&cluster).await;
        put_and_read_subtrees(&session).await;
        let several = session.get_many(["/app", "/app/b"]).await;
        assert_eq!(several.unwrap_err().kind(), ErrorKind::UpgradeNeeded);
        let txn = session.txn(Txn::new().then(Step::put("/new", ""))).await;
        assert_eq!(txn.unwrap().created(0).as_deref(), Some("/new"));
    });
}

#[test]
fn the_library_compares_branches_and_reads() {
    let cluster = Cluster::start(1);
    runtime().block_on(async {
        let session = open(&cluster).await;
        let read = session.put("/config", "first").await.unwrap();
        let change = |value: &str| {
            Txn::new()
                .when(Compare::mzxid("/config", read.zxid))
                .then(Step::put("/config", value))
                .then(Step::create("/n-", "", NodeKind::PERSISTENT_SEQUENTIAL))
                .otherwise(Step::get("/config"))
        };
        let won = session.txn(change("second")).await.unwrap();
        assert!(won.succeeded);
        let created = session.get(&won.created(1).unwrap()).await.unwrap();
        assert_eq!(created.stat.czxid, won.zxid);
        let lost = session.txn(change("third")).await.unwrap();
        assert!(!lost.succeeded);
        let present = lost.node("/config").unwrap();
        assert_eq!(present.data, b"second");
        assert_eq!(present.stat.mzxid, won.zxid);

        let refused = change("third").otherwise(Step::delete("/none", None));
        let refused = session.txn(refused).await;
        let Err(WriteError::Refused(Refusal::MultiRefused { index: 3, .. })) = refused else {
            panic!("{refused:?}");
        };

        session.put("/large", vec![0; 1 << 20]).await.unwrap();
        let write = Txn::new().then(Step::put("/config", "lost"));
        let oversized = (0..5).fold(write, |txn, _| txn.then(Step::get("/large")));
        let oversized = session.txn(oversized).await;
        assert_eq!(refused_kind(oversized), ErrorKind::TooLarge);
        assert_eq!(session.get("/config").await.unwrap().data, b"second");
    });
}

#[test]
fn a_read_of_several_pages_never_mixes_two_transactions() {
    let cluster = Cluster::start(1);
    runtime().block_on(async {
        let writer = open(&cluster).await;
        let reader = open(&cluster).await;
        let names = Vec::from_iter((0..100).map(|number| format!("/app/{number}")));
        let write_all = async |value: u8| {
            let put = |path: &String| Put::new(path, vec![value; 2000]).with_parents();
            let steps = names.iter().map(put).map(Step::put_with);
            writer.txn(steps.fold(Txn::new(), Txn::then)).await.unwrap();
        };
        write_all(0).await;
        const LAST: u8 = 40;
        let writing = async {
            for value in 1..=LAST {
                write_all(value).await;
            }
        };
        let reading = async {
            let mut seen = 0;
            while seen < LAST {
                let tree = reader.get_tree(Subtree::new("/app").after("/app")).await;
                for read in [tree.unwrap(), reader.get_many(&names).await.unwrap()] {
                    assert_eq!(read.nodes.len(), names.len());
                    seen = read.nodes[0].data[0];
                    assert!(read.nodes.iter().all(|node| node.data == [seen; 2000]));
                }
            }
        };
        tokio::join!(writing, reading);
    });
}
