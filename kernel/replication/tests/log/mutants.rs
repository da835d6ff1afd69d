//! Checks that the tests of the log fail when one of its rules is switched off.

use folkmoot_replication::mutation::{Mutation, finds};

use super::{crash, damage};

fn crashes() {
    let mut seen = crash::Seen::default();
    for seed in 1..=12 {
        crash::crash_everywhere(seed, 60, &mut seen);
    }
}

fn losses() {
    damage::every_byte_of_earlier_writes(damage::Kind::Flip);
}

#[test]
fn every_mutant_of_the_log_is_found() {
    let checks: [(Mutation, fn()); 5] = [
        (Mutation::TrustPageCache, crashes),
        (Mutation::LostIsTorn, losses),
        (Mutation::RecycleUncovered, crashes),
        (Mutation::HeaderWithoutVote, losses),
        (Mutation::CheckpointAheadStarts, damage::checkpoint_ahead),
    ];
    for (mutation, check) in checks {
        assert!(finds(mutation, check), "{mutation:?} was not found");
    }
}
