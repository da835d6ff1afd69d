//! Work and caches that outlive sessions, in Rust. The packages of Python and Go test their own.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use folkmoot_client::{ErrorKind, Group, MemberSpec, NodeKind, ReadError, SessionState};
use folkmoot_conformance::start_cluster;
use folkmoot_e2e::wait_until;
use tokio::runtime::Runtime;
use tokio::sync::Notify;

use crate::three_languages::{connect, open_session};

fn finish<T>(runtime: &Runtime, steps: impl Future<Output = T>) -> T {
    let limited = async { tokio::time::timeout(Duration::from_secs(60), steps).await };
    runtime.block_on(limited).unwrap()
}

#[test]
fn work_runs_again_only_if_a_new_session_can_help() {
    let cluster = start_cluster(1);
    finish(&Runtime::new().unwrap(), async {
        let client = connect(&cluster, Duration::from_secs(10)).await;
        let other = &open_session(&cluster).await;
        let rival = &Group::new(other, "g")
            .join("a", MemberSpec::at("a:1"))
            .await
            .unwrap();
        let (sessions, shutdown) = (&RefCell::new(Vec::new()), &Notify::new());
        let service = client.run(shutdown.notified(), |session, stop| async move {
            sessions.borrow_mut().push(session.clone());
            let run = sessions.borrow().len();
            if run == 2 {
                rival.leave().await.unwrap();
            }
            let me = Group::new(&session, "g")
                .join("a", MemberSpec::at("a:1"))
                .await?;
            if run == 2 {
                other.expire_session_now(session.id()).await.unwrap();
                stop.requested().await;
            } else {
                shutdown.notify_one();
                stop.requested().await;
                me.leave().await.unwrap();
            }
            Ok(())
        });
        service.await.unwrap();
        assert_eq!(sessions.borrow().len(), 3);
        for session in sessions.take() {
            assert!(session.state() >= SessionState::LeaseExpired);
        }

        let failing = client.run(std::future::pending::<()>(), |session, _| async move {
            session.get("/missing").await?;
            Ok(())
        });
        assert!(failing.await.unwrap_err().is::<ReadError>());
    });
}

#[test]
fn a_cache_outlives_its_session_and_ages_during_an_outage() {
    let mut cluster = start_cluster(1);
    let runtime = Runtime::new().unwrap();
    let cache = finish(&runtime, async {
        let client = connect(&cluster, Duration::from_secs(10)).await;
        let other = open_session(&cluster).await;
        for path in ["/a", "/a/old"] {
            other.create(path, "", NodeKind::PERSISTENT).await.unwrap();
        }
        let mut cache = client.cache("/a").await.unwrap();
        let first = cache.view();
        let own = other.sessions().await.unwrap().last().unwrap().id;
        other.expire_session_now(own).await.unwrap();
        other.delete("/a/old", None).await.unwrap();
        while cache.get("/a/old").is_some() {
            cache.changed().await.unwrap();
        }
        other.set("/a", "new", None).await.unwrap();
        while cache.get("/a").unwrap().version == 0 {
            cache.changed().await.unwrap();
        }
        assert_eq!(first.nodes.len(), 2);
        let refused = client.cache("no slash").await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::BadPath);
        cache
    });

    let age_is = |zero: bool| {
        let is = || (cache.age().is_zero() == zero).then_some(());
        wait_until("the age", is, || format!("{cache:?}"));
    };
    let _ = cluster.kill(1);
    let killed = Instant::now();
    age_is(false);
    assert!(killed.elapsed() <= cache.age());
    assert_eq!(&*cache.get("/a").unwrap().data, b"new");
    cluster.start_server(1);
    age_is(true);
}
