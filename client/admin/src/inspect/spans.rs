//! Partitions as spans of ids, in the form that commands take.

use folkmoot_client::PartitionId;

/// The spans that a suggested command names.
const SUGGESTED_MAX: usize = 32;

/// Returns texts such as `3` and `5-8`. The partitions must be in ascending order.
#[must_use]
pub fn all_spans(partitions: &[PartitionId]) -> Vec<String> {
    let mut spans: Vec<(u32, u32)> = Vec::new();
    for id in partitions.iter().map(|partition| partition.0) {
        match spans.last_mut() {
            Some((_, last)) if *last + 1 == id => *last = id,
            _ => spans.push((id, id)),
        }
    }
    let span = |(first, last): &(u32, u32)| match first == last {
        true => first.to_string(),
        false => format!("{first}-{last}"),
    };
    spans.iter().map(span).collect()
}

/// Suggests `accept-loss` for these partitions. Without their ids, it would affect others that wait.
pub(super) fn accept_loss_command(
    group: &str,
    partitions: &[PartitionId],
    options: &str,
) -> String {
    let mut spans = all_spans(partitions);
    let rest = match spans.len() > SUGGESTED_MAX {
        true => " (for the first of these partitions)",
        false => "",
    };
    spans.truncate(SUGGESTED_MAX);
    let spans = spans.join(" ");
    format!("`folkmoot partition accept-loss {group} {spans}{options}`{rest}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suggested_command_names_partitions_and_stays_short() {
        let few = accept_loss_command("g", &[1, 2, 3, 7].map(PartitionId), " --use b");
        assert_eq!(few, "`folkmoot partition accept-loss g 1-3 7 --use b`");
        let scattered = Vec::from_iter((0..1000).map(|id| PartitionId(2 * id)));
        let many = accept_loss_command("g", &scattered, "");
        assert!(
            many.ends_with(" 62` (for the first of these partitions)"),
            "{many}"
        );
    }
}
