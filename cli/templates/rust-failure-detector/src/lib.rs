//! Suspects sessions that have been silent for a share of their timeout.

use folkmoot_sdk::detector::prelude::*;
use schemars::JsonSchema;
use serde::Deserialize;

/// The policy. The struct is also its configuration.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Share {
    /// The percentage of its timeout after which a silent session is suspected.
    #[schemars(range(min = 1, max = 100))]
    percent: u64,
}

impl Default for Share {
    fn default() -> Self {
        Self { percent: 50 }
    }
}

impl FailureDetector for Share {
    fn describe() -> PolicyDescription {
        let summary = "Suspects sessions that have been silent for a share of their timeout.";
        let (name, version) = (env!("CARGO_PKG_NAME"), env!("CARGO_PKG_VERSION"));
        PolicyDescription::new(name, version, summary)
            .needs("subjects.silent-ms")
            .configured_by(schema::<Self>())
    }

    fn configure(&mut self, bytes: &[u8]) -> Result<(), Rejection> {
        *self = configuration(bytes)?;
        Ok(())
    }

    fn assess(&self, assessment: &Assessment) -> Vec<Verdict> {
        let is_late = |of: &&Subject| of.silent_ms * 100 >= of.timeout_ms * self.percent;
        let late = assessment.subjects.iter().filter(is_late);
        let reason = |of: &Subject| format!("silent for {} ms", of.silent_ms);
        late.map(|of| of.verdict().suspect(reason(of))).collect()
    }
}

folkmoot_sdk::export_failure_detector!(Share);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_is_suspected_after_half_of_its_timeout() {
        let silent_for = |silent_ms| Subject {
            silent_ms,
            timeout_ms: 10_000,
            ..Subject::default()
        };
        let assessment = Assessment {
            subjects: vec![silent_for(4_999), silent_for(5_000)],
            ..Assessment::default()
        };
        let verdicts = Share::default().assess(&assessment);
        assert_eq!(verdicts.len(), 1);
        assert!(verdicts[0].suspect);
    }
}
