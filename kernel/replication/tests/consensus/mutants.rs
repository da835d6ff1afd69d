//! Switches off each rule of consensus, and checks that its test or a random schedule then fails.

use folkmoot_replication::mutation::{Mutation, finds};

use super::schedule::Schedule;
use super::{figures, rules_election, rules_replication, stories};

/// The number of random schedules that are tried for a mutation.
const SEEDS_MAX: u64 = 5000;

#[test]
fn scripted_tests_find_their_mutants() {
    let tests: [(Mutation, fn()); 7] = [
        (
            Mutation::AppendUnchained,
            rules_election::r3_a_batch_is_chained,
        ),
        (
            Mutation::ContactFromSending,
            rules_election::r8_contact_counts_from_the_arrival_of_an_answer,
        ),
        (
            Mutation::CommitEarlierTerm,
            figures::figure_8_an_earlier_terms_entry_on_a_majority_is_not_committed,
        ),
        (
            Mutation::StayWithoutQuorum,
            rules_election::r19_a_leader_without_a_quorum_steps_down,
        ),
        (
            Mutation::SilentCommit,
            rules_replication::r19_a_new_commit_index_is_sent_immediately,
        ),
        (
            Mutation::ReadWithoutRound,
            stories::r20_a_deposed_leader_answers_no_reads,
        ),
        (
            Mutation::ReadWithoutQuorum,
            stories::r20_one_follower_of_five_confirms_no_leader,
        ),
    ];
    for (mutation, test) in tests {
        assert!(finds(mutation, test), "{mutation:?} was not found");
    }
}

#[test]
fn random_schedules_find_the_other_mutants() {
    for mutation in [
        Mutation::VoteBeforeDurable,
        Mutation::AckBeforeDurable,
        Mutation::LeaderCountsUndurable,
        Mutation::DurableByIndexAlone,
        Mutation::ApplyUndurable,
        Mutation::CommitUnverified,
        Mutation::ReadBeforeOwnEntry,
        Mutation::WipedVotes,
        Mutation::DamagedVotes,
    ] {
        let is_found = (0..SEEDS_MAX).any(|seed| {
            let voters = if seed % 4 == 3 { 5 } else { 3 };
            finds(mutation, || Schedule::new(voters, seed).run())
        });
        assert!(is_found, "{mutation:?} was not found");
    }
}
