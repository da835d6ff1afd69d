//! The results as a table.

/// The headings of the table.
pub const HEADINGS: [&str; 9] = [
    "trace",
    "policy",
    "moves",
    "to bound",
    "taken back",
    "worst imbalance",
    "at the end",
    "zone violations",
    "unowned s",
];

/// The results of a policy on a trace.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub struct Measures {
    pub trace: &'static str,
    pub policy: String,
    /// Plans that the policy was asked for.
    pub plans: u64,
    /// Plans that the policy did not return, or that the kernel would refuse.
    #[serde(rename = "refused_plans")]
    pub refused: u64,
    /// The time in seconds and the reason of the first of these.
    #[serde(skip)]
    pub refusal: Option<(u64, String)>,
    /// Replicas that were moved to another member.
    pub moves: u64,
    /// The total that all plans wanted to move, in replicas, weight or load.
    #[serde(skip)]
    pub planned: f64,
    /// The lower bound for `planned`.
    #[serde(skip)]
    pub bound: f64,
    /// Moves to a member that had the same partition before.
    pub taken_back: u64,
    /// The highest load of a member relative to its share, after the worst plan.
    #[serde(rename = "worst_imbalance")]
    pub imbalance: f64,
    /// The same after the last plan.
    pub imbalance_at_end: f64,
    /// Partitions with too many replicas in a zone, after the worst plan.
    pub zone_violations: u64,
    /// The time without an owner in seconds, summed over all partitions.
    #[serde(rename = "unowned_seconds")]
    pub unowned_s: u64,
    /// Times in seconds, with the number of moves up to each of them.
    #[serde(skip)]
    pub samples: Vec<(u64, u64)>,
    /// The final loads of the live members relative to their mean, in descending order.
    #[serde(skip)]
    pub loads: Vec<f64>,
}

impl Measures {
    /// Records the number of moves at this time. Of a period without moves, only the ends are kept.
    pub(super) fn sample(&mut self, at_s: u64) {
        if matches!(self.samples[..], [.., (_, one), (_, other)] if one == other && one == self.moves)
        {
            self.samples.pop();
        }
        self.samples.push((at_s, self.moves));
    }

    /// Returns the planned moves relative to their lower bound, or `None` if the bound is 0.
    #[must_use]
    pub fn to_bound(&self) -> Option<f64> {
        (self.bound > 0.0).then(|| self.planned / self.bound)
    }

    /// Returns the cells in the order of [`HEADINGS`].
    #[must_use]
    pub fn cells(&self) -> Vec<String> {
        let ratio = |ratio: f64| format!("{ratio:.2}");
        let to_bound = match self.to_bound() {
            Some(part) => ratio(part),
            None if self.planned > 0.0 => "bound 0".to_owned(),
            None => "–".to_owned(),
        };
        vec![
            self.trace.to_owned(),
            self.policy.clone(),
            self.moves.to_string(),
            to_bound,
            self.taken_back.to_string(),
            ratio(self.imbalance),
            ratio(self.imbalance_at_end),
            self.zone_violations.to_string(),
            self.unowned_s.to_string(),
        ]
    }
}
