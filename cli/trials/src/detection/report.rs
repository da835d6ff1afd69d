//! A comparison of the standard detectors on all traces.

use folkmoot_fixed_timeout::FixedTimeout;
use folkmoot_phi_accrual::PhiAccrual;
use folkmoot_sdk::detector::FailureDetector;
use folkmoot_sdk::rejection::Rejection;

use crate::detection::trace::Trace;
use crate::detection::{Quality, both, judge};

/// The range of thresholds: in timeouts for `fixed-timeout`, and in φ for `phi-accrual`.
const FIXED_RANGE: (f64, f64) = (0.15, 2.5);
const PHI_RANGE: (f64, f64) = (0.5, 300.0);
/// The rates of mistakes, per hour of a session, at which the detectors are compared.
pub const MISTAKES_AN_HOUR: [f64; 4] = [3.0, 1.0, 0.3, 0.1];

/// The detectors to compare.
#[derive(Clone, Debug, Default)]
pub struct Detectors {
    /// The baseline.
    pub fixed: FixedTimeout,
    /// The adaptive detector.
    pub phi: PhiAccrual,
}

/// The results on one trace.
#[derive(Clone, Debug, serde::Serialize)]
pub struct Outcome {
    pub trace: String,
    /// The total lifetime of all sessions in hours.
    pub session_hours: f64,
    /// The longest timeout of a session.
    pub timeout_ms: f64,
    pub fixed: Quality,
    pub phi: Quality,
    /// The result of the author's own detector.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub own: Option<Quality>,
}

impl Outcome {
    /// Returns the ratio of the mean detection times, `phi-accrual` to `fixed-timeout`, at an equal
    /// rate of mistakes. `None` if one of them exceeds this rate at every threshold that is on its
    /// curve, or has detected no crash.
    #[must_use]
    pub fn detection_ratio(&self, mistakes_an_hour: f64) -> Option<f64> {
        let fixed_ms = self.fixed.suspicion.detection_ms(mistakes_an_hour)?;
        let phi_ms = self.phi.suspicion.detection_ms(mistakes_an_hour)?;
        (fixed_ms > 0.0 && phi_ms > 0.0).then(|| phi_ms / fixed_ms)
    }
}

impl Detectors {
    /// Creates both detectors with their configurations as JSON; an empty one selects the defaults.
    ///
    /// # Errors
    ///
    /// The rejection of a configuration.
    pub fn configured(fixed: &[u8], phi: &[u8]) -> Result<Self, Rejection> {
        let mut detectors = Self::default();
        detectors.fixed.configure(fixed)?;
        detectors.phi.configure(phi)?;
        Ok(detectors)
    }

    #[must_use]
    pub fn run(&self, trace: &Trace) -> Outcome {
        let timeouts = trace.sessions.iter().map(|session| session.timeout_ms);
        let (fixed, phi) = both(
            || judge(trace, &self.fixed, FIXED_RANGE),
            || judge(trace, &self.phi, PHI_RANGE),
        );
        Outcome {
            trace: trace.name.clone(),
            session_hours: trace.session_hours(),
            timeout_ms: timeouts.max().unwrap_or(1) as f64,
            fixed,
            phi,
            own: None,
        }
    }
}

/// Formats the results as Markdown tables: suspicion at equal rates of mistakes, suspicion as
/// configured, and expiry.
#[must_use]
pub fn markdown(outcomes: &[Outcome]) -> String {
    [
        equal_mistakes(outcomes),
        as_configured(outcomes),
        expiries(outcomes),
    ]
    .into_iter()
    .chain(own_expiries(outcomes))
    .collect::<Vec<_>>()
    .join("\n")
}

fn own_expiries(outcomes: &[Outcome]) -> Option<String> {
    let mut text = heading(&[
        "trace",
        "mistaken expiries, yours",
        "crash to expiry, timeouts, p50 and p99, yours",
    ]);
    outcomes.first()?;
    for outcome in outcomes {
        let own = &outcome.own.as_ref()?.expiry;
        let times = [own.p50_timeouts, own.p99_timeouts].map(|time| measured(time, 2));
        text += &row(&[
            outcome.trace.clone(),
            own.mistaken.to_string(),
            times.join(" "),
        ]);
    }
    Some(text)
}

fn equal_mistakes(outcomes: &[Outcome]) -> String {
    let mut text = heading(&[
        "trace",
        "detection, phi : fixed, at 3 mistakes per hour",
        "at 1",
        "at 0.3",
        "at 0.1",
        "fixed at 0.3, s",
        "phi at 0.3, s",
    ]);
    for outcome in outcomes {
        let ratios = MISTAKES_AN_HOUR.map(|mistakes| number(outcome.detection_ratio(mistakes)));
        let seconds = |quality: &Quality| {
            measured(
                quality.suspicion.detection_ms(0.3).unwrap_or(0.0) / 1000.0,
                2,
            )
        };
        let [three, one, third, tenth] = ratios;
        let (fixed, phi) = (seconds(&outcome.fixed), seconds(&outcome.phi));
        text += &row(&[outcome.trace.clone(), three, one, third, tenth, fixed, phi]);
    }
    text
}

fn as_configured(outcomes: &[Outcome]) -> String {
    let mut text = heading(&[
        "trace",
        "detector",
        "mistakes per hour",
        "a mistake, s",
        "accuracy",
        "detection, s",
        "p99, s",
    ]);
    for outcome in outcomes {
        let own = outcome.own.iter().map(|own| ("yours", own));
        for (name, quality) in [("fixed", &outcome.fixed), ("phi", &outcome.phi)]
            .into_iter()
            .chain(own)
        {
            let point = &quality.suspicion.configured;
            text += &row(&[
                outcome.trace.clone(),
                name.to_owned(),
                format!("{:.3}", point.mistakes_an_hour),
                format!("{:.1}", point.mistake_ms / 1000.0),
                format!("{:.6}", point.accuracy()),
                measured(point.detection_ms / 1000.0, 1),
                measured(point.detection_p99_ms / 1000.0, 1),
            ]);
        }
    }
    text
}

fn expiries(outcomes: &[Outcome]) -> String {
    let mut text = heading(&[
        "trace",
        "session-hours",
        "crashes",
        "mistaken expiries, fixed",
        "phi",
        "crash to expiry, timeouts, p50 and p99, fixed",
        "phi",
        "before floor",
        "after ceiling",
        "due to the observer",
    ]);
    for outcome in outcomes {
        let (fixed, phi) = (&outcome.fixed.expiry, &outcome.phi.expiry);
        text += &row(&[
            outcome.trace.clone(),
            format!("{:.0}", outcome.session_hours),
            phi.crashes.to_string(),
            fixed.mistaken.to_string(),
            phi.mistaken.to_string(),
            [fixed.p50_timeouts, fixed.p99_timeouts]
                .map(|time| measured(time, 2))
                .join(" "),
            [phi.p50_timeouts, phi.p99_timeouts]
                .map(|time| measured(time, 2))
                .join(" "),
            (fixed.before_floor + phi.before_floor).to_string(),
            (fixed.after_ceiling + phi.after_ceiling).to_string(),
            (fixed.by_sick_observer + phi.by_sick_observer).to_string(),
        ]);
    }
    text
}

fn heading(cells: &[&str]) -> String {
    let rule = "|---".repeat(cells.len());
    format!("| {} |\n{rule}|\n", cells.join(" | "))
}

fn row(cells: &[String]) -> String {
    let escaped = |cell: &String| folkmoot_io::escape::line(cell).replace('|', "\\|");
    let cells: Vec<_> = cells.iter().map(escaped).collect();
    format!("| {} |\n", cells.join(" | "))
}

fn number(value: Option<f64>) -> String {
    value.map_or_else(|| "–".to_owned(), |value| format!("{value:.2}"))
}

/// Formats a time of detection, which is 0 if no crash was detected.
fn measured(time: f64, digits: usize) -> String {
    match time > 0.0 {
        true => format!("{time:.digits$}"),
        false => number(None),
    }
}
