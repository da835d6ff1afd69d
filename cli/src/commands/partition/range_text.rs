//! The lines about ranges in `folkmoot partition map` and `folkmoot partition explain`.

use folkmoot_admin::inspect::ranges::{PlacedKey, Ranges, Span, merging_text, origin_text};
use folkmoot_client::RangeLimits;

/// The maximum number of rows in the table of ranges.
pub(super) const ROWS: usize = 64;

/// Lists the ranges below a map, if a policy can change them or they have changed.
pub(super) fn below_map(ranges: &Ranges, has_policy: bool) -> Vec<String> {
    let mut lines = Vec::from_iter(ranges.range_limits.map(|it| limits(it, has_policy)));
    let spans = &ranges.ranges;
    if ranges.range_limits.is_some() || spans.iter().any(|span| span.origin.is_some()) {
        let headings = [
            "FIRST HASH",
            "WIDTH",
            "PARTITION",
            "LOAD",
            "OWNER",
            "ORIGIN",
        ];
        let mut rows = vec![headings.map(str::to_owned)];
        rows.extend(spans.iter().map(row));
        let longest = rows
            .iter()
            .map(|[.., owner, _]| owner.len())
            .max()
            .unwrap_or(0);
        lines.extend(rows.iter().map(|[first, width, id, load, owner, origin]| {
            format!("{first:16}  {width:>8}  {id:>11}  {load:>8}  {owner:longest$}  {origin}")
        }));
    }
    lines.extend(ranges.merging.iter().map(merging_text));
    for key in &ranges.hot_keys {
        lines.push(format!(
            "hot key in partition {}: {}",
            key.partition,
            hot(key)
        ));
    }
    lines
        .iter()
        .map(|line| format!("  {}", line.trim_end()))
        .collect()
}

fn row(span: &Span) -> [String; 6] {
    let first = span.first.to_string();
    let width = match 100.0 * span.share {
        _ if span.first == span.last => "1 hash".to_owned(),
        percent if percent < 0.01 => "< 0.01 %".to_owned(),
        percent => format!("{percent:.2} %"),
    };
    let load = |sign: &str| {
        span.load
            .map_or_else(|| "-".to_owned(), |load| format!("{sign}{load}"))
    };
    if span.count > 1 {
        let count = format!("{} ranges", span.count);
        return [
            first,
            width,
            count,
            load("≤ "),
            String::new(),
            String::new(),
        ];
    }
    let owner = span.owner.as_deref().unwrap_or("none").to_owned();
    let origin = span.origin.as_ref().map(origin_text).unwrap_or_default();
    [
        first,
        width,
        span.partition.to_string(),
        load(""),
        owner,
        origin,
    ]
}

/// Describes the only range of `ranges`.
pub(super) fn explanation(ranges: &Ranges, has_policy: bool) -> Vec<String> {
    let mut facts = Vec::new();
    for span in &ranges.ranges {
        facts.extend(span.load.map(|load| ("load", load.to_string())));
        facts.extend(span.origin.iter().map(|it| ("origin", origin_text(it))));
    }
    facts.extend(
        ranges
            .merging
            .iter()
            .map(|it| ("merging", merging_text(it))),
    );
    facts.extend(ranges.hot_keys.iter().map(|it| ("hot key", hot(it))));
    facts.extend(
        ranges
            .range_limits
            .map(|it| ("limits", limits(it, has_policy))),
    );
    facts
        .iter()
        .map(|(heading, text)| format!("{heading:10}{text}"))
        .collect()
}

fn limits(RangeLimits { min, max }: RangeLimits, has_policy: bool) -> String {
    if !has_policy {
        return format!("the limits of {min} to {max} partitions have no effect without a policy");
    }
    format!("the policy can split and merge, between {min} and {max} partitions")
}

fn hot(key: &PlacedKey) -> String {
    format!("hash {}, load {} ({})", key.hash, key.load, key.reason)
}
