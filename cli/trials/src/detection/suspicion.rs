//! The quality of suspicion, measured after Chen, Toueg and Aguilera, "On the quality of service of
//! failure detectors" (2002).
//!
//! The suspicion of a detector is a number, and each threshold turns it into a different detector.
//! One run therefore gives a whole curve of detection time against mistakes.

use folkmoot_core::detection::CEILING_TIMEOUTS;
use folkmoot_sdk::detector::Verdict;

use crate::detection::trace::Trace;

/// The number of thresholds on a curve.
const THRESHOLDS: usize = 160;

/// The quality with one threshold.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize)]
pub struct Point {
    pub threshold: f64,
    /// The mean time from a crash to the suspicion, in milliseconds. If a new leader has to detect
    /// the crash again, that is not counted, since the session ends.
    pub detection_ms: f64,
    /// The 99th percentile of the same time.
    pub detection_p99_ms: f64,
    /// The number of suspicions of live clients, per hour of a session.
    pub mistakes_an_hour: f64,
    /// The mean duration of such a suspicion, in milliseconds.
    pub mistake_ms: f64,
}

impl Point {
    /// Returns the fraction of its lifetime for which a client is not suspected.
    #[must_use]
    pub fn accuracy(&self) -> f64 {
        1.0 - self.mistakes_an_hour * self.mistake_ms / 3_600_000.0
    }
}

/// The quality of a policy's suspicion on a trace.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub struct Curve {
    /// In ascending order of thresholds. Thresholds that miss more than 1 % of the crashes are left
    /// out. A crash is missed if it is not detected within three timeouts; it then counts as
    /// detected after that time.
    #[serde(rename = "curve")]
    pub points: Vec<Point>,
    /// The quality of the policy's own decisions (`suspect`), which do not depend on a threshold.
    pub configured: Point,
}

impl Curve {
    /// Returns the shortest mean detection time with at most this rate of mistakes. Between two
    /// points, it interpolates by the logarithm of the rate.
    #[must_use]
    pub fn detection_ms(&self, mistakes_an_hour: f64) -> Option<f64> {
        let few = |point: &Point| point.mistakes_an_hour <= mistakes_an_hour;
        let at = self.points.iter().position(few)?;
        let after = self.points.get(at)?;
        let Some(before) = at.checked_sub(1).and_then(|at| self.points.get(at)) else {
            return Some(after.detection_ms);
        };
        if after.mistakes_an_hour <= 0.0 {
            return Some(after.detection_ms);
        }
        let part = (before.mistakes_an_hour / mistakes_an_hour).ln()
            / (before.mistakes_an_hour / after.mistakes_an_hour).ln();
        Some(before.detection_ms + part * (after.detection_ms - before.detection_ms))
    }
}

/// The counts for one threshold over all sessions.
#[derive(Clone, Debug, Default)]
struct Tally {
    mistakes: u64,
    mistaken_ms: u64,
    detections_ms: Vec<u64>,
    missed: u64,
}

/// Measures the quality of suspicion.
#[derive(Debug)]
pub(crate) struct SuspicionWatcher<'a> {
    trace: &'a Trace,
    thresholds: Vec<f64>,
    tallies: Vec<Tally>,
    configured: Tally,
    sessions: Vec<Suspected>,
}

/// The suspicion of one session. The exceeded thresholds are always the lowest ones.
#[derive(Clone, Debug, Default)]
struct Suspected {
    /// For each exceeded threshold, the time since which the session has been suspected.
    since: Vec<u64>,
    /// For each threshold, the beginning of the first suspicion that lasted beyond the client's
    /// crash.
    detected: Vec<u64>,
    configured_since: Option<u64>,
    configured_detected: Option<u64>,
}

impl<'a> SuspicionWatcher<'a> {
    /// Creates a watcher for thresholds in this range, evenly spaced by their logarithm.
    pub(crate) fn new(trace: &'a Trace, (lowest, highest): (f64, f64)) -> Self {
        let step = (highest / lowest).ln() / (THRESHOLDS - 1) as f64;
        let threshold = |index| lowest * (step * index as f64).exp();
        Self {
            trace,
            thresholds: (0..THRESHOLDS).map(threshold).collect(),
            tallies: vec![Tally::default(); THRESHOLDS],
            configured: Tally::default(),
            sessions: vec![Suspected::default(); trace.sessions.len()],
        }
    }

    pub(crate) fn curve(mut self) -> Curve {
        let crashes = self.end();
        let hours = self.trace.session_hours();
        let configured = self.configured.point(0.0, hours);
        let tallies = self.thresholds.iter().zip(self.tallies);
        let complete = tallies.filter(|(_, tally)| tally.missed * 100 <= crashes);
        Curve {
            points: complete
                .map(|(threshold, tally)| tally.point(*threshold, hours))
                .collect(),
            configured,
        }
    }

    /// Records the detection time of each crash that is not too close to the end of the trace, and
    /// returns the number of these crashes.
    fn end(&mut self) -> u64 {
        let mut crashes = 0;
        for (index, session) in self.trace.sessions.iter().enumerate() {
            let Some(died_ms) = session.died_ms else {
                continue;
            };
            let late_ms = CEILING_TIMEOUTS * session.timeout_ms;
            if died_ms + late_ms >= self.trace.length_ms {
                continue;
            }
            crashes += 1;
            let Some(seen) = self.sessions.get(index) else {
                continue;
            };
            let detected = |since_ms: u64| since_ms.saturating_sub(died_ms);
            for (threshold, tally) in self.tallies.iter_mut().enumerate() {
                let since = seen.detected.get(threshold).copied();
                tally.detects(since.map(detected), late_ms);
            }
            let since = seen.configured_detected.map(detected);
            self.configured.detects(since, late_ms);
        }
        crashes
    }

    pub(crate) fn judged(&mut self, session: usize, at_ms: u64, verdict: &Verdict) {
        let client = self.trace.sessions.get(session);
        let lives = client.is_some_and(|client| client.lives(at_ms));
        let is_exceeded = |threshold: &f64| *threshold <= verdict.suspicion;
        let level = self.thresholds.partition_point(is_exceeded);
        let Some(seen) = self.sessions.get_mut(session) else {
            return;
        };
        while seen.since.len() > level
            && let Some(since_ms) = seen.since.pop()
            && let Some(tally) = self.tallies.get_mut(seen.since.len())
        {
            tally.ends(lives, at_ms - since_ms);
        }
        seen.since.resize(level, at_ms);
        match (seen.configured_since, verdict.suspect) {
            (Some(since_ms), false) => {
                self.configured.ends(lives, at_ms - since_ms);
                seen.configured_since = None;
            }
            (None, true) => seen.configured_since = Some(at_ms),
            _ => {}
        }
        if !lives {
            let detected = seen.detected.len();
            seen.detected.extend(seen.since.iter().skip(detected));
            seen.configured_detected = seen.configured_detected.or(seen.configured_since);
        }
    }
}

impl Tally {
    fn ends(&mut self, lives: bool, after_ms: u64) {
        if lives {
            self.mistakes += 1;
            self.mistaken_ms += after_ms;
        }
    }

    fn detects(&mut self, after_ms: Option<u64>, late_ms: u64) {
        self.missed += u64::from(after_ms.is_none());
        self.detections_ms
            .push(after_ms.unwrap_or(late_ms).min(late_ms));
    }

    fn point(mut self, threshold: f64, hours: f64) -> Point {
        let detections = self.detections_ms.len().max(1) as f64;
        Point {
            threshold,
            detection_ms: self.detections_ms.iter().sum::<u64>() as f64 / detections,
            detection_p99_ms: percentile(&mut self.detections_ms, 99) as f64,
            mistakes_an_hour: self.mistakes as f64 / hours.max(f64::MIN_POSITIVE),
            mistake_ms: self.mistaken_ms as f64 / self.mistakes.max(1) as f64,
        }
    }
}

/// Returns the given percentile.
pub(crate) fn percentile(values: &mut [u64], percent: usize) -> u64 {
    values.sort_unstable();
    let at = (values.len() * percent).div_ceil(100).max(1) - 1;
    values.get(at).copied().unwrap_or(0)
}
