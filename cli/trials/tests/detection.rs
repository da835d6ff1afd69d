//! Tests of the kernel's guarantees with any policy, and of the benefit of the standard policies.

use folkmoot_fixed_timeout::FixedTimeout;
use folkmoot_phi_accrual::PhiAccrual;
use folkmoot_sdk::detector::prelude::*;
use folkmoot_trials::detection::expiries;
use folkmoot_trials::detection::expiry::Expiries;
use folkmoot_trials::detection::report::Detectors;
use folkmoot_trials::detection::trace::Trace;
use folkmoot_trials::detection::worlds::{Set, worlds};

/// Objects to every expiry.
#[derive(Default)]
struct HoldAll;

impl FailureDetector for HoldAll {
    fn describe() -> PolicyDescription {
        PolicyDescription::new("hold-all", "0.1.0", "Holds all.")
    }

    fn assess(&self, assessment: &Assessment) -> Vec<Verdict> {
        let hold = |subject: &Subject| Verdict {
            hold_ms: u64::MAX,
            ..subject.verdict()
        };
        assessment.subjects.iter().map(hold).collect()
    }
}

fn trace(name: &str, seed: u64) -> Trace {
    let mut worlds = worlds(Set::Judged).into_iter();
    worlds
        .find(|world| world.name() == name)
        .unwrap()
        .trace(seed, 1)
}

#[test]
fn no_policy_expires_a_session_outside_the_bounds() {
    for name in ["observer-paused", "leader-change"] {
        let trace = trace(name, 5);
        let outcomes = [
            expiries(&trace, &FixedTimeout::default()),
            expiries(&trace, &PhiAccrual::default()),
            expiries(&trace, &HoldAll),
        ];
        for outcome in outcomes {
            assert!(outcome.crashes > 0, "{name}: {outcome:?}");
            let Expiries {
                before_floor,
                after_ceiling,
                by_sick_observer,
                ..
            } = outcome;
            assert_eq!(
                (before_floor, after_ceiling, by_sick_observer),
                (0, 0, 0),
                "{name}: {outcome:?}"
            );
        }
    }
}

#[test]
fn phi_accrual_is_faster_with_mixed_clients() {
    let ratio = Detectors::default()
        .run(&trace("mixed", 5))
        .detection_ratio(0.3);
    assert!(ratio.is_some_and(|ratio| ratio < 0.85), "{ratio:?}");
}

#[test]
fn no_policy_keeps_a_crashed_client_for_long_while_the_cluster_works() {
    let outcome = expiries(&trace("steady", 5), &HoldAll);
    assert!(outcome.crashes > 0, "{outcome:?}");
    assert!(outcome.p99_timeouts <= 1.2, "{outcome:?}");
}
