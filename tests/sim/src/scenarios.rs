//! Short scripts for violations that random clusters show too rarely, or never. Each one runs a few
//! steps of a single state machine, and returns what is wrong if its rule does not hold.

mod client;
mod components;
mod consensus;
mod detection;
mod execution;
mod followers;
mod gateway;
mod leader;
mod log;
mod maps;
mod plugins;
mod revocations;
mod scale;
mod servers;
mod sessions;
mod watches;

pub use scale::scale;

#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The rule that the scenario checks.
    pub rule: &'static str,
    pub name: &'static str,
    /// Runs the scenario.
    ///
    /// # Errors
    ///
    /// Describes how the rule is broken.
    pub run: fn() -> Result<(), String>,
}

const fn scenario(
    rule: &'static str,
    name: &'static str,
    run: fn() -> Result<(), String>,
) -> Scenario {
    Scenario { rule, name, run }
}

pub const ALL: &[Scenario] = &[
    scenario(
        "R19",
        "a_new_commit_index_is_sent_immediately",
        consensus::a_new_commit_index_is_sent_immediately,
    ),
    scenario(
        "R19",
        "a_leader_without_a_quorum_steps_down",
        consensus::a_leader_without_a_quorum_steps_down,
    ),
    scenario(
        "R8",
        "contact_counts_from_sending",
        consensus::contact_counts_from_sending,
    ),
    scenario(
        "R17",
        "a_vote_waits_for_the_disk",
        consensus::a_vote_waits_for_the_disk,
    ),
    scenario(
        "R18",
        "an_earlier_terms_entry_is_not_counted",
        consensus::an_earlier_terms_entry_is_not_counted,
    ),
    scenario(
        "R20",
        "a_read_waits_for_a_round",
        consensus::a_read_waits_for_a_round,
    ),
    scenario(
        "R20",
        "a_read_waits_for_the_next_round",
        consensus::a_read_waits_for_the_next_round,
    ),
    scenario(
        "R20",
        "a_forwarded_read_needs_a_quorum",
        consensus::a_forwarded_read_needs_a_quorum,
    ),
    scenario(
        "R17",
        "a_snapshot_ends_the_durability_of_writes",
        followers::a_snapshot_ends_the_durability_of_writes,
    ),
    scenario(
        "R17",
        "entries_wait_for_the_term",
        followers::entries_wait_for_the_term,
    ),
    scenario(
        "R17",
        "entries_wait_for_the_disk",
        followers::entries_wait_for_the_disk,
    ),
    scenario(
        "R18",
        "a_candidate_has_verified_nothing",
        followers::a_candidate_has_verified_nothing,
    ),
    scenario(
        "R19",
        "a_reply_to_a_deposed_leader_confirms_no_round",
        followers::a_reply_to_a_deposed_leader_confirms_no_round,
    ),
    scenario(
        "R21",
        "a_new_server_is_admitted_by_a_majority_of_the_others",
        followers::a_new_server_is_admitted_by_a_majority_of_the_others,
    ),
    scenario(
        "R23",
        "a_damaged_server_has_no_vote",
        consensus::a_damaged_server_has_no_vote,
    ),
    scenario(
        "R23",
        "lost_data_is_distinguished_from_a_torn_tail",
        log::lost_data_is_distinguished_from_a_torn_tail,
    ),
    scenario(
        "R23",
        "a_loss_raises_the_term_once",
        log::a_loss_raises_the_term_once,
    ),
    scenario(
        "R23",
        "a_segment_continues_its_own_log",
        log::a_segment_continues_its_own_log,
    ),
    scenario(
        "R25",
        "a_checkpoint_ahead_of_its_log_is_refused",
        log::a_checkpoint_ahead_of_its_log_is_refused,
    ),
    scenario(
        "R3",
        "a_refused_batch_discards_the_overlay",
        execution::a_refused_batch_discards_the_overlay,
    ),
    scenario(
        "R6",
        "a_deletion_shows_in_the_parent",
        execution::a_deletion_shows_in_the_parent,
    ),
    scenario(
        "R3",
        "an_applied_transaction_leaves_the_overlay",
        execution::an_applied_transaction_leaves_the_overlay,
    ),
    scenario(
        "R2",
        "requests_are_resent_after_a_leader_change",
        sessions::requests_are_resent_after_a_leader_change,
    ),
    scenario("R6", "effects_are_strict", execution::effects_are_strict),
    scenario(
        "R48",
        "only_durable_entries_are_announced_to_a_quorum",
        consensus::only_durable_entries_are_announced_to_a_quorum,
    ),
    scenario(
        "R48",
        "a_read_includes_announced_entries",
        consensus::a_read_includes_announced_entries,
    ),
    scenario(
        "R48",
        "a_follower_without_a_vote_waits_for_the_commit_index",
        followers::a_follower_without_a_vote_waits_for_the_commit_index,
    ),
    scenario(
        "R27",
        "an_observer_receives_the_hashes",
        execution::an_observer_receives_the_hashes,
    ),
    scenario(
        "R7",
        "a_mount_that_keeps_faulting_is_throttled",
        plugins::a_mount_that_keeps_faulting_is_throttled,
    ),
    scenario(
        "R11",
        "an_expired_wait_cannot_be_completed",
        plugins::an_expired_wait_cannot_be_completed,
    ),
    scenario(
        "R12",
        "session_end_events_survive_handler_faults",
        plugins::session_end_events_survive_handler_faults,
    ),
    scenario(
        "R12",
        "a_plugin_is_notified_of_events_that_it_missed",
        plugins::a_plugin_is_notified_of_events_that_it_missed,
    ),
    scenario(
        "R14",
        "instances_are_discarded_with_the_overlay",
        plugins::instances_are_discarded_with_the_overlay,
    ),
    scenario(
        "R15",
        "requests_of_an_older_attachment_are_dropped",
        sessions::requests_of_an_older_attachment_are_dropped,
    ),
    scenario(
        "R15",
        "only_a_committed_entry_ends_a_session",
        sessions::only_a_committed_entry_ends_a_session,
    ),
    scenario(
        "R16",
        "a_heartbeat_waits_for_a_quorum",
        sessions::a_heartbeat_waits_for_a_quorum,
    ),
    scenario(
        "R16",
        "a_session_that_the_log_ends_has_no_lease",
        sessions::a_session_that_the_log_ends_has_no_lease,
    ),
    scenario(
        "R16",
        "a_session_expires_after_a_quorum_round",
        sessions::a_session_expires_after_a_quorum_round,
    ),
    scenario(
        "R16",
        "a_session_that_attaches_does_not_expire",
        sessions::a_session_that_attaches_does_not_expire,
    ),
    scenario(
        "R16",
        "a_new_lease_counts_from_the_first_open",
        client::a_new_lease_counts_from_the_first_open,
    ),
    scenario(
        "R16",
        "a_lease_counts_from_sending",
        client::a_lease_counts_from_sending,
    ),
    scenario(
        "R47",
        "a_restored_cluster_has_other_secrets",
        sessions::a_restored_cluster_has_other_secrets,
    ),
    scenario(
        "R32",
        "a_sessions_end_fits_one_entry",
        sessions::a_sessions_end_fits_one_entry,
    ),
    scenario(
        "R29",
        "progress_does_not_overtake_history",
        watches::progress_does_not_overtake_history,
    ),
    scenario(
        "R30",
        "a_watch_resumes_where_history_begins",
        watches::a_watch_resumes_where_history_begins,
    ),
    scenario(
        "R35",
        "a_partition_lease_waits_for_map_updates",
        maps::a_partition_lease_waits_for_map_updates,
    ),
    scenario(
        "R36",
        "a_release_of_an_older_move_is_ignored",
        maps::a_release_of_an_older_move_is_ignored,
    ),
    scenario(
        "R43",
        "no_hold_goes_past_the_ceiling",
        detection::no_hold_goes_past_the_ceiling,
    ),
    scenario(
        "R43",
        "an_old_verdict_holds_nobody",
        detection::an_old_verdict_holds_nobody,
    ),
    scenario(
        "R43",
        "a_later_touch_voids_a_verdict",
        detection::a_later_touch_voids_a_verdict,
    ),
    scenario(
        "R43",
        "a_later_attachment_voids_a_verdict",
        detection::a_later_attachment_voids_a_verdict,
    ),
    scenario(
        "R43",
        "a_later_term_voids_a_verdict",
        detection::a_later_term_voids_a_verdict,
    ),
    scenario(
        "R43",
        "mass_expiry_is_limited",
        detection::mass_expiry_is_limited,
    ),
    scenario(
        "R44",
        "a_client_is_sent_nothing_without_its_leader",
        gateway::a_client_is_sent_nothing_without_its_leader,
    ),
    scenario(
        "R5",
        "features_wait_for_all_servers",
        servers::features_wait_for_all_servers,
    ),
    scenario(
        "R45",
        "a_change_needs_both_majorities",
        servers::a_change_needs_both_majorities,
    ),
    scenario(
        "R45",
        "a_read_needs_both_majorities",
        servers::a_read_needs_both_majorities,
    ),
    scenario(
        "R45",
        "an_announcement_needs_both_majorities",
        servers::an_announcement_needs_both_majorities,
    ),
    scenario(
        "R45",
        "a_snapshot_brings_its_servers",
        servers::a_snapshot_brings_its_servers,
    ),
    scenario(
        "R45",
        "truncated_servers_are_not_recovered",
        log::truncated_servers_are_not_recovered,
    ),
    scenario(
        "R46",
        "a_wiped_voter_is_demoted",
        servers::a_wiped_voter_is_demoted,
    ),
    scenario(
        "R48",
        "an_announced_entry_waits_for_the_disk",
        followers::an_announced_entry_waits_for_the_disk,
    ),
    scenario(
        "R48",
        "an_announcement_ends_with_its_term",
        followers::an_announcement_ends_with_its_term,
    ),
    scenario(
        "R20",
        "a_read_without_a_vote_confirms_no_leader",
        followers::a_read_without_a_vote_confirms_no_leader,
    ),
    scenario(
        "R21",
        "absent_servers_do_not_replace_all_records",
        followers::absent_servers_do_not_replace_all_records,
    ),
    scenario(
        "R45",
        "changes_wait_for_each_other",
        servers::changes_wait_for_each_other,
    ),
    scenario(
        "R46",
        "a_server_votes_once_its_entry_is_committed",
        servers::a_server_votes_once_its_entry_is_committed,
    ),
    scenario(
        "R46",
        "a_replaced_directory_has_no_vote",
        servers::a_replaced_directory_has_no_vote,
    ),
    scenario(
        "R46",
        "a_learner_votes_once_it_has_caught_up",
        servers::a_learner_votes_once_it_has_caught_up,
    ),
    scenario(
        "R31",
        "an_invalid_component_is_refused",
        components::an_invalid_component_is_refused,
    ),
    scenario(
        "R31",
        "a_stalled_upload_is_dropped",
        components::a_stalled_upload_is_dropped,
    ),
    scenario(
        "R49",
        "a_holder_that_ignores_a_revocation_loses_its_session",
        revocations::a_holder_that_ignores_a_revocation_loses_its_session,
    ),
    scenario(
        "R50",
        "a_deleted_holder_makes_room_for_the_next",
        revocations::a_deleted_holder_makes_room_for_the_next,
    ),
];
