//! A failure detector that trusts its own judgement less while the leader is unwell.
//!
//! A leader that was just elected or paused, or whose process is slow, misses the heartbeats of healthy
//! clients. This detector then waits longer before it suspects them. The idea is the local health multiplier
//! of Lifeguard (Dadgar, Phillips and Currey, "Lifeguard: Local Health Awareness for More Accurate Failure
//! Detection", 2018).
//!
//! Compare it with the standard detectors: `folkmoot detector simulate --policy local-health.wasm`.

use folkmoot_sdk::detector::Observer;
use folkmoot_sdk::detector::prelude::*;

/// The share of its timeout after which a healthy leader suspects a session, and what each sign adds.
const PERCENT: u64 = 50;
const PERCENT_PER_SIGN: u64 = 15;
/// The delay of the leader's process that counts as a sign.
const LAG_MS: u64 = 500;

/// Suspects a silent session the later, the more signs of trouble the leader shows.
#[derive(Default)]
pub struct LocalHealth;

/// Counts the signs that the leader itself may be the cause of a session's silence.
fn signs(leader: &Observer, timeout_ms: u64) -> u64 {
    let signs = [
        leader.since_elected_ms < timeout_ms,
        leader.since_stall_ms < timeout_ms,
        leader.lag_ms >= LAG_MS,
    ];
    signs.into_iter().map(u64::from).sum()
}

impl FailureDetector for LocalHealth {
    fn describe() -> PolicyDescription {
        let summary = "Suspects later while the leader itself is unwell.";
        PolicyDescription::new("local-health", "0.1.0", summary).needs("observer.lag-ms")
    }

    fn assess(&self, assessment: &Assessment) -> Vec<Verdict> {
        let judge = |subject: &Subject| {
            let signs = signs(&assessment.observer, subject.timeout_ms);
            let after_ms = subject.timeout_ms * (PERCENT + signs * PERCENT_PER_SIGN) / 100;
            let verdict = Verdict {
                suspicion: subject.silent_ms as f64 / subject.timeout_ms.max(1) as f64,
                look_ms: after_ms.saturating_sub(subject.silent_ms),
                ..subject.verdict()
            };
            match subject.silent_ms >= after_ms {
                true => verdict.suspect(format!("silent for {} ms", subject.silent_ms)),
                false => verdict,
            }
        };
        assessment.subjects.iter().map(judge).collect()
    }
}

folkmoot_sdk::export_failure_detector!(LocalHealth);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_sign_of_trouble_delays_the_suspicion() {
        let is_suspected = |silent_ms, since_stall_ms, lag_ms| {
            let subject = Subject {
                silent_ms,
                timeout_ms: 10_000,
                ..Subject::default()
            };
            let observer = Observer {
                since_elected_ms: 60_000,
                since_stall_ms,
                lag_ms,
                ..Observer::default()
            };
            let assessment = Assessment {
                subjects: vec![subject],
                observer,
                ..Assessment::default()
            };
            LocalHealth.assess(&assessment)[0].suspect
        };
        for (after_ms, since_stall_ms, lag_ms) in
            [(5_000, u64::MAX, 0), (6_500, 100, 0), (8_000, 100, 900)]
        {
            assert!(!is_suspected(after_ms - 1, since_stall_ms, lag_ms));
            assert!(is_suspected(after_ms, since_stall_ms, lag_ms));
        }
    }
}
