//! What the leader knows to be wrong with maps, mounts, quotas and grants. It reports these as problems, so that
//! the status, the dashboard, the log and the alerts agree.

use std::collections::BTreeMap;

use folkmoot_core::execution::{BadValues, Execution};
use folkmoot_core::state::founding::remaining_wait_ms;
use folkmoot_core::state::{State, View as _, usage};
use folkmoot_proto::Tick;
use folkmoot_proto::client::CalledPlugin;

use crate::metrics::{Census, Owners};
use crate::problems::ProblemKind;
use crate::services::Services;

/// The time between two reviews.
const REVIEW_EVERY_MS: u64 = 1000;

/// The time after which a condition shows in the status as pending.
const PENDING_MS: u64 = 5_000;

/// The awaited members that the problem of one group names.
const AWAITED_MAX: usize = 3;

/// A kind of problem, and the group, the mount or the quota that has it.
type Subject = (ProblemKind, String);

/// Returns for how long a condition must last before it is a problem, and for how long it stays one.
fn delays_ms(kind: ProblemKind) -> (u64, u64) {
    match kind {
        ProblemKind::StuckEvents => (5_000, 0),
        // The servers of a restored cluster report one after the other.
        ProblemKind::LostService => (3_000, 0),
        // Each new or rebuilt server needs time to catch up.
        ProblemKind::Voters => (30_000, 0),
        // Each start of an application, each failover and each burst passes through these.
        ProblemKind::Ownerless | ProblemKind::Replicas | ProblemKind::Quota => (30_000, 0),
        // A mount is throttled for moments, again and again.
        ProblemKind::Throttled => (0, 60_000),
        _ => (0, 0),
    }
}

#[derive(Debug)]
struct Seen {
    first: Tick,
    last: Tick,
    reported: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Conditions {
    owners: Owners,
    bad_values: BadValues,
    census: Vec<Census>,
    /// When that was complete. With large maps, the next one takes many seconds.
    counted_at: Tick,
    due: Tick,
    seen: BTreeMap<Subject, Seen>,
}

impl Conditions {
    /// Returns whether this needs further turns soon.
    pub(super) fn is_busy(&self) -> bool {
        self.owners.is_counting()
    }

    pub(super) fn review(&mut self, execution: &Execution, services: &Services, now: Tick) {
        if !execution.leads() {
            for (kind, subject) in std::mem::take(self).seen.into_keys() {
                services.problems.end(kind, &subject);
                services.pending.end(kind, &subject);
            }
            return;
        }
        if let Some(census) = self.owners.step(execution.state(), now) {
            if let Some(metrics) = &services.metrics {
                metrics.set_census(&census);
            }
            (self.census, self.counted_at) = (census, now);
        }
        // A restarted server can be elected while its state is still as old as the last checkpoint.
        if now >= self.due && execution.status().has_caught_up {
            self.due = now.plus_millis(REVIEW_EVERY_MS);
            let mut found = review_census(&self.census);
            found.extend(review_policies(execution.state()));
            let voters = self.seen.get(&(ProblemKind::Voters, String::new()));
            let lasted_ms = voters.map_or(0, |seen| now.millis_since(seen.first));
            let is_overdue = lasted_ms >= delays_ms(ProblemKind::Voters).0;
            found.extend(super::expected::review(execution.state(), is_overdue));
            found.extend(review_mounts(execution));
            found.extend(review_quotas(execution.state()));
            found.extend(review_grants(execution.state()));
            self.bad_values.review(execution);
            for bad in self.bad_values.found() {
                found.push((
                    (ProblemKind::DamagedNode, bad.path.clone()),
                    bad.to_string(),
                ));
            }
            self.report(found, services, now);
        }
    }

    fn report(&mut self, found: Vec<(Subject, String)>, services: &Services, now: Tick) {
        for ((kind, subject), message) in found {
            let observed = match kind {
                ProblemKind::Ownerless | ProblemKind::Replicas => self.counted_at,
                _ => now,
            };
            let seen = self.seen.entry((kind, subject.clone())).or_insert(Seen {
                first: observed,
                last: now,
                reported: None,
            });
            seen.last = now;
            let lasted_ms = observed.millis_since(seen.first);
            if lasted_ms < delays_ms(kind).0 {
                // A new leader must not seem healthy while it learns of these again.
                if lasted_ms >= PENDING_MS
                    || matches!(kind, ProblemKind::StuckEvents | ProblemKind::LostService)
                {
                    services.pending.begin(kind, &subject, &message);
                }
            } else if seen.reported.as_ref() != Some(&message) {
                services.pending.end(kind, &subject);
                if services.problems.begin(kind, &subject, &message) {
                    tracing::warn!("{message}");
                }
                seen.reported = Some(message);
            }
        }
        let has_ended =
            |(kind, _): &Subject, seen: &mut Seen| now > seen.last.plus_millis(delays_ms(*kind).1);
        for ((kind, subject), _) in self.seen.extract_if(.., has_ended) {
            services.problems.end(kind, &subject);
            services.pending.end(kind, &subject);
        }
    }
}

fn review_grants(state: &State) -> Option<(Subject, String)> {
    let seconds = remaining_wait_ms(state, state.position().log_time).div_ceil(1000);
    (seconds > 0).then(|| {
        let message = format!(
            "the cluster grants no locks for another {seconds} s, in which leases of the former \
             cluster can run: wait, or run `folkmoot cluster end-wait` if all former clients have stopped"
        );
        ((ProblemKind::FormerLeases, String::new()), message)
    })
}

fn review_census(census: &[Census]) -> Vec<(Subject, String)> {
    let mut found = Vec::new();
    let mut add = |kind, group: &str, message| found.push(((kind, group.to_owned()), message));
    for of in census {
        let (group, ownerless, short) = (&of.group, of.ownerless, of.short_of_replicas);
        let advice = format!("see `folkmoot partition map {group}` and the group's members");
        if ownerless > 0 {
            let mut message =
                format!("group {group} has partitions without an owner ({ownerless}): {advice}");
            for (wait, count) in of.awaited.iter().take(AWAITED_MAX) {
                let verb = if *count == 1 { "waits" } else { "wait" };
                message += &format!("; {count} {verb} for {}", wait.text(group));
            }
            if of.awaited.len() > AWAITED_MAX {
                message += "; more members are awaited";
            }
            for (member, count) in of.chosen.iter().take(AWAITED_MAX) {
                message +=
                    &format!("; an operator has chosen the outdated copy on {member} for {count}");
            }
            add(ProblemKind::Ownerless, group, message);
        }
        // Too few replicas for a write are an outage, even while the others catch up in good time.
        if short > 0 || of.below_minimum > 0 {
            let count = short.max(of.below_minimum);
            let mut message =
                format!("group {group} has partitions with too few replicas ({count}): {advice}");
            if of.below_minimum > 0 {
                message += &format!("; writes fail in {} (--min-replicas)", of.below_minimum);
            }
            if of.is_stalled {
                message +=
                    "; replicas wait to catch up, and none has finished for two prepare timeouts";
            }
            add(ProblemKind::Replicas, group, message);
        }
    }
    found
}

fn review_policies(state: &State) -> Vec<(Subject, String)> {
    let mut found = Vec::new();
    for record in state.maps().into_iter().filter_map(|map| state.map(map)) {
        if let Some(breaker) = &record.breaker {
            let (group, reason) = (&record.group, breaker.reason.escape_debug());
            let message = format!(
                "the policy of group {group} is stopped ({reason}): `folkmoot partition approve {group}` \
                 starts it again"
            );
            found.push(((ProblemKind::PolicyStopped, group.clone()), message));
        }
    }
    found
}

fn review_mounts(execution: &Execution) -> Vec<(Subject, String)> {
    let path_of = |mount| Some(execution.state().mount(mount)?.path.clone());
    let mut found = Vec::new();
    for failing in execution.failing_events() {
        if let Some(path) = path_of(failing.mount) {
            // The plugin's text must not pass for a command.
            let cause = failing
                .cause
                .replace('\n', " ")
                .escape_debug()
                .to_string()
                .replace('`', "'");
            let (event, id) = (
                failing.event.describe().replace('`', "'"),
                failing.event.id(),
            );
            let message = format!(
                "the later events of the mount at {path} wait, because its handler fails for {event} \
                 ({cause}): replace the plugin with `folkmoot mount upgrade`, or drop the event with \
                 `folkmoot mount skip {} {id}`",
                quoted(&path)
            );
            found.push(((ProblemKind::StuckEvents, path), message));
        }
    }
    for usage in execution.status().plugins.as_deref().unwrap_or_default() {
        if let (CalledPlugin::Mount(mount), true) = (usage.plugin, usage.throttled)
            && let Some(path) = path_of(mount)
        {
            let message = format!(
                "the mount at {path} is throttled, so some calls are refused: see `folkmoot plugin top`"
            );
            found.push(((ProblemKind::Throttled, path), message));
        }
    }
    found
}

/// Returns a path as one argument for a shell.
fn quoted(path: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-".contains(c);
    match path.chars().all(is_plain) {
        true => path.to_owned(),
        // A backquote would end the command in the message.
        false if path.contains('`') => "PATH".to_owned(),
        false => format!("'{}'", path.replace('\'', "'\\''")),
    }
}

/// Finds the quotas of which more than nine tenths are used.
fn review_quotas(state: &State) -> Vec<(Subject, String)> {
    let mut found = Vec::new();
    let Some(access) = state.access() else {
        return found;
    };
    for (name, quota) in &access.document().quota {
        let used = usage::space_of(state, name);
        for (measure, limit, used) in [
            ("nodes", quota.nodes, used.nodes),
            ("bytes", quota.bytes, used.bytes),
        ] {
            if let Some(limit) = limit.filter(|limit| used > limit - limit.div_ceil(10)) {
                let message = format!(
                    "the quota {name} has more than nine tenths of its {limit} {measure} in use: delete \
                     nodes, or raise it"
                );
                found.push(((ProblemKind::Quota, format!("{name} {measure}")), message));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_queue_is_a_problem_of_replicas() {
        assert!(review_census(&[Census::with_stalled_queue(2)]).is_empty());
        let found = review_census(&[Census::with_stalled_queue(3)]);
        assert_eq!(found.len(), 1);
        let (subject, message) = &found[0];
        assert_eq!(*subject, (ProblemKind::Replicas, "g".to_owned()));
        assert!(message.contains("too few replicas (3)"), "{message}");
        assert!(message.contains("none has finished"), "{message}");
    }

    #[test]
    fn a_passing_condition_is_no_problem_and_a_recurring_one_stays_one() {
        let (services, mut conditions) = (Services::idle().0, Conditions::default());
        let mut present = |second: u64, kinds: &[ProblemKind]| {
            let found = kinds
                .iter()
                .map(|kind| ((*kind, String::new()), String::new()));
            let now = Tick::ZERO.plus_millis(1000 * second);
            conditions.counted_at = Tick::ZERO.plus_millis(5000 * (second / 5));
            conditions.report(found.collect(), &services, now);
            let problems = services.problems.list().into_iter();
            let present = problems.filter(|problem| problem.is_present);
            Vec::from_iter(present.map(|problem| problem.code))
        };
        let (ownerless, throttled) = (ProblemKind::Ownerless, ProblemKind::Throttled);
        assert_eq!(present(0, &[ownerless, throttled]), ["throttled"]);
        assert_eq!(present(4, &[]), ["throttled"]);
        assert_eq!(present(5, &[ownerless]), ["throttled"]);
        let is_pending = || services.pending.list().iter().any(|one| one.is_present);
        assert!(!is_pending());
        assert_eq!(present(34, &[ownerless]), ["throttled"]);
        assert!(is_pending());
        assert_eq!(present(35, &[ownerless]), ["ownerless", "throttled"]);
        assert!(!is_pending());
        assert_eq!(present(61, &[]), [""; 0]);
    }
}
