//! The names and meanings of all series. `docs/reference/metrics.md` is generated from them.
//! The functions are tables, which `rustfmt` would spread over five times the lines.

use std::time::Duration;

use folkmoot_core::state::FEATURE_LEVEL;
use folkmoot_io::urgency::Urgency;
use folkmoot_proto::servers::ConsensusRole;
use rustix::time::{ClockId, clock_gettime};

use super::family::{Family, Number, counter, gauge, histogram};
use super::figures::Replication;
use super::plugins::Use;
use super::probes::{self, Check};
use super::sample::Sample;
use crate::problems::ProblemKind;

/// Returns all families, under the headings of their page.
pub(super) fn sections(sample: &Sample) -> [(&'static str, Vec<Family>); 7] {
    [
        ("Health", health(sample)),
        ("Consensus", consensus(sample)),
        ("State", state(sample)),
        ("Clients", clients(sample)),
        ("Plugins", plugins(sample)),
        ("Disk and backups", disk(sample)),
        ("Process", process(sample)),
    ]
}

fn or_infinite(age: Option<Duration>) -> f64 {
    age.map_or(f64::INFINITY, Number::number)
}

fn leads(sample: &Sample) -> bool {
    let replication = sample.figures.replication.as_ref();
    replication.is_some_and(|replication| replication.role == ConsensusRole::Leader)
}

#[rustfmt::skip]
fn health(sample: &Sample) -> Vec<Family> {
    let pass = |checks: Vec<Check>| checks.iter().all(Check::is_ok);
    let problems = ProblemKind::ALL.map(|kind| {
        (kind.code(), sample.problems.iter().find(|problem| problem.code == kind.code()))
    });
    vec![
        gauge("folkmoot_live", "1 if `/livez` succeeds.").is(pass(probes::liveness(sample))),
        gauge("folkmoot_ready", "1 if `/readyz` succeeds.").is(pass(probes::readiness(sample))),
        gauge("folkmoot_staleness_seconds", "The time since the state was last known to be current; +Inf before the first time.")
            .is(or_infinite(sample.staleness())),
        gauge("folkmoot_problem_present", "1 while the status lists this problem as present.")
            .by(&["code"], problems.map(|(code, of)| (code, of.is_some_and(|of| of.is_present)))),
        counter("folkmoot_problems_total", "How often the problem with this code has occurred.")
            .by(&["code"], problems.map(|(code, of)| (code, of.map_or(0, |of| of.count)))),
        gauge("folkmoot_certificate_expiry_timestamp_seconds", "The first expiry among the certificates of the server and its authority.")
            .if_known(sample.figures.certificate_expires),
    ]
}

#[rustfmt::skip]
fn consensus(sample: &Sample) -> Vec<Family> {
    use ConsensusRole::{Candidate, Follower, Leader, Recovering};
    let (figures, known) = (&sample.figures, sample.figures.replication.as_ref());
    let roles = |of: &Replication| {
        [Leader, Follower, Candidate, Recovering].map(|role| (role.name(), role == of.role))
    };
    let peers = || known.into_iter().flat_map(|of| &of.peers);
    vec![
        gauge("folkmoot_role", "1 for the present role: leader, follower, candidate or recovering.")
            .by(&["role"], known.into_iter().flat_map(roles)),
        gauge("folkmoot_has_leader", "1 if the server has a leader, or leads.").if_known(known.map(|of| of.has_leader)),
        gauge("folkmoot_term", "The present term.").if_known(known.map(|of| of.term.0)),
        counter("folkmoot_leader_changes_total", "The leader changes since this process first had a leader. A re-election of the same server counts too.")
            .is(figures.leader_changes),
        gauge("folkmoot_last_index", "The last entry of the log.").if_known(known.map(|of| of.last_index.0)),
        gauge("folkmoot_commit_index", "The last committed entry.").if_known(known.map(|of| of.commit_index.0)),
        gauge("folkmoot_applied_index", "The last applied entry.")
            .if_known(sample.running.as_ref().map(|of| of.status.applied_index.0)),
        gauge("folkmoot_servers", "The servers that are a voter, a learner or an observer.")
            .by(&["role"], known.into_iter().flat_map(|of| of.servers)),
        gauge("folkmoot_failures_survived", "Leader only: the further failures that the cluster survives.")
            .if_known(known.and_then(|of| of.failures_survived)),
        gauge("folkmoot_peer_silence_seconds", "Leader only: the time since the last answer of a peer, or since the election.")
            .by(&["peer"], peers().map(|peer| (peer.server, peer.silence))),
        gauge("folkmoot_peer_lag_entries", "Leader only: the committed entries that a peer lacks.")
            .by(&["peer"], peers().map(|peer| (peer.server, peer.lag_entries))),
        histogram("folkmoot_commit_seconds", "The time from proposing a batch to applying it, while this server leads.", figures.commits),
        gauge("folkmoot_feature_level", "The feature level of the cluster.").if_known(known.map(|of| of.feature_level)),
        gauge("folkmoot_feature_level_supported", "The highest feature level of this program.").is(FEATURE_LEVEL),
    ]
}

#[rustfmt::skip]
fn state(sample: &Sample) -> Vec<Family> {
    let (figures, running, counters) = (&sample.figures, sample.running.as_ref(), sample.figures.counters);
    let ownerless = figures.ownerless.iter().filter(|_| leads(sample)).cloned();
    vec![
        gauge("folkmoot_applied_zxid", "The last applied transaction. It is low after a start, until the server has caught up.")
            .if_known(running.map(|of| of.status.applied_zxid.0)),
        counter("folkmoot_state_mismatches_total", "The comparisons in which a peer had another state at the same entry.")
            .is(figures.mismatches),
        gauge("folkmoot_state_bytes", "The size of the state.").if_known(running.map(|of| of.status.state_bytes)),
        gauge("folkmoot_state_limit_bytes", "The size of the state for which this server has room. The cluster accepts as much as a majority of the voters has room for.")
            .if_known(running.map(|of| of.state_bytes_max)),
        gauge("folkmoot_nodes", "The nodes, including those of the kernel.").if_known(counters.map(|of| of.nodes)),
        gauge("folkmoot_sessions", "The open sessions of the cluster.").if_known(counters.map(|of| of.sessions)),
        counter("folkmoot_session_expiries_total", "The sessions that ended without being closed by their clients, while this server led.")
            .is(figures.expiries),
        gauge("folkmoot_waits", "The calls that wait, for a lock for example.").if_known(counters.map(|of| of.waits)),
        gauge("folkmoot_mounts", "The mounts.").if_known(counters.map(|of| of.mounts)),
        gauge("folkmoot_partitions", "The partitions of all maps.").if_known(counters.map(|of| of.partitions)),
        gauge("folkmoot_ownerless_partitions", "Leader only: the partitions without a live owner, as of some seconds ago.")
            .by(&["group"], ownerless),
        gauge("folkmoot_partitions_below_minimum", "Leader only: the partitions whose owners have too few ready replicas to take writes, in maps that hold data or set a minimum.")
            .by(&["group"], figures.below_minimum.iter().filter(|_| leads(sample)).cloned()),
        gauge("folkmoot_queued_replicas", "Leader only: the outdated replicas of live members that wait for their turn to catch up.")
            .by(&["group"], figures.queued.iter().filter(|_| leads(sample)).cloned()),
        gauge("folkmoot_awaiting_partitions", "Leader only: the partitions that wait for the member with their newest data. The label `ends` is `timeout` if they stop waiting by themselves, and `command` if they need `partition accept-loss`. The label `member` appears only together with `group`.")
            .with(&["group", "member", "ends"], figures.awaited.iter().filter(|_| leads(sample)).cloned()),
        counter("folkmoot_partition_losses_total", "The partitions whose newest data a map has given up. Every server counts them.").is(figures.data_losses),
        // A counter for each group would begin with its first loss, in which Prometheus finds no increase.
        gauge("folkmoot_partition_loss_timestamp_seconds", "The last time at which a map with this setting gave up data, since the server's start.")
            .with(&["group", "on_loss"], figures.last_losses.iter().flat_map(|(on_loss, groups)| {
                groups.iter().map(move |(group, at)| (vec![group.clone(), (*on_loss).to_owned()], *at))
            })),
        gauge("folkmoot_hot_keys", "Leader only: the keys that a policy finds too hot for any member.")
            .by(&["group"], figures.hot_keys.iter().filter(|_| leads(sample)).cloned()),
        counter("folkmoot_range_splits_total", "The splits of ranges, while this server led.").is(figures.range_changes.splits),
        counter("folkmoot_range_merges_total", "The merges of ranges, while this server led.").is(figures.range_changes.merges),
        gauge("folkmoot_quota_used", "The nodes, bytes or mounts that count against a quota.")
            .with(&["quota", "measure"], figures.quotas.space.used()),
        gauge("folkmoot_quota_limit", "The limit of a quota, if it has one.")
            .with(&["quota", "measure"], figures.quotas.space.limits()),
        gauge("folkmoot_role_used", "The sessions, the watches on this server, or the writes_per_second of a role that limits them.")
            .with(&["role", "measure"], figures.quotas.roles.used()),
        gauge("folkmoot_role_limit", "The limit of a role.")
            .with(&["role", "measure"], figures.quotas.roles.limits()),
    ]
}

#[rustfmt::skip]
fn clients(sample: &Sample) -> Vec<Family> {
    let (figures, running) = (&sample.figures, sample.running.as_ref());
    let refusals = ["disk-full", "memory-full", "quota-exceeded", "mount-throttled", "plugin-fault"];
    vec![
        gauge("folkmoot_connections", "The connections of this server's clients, including ZooKeeper's. Those of HTTP do not count.").if_known(running.map(|of| of.connections)),
        gauge("folkmoot_connections_limit", "The connections for which this server has memory.").if_known(running.map(|of| of.connections_max)),
        counter("folkmoot_handshakes_total", "The handshakes with clients that have begun: operator, resuming, new, or unknown. Unknown includes older clients, ZooKeeper's, and new ones over HTTPS.")
            .by(&["client"], Urgency::ALL.map(Urgency::name).into_iter().zip(figures.handshakes)),
        counter("folkmoot_refused_handshakes_total", "The handshakes that could not begin, because the server had no time or no memory. Their clients try again.")
            .by(&["client"], Urgency::ALL.map(Urgency::name).into_iter().zip(figures.refused_handshakes)),
        gauge("folkmoot_tcp_connections", "The connections of clients that have fallen back from QUIC to TCP.").if_known(running.map(|of| of.tcp_connections)),
        gauge("folkmoot_watches", "The watches of this server's clients, except ZooKeeper's.").if_known(running.map(|of| of.status.watches)),
        gauge("folkmoot_buffer_bytes", "The size of the buffers for this server's clients.").if_known(running.map(|of| of.buffer_bytes)),
        gauge("folkmoot_buffer_limit_bytes", "The budget for the buffers for this server's clients.").if_known(running.map(|of| of.buffer_bytes_max)),
        counter("folkmoot_reads_total", "The replies to reads.").is(figures.reads),
        counter("folkmoot_writes_total", "The replies to writes and calls, including refusals.").is(figures.writes),
        counter("folkmoot_refusals_total", "The refused writes and calls, by error code. Most are ordinary answers.")
            .by(&["code"], figures.refusals.with(&refusals)),
        counter("folkmoot_not_admitted_total", "The writes that a client had to send again.")
            .by(&["reason"], figures.not_admitted.with(&["overloaded", "no-leader", "session-full"])),
        counter("folkmoot_ended_watches_total", "The watches that ended.")
            .by(&["reason"], figures.ended_watches.with(&["compacted", "too-slow", "too-many", "other"])),
        counter("folkmoot_http_requests_total", "The responses of the HTTP API, by the class of their status, such as 4xx.")
            .by(&["class"], ["1xx", "2xx", "3xx", "4xx", "5xx"].into_iter().zip(figures.http)),
        histogram("folkmoot_turn_seconds", "The time to execute one batch of work, during which all other requests wait.", figures.turns),
    ]
}

#[rustfmt::skip]
fn plugins(sample: &Sample) -> Vec<Family> {
    let uses = &sample.figures.plugins;
    let named = uses.named.iter().map(|(path, of)| (path.as_str(), of));
    let recipes = named.chain([("", &uses.recipes)]);
    let sums = |family: Family, value: fn(&Use) -> f64| {
        let recipes = recipes.clone().map(|(mount, of)| (["recipe", mount], of));
        let all = recipes.chain([(["policy", ""], &uses.policies)]);
        family.with(&["kind", "mount"], all.map(|(labels, of)| (labels.map(str::to_owned).into(), value(of))))
    };
    let throttled = recipes.clone().filter(|_| leads(sample)).map(|(mount, of)| (mount, of.throttled));
    vec![
        sums(counter("folkmoot_plugin_calls_total", "The calls and events of a recipe or policy, while this server led."), |of| of.calls.number()),
        sums(counter("folkmoot_plugin_faults_total", "Those that ended with a fault."), |of| of.faults.number()),
        sums(counter("folkmoot_plugin_seconds_total", "The time that they took."), |of| of.time.number()),
        gauge("folkmoot_throttled_mounts", "Leader only: the mounts whose calls are refused now.").by(&["mount"], throttled),
    ]
}

#[rustfmt::skip]
fn disk(sample: &Sample) -> Vec<Family> {
    let (figures, running) = (&sample.figures, sample.running.as_ref());
    vec![
        histogram("folkmoot_log_sync_seconds", "The duration of a write to the log, with its sync.", figures.log_syncs),
        gauge("folkmoot_log_last_sync_seconds", "The duration of the last write to the log, or of the pending one so far if that is longer.")
            .if_known(running.map(|of| of.last_sync)),
        gauge("folkmoot_log_replay_bytes", "The log after the last checkpoint, which a start must read.")
            .if_known(running.map(|of| of.replay_bytes)),
        histogram("folkmoot_checkpoint_seconds", "The duration of a checkpoint.", figures.checkpoints),
        gauge("folkmoot_disk_full", "1 while the disk has no room for writes of clients.").if_known(running.map(|of| of.is_disk_full)),
        gauge("folkmoot_disk_free_bytes", "The free space of the log's file system.").if_known(figures.disk.map(|(free, _)| free)),
        gauge("folkmoot_disk_size_bytes", "The size of that file system.").if_known(figures.disk.map(|(_, size)| size)),
        gauge("folkmoot_backup_age_seconds", "With `[backups]`: the age of this server's last backup; +Inf without one.")
            .if_known(sample.backup_interval.and(running).map(|of| or_infinite(of.backup_age))),
        gauge("folkmoot_backup_interval_seconds", "With `[backups]`: the configured time between two backups.").if_known(sample.backup_interval),
    ]
}

#[rustfmt::skip]
fn process(sample: &Sample) -> Vec<Family> {
    let (process, used) = (sample.figures.process, clock_gettime(ClockId::ProcessCPUTime));
    let build = [env!("CARGO_PKG_VERSION"), sample.commit.unwrap_or("unknown")].map(str::to_owned);
    vec![
        gauge("folkmoot_build_info", "Always 1. The commit is `unknown` if the build had none.").with(&["version", "commit"], [(build.into(), true)]),
        gauge("process_start_time_seconds", "The start of the process, in Unix time.").if_known(sample.started),
        counter("process_cpu_seconds_total", "The processor time.").if_known(Duration::try_from(used).ok()),
        gauge("process_resident_memory_bytes", "The resident memory.").if_known(process.and_then(|of| of.resident_bytes)),
        gauge("process_open_fds", "The open files and sockets.").if_known(process.map(|of| of.open_files)),
        gauge("process_max_fds", "The limit on open files and sockets.").if_known(process.map(|of| of.files_max)),
    ]
}
