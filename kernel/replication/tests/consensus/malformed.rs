//! Input that no correct server sends or writes has no effect, or gets an error.

use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_proto::servers::{ChangeRefused, ServerChange};
use folkmoot_proto::{Incarnation, Term};
use folkmoot_replication::consensus::{Action, Consensus, RecoverError, RecoveredLog, Role};

use crate::consensus::fixtures::*;

#[test]
fn a_term_that_cannot_rise_is_not_adopted() {
    let mut machine = follower(3, &[3]);
    machine.handle_message(at(0), server(2), heartbeat(u64::MAX, 0, 1));
    machine.snapshot_installed(at(0), Term(u64::MAX), meta(3, 9, 3, 9));
    machine.snapshot_installed(at(0), Term(3), meta(3, u64::MAX, 3, 9));
    let status = machine.status();
    assert_eq!((status.term, status.last_index), (term(3), index(2)));
}

#[test]
fn a_log_whose_term_cannot_rise_is_refused() {
    let started = Consensus::recover(config(1), log(3, u64::MAX, &[3]), 1, at(0));
    assert!(matches!(started, Err(RecoverError::Inconsistent { .. })));
}

#[test]
fn a_leader_does_not_follow_a_message_with_its_own_id() {
    let (mut machine, _) = leader(3, &[3]);
    let replacing = append(5, (2, 3), 0, &[entry(3, 5)]);
    machine.handle_message(at(1000), server(1), replacing);
    assert_eq!(machine.status().role, Role::Leader);
    assert_eq!(drain(&mut machine), []);
}

#[test]
fn an_append_after_an_impossible_entry_proves_no_loss_of_safety() {
    let mut machine = follower(3, &[3]);
    machine.handle_message(at(0), server(2), append(3, (2, 3), 2, &[]));
    drain(&mut machine);
    for previous in [(0, 1), (1, 1), (2, 4)] {
        machine.handle_message(at(0), server(2), append(3, previous, 2, &[]));
        assert_eq!(drain(&mut machine), [], "{previous:?}");
    }
}

#[test]
fn a_snapshot_does_not_replace_entries_of_the_present_leader() {
    let mut machine = follower(3, &[3, 3, 3]);
    machine.handle_message(at(0), server(2), append(3, (4, 3), 0, &[]));
    drain(&mut machine);
    let meta = meta(3, 3, 2, 3);
    machine.snapshot_installed(at(0), term(2), meta.clone());
    assert_eq!(drain(&mut machine), [Action::DiscardSnapshot { meta }]);
}

#[test]
fn a_confirmation_of_a_stranger_admits_nobody() {
    let log = RecoveredLog {
        admitted: false,
        ..log(3, 3, &[3])
    };
    let mut machine = recover(1, log);
    machine.snapshot_installed(at(0), term(3), meta(1, 9, 3, 9));
    let known = Incarnation(1);
    machine.handle_message(at(0), server(2), ConsensusMessage::IdentityReply { known });
    make_durable(&mut machine, at(0));
    assert!(!machine.status().may_vote);
}

#[test]
fn no_server_is_added_after_the_highest_id() {
    let mut file = Bootstrap::from_bytes(&bootstrap(1)).unwrap();
    file.servers[0].id = server(u64::MAX);
    let (log, file) = (RecoveredLog::empty(), file.to_bytes().into());
    let mut machine = Consensus::start(config(u64::MAX), log, file, 1, at(0)).unwrap();
    machine.handle_timeout(at(0));
    for _ in ["the vote", "the no-op"] {
        make_durable(&mut machine, at(0));
    }
    let add = ServerChange::Add {
        peer_address: "new:1".to_owned(),
        client_address: "new:2".to_owned(),
        votes: true,
        replaces: None,
    };
    let refused = machine.change_servers(at(0), &add);
    assert_eq!(refused, Err(ChangeRefused::TooMany));
}

#[test]
#[should_panic(expected = "the leader of term 3 has replaced entry 2")]
fn a_leader_that_contradicts_itself_stops_the_server() {
    let mut machine = follower(3, &[2]);
    machine.handle_message(at(0), server(2), append(3, (2, 2), 0, &[]));
    machine.handle_message(at(0), server(2), append(3, (1, 0), 0, &[entry(2, 3)]));
}
