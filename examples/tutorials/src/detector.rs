//! The failure detector of `docs/extend/first-detector.md`.

use folkmoot_sdk::detector::prelude::*;

/// Suspects a session that has been silent for half of its timeout.
#[derive(Default)]
pub struct HalfTimeout;

impl FailureDetector for HalfTimeout {
    fn describe() -> PolicyDescription {
        let summary = "Suspects a session after half of its timeout.";
        PolicyDescription::new("half-timeout", "0.1.0", summary)
    }

    fn assess(&self, assessment: &Assessment) -> Vec<Verdict> {
        let subjects = assessment.subjects.iter();
        let verdicts = subjects.map(|subject| {
            let limit_ms = subject.timeout_ms / 2;
            let verdict = Verdict {
                look_ms: limit_ms.saturating_sub(subject.silent_ms),
                ..subject.verdict()
            };
            if subject.silent_ms < limit_ms {
                return verdict;
            }
            verdict.suspect(format!("silent for {} ms", subject.silent_ms))
        });
        verdicts.collect()
    }
}
folkmoot_sdk::export_failure_detector!(HalfTimeout);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_of_the_timeout_is_the_limit() {
        let silent_for = |silent_ms| Assessment {
            subjects: vec![Subject {
                silent_ms,
                timeout_ms: 10_000,
                ..Subject::default()
            }],
            ..Assessment::default()
        };
        let before = HalfTimeout.assess(&silent_for(4_999)).remove(0);
        assert_eq!((before.suspect, before.look_ms), (false, 1));
        let after = HalfTimeout.assess(&silent_for(5_000)).remove(0);
        assert!(after.suspect);
    }
}
