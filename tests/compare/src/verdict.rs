//! Decides whether a difference exceeds the noise.

use crate::report::Values;

/// The fewest samples whose range indicates the noise.
const SAMPLES_MIN: usize = 3;
/// The largest ratio of two medians that counts as equal.
const EQUAL_MAX: f64 = 1.1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Rate,
    Time,
    Cost,
}

impl Kind {
    /// Returns the kind of a figure, by the unit in its name.
    pub(crate) fn from_name(figure: &str) -> Self {
        if figure.contains("per second") {
            Self::Rate
        } else if ["CPU", "KiB", "MiB", "per operation"]
            .iter()
            .any(|unit| figure.contains(unit))
        {
            Self::Cost
        } else {
            Self::Time
        }
    }

    /// Returns whether `one` has the better median. It has not if either has no samples.
    pub(crate) fn prefers(self, one: Values, other: Values) -> bool {
        match self {
            Self::Rate => one.median > other.median,
            Self::Time | Self::Cost => one.median < other.median,
        }
    }

    /// Returns the better configuration. A failure of either counts, because it can hide the better one.
    pub(crate) fn better(self, one: Values, other: Values) -> Values {
        let best = if one.count == 0 || self.prefers(other, one) {
            other
        } else {
            one
        };
        Values {
            has_failures: one.has_failures || other.has_failures,
            ..best
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Verdict {
    Unknown,
    Equal,
    Better(Kind, f64),
    Worse(Kind, f64),
}

impl Verdict {
    pub(crate) fn between(kind: Kind, own: Values, other: Values) -> Self {
        let ratio = own.median.max(other.median) / own.median.min(other.median);
        if own.count.min(other.count) < SAMPLES_MIN || own.has_failures || other.has_failures {
            Self::Unknown
        } else if (own.lowest <= other.highest && other.lowest <= own.highest) || ratio <= EQUAL_MAX
        {
            Self::Equal
        } else if kind.prefers(own, other) {
            Self::Better(kind, ratio)
        } else {
            Self::Worse(kind, ratio)
        }
    }

    /// Judges samples that are ratios already: with a feature or a disturbance, to without.
    pub(crate) fn for_ratios(kind: Kind, ratios: Values) -> Self {
        Self::between(kind, ratios, Values::of(vec![1.0; SAMPLES_MIN]))
    }
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (ratio, word) = match *self {
            Self::Unknown => return f.write_str("–"),
            Self::Equal => return f.write_str("equal"),
            Self::Better(Kind::Cost, ratio) => (ratio, "less"),
            Self::Worse(Kind::Cost, ratio) => (ratio, "more"),
            Self::Better(_, ratio) => (ratio, "faster"),
            Self::Worse(_, ratio) => (ratio, "slower"),
        };
        if ratio.is_finite() {
            write!(f, "{ratio:.1} × ")?;
        }
        f.write_str(word)
    }
}

#[cfg(test)]
mod tests {
    use super::Kind::{Cost, Rate, Time};
    use super::*;
    use crate::report::{CPU, P99, RATE};

    fn around(median: f64, spread: f64) -> Values {
        Values::of(vec![median - spread, median, median + spread])
    }

    fn text(kind: Kind, own: Values, other: Values) -> String {
        Verdict::between(kind, own, other).to_string()
    }

    #[test]
    fn the_unit_decides_the_direction() {
        let (high, low) = (around(23.0, 1.0), around(10.0, 1.0));
        let kinds = [RATE, P99, CPU].map(Kind::from_name);
        assert_eq!(
            kinds.map(|kind| text(kind, high, low)),
            ["2.3 × faster", "2.3 × slower", "2.3 × more"]
        );
        assert_eq!(
            kinds.map(|kind| text(kind, low, high)),
            ["2.3 × slower", "2.3 × faster", "2.3 × less"]
        );
        assert_eq!(text(Cost, low, around(0.0, 0.0)), "more");
    }

    #[test]
    fn noise_is_equal() {
        assert_eq!(text(Rate, around(20.0, 6.0), around(10.0, 5.0)), "equal");
        assert_eq!(text(Rate, around(109.0, 1.0), around(100.0, 1.0)), "equal");
        let ratios = [around(0.8, 0.3), around(1.05, 0.01), around(1.4, 0.2)];
        assert_eq!(
            ratios.map(|one| Verdict::for_ratios(Time, one).to_string()),
            ["equal", "equal", "1.4 × slower"]
        );
    }

    #[test]
    fn few_samples_and_failures_have_no_verdict() {
        let good = around(10.0, 1.0);
        let failed = Values {
            has_failures: true,
            ..around(2.0, 1.0)
        };
        for bad in [
            Values::of(vec![1.0, 2.0]),
            failed,
            Rate.better(good, failed),
        ] {
            assert_eq!([text(Rate, good, bad), text(Rate, bad, good)], ["–", "–"]);
        }
    }

    #[test]
    fn the_better_configuration_counts() {
        let (high, low, none) = (around(20.0, 0.0), around(10.0, 0.0), Values::of(Vec::new()));
        let chosen = [
            Rate.better(low, high),
            Time.better(high, low),
            Rate.better(low, none),
            Cost.better(none, high),
        ];
        assert_eq!(chosen.map(|one| one.to_string()), ["20", "10", "10", "20"]);
    }
}
