//! Compiles the Rust templates of `folkmoot plugin new`, and runs their own tests. Also runs the
//! tests of the SDK for Python, and the rebalancers of raw projects, without building a component.

#![allow(unreachable_pub, reason = "in a project, they are libraries")]

use std::process::Command;

use folkmoot_test_needs::{Need, available};

#[path = "../../../cli/templates/rust-failure-detector/src/lib.rs"]
mod failure_detector;
#[path = "../../../cli/templates/rust-rebalancer/src/lib.rs"]
mod rebalancer;
#[path = "../../../cli/templates/rust-recipe/src/lib.rs"]
mod recipe;

/// Two members with room for one partition each. `a` holds the only one.
const TABLES: &str = r#"{
    "members": [{"name": "a", "live": 1, "capacity": 1}, {"name": "b", "live": 1, "capacity": 1}],
    "partitions": [{"replicas": 1, "weight": 1}],
    "replicas": [{"partition": 0, "member": 0, "role": 0}]
}"#;

/// Runs a script that moves the replica to `b`, takes it away twice, and prints the counts of the
/// members and the number of candidates.
fn check_removal(program: &str, options: &[&str], script: &str) {
    check_output(program, options, script, "0 1 0\n0 0 2\n");
}

fn check_output(program: &str, options: &[&str], argument: &str, expected: &str) {
    let output = Command::new(program).args(options).arg(argument).output();
    let output = output.unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        expected,
        "{errors}"
    );
}

#[test]
fn a_draft_in_javascript_takes_a_replica_away() {
    if !available(Need::Node) {
        return;
    }
    let library = include_str!("../../../cli/templates/javascript-raw/draft.js");
    let library = library.replace("import { NONE, read, write } from './policy.js';", "");
    let script = format!(
        "const NONE = -1, read = (rows) => rows;
        {library}
        const draft = new Draft({TABLES});
        const [[partition], [a, b]] = [draft.partitions, draft.members];
        const show = () => console.log([a.count, b.count, draft.candidates(partition).length].join(' '));
        draft.remove(partition, a); draft.add(partition, b); show();
        draft.remove(partition, b); draft.remove(partition, b); show();"
    );
    check_removal("node", &["--input-type=module", "--eval"], &script);
}

#[test]
fn a_draft_in_python_takes_a_replica_away() {
    if !available(Need::Python) {
        return;
    }
    let library = include_str!("../../../cli/templates/python-raw/draft.py");
    let library = library
        .replace("from wit_world.", "# ")
        .replace("from policy ", "# ");
    let script = format!(
        "NONE, Table, read = -1, dict, dict
{library}
draft = Draft({TABLES})
[partition], [a, b] = draft.partitions, draft.members
show = lambda: print(a.count, b.count, len(draft.candidates(partition)))
draft.remove(partition, a); draft.add(partition, b); show()
draft.remove(partition, b); draft.remove(partition, b); show()"
    );
    check_removal("python3", &["-c"], &script);
}

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

#[test]
fn the_tests_of_the_sdk_for_python_pass() {
    if !available(Need::Pytest) {
        return;
    }
    let mut pytest = Command::new("python3");
    pytest.args(["-B", "-m", "pytest", "--quiet", "-p", "no:cacheprovider"]);
    let output = pytest
        .arg(format!("{REPOSITORY}/sdk-guest/python"))
        .output();
    let output = output.unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}");
}

#[test]
fn the_rebalancer_in_javascript_reads_facts_and_settles() {
    if !available(Need::Node) {
        return;
    }
    let options = [
        "--input-type=module",
        "--eval",
        include_str!("rebalancer.js"),
    ];
    check_output("node", &options, REPOSITORY, "ok\n");
}

#[test]
fn the_rebalancer_in_python_reads_facts_and_settles() {
    if !available(Need::Python) {
        return;
    }
    let options = ["-B", "-c", include_str!("rebalancer.py")];
    check_output("python3", &options, REPOSITORY, "ok\n");
}
