//! Idle clients while servers fail: a small `cargo xtask compare --only storm`, with counts.

use std::collections::BTreeMap;
use std::time::Duration;

use folkmoot_client::{Client, Session, SessionState};
use folkmoot_e2e::{Cluster, PATIENCE, Signal, wait_until};
use tokio::runtime::{Builder, Runtime};

use crate::support::client_config;

/// Clients with a connection each, on a thread of their own.
struct Fleet {
    sessions: Vec<Session>,
    runtime: Runtime,
}

impl Fleet {
    /// Starts this number of clients at each server.
    fn start(cluster: &Cluster, each: usize, timeout: Duration) -> Self {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build().unwrap();
        let open = |server| {
            let mut config = client_config(cluster).session_timeout(timeout);
            config.endpoints = vec![cluster.endpoint(server)];
            let client = runtime.block_on(Client::connect(config)).unwrap();
            runtime.block_on(client.open_session()).unwrap()
        };
        let sessions = (1..=3).cycle().take(3 * each).map(open).collect();
        Self { sessions, runtime }
    }

    /// Waits until each session has had a further heartbeat acknowledged.
    fn renew(&self) {
        let mut all: Vec<_> = self.sessions.iter().map(Session::state_changes).collect();
        for changes in &mut all {
            self.runtime.block_on(async { changes.next().await });
        }
        for (changes, session) in all.iter_mut().zip(&self.sessions) {
            let renewed = async {
                changes.lease_changed().await;
                while session.state() != SessionState::Active {
                    changes.next().await.expect("a session that has not ended");
                }
            };
            let limited = async { tokio::time::timeout(PATIENCE, renewed).await };
            self.runtime.block_on(limited).unwrap();
        }
    }

    /// Returns the server of each session. A lost session fails this.
    fn places(&self, cluster: &Cluster) -> Vec<u64> {
        let listed = cluster.cli().ask(&["session", "list"]);
        let listed = listed.as_array().unwrap().iter();
        let places: BTreeMap<_, _> = listed
            .map(|one| (one["id"].as_u64().unwrap(), one["server"].as_u64().unwrap()))
            .collect();
        let place = |session: &Session| places[&session.id().0];
        self.sessions.iter().map(place).collect()
    }
}

fn term(cluster: &Cluster) -> u64 {
    cluster.wait_for("a term", |all| all.iter().map(|one| one.term).max())
}

#[test]
fn a_pause_moves_no_idle_client_and_a_crash_only_those_of_its_server() {
    let cluster = Cluster::init(3);
    for server in 1..=3 {
        cluster.configure(server, |config| {
            let client = config["client"].as_table_mut().unwrap();
            client.insert("threads".to_owned(), 2.into());
        });
    }
    let mut cluster = cluster.start_all();
    let fleet = Fleet::start(&cluster, 30, Duration::from_secs(30));
    let (before, first_term) = (fleet.places(&cluster), term(&cluster));
    let follower = cluster.leader() % 3 + 1;

    cluster.process(follower).signal(Signal::STOP);
    // The length of the fault.
    std::thread::sleep(Duration::from_secs(1));
    cluster.process(follower).signal(Signal::CONT);
    fleet.renew();
    assert_eq!(fleet.places(&cluster), before);

    cluster.kill(follower);
    let moved = || Some(fleet.places(&cluster)).filter(|places| !places.contains(&follower));
    let after = wait_until("the clients' move", moved, || format!("from {follower}"));
    let stays = |(before, after): (&u64, &u64)| before == after || *before == follower;
    assert!(before.iter().zip(&after).all(stays), "{before:?} {after:?}");
    fleet.renew();
    assert_eq!(term(&cluster), first_term);
}

#[test]
fn clients_return_to_a_server_that_has_restarted() {
    let mut cluster = Cluster::start(3);
    let fleet = Fleet::start(&cluster, 2, Duration::from_secs(6));
    let has = |cluster: &Cluster, count| {
        let places = fleet.places(cluster);
        (places.iter().filter(|place| **place == 3).count() == count).then_some(())
    };
    drop(cluster.stop(3));
    wait_until("their move", || has(&cluster, 0), String::new);
    cluster.start_server(3);
    wait_until("their return", || has(&cluster, 2), String::new);
    fleet.renew();
}
