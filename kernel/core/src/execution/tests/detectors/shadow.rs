//! A candidate that runs beside a failure detector.

use serde_json::{Value, json};

use super::super::shadow::{report, shadow};
use super::*;

const CANDIDATE: &str = "failure-detector-2";

/// Compares a candidate with the detector of a group, while a member is silent. Returns the report,
/// and the number of questions that others than the candidate got.
fn compare(
    watched: &mut Watched,
    active: fn(&PolicyCall) -> PolicyAnswer,
    candidate: fn(&PolicyCall) -> PolicyAnswer,
) -> (Value, usize) {
    watched.cluster.install(&mut watched.admin, CANDIDATE);
    watched.join("g", "a", 4_000);
    let others = std::cell::Cell::new(0);
    let answer = |call: &PolicyCall| {
        if call.digest == Digest::sha256(CANDIDATE.as_bytes()) {
            return candidate(call);
        }
        others.set(others.get() + 1);
        active(call)
    };
    watched.pass(1_000, answer);
    watched
        .cluster
        .call_waiting(&mut watched.admin, shadow("g", CANDIDATE));
    watched.pass(1_100, answer);
    assert!(!watched.record("g", "a").suspect, "it has no effect");
    let report = report(&mut watched.cluster, &watched.admin);
    (report, others.get())
}

fn check(report: &Value) {
    assert_eq!(report["kind"], "failure-detector");
    assert!(report["compared"].as_u64() > Some(1), "{report}");
    assert_eq!(report["different"], report["compared"]);
    // The same difference is described once.
    let differences = report["differences"].as_array().expect("a list");
    assert_eq!(differences.len(), 1, "{report}");
    assert_eq!(differences[0]["differently"], 1, "{report}");
    let member = &differences[0]["members"][0];
    assert_eq!(member["member"], json!(["g/a"]));
    assert_eq!(member["active"]["suspects"], false);
    assert_eq!(member["candidate"]["suspects"], true);
}

#[test]
fn a_candidate_is_compared_with_the_active_detector() {
    let mut watched = Watched::without_choice();
    assert_eq!(watched.choose("g", "", Some(watched.digest)), CHOSEN);
    let (report, others) = compare(&mut watched, no_verdicts, suspect_silent);
    check(&report);
    assert!(others > 0);
}

/// Without a detector, no member becomes suspect, and sessions expire after their timeout.
#[test]
fn a_candidate_is_compared_with_the_kernel_alone() {
    let mut watched = Watched::without_choice();
    let (report, others) = compare(&mut watched, no_verdicts, suspect_silent);
    check(&report);
    assert_eq!(others, 0);
    let asked = watched.pass_unanswered(1_000);
    assert_eq!(asked.len(), 0, "the comparison has ended");
}

/// The default detector also assesses the members of other groups.
#[test]
fn only_members_of_the_group_are_compared() {
    let mut watched = Watched::new();
    watched.join("other", "b", 4_000);
    let (report, _) = compare(&mut watched, no_verdicts, suspect_silent);
    check(&report);
}

#[test]
fn verdicts_on_an_earlier_touch_are_not_compared() {
    let (report, _) = compare(&mut Watched::new(), no_verdicts, |call| {
        let mut answer = suspect_silent(call)?;
        for column in answer.iter_mut().flat_map(|table| &mut table.columns) {
            if column.name == "touch"
                && let Cells::U64s(touches) = &mut column.data
            {
                touches.fill(u64::MAX);
            }
        }
        Ok(answer)
    });
    assert!(report["compared"].as_u64() > Some(0), "{report}");
    assert_eq!(report["different"], 0, "{report}");
}

#[test]
fn equal_failures_are_no_difference() {
    let fail = |_: &PolicyCall| {
        Err(PolicyFailure::Rejected {
            code: "broken".to_owned(),
            message: String::new(),
        })
    };
    let (report, _) = compare(&mut Watched::new(), fail, fail);
    assert!(report["compared"].as_u64() > Some(0), "{report}");
    assert_eq!(report["differences"], json!([]), "{report}");
}
