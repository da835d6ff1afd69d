//! Short scripts for violations that random clusters show too rarely, or never. Each one runs a few
//! steps of a single state machine, and returns what is wrong if its rule does not hold.

mod access;
mod archives;
mod audit;
mod auto;
mod bad_values;
mod budgets;
mod bugs;
mod calls;
mod capabilities;
mod client;
mod components;
mod conditional;
mod configurations;
mod consensus;
mod detection;
mod ensured_maps;
mod execution;
mod exports;
mod followers;
mod gateway;
mod identities;
mod import_conflicts;
mod imports;
mod joins;
mod large_maps;
mod leader;
mod limits;
mod log;
mod map_copies;
mod maps;
mod node_reads;
mod outages;
mod plugin_logs;
mod plugins;
mod previous;
mod readers;
mod relay;
mod replacements;
mod replicated_writes;
mod restarts;
mod restores;
mod revocations;
mod servers;
mod sessions;
mod sharing;
mod sick_members;
mod slow_disks;
mod slow_links;
mod stops;
mod successions;
mod team_policies;
mod team_sessions;
mod transfers;
mod transitions;
mod watches;
mod way_back;
mod wishes;

use self::sick_members::{copies, ranges, replicas, waits};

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

/// Lists scenarios by their rules. Each one has the name of its function.
macro_rules! scenarios {
    ($($rule:literal => $module:ident::$name:ident,)*) => {
        &[$(Scenario { rule: $rule, name: stringify!($name), run: $module::$name }),*]
    };
}

pub fn all() -> impl Iterator<Item = &'static Scenario> {
    SHORT.iter().chain(LONG)
}

/// The scenarios with many seeds or states.
pub const LONG: &[Scenario] = scenarios! {
    "R61" => auto::many_recoveries_lose_nothing,
    "R38" => transitions::no_sequence_loses_data_of_three_replicas,
    "R38" => transitions::no_sequence_of_wiped_disks_loses_more_than_it_must,
    "R38" => transitions::no_sequence_of_three_members_loses_data_during_an_upgrade,
};

pub const SHORT: &[Scenario] = scenarios! {
    "R19" => consensus::a_new_commit_index_is_sent_immediately,
    "R19" => consensus::a_server_gives_way_to_a_rival_once,
    "R19" => consensus::a_leader_without_a_quorum_steps_down,
    "R8" => consensus::a_late_answer_counts_as_contact,
    "R8" => consensus::a_silence_from_before_the_election_gets_a_length,
    "R17" => consensus::a_vote_waits_for_the_disk,
    "R18" => consensus::an_earlier_terms_entry_is_not_counted,
    "R18" => consensus::delayed_entries_are_sent_once,
    "R20" => consensus::a_read_waits_for_a_round,
    "R20" => consensus::a_read_waits_for_the_next_round,
    "R20" => consensus::a_forwarded_read_needs_a_quorum,
    "R17" => followers::a_snapshot_ends_the_durability_of_writes,
    "R17" => followers::entries_wait_for_the_term,
    "R17" => followers::entries_wait_for_the_disk,
    "R18" => followers::a_candidate_has_verified_nothing,
    "R19" => followers::a_reply_to_a_deposed_leader_confirms_no_round,
    "R21" => followers::a_new_server_is_admitted_by_a_majority_of_the_others,
    "R23" => consensus::a_damaged_server_has_no_vote,
    "R23" => log::lost_data_is_distinguished_from_a_torn_tail,
    "R23" => log::a_loss_raises_the_term_once,
    "R23" => log::a_segment_continues_its_own_log,
    "R24" => log::a_restarted_leader_sends_covered_entries,
    "R25" => log::a_checkpoint_ahead_of_its_log_is_refused,
    "R77" => restarts::a_killed_server_applies_its_entries_again,
    "R77" => restarts::a_mark_from_before_a_power_failure_proves_too_little,
    "R77" => restarts::a_server_without_a_leader_seals_its_mark,
    "R77" => restarts::the_mark_of_an_earlier_run_proves_nothing,
    "R77" => restarts::a_server_that_has_lost_data_needs_a_leader,
    "R77" => restarts::a_reader_waits_for_the_replay,
    "R3" => imports::the_zxid_jumps_between_two_batches,
    "R13" => exports::an_export_repeats_no_token,
    "R13" => imports::an_import_revives_no_grant,
    "R65" => import_conflicts::an_import_notices_each_write_of_a_client,
    "R65" => import_conflicts::an_import_notices_other_and_older_sources,
    "R65" => import_conflicts::a_killed_import_finishes_and_adopts_no_earlier_node,
    "R65" => import_conflicts::the_leader_refuses_an_import_whose_check_is_stale,
    "R65" => import_conflicts::imports_with_and_without_records_undo_nothing,
    "R65" => import_conflicts::an_import_repeats_no_sequence_number_in_use,
    "R65" => import_conflicts::the_import_of_an_export_notices_a_deletion,
    "R65" => import_conflicts::an_export_notices_an_unfinished_import,
    "R65" => import_conflicts::an_export_notices_old_files_and_an_original_elsewhere,
    "R65" => import_conflicts::only_a_clients_child_is_a_conflict_for_its_parent,
    "R65" => import_conflicts::an_import_leaves_an_expired_node_deleted,
    "R65" => import_conflicts::an_import_remembers_the_lives_that_its_source_hides,
    "R75" => transfers::an_export_reports_exactly_the_changes_in_zookeeper,
    "R75" => exports::a_marker_proves_only_its_own_closing,
    "R75" => exports::an_export_tells_writers_from_possible_ones,
    "R75" => transfers::a_closed_subtree_refuses_clients_until_it_returns,
    "R76" => bad_values::a_bad_value_opens_no_subtree,
    "R76" => bad_values::a_bad_value_keeps_no_revoked_grant,
    "R3" => execution::a_refused_batch_discards_the_overlay,
    "R6" => execution::a_deletion_shows_in_the_parent,
    "R3" => execution::an_applied_transaction_leaves_the_overlay,
    "R2" => sessions::requests_are_resent_after_a_leader_change,
    "R2" => sessions::delayed_requests_are_forwarded_once,
    "R6" => execution::effects_are_strict,
    "R48" => consensus::only_durable_entries_are_announced_to_a_quorum,
    "R48" => consensus::a_read_includes_announced_entries,
    "R48" => followers::a_follower_without_a_vote_waits_for_the_commit_index,
    "R27" => execution::an_observer_receives_the_hashes,
    "R7" => plugins::a_mount_that_keeps_faulting_is_throttled,
    "R10" => sessions::a_request_with_a_used_id_never_waits,
    "R11" => plugins::an_expired_wait_cannot_be_completed,
    "R12" => plugins::session_end_events_survive_handler_faults,
    "R12" => plugins::a_skipped_event_leaves_no_free_lock_with_waiters,
    "R12" => plugins::a_plugin_is_notified_of_events_that_it_missed,
    "R14" => plugins::instances_are_discarded_with_the_overlay,
    "R82" => budgets::a_call_outlives_its_worn_instance,
    "R82" => budgets::work_within_the_budget_is_not_throttled,
    "R82" => budgets::a_shadow_stops_where_the_recipe_does,
    "R15" => sessions::requests_of_an_older_attachment_are_dropped,
    "R15" => sessions::a_client_without_zxids_is_attached_after_a_quorum_round,
    "R15" => sessions::only_a_committed_entry_ends_a_session,
    "R16" => sessions::a_heartbeat_waits_for_a_quorum,
    "R16" => sessions::a_session_that_the_log_ends_has_no_lease,
    "R16" => sessions::a_session_expires_after_a_quorum_round,
    "R16" => sessions::a_session_that_attaches_does_not_expire,
    "R16" => client::a_new_lease_counts_from_the_first_open,
    "R16" => client::a_lease_counts_from_sending,
    "R47" => sessions::a_restored_cluster_has_other_secrets,
    "R32" => sessions::a_sessions_end_fits_one_entry,
    "R32" => sessions::a_large_session_ends_in_steps,
    "R29" => watches::progress_does_not_overtake_history,
    "R30" => watches::a_watch_resumes_where_history_begins,
    "R35" => maps::a_partition_lease_waits_for_map_updates,
    "R67" => map_copies::a_copy_shows_only_committed_layouts,
    "R36" => maps::a_release_of_an_older_move_is_ignored,
    "R39" => successions::only_hashes_that_leave_a_member_are_freed,
    "R39" => successions::a_release_waits_for_each_former_range,
    "R39" => successions::keys_are_served_after_their_drop,
    "R39" => successions::a_decline_of_one_range_holds_for_the_whole,
    "R39" => ranges::each_part_of_a_split_gets_a_higher_token,
    "R66" => ranges::a_merge_waits_for_its_move_and_raises_the_token,
    "R66" => ranges::a_policy_splits_and_merges_only_as_its_map_permits,
    "R66" => ranges::splits_and_merges_use_up_the_budget,
    "R66" => ranges::a_policys_waiting_merge_ends_with_its_permission,
    "R42" => maps::two_permits_are_counted_together,
    "R68" => ensured_maps::a_starting_service_keeps_the_changes_of_operators,
    "R68" => ensured_maps::a_map_gets_all_of_its_settings_or_none,
    "R68" => large_maps::a_large_map_takes_its_space_from_the_start,
    "R68" => large_maps::a_large_map_is_whole_or_absent_after_each_failover,
    "R59" => maps::a_dropped_name_is_taken_while_its_owner_has_a_lease,
    "R60" => maps::a_member_stays_while_something_refers_to_it,
    "R60" => maps::a_fence_keeps_its_group,
    "R55" => maps::a_team_leaves_groups_for_others,
    "R43" => detection::no_hold_goes_past_the_ceiling,
    "R43" => detection::an_old_verdict_holds_nobody,
    "R43" => detection::a_later_touch_voids_a_verdict,
    "R43" => detection::a_later_attachment_voids_a_verdict,
    "R43" => detection::a_later_term_voids_a_verdict,
    "R53" => detection::a_detector_does_not_hold_the_dead,
    "R53" => outages::many_dead_clients_expire_on_time,
    "R53" => outages::closed_connections_expire_on_time,
    "R53" => outages::lost_connections_expire_on_time,
    "R53" => outages::a_few_sessions_never_wait_for_an_outage,
    "R53" => outages::sessions_survive_a_paused_server,
    "R53" => outages::sessions_survive_the_silence_of_a_servers_clients,
    "R53" => outages::sessions_survive_the_silence_of_all_clients,
    "R53" => outages::a_long_timeout_does_not_hide_an_outage,
    "R53" => outages::sessions_survive_a_paused_leader,
    "R53" => outages::sessions_survive_a_slow_return,
    "R53" => outages::sessions_survive_a_slow_move,
    "R61" => plugins::a_new_cluster_grants_nothing_during_former_leases,
    "R73" => restores::a_restore_waits_for_sessions_after_its_backup,
    "R73" => restores::a_restore_continues_an_unfinished_wait,
    "R73" => restores::an_operator_ends_the_wait_of_one_cluster,
    "R80" => archives::only_a_contradiction_proves_another_history,
    "R80" => archives::a_state_behind_its_archive_has_another_history,
    "R80" => archives::archives_that_contradict_each_other_are_kept_apart,
    "R41" => replicas::no_partition_waits_an_hour_for_a_member_that_never_gets_ready,
    "R41" => replicas::a_late_member_can_still_be_first,
    "R37" => replicas::moves_that_wait_for_one_member_delay_no_others,
    "R41" => replicas::a_partition_that_is_given_back_stays_away,
    "R35" => maps::a_moving_owner_must_have_seen_the_last_revoke,
    "R35" => replicas::an_owner_fails_only_with_its_token,
    "R40" => replicas::a_lagging_follower_catches_up_before_it_owns,
    "R41" => replicas::a_cordoned_member_keeps_what_it_has_and_gets_no_more,
    "R37" => replicas::a_policy_sees_metadata_times_and_failures,
    "R40" => replicas::a_follower_that_lags_during_a_move_keeps_its_data,
    "R34" => replicas::a_failure_after_a_takeover_waits_for_the_former_lease,
    "R41" => replicas::a_replica_that_nobody_can_take_is_not_given_back,
    "R38" => replicas::an_owner_that_crashes_during_a_revoke_keeps_its_replica,
    "R38" => replicas::a_cancelled_move_keeps_the_last_ready_replica,
    "R38" => replicas::a_follower_that_restarts_during_a_move_keeps_the_last_copy,
    "R40" => replicas::a_follower_that_lags_during_a_revoke_catches_up,
    "R41" => replicas::a_member_that_gave_a_partition_back_rescues_it,
    "R37" => replicas::recoveries_do_not_wait_for_the_followers_of_earlier_ones,
    "R41" => replicas::partitions_that_fail_everywhere_circle_slowly,
    "R41" => replicas::a_replica_that_is_given_back_blocks_no_drain,
    "R40" => replicas::a_follower_that_keeps_lagging_hides_no_sick_member,
    "R37" => replicas::a_policy_sees_names_and_the_follower_of_a_failed_repair,
    "R38" => copies::members_that_restart_together_keep_their_replicas,
    "R38" => transitions::a_lagging_target_keeps_its_copy_during_an_upgrade,
    "R38" => transitions::no_sequence_loses_the_only_replica,
    "R38" => transitions::no_sequence_loses_data_of_two_replicas,
    "R38" => transitions::no_sequence_of_troubles_loses_data,
    "R38" => transitions::no_sequence_of_settings_loses_data,
    "R38" => transitions::no_sequence_without_readiness_has_two_owners,
    "R38" => transitions::no_sequence_loses_data_during_an_upgrade,
    "R38" => transitions::no_sequence_of_stateless_members_waits_for_data,
    "R89" => transitions::no_sequence_of_withdrawals_goes_below_the_minimum,
    "R38" => waits::only_an_operator_gives_up_the_data_of_a_store,
    "R38" => waits::a_late_follower_keeps_its_copy_until_another_is_ready,
    "R41" => waits::a_flapping_member_hands_its_data_over,
    "R42" => waits::a_drain_waits_for_permits_and_a_failover_does_not,
    "R37" => waits::a_move_waits_for_room_and_a_cycle_is_reported,
    "R41" => waits::copies_that_time_out_together_are_tried_fewer_at_a_time,
    "R41" => waits::copies_from_one_owner_are_tried_fewer_at_a_time,
    "R41" => waits::quick_copies_lift_the_limit_of_an_owner,
    "R41" => waits::a_sick_receiver_does_not_slow_the_owner,
    "R41" => copies::owners_that_cannot_serve_lose_no_copy,
    "R38" => copies::a_slow_member_loses_only_the_copies_that_another_one_takes,
    "R38" => copies::slow_members_keep_their_copies_until_a_healthy_one_joins,
    "R38" => copies::a_lagging_copy_outlasts_the_wait_for_its_owner,
    "R37" => replicas::frozen_partitions_are_repaired_and_drained_but_not_balanced,
    "R37" => replicas::owners_are_balanced_after_each_one_that_could_not_serve,
    "R41" => copies::a_member_that_keeps_replacing_itself_is_given_up,
    "R38" => copies::a_target_that_lags_and_restarts_during_a_revoke_is_awaited,
    "R41" => copies::a_partition_that_is_not_served_returns_to_its_giver,
    "R61" => auto::recoveries_lose_no_write_token_or_lease,
    "R53" => outages::sessions_survive_being_sent_away,
    "R53" => outages::a_few_late_clients_do_not_hold_the_dead,
    "R53" => outages::an_outage_holds_sessions_up_to_the_ceiling,
    "R11" => calls::deleting_its_result_withdraws_a_call,
    "R11" => calls::a_late_withdrawal_is_refused,
    "R13" => calls::a_check_guards_a_multi,
    "R50" => calls::a_call_leaves_no_node,
    "R54" => calls::a_checked_guard_needs_a_right,
    "R44" => gateway::a_client_is_sent_nothing_without_its_leader,
    "R5" => servers::features_wait_for_all_servers,
    "R45" => servers::a_change_needs_both_majorities,
    "R45" => servers::a_read_needs_both_majorities,
    "R45" => servers::an_announcement_needs_both_majorities,
    "R45" => servers::a_snapshot_brings_its_servers,
    "R45" => log::truncated_servers_are_not_recovered,
    "R46" => servers::a_wiped_voter_is_demoted,
    "R48" => followers::an_announced_entry_waits_for_the_disk,
    "R48" => followers::an_announcement_ends_with_its_term,
    "R20" => followers::a_read_without_a_vote_confirms_no_leader,
    "R21" => followers::absent_servers_do_not_replace_all_records,
    "R45" => servers::changes_wait_for_each_other,
    "R46" => servers::a_server_votes_once_its_entry_is_committed,
    "R46" => servers::a_replaced_directory_has_no_vote,
    "R46" => servers::a_learner_votes_once_it_has_caught_up,
    "R31" => components::an_invalid_component_is_refused,
    "R31" => components::a_stalled_upload_is_dropped,
    "R49" => revocations::a_holder_that_ignores_a_revocation_loses_its_session,
    "R49" => revocations::a_flood_of_heartbeats_delays_no_expiry,
    "R50" => revocations::a_deleted_holder_makes_room_for_the_next,
    "R54" => access::a_stream_does_not_write_under_another_key,
    "R3" => consensus::a_batch_follows_the_last_appended_one,
    "R4" => sessions::a_new_leader_waits_for_its_first_entry,
    "R17" => followers::a_truncation_ends_the_durability_of_writes,
    "R22" => log::a_recovered_entry_survives_a_power_failure,
    "R74" => limits::raised_limits_add_up_and_last,
    "R74" => limits::watches_follow_a_raised_limit,
    "R31" => components::a_call_waits_for_the_compiler,
    "R71" => previous::a_repeated_deployment_keeps_the_way_back,
    "R71" => previous::a_full_quota_leaves_the_way_back,
    "R71" => previous::a_previous_plugin_outlasts_its_last_name,
    "R31" => configurations::a_configuration_must_match_its_schema,
    "R37" => maps::a_plan_for_a_former_incarnation_moves_nothing,
    "R37" => sick_members::repairs_do_not_wait_for_balance,
    "R37" => sick_members::the_kernels_plan_exceeds_no_capacity,
    "R37" => sick_members::a_drained_member_that_stops_stops_no_policy,
    "R37" => sick_members::a_pin_follows_its_repair,
    "R38" => sick_members::no_partition_leaves_a_flapping_member_for_another,
    "R38" => sick_members::no_empty_member_replaces_an_awaited_follower,
    "R41" => sick_members::a_failover_prefers_a_healthy_replica,
    "R41" => sick_members::a_healthy_member_soon_owns_each_partition,
    "R41" => sick_members::a_failed_member_is_tried_again_after_growing_pauses,
    "R89" => replicated_writes::no_acknowledged_write_is_missing_on_a_ready_replica,
    "R51" => sharing::the_state_stays_within_its_room,
    "R54" => access::a_former_attachment_does_not_write_under_a_later_name,
    "R54" => access::a_write_is_checked_by_the_document_before_it,
    "R54" => access::a_watch_ends_with_its_right,
    "R54" => access::a_revocation_outlasts_later_documents,
    "R54" => access::an_older_list_admits_no_revoked_peer,
    "R54" => access::the_leader_checks_a_relayed_change,
    "R54" => access::a_revocation_leaves_a_working_majority,
    "R54" => access::a_cut_session_ends_after_its_lease,
    "R54" => access::another_identity_cannot_resume_a_session,
    "R54" => access::the_end_of_a_session_is_no_denial,
    "R54" => readers::a_reader_without_a_session_has_its_own_rights,
    "R54" => readers::a_restarted_server_serves_no_reader,
    "R54" => plugin_logs::only_a_manager_reads_the_log_of_a_plugin,
    "R54" => plugin_logs::a_later_manager_reads_no_earlier_lines,
    "R55" => plugin_logs::a_team_displaces_only_its_own_lines,
    "R54" => joins::only_the_first_claim_gets_a_certificate,
    "R54" => joins::a_released_token_reads_its_secret_and_nothing_else_until_its_use,
    "R54" => identities::each_connection_of_a_sasl_user_logs_in,
    "R54" => identities::the_rights_of_the_gateway_stay_at_its_port,
    "R54" => identities::an_upgrade_renames_an_open_session,
    "R55" => identities::a_sasl_user_leaves_sessions_to_others,
    "R55" => identities::a_client_that_never_logs_in_leaves_no_session,
    "R54" => gateway::a_client_that_may_have_missed_an_event_is_disconnected,
    "R55" => sharing::a_team_stays_within_its_space,
    "R55" => team_sessions::a_team_leaves_sessions_for_others,
    "R55" => team_sessions::a_team_has_a_small_reserve_of_sessions,
    "R55" => team_sessions::teams_leave_the_last_session_to_administrators,
    "R55" => team_sessions::unacknowledged_replies_leave_memory_for_others,
    "R55" => configurations::a_team_pays_for_the_checks_of_its_schemas,
    "R55" => team_policies::teams_take_turns_at_a_policy,
    "R55" => sharing::writes_wait_for_the_rate_of_their_role,
    "R56" => sharing::a_team_removes_only_its_own_name,
    "R57" => audit::the_line_of_a_refusal_shows_the_request,
    "R57" => audit::the_audit_log_continues_within_an_entry,
    "R57" => audit::a_line_shows_rights_only_from_their_feature_level,
    "R57" => audit::a_flood_of_refusals_hides_none_of_another_team,
    "R58" => relay::a_relay_keeps_no_session_alive,
    "R58" => relay::a_partition_lease_ends_with_the_demand_to_release,
    "R64" => relay::a_relay_shares_a_session_with_other_servers,
    "R64" => sessions::no_stream_shares_a_session_that_is_ending,
    "R58" => relay::a_relay_refuses_a_number_only_after_a_quorum_round,
    "R64" => wishes::a_shared_stream_can_ask_for_a_kept_reply,
    "R87" => wishes::writes_in_flight_keep_their_replies,
    "R87" => wishes::a_lease_counts_from_the_heartbeat_of_a_sync,
    "R87" => wishes::an_unwanted_hold_leaves_the_queue,
    "R87" => wishes::a_grant_that_overtakes_its_cancellation_is_released,
    "R87" => wishes::a_refused_release_is_repeated,
    "R87" => wishes::a_revoked_hold_lasts_until_it_is_given_up,
    "R87" => wishes::two_holds_of_one_lock_take_turns,
    "R87" => wishes::a_member_joins_again_only_after_its_leave,
    "R87" => wishes::a_server_that_lags_reports_no_grant_as_lost,
    "R87" => wishes::a_snapshot_in_pages_has_the_changes_between_them,
    "R72" => stops::a_majority_needs_all_its_links,
    "R72" => stops::a_change_needs_the_links_of_both_majorities,
    "R72" => stops::a_permitted_stop_leaves_a_cluster_that_serves,
    "R69" => replacements::a_loading_leader_gives_way_to_no_server_that_has_stalled,
    "R72" => stops::a_permitted_stop_survives_a_replacement,
    "R72" => stops::a_removal_leaves_a_cluster_that_serves,
    "R72" => stops::a_vote_waits_for_its_links,
    "R72" => stops::only_a_harmful_vote_waits,
    "R69" => replacements::a_long_migration_is_no_fault_of_the_leader,
    "R69" => slow_disks::a_leader_whose_disk_alone_is_slow_gives_way,
    "R69" => slow_disks::clients_leave_a_follower_whose_disk_hangs,
    "R69" => slow_disks::clients_leave_a_follower_that_is_paused_again_and_again,
    "R69" => slow_disks::a_server_that_each_commit_needs_keeps_its_place,
    "R69" => slow_disks::spikes_on_all_disks_do_not_move_the_lead_around,
    "R69" => slow_disks::a_fault_that_follows_the_lead_moves_it_ever_more_rarely,
    "R69" => slow_disks::a_leader_that_hangs_beside_slow_followers_gives_way,
    "R78" => slow_disks::shared_pauses_cause_no_election,
    "R69" => slow_disks::a_leader_that_is_paused_again_and_again_gives_way,
    "R79" => slow_links::a_catch_up_leaves_room_for_heartbeats_and_writes,
    "R79" => slow_links::a_large_value_stops_no_other_client,
    "R79" => consensus::waiting_reads_leave_room_for_leases,
    "R79" => slow_links::heartbeats_pass_while_a_queue_drains,
    "R79" => gateway::a_client_whose_pings_cannot_be_read_stays,
    "R79" => slow_links::other_traffic_starves_no_write,
    "R79" => sessions::a_follower_forwards_only_what_its_link_can_hold,
    "R19" => slow_links::timeouts_outlast_the_losses_of_a_distant_link,
    "R69" => consensus::a_late_leader_asks_only_a_server_that_can_win,
    "R69" => slow_links::a_late_leader_gives_way_to_a_quicker_majority,
    "R69" => slow_links::a_leader_keeps_its_clients_during_a_slow_commit,
    "R70" => replacements::only_a_related_recipe_takes_over_holders,
    "R70" => replacements::a_replacement_needs_the_expected_version,
    "R70" => replacements::a_creation_never_replaces_a_mount,
    "R70" => replacements::endless_migrations_leave_time_for_others,
    "R83" => way_back::an_upgrade_needs_a_way_back_that_works,
    "R83" => way_back::a_trial_rests_between_its_steps_and_ignores_later_writes,
    "R83" => way_back::trials_never_delay_a_rollback,
    "R83" => way_back::no_plugin_gets_a_newer_layout,
    "R83" => way_back::a_migration_ends_grants_only_with_consent,
    "R58" => relay::a_relay_behind_its_client_holds_the_heartbeat,
    "R58" => slow_disks::owners_over_http_keep_their_partitions,
    "R15" => client::an_opening_client_stays_at_a_fit_server,
    "R15" => slow_disks::clients_open_and_move_sessions_on_slow_disks,
    "R53" => slow_disks::transfers_keep_neither_dead_sessions_nor_timers,
    "R15" => sessions::a_moving_client_renews_its_lease_through_a_quorum,
    "R53" => sessions::no_former_silence_ends_a_later_lease,
    "R9" => sessions::only_a_pending_deadline_records_the_clock,
    "R49" => capabilities::a_holder_that_ignores_a_recipe_loses_its_session,
    "R84" => capabilities::a_recipe_has_only_the_capabilities_of_its_mount,
    "R84" => capabilities::a_rollback_restores_capabilities_that_the_team_has_lost,
    "R84" => capabilities::a_mount_is_allowed_only_what_its_team_may_read,
    "R84" => capabilities::a_recipe_learns_nothing_after_its_team_has_lost_a_permission,
    "R84" => capabilities::a_mount_without_its_team_reads_only_what_is_allowed_again,
    "R84" => capabilities::changes_outside_queue_one_event,
    "R84" => capabilities::a_change_outside_outlasts_its_leader,
    "R84" => capabilities::mounts_that_read_each_other_slow_down,
    "R84" => capabilities::a_chain_of_reactions_serves_all_its_waiters,
    "R85" => node_reads::a_large_read_shows_no_later_write,
    "R85" => node_reads::a_small_read_needs_no_view,
    "R85" => node_reads::a_large_read_ends_with_its_right,
    "R85" => node_reads::a_large_read_overtakes_no_watch,
    "R86" => conditional::one_failed_comparison_prevents_a_lost_update,
    "R86" => conditional::a_transaction_reads_no_more_than_its_limit,
    "R86" => conditional::the_values_in_replies_stay_within_a_share,
    "R86" => conditional::comparisons_and_both_lists_need_rights,
    "R86" => conditional::a_put_creates_only_parents_that_it_may_write,
    "R62" => bugs::a_wrong_usage_is_recounted,
    "R63" => bugs::a_request_that_panics_leaves_only_its_reply,
    "R63" => bugs::no_later_leader_repeats_an_expiry_that_panics,
};
