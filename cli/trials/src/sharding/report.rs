//! The results as a table and as a diagram.

use crate::rebalancing::plot::{LEFT, RIGHT, keys, lines};
use crate::svg::Svg;

/// The headings of the table.
pub const HEADINGS: [&str; 12] = [
    "trace",
    "policy",
    "busiest",
    "steady",
    "bound",
    "keys moved",
    "load moved",
    "late changes",
    "ranges",
    "hot keys",
    "moves",
    "fullest",
];

/// The results of a policy on a trace.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub struct Measures {
    pub trace: &'static str,
    pub policy: String,
    /// The load of the busiest member relative to the mean, on average over the whole trace.
    pub busiest: f64,
    /// The same at the worst moment of the steady phase.
    pub steady: f64,
    /// The lowest value of `steady` that the hottest key allows.
    pub bound: f64,
    /// The part of all hashes that got another owner, summed over all moves, also those for merges.
    pub keys_moved: f64,
    /// The same for the part of the load.
    pub load_moved: f64,
    /// The moves, splits and merges in the steady phase.
    pub late_changes: usize,
    /// The number of ranges at the end.
    pub ranges: usize,
    /// The keys that the last plan reports, and that have a range of their own.
    pub hot_keys: usize,
    /// The changes of owners, and the new followers.
    pub moves: usize,
    /// The hashes in the replicas of the fullest member relative to the mean, at the worst moment of the steady phase.
    pub fullest: f64,
    /// The first rejection of the policy, or the reason for which the kernel has stopped it.
    pub first_refusal: Option<String>,
    /// Times in seconds, with the load of the busiest member and `keys_moved` so far.
    #[serde(skip)]
    pub history: Vec<(u64, [f64; 2])>,
}

impl Measures {
    /// Returns the cells in the order of [`HEADINGS`].
    #[must_use]
    pub fn cells(&self) -> Vec<String> {
        let mut cells = vec![self.trace.to_owned(), self.policy.clone()];
        cells.extend([self.busiest, self.steady, self.bound].map(|it| format!("{it:.2}")));
        cells.extend([self.keys_moved, self.load_moved].map(|it| format!("{:.1} %", 100.0 * it)));
        cells.extend([self.late_changes, self.ranges, self.hot_keys].map(|it| it.to_string()));
        cells.extend([self.moves.to_string(), format!("{:.2}", self.fullest)]);
        cells
    }
}

/// Draws the results on one trace: the busiest member and the moved keys over time.
#[must_use]
pub fn draw(rows: &[Measures]) -> String {
    let mut svg = Svg::new((1000.0, 420.0));
    let series = |value: fn([f64; 2]) -> f64| {
        let line = |row: &Measures| {
            row.history
                .iter()
                .map(|(at_s, it)| (*at_s as f64 / 60.0, value(*it)))
                .collect()
        };
        rows.iter().map(line).collect()
    };
    lines(&mut svg, LEFT, 0.0, series(|[busiest, _]| busiest));
    LEFT.frame(
        &mut svg,
        rows.first().map_or("", |row| row.trace),
        "minutes",
        "busiest member, 1 = mean",
    );
    lines(&mut svg, RIGHT, 0.0, series(|[_, moved]| 100.0 * moved));
    RIGHT.frame(&mut svg, "keys moved so far", "minutes", "%");
    keys(&mut svg, rows.iter().map(|row| row.policy.as_str()));
    svg.finish()
}
