//! The decisions about a write and about a copy.

use folkmoot_proto::Tick;
use folkmoot_proto::partition::Withdrawn;

use super::ReplicationStep::{Acknowledge, Forget, NotOwner, Send, TooFewReplicas, Wait, Withdraw};
use super::*;

const TOKEN: Zxid = Zxid(50);

fn at(millis: u64) -> Tick {
    Tick::ZERO.plus_millis(millis)
}

fn ready(incarnation: u64) -> Follower {
    Follower {
        member: format!("m{incarnation}"),
        address: String::new(),
        incarnation: Zxid(incarnation),
        preparation: None,
    }
}

fn copying(incarnation: u64, movement: u64) -> Follower {
    Follower {
        preparation: Some(Zxid(movement)),
        ..ready(incarnation)
    }
}

fn list(list: &[Follower]) -> Followers {
    Followers {
        token: TOKEN,
        list: list.to_vec(),
        min_replicas: 2,
    }
}

/// Returns a write that the first follower has stored, and whose second follower is being withdrawn.
fn with_silent(followers: &Followers) -> Replication {
    let mut write = Replication::new(TOKEN, 2_000);
    for follower in &followers.list {
        assert_eq!(write.poll(at(0), Some(followers)), Send(follower.clone()));
    }
    write.handle_sent(at(1), followers.list[0].incarnation, true);
    assert_eq!(
        write.poll(at(1_999), Some(followers)),
        Wait(Some(at(2_000)))
    );
    let silent = followers.list[1].clone();
    assert_eq!(write.poll(at(2_000), Some(followers)), Withdraw(silent));
    write
}

#[test]
fn a_silent_follower_is_skipped_only_after_its_withdrawal_is_recorded() {
    let followers = list(&[ready(1), ready(2)]);
    let mut write = with_silent(&followers);
    assert_eq!(write.poll(at(9_000), Some(&followers)), Wait(None));
    write.handle_withdrawn(at(9_000), Zxid(2), None);
    write.handle_sent(at(9_000), Zxid(2), false);
    assert_eq!(
        write.poll(at(9_000), Some(&followers)),
        Wait(Some(at(9_050)))
    );
    assert_eq!(write.poll(at(10_000), Some(&followers)), Send(ready(2)));
    assert_eq!(write.poll(at(10_000), Some(&followers)), Withdraw(ready(2)));
    write.handle_withdrawn(at(10_001), Zxid(2), Some(Withdrawn::Recorded));
    assert_eq!(write.poll(at(10_001), Some(&followers)), Acknowledge);
}

#[test]
fn a_refused_withdrawal_fails_the_write() {
    let followers = list(&[ready(1), ready(2)]);
    for (result, step) in [
        (Withdrawn::TooFewReplicas, TooFewReplicas),
        (Withdrawn::NotOwner, NotOwner),
    ] {
        let mut write = with_silent(&followers);
        write.handle_withdrawn(at(2_001), Zxid(2), Some(result));
        assert_eq!(write.poll(at(2_001), Some(&followers)), step);
    }
}

#[test]
fn a_withdrawn_follower_does_not_count_although_the_list_lags() {
    let stale = list(&[copying(1, 60), ready(2)]);
    let mut write = with_silent(&stale);
    write.handle_withdrawn(at(2_001), Zxid(2), Some(Withdrawn::Recorded));
    assert_eq!(write.poll(at(2_001), Some(&stale)), Wait(None));
    for (first, step) in [(ready(1), Acknowledge), (copying(1, 60), TooFewReplicas)] {
        let (mut write, present) = (write.clone(), list(&[first]));
        assert_eq!(write.poll(at(2_002), Some(&present)), Forget(Zxid(2)));
        assert_eq!(write.poll(at(2_002), Some(&present)), step);
    }
}

#[test]
fn a_follower_that_comes_meanwhile_gets_the_write_and_a_whole_patience() {
    let mut write = with_silent(&list(&[ready(1), ready(2)]));
    let changed = list(&[ready(1), copying(3, 60)]);
    assert_eq!(write.poll(at(3_000), Some(&changed)), Forget(Zxid(2)));
    assert_eq!(write.poll(at(3_000), Some(&changed)), Send(copying(3, 60)));
    assert_eq!(write.poll(at(3_000), Some(&changed)), Wait(Some(at(5_000))));
    write.handle_sent(at(3_001), Zxid(3), true);
    let other_token = Followers {
        token: Zxid(70),
        ..changed.clone()
    };
    assert_eq!(write.clone().poll(at(3_001), None), NotOwner);
    assert_eq!(write.clone().poll(at(3_001), Some(&other_token)), NotOwner);
    assert_eq!(write.poll(at(3_001), Some(&changed)), Acknowledge);
}

#[test]
fn a_copy_is_admitted_only_with_the_listed_token_move_and_incarnation() {
    let followers = list(&[ready(1), copying(2, 60)]);
    let admit = |text: &str| Ok(text.parse::<CopyTicket>()?.admit(Some(&followers)));
    assert_eq!(admit("50.60.2"), Ok(Admission::Admitted(copying(2, 60))));
    for text in ["51.60.2", "50.61.2", "50.60.1", "50.60.3"] {
        assert_eq!(admit(text), Ok(Admission::Unlisted), "{text}");
    }
    assert_eq!(admit("49.60.2"), Ok(Admission::Outdated));
    for text in ["", "50.60", "50.60.2.", "50.60.2.1", "50.x.2"] {
        assert_eq!(admit(text), Err(BadTicket), "{text}");
    }
}
