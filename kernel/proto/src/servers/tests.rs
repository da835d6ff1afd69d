//! Tests of the changes of the servers.

use super::*;

fn record(id: u64, role: ServerRole) -> ServerRecord {
    ServerRecord {
        id: ServerId(id),
        peer_address: format!("m{id}:1"),
        client_address: format!("m{id}:2"),
        role,
        incarnation: None,
        replaces: None,
    }
}

fn voters(count: u64) -> Servers {
    Servers {
        feature_level: None,
        last_id: ServerId(count),
        servers: (1..=count)
            .map(|id| record(id, ServerRole::Voter))
            .collect(),
    }
}

fn add(listed: &Servers, replaces: Option<u64>) -> Servers {
    let id = listed.last_id.0 + 1;
    let change = ServerChange::Add {
        peer_address: format!("m{id}:1"),
        client_address: format!("m{id}:2"),
        votes: true,
        replaces: replaces.map(ServerId),
    };
    listed.changed(&change, |_| true).expect("a learner")
}

fn remove(server: u64) -> ServerChange {
    ServerChange::Remove {
        server: ServerId(server),
        accept_fewer_failures: false,
    }
}

fn ids(servers: &[ServerId]) -> Vec<u64> {
    servers.iter().map(|id| id.0).collect()
}

#[test]
fn an_entry_decodes_to_its_servers() {
    let listed = add(&voters(3), Some(2));
    assert_eq!(Servers::from_bytes(&listed.to_bytes()).ok(), Some(listed));
    let mut twice = voters(2);
    twice.servers.push(record(2, ServerRole::Learner));
    assert!(Servers::from_bytes(&twice.to_bytes()).is_err());
}

/// A single server grows to three, and never has two voters: the failure of either would stop
/// the cluster.
#[test]
fn the_number_of_voters_stays_odd() {
    let two = add(&voters(1), None);
    assert_eq!(two.promoted(&[ServerId(2)]), None);
    let three = add(&two, None);
    let joint = three.promoted(&[ServerId(2), ServerId(3)]).expect("both");
    assert_eq!(ids(&joint.former_voters()), [1]);
    assert_eq!(ids(&joint.voters()), [1, 2, 3]);
    let settled = joint.settled().expect("a change is in progress");
    assert_eq!(settled, voters(3));
    assert_eq!(settled.settled(), None);
}

#[test]
fn a_replacement_joins_when_its_predecessor_leaves() {
    let four = add(&voters(3), Some(2));
    let joint = four.promoted(&[ServerId(4)]).expect("it has caught up");
    assert_eq!(ids(&joint.former_voters()), [1, 2, 3]);
    assert_eq!(ids(&joint.voters()), [1, 3, 4]);
    assert_eq!(
        joint.changed(&remove(1), |_| true),
        Err(ChangeRefused::InProgress)
    );
    let settled = joint.settled().expect("a change is in progress");
    assert_eq!(ids(&settled.voters()), [1, 3, 4]);
    assert!(settled.get(ServerId(2)).is_none());
    assert_eq!(add(&settled, None).last_id, ServerId(5));
}

#[test]
fn a_voter_that_lost_its_data_becomes_a_learner() {
    let joint = voters(3).started_anew(ServerId(3), Incarnation(7));
    let joint = joint.expect("a known server");
    assert_eq!(ids(&joint.voters()), [1, 2]);
    let settled = joint.settled().expect("a change is in progress");
    let learner = settled.get(ServerId(3)).expect("it stays");
    assert_eq!(
        (learner.role, learner.incarnation),
        (ServerRole::Learner, Some(Incarnation(7)))
    );
    let joint = settled.promoted(&[ServerId(3)]).expect("it has caught up");
    assert_eq!(ids(&joint.voters()), [1, 2, 3]);
}

#[test]
fn a_replaced_server_leaves_although_it_is_a_learner() {
    let mut listed = add(&voters(3), Some(3));
    listed.servers[2].role = ServerRole::Learner;
    for caught_up in [&[ServerId(4)][..], &[ServerId(3), ServerId(4)]] {
        let joint = listed.promoted(caught_up).expect("it has caught up");
        assert_eq!(ids(&joint.voters()), [1, 2, 4]);
        assert_eq!(joint.get(ServerId(3)), None);
    }
    // Another server has become the third voter meanwhile.
    listed.servers.push(record(5, ServerRole::Voter));
    let without = listed.promoted(&[ServerId(3), ServerId(4)]);
    let without = without.expect("server 3 leaves");
    assert_eq!(ids(&without.voters()), [1, 2, 5]);
    assert_eq!(without.get(ServerId(3)), None);
    assert_eq!(without.promoted(&[ServerId(4)]), None);
}

#[test]
fn a_removal_that_costs_a_failure_is_refused() {
    let three = voters(3);
    let refused = ChangeRefused::FewerFailures {
        before: 1,
        after: 0,
    };
    assert_eq!(three.changed(&remove(3), |_| true), Err(refused));
    // Server 3 has failed already.
    let without = three.changed(&remove(3), |server| server.0 != 3);
    assert_eq!(ids(&without.expect("accepted").voters()), [1, 2]);
    let stuck = ChangeRefused::NoMajority {
        server: ServerId(2),
    };
    let without = three.changed(&remove(2), |server| server.0 != 3);
    assert_eq!(without, Err(stuck));
    let last = ChangeRefused::LastVoter {
        server: ServerId(1),
    };
    assert_eq!(voters(1).changed(&remove(1), |_| true), Err(last));
}

fn addition(replaces: Option<ServerId>) -> ServerChange {
    ServerChange::Add {
        peer_address: "new:1".to_owned(),
        client_address: "new:2".to_owned(),
        votes: true,
        replaces,
    }
}

#[test]
fn the_number_of_servers_is_limited() {
    let full = (3..SERVERS_MAX).fold(voters(3), |listed, _| add(&listed, None));
    let refused = full.changed(&addition(None), |_| true);
    assert_eq!(refused, Err(ChangeRefused::TooMany));
}

#[test]
fn only_a_voter_is_replaced() {
    let server = ServerId(4);
    for role in [ServerRole::Learner, ServerRole::Observer] {
        let mut listed = voters(4);
        listed.servers[3].role = role;
        let refused = listed.changed(&addition(Some(server)), |_| true);
        assert_eq!(refused, Err(ChangeRefused::NotAVoter { server }));
    }
}

#[test]
fn an_address_belongs_to_one_server() {
    let change = |peer: &str| ServerChange::Move {
        server: ServerId(1),
        peer_address: peer.to_owned(),
        client_address: "m1:2".to_owned(),
    };
    let moved = voters(3).changed(&change("elsewhere:1"), |_| true);
    let moved = moved.expect("accepted");
    assert_eq!(moved.servers[0].peer_address, "elsewhere:1");
    let taken = voters(3).changed(&change("m2:1"), |_| true);
    assert!(matches!(taken, Err(ChangeRefused::AddressTaken { .. })));
    let bad = voters(3).changed(&change("m2"), |_| true);
    assert!(matches!(bad, Err(ChangeRefused::BadAddress { .. })));
}
