//! Describes queued, missing and outdated replicas, and drains that cannot finish.

use folkmoot_admin::inspect::drains::Drain;
use folkmoot_admin::inspect::outdated::Succession;
use folkmoot_admin::inspect::replicas::ReplicaReport;

use super::picture::spans;

pub(super) const QUEUE_LIMIT: &str = "a replica that waits to catch up keeps its data, and copies when \
                                      the limits allow (--max-moves-per-member, --max-moves)";

/// The orders of outdated copies that a text shows, and the warnings about them. JSON has all.
const SUCCESSIONS_MAX: usize = 5;

/// Describes the settings for data, after the policy in a title. It is empty if the map has none.
pub(super) fn settings(report: &ReplicaReport, has_own_minimum: bool) -> String {
    let data = match report.holds_data {
        Some(true) => ", holds data",
        Some(false) => ", holds no data",
        None => "",
    };
    match has_own_minimum || report.holds_data == Some(true) {
        true => format!("{data}, writes need {} ready", report.min_replicas),
        false => data.to_owned(),
    }
}

pub(super) fn notes(report: &ReplicaReport) -> Vec<String> {
    let (below, mut notes) = (&report.partitions_below_minimum, Vec::new());
    if !below.is_empty() {
        notes.push(format!(
            "partitions that take no writes, with fewer than {} ready replicas (--min-replicas): {} ({})",
            report.min_replicas,
            below.len(),
            spans(below)
        ));
    }
    notes.extend(report.queued_replicas.iter().map(|queue| {
        let (member, partitions) = (&queue.member, &queue.partitions);
        format!(
            "replicas on {member} that keep their data, and wait to catch up: {} ({})",
            partitions.len(),
            spans(partitions)
        )
    }));
    notes
}

/// Describes the first orders, beginning with those that have a warning.
pub(super) fn orders(successions: &[Succession]) -> Vec<String> {
    let mut sorted = Vec::from_iter(successions);
    sorted.sort_by_key(|it| it.warning.is_none());
    first_few(sorted.into_iter().map(order), "orders of outdated copies")
}

pub(super) fn warnings(successions: &[Succession]) -> Vec<String> {
    first_few(successions.iter().filter_map(warning), "such warnings")
}

fn first_few(mut lines: impl Iterator<Item = String>, what: &str) -> Vec<String> {
    let mut shown = Vec::from_iter(lines.by_ref().take(SUCCESSIONS_MAX));
    let more = lines.count();
    if more > 0 {
        shown.push(format!(
            "further {what}: {more} (`partition map --output json` has all)"
        ));
    }
    shown
}

fn order(succession: &Succession) -> String {
    let partitions = spans(&succession.partitions);
    format!(
        "outdated copies of partitions {partitions}, in the order of takeover: {}",
        succession.text()
    )
}

fn warning(succession: &Succession) -> Option<String> {
    let warning = succession.warning.as_ref()?;
    Some(format!(
        "in partitions {}, {warning}",
        spans(&succession.partitions)
    ))
}

pub(super) fn blocked(drain: &Drain) -> Option<String> {
    Some(format!(
        "the drain of {} waits, because no other member can take partitions {}: {}",
        drain.member,
        spans(&drain.blocked),
        drain.advice.as_ref()?
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_ends_with_the_number_of_the_rest() {
        let shown = |count: usize| first_few((0..count).map(|it| it.to_string()), "lines");
        assert_eq!(shown(5), ["0", "1", "2", "3", "4"]);
        let many = shown(1000);
        assert_eq!(many.len(), 6);
        assert!(many[5].starts_with("further lines: 995 "), "{many:?}");
    }
}
