//! A failure detector that suspects a session whose connection is lost, or that is late.

use folkmoot_sdk::detector::prelude::*;
use folkmoot_sdk::policy::no_configuration;

#[derive(Default)]
pub struct Impatient;

impl FailureDetector for Impatient {
    fn describe() -> PolicyDescription {
        PolicyDescription::new("impatient", "1.0.0", "Suspects early.").needs("subjects.silent-ms")
    }

    fn configure(&mut self, bytes: &[u8]) -> Result<(), Rejection> {
        no_configuration(bytes)
    }

    fn assess(&self, assessment: &Assessment) -> Vec<Verdict> {
        let judge = |subject: &Subject| {
            let verdict = Verdict {
                hold_ms: assessment.observer.stall_ms,
                ..subject.verdict()
            };
            match subject.connection {
                Connection::Lost | Connection::Closed => verdict.suspect("no connection"),
                _ if subject.silent_ms as f64 > subject.arrivals.p99_ms => verdict.suspect("late"),
                Connection::Unknown | Connection::Open => verdict,
            }
        };
        assessment.subjects.iter().map(judge).collect()
    }
}

folkmoot_sdk::export_failure_detector!(Impatient);

#[cfg(test)]
mod tests {
    use folkmoot_sdk::detector::assess_tables;
    use folkmoot_sdk::table::{Table, TableError, table};

    use super::*;

    #[test]
    fn subjects_are_assessed_through_tables() {
        let subject = |key, silent_ms, connection| Subject {
            key,
            silent_ms,
            connection,
            ..Subject::default()
        };
        let assessment = Assessment {
            subjects: vec![
                subject(1, 0, Connection::Open),
                subject(2, 5, Connection::Open),
                subject(3, 0, Connection::Lost),
            ],
            ..Assessment::default()
        };
        let tables: Vec<Table> = assessment.to_tables();
        assert_eq!(Assessment::from_tables(&tables), Ok(assessment));
        let silent = table(&tables, "subjects")
            .unwrap()
            .column::<u64>("silent-ms");
        assert_eq!(silent, Ok(&[0, 5, 0][..]));
        let verdicts = Verdict::from_tables(&assess_tables(&Impatient, &tables).unwrap()).unwrap();
        let reasons: Vec<_> = verdicts.iter().map(|of| of.why.as_str()).collect();
        assert_eq!(reasons, ["", "late", "no connection"]);

        assert_eq!(Impatient::describe().name(), "impatient");
        let refused = Impatient.configure(b"1").unwrap_err();
        assert_eq!(refused.code, BAD_CONFIGURATION);
        let own = Table::new("own", 1).with("cells", vec![1_u32]);
        let mistyped = own.column::<f64>("cells");
        assert!(matches!(mistyped, Err(TableError::Mistyped { .. })));
    }
}
