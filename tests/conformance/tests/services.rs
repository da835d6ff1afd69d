//! Work and caches that outlive sessions, in Rust. The packages of Python and Go test their own.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use folkmoot_client::{
    Client, Consumer, ContextChoice, ErrorKind, Group, MemberSpec, Multi, NodeKind, Queue,
    ReadError, SessionState,
};
use folkmoot_conformance::start_cluster;
use folkmoot_e2e::{free_ports, wait_until};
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
        let own = client.session().await.unwrap().id();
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
        let renewed = client.session().await.unwrap();
        assert_ne!(renewed.id(), own);
        renewed.close().await.unwrap();
        let (one, two) = tokio::join!(client.session(), client.session());
        assert_eq!(one.unwrap().id(), two.unwrap().id());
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

#[test]
fn a_consumer_keeps_an_item_whose_own_acknowledgement_has_failed() {
    let cluster = start_cluster(1);
    let cli = cluster.cli();
    cli.install("queue");
    cli.run_ok(&["mount", "add", "/queues", "queue"]);
    finish(&Runtime::new().unwrap(), async {
        let client = connect(&cluster, Duration::from_secs(10)).await;
        let session = client.session().await.unwrap();
        let queue = Queue::new(&session, "/queues", "q");
        queue.put(&1).await.unwrap();
        let (consumer, shutdown) = (Consumer::new("/queues", "q"), &Notify::new());
        let service = client.consume(consumer, shutdown.notified(), |delivery, _| async move {
            if delivery.attempt() == 1 {
                let refused = Multi::new().delete("/missing", None);
                assert!(delivery.ack_with(refused).await.is_err());
            } else {
                shutdown.notify_one();
            }
            Ok(())
        });
        service.await.unwrap();
        assert_eq!(queue.length().await.unwrap(), Default::default());
        client.close().await;
        assert_ne!(session.state(), SessionState::Active);
        assert!(client.session().await.is_err());
    });
}

#[test]
fn a_cache_follows_a_restore_only_if_the_program_asks() {
    let mut cluster = start_cluster(1);
    let (cli, runtime) = (cluster.cli(), Runtime::new().unwrap());
    cli.run_ok(&["create", "/kept", "x"]);
    cli.run_ok(&["backup", "create", "saved"]);
    cli.run_ok(&["create", "/lost", "x"]);
    let (client, bound, mut cache) = finish(&runtime, async {
        let client = connect(&cluster, Duration::from_secs(2)).await;
        let bound = connect(&cluster, Duration::from_secs(2)).await;
        client.follow_restores();
        let cache = client.cache("/lost").await.unwrap();
        (client, bound, cache)
    });
    assert!(cache.get("/lost").is_some());
    let _ = cluster.stop(1);
    let endpoint = cluster.endpoint(1);
    let (host, port) = endpoint.rsplit_once(':').unwrap();
    let servers = format!("1={host}:{}/{port}", free_ports(1)[0]);
    let options = ["--authority", "cluster", "--out", "new"];
    cli.run_ok(&[["restore", "saved", "--servers", &servers], options].concat());
    let (folder, new) = (
        cluster.server_folder(1),
        cluster.folder().with_file_name("new"),
    );
    std::fs::remove_dir_all(&folder).unwrap();
    std::fs::rename(new.join("server-1"), folder).unwrap();
    cluster.start_server(1);
    finish(&runtime, async {
        while cache.get("/lost").is_some() {
            cache.changed().await.unwrap();
        }
        for (client, follows) in [(&client, true), (&bound, false)] {
            let service = client.run(std::future::pending::<()>(), |_, _| async { Ok(()) });
            assert_eq!(service.await.is_ok(), follows);
            assert!(client.open_session().await.is_err());
        }
    });
}

#[test]
fn a_denied_cache_reads_its_credentials_again() {
    let cluster = start_cluster(1);
    let (cli, runtime) = (cluster.cli(), Runtime::new().unwrap());
    let file = |name: &str| cluster.folder().with_file_name(name);
    let permit = |path: &str| {
        let admin = "[role.admin]\nmembers = ['client']\nmanage = ['*']";
        let roles = format!("{admin}\n[role.web]\nmembers = ['web']\nread = ['{path}']");
        std::fs::write(file("access.toml"), roles).unwrap();
        cli.run_ok(&["auth", "apply", "access.toml"]);
    };
    permit("/a");
    cli.run_ok(&["certificate", "client", "--name", "web", "--out", "web"]);
    let choice = ContextChoice {
        context: Some(file("web").join("context.toml")),
        ..ContextChoice::default()
    };
    let config = choice
        .resolve()
        .unwrap()
        .session_timeout(Duration::from_secs(2));
    let client = finish(&runtime, Client::connect(config)).unwrap();
    let mut cache = finish(&runtime, client.cache("/a")).unwrap();
    permit("/b");
    cli.run_ok(&["create", "/a", "x"]);
    finish(&runtime, async {
        // The shared session works, with the former identity.
        while !matches!(client.session().await, Ok(it) if it.exists("/b").await.is_ok()) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert!(cache.get("/a").is_none());
        for name in ["client.pem", "client.key"] {
            std::fs::copy(cluster.folder().join(name), file("web").join(name)).unwrap();
        }
        while cache.get("/a").is_none() {
            cache.changed().await.unwrap();
        }
        client.close().await;
        while cache.changed().await.is_ok() {}
    });
}
