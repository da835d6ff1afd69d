//! The servers, the manual and the alerts agree with the table of the classes of problems.

use std::collections::BTreeSet;

use folkmoot_admin::status::ProblemClass;
use folkmoot_e2e::{Cluster, monitor, wait_until};

const MANUAL: &str = include_str!("../../../docs/operate/monitoring.md");
const RULES: &str = include_str!("../../../deploy/monitoring/rules.yml");

/// Returns each text between `before` and the next `end`.
fn after<'a>(text: &'a str, before: &'a str, end: char) -> impl Iterator<Item = &'a str> {
    let rests = text.split(before).skip(1);
    rests.map(move |rest| rest.split(end).next().unwrap())
}

fn class(code: &str) -> String {
    let class = ProblemClass::find(code);
    let class = class.unwrap_or_else(|| panic!("add {code} to client/admin/src/status/classes.rs"));
    let name = serde_json::to_value(class).unwrap();
    name.as_str().unwrap().to_owned()
}

/// Returns the codes of all problems that a server can report.
fn codes() -> BTreeSet<String> {
    let mut cluster = Cluster::init(1);
    let address = cluster.serve_monitor().remove(0);
    let _cluster = cluster.start_all();
    let listed = || {
        let (_, page) = monitor::get(&address, "/metrics").ok()?;
        let series = page
            .lines()
            .filter(|line| line.starts_with("folkmoot_problem_present{"));
        let codes = series.flat_map(|line| after(line, "code=\"", '"'));
        Some(BTreeSet::from_iter(codes.map(str::to_owned))).filter(|codes| !codes.is_empty())
    };
    wait_until("the codes of problems", listed, String::new)
}

#[test]
fn each_problem_has_its_class_in_the_manual_and_in_the_alerts() {
    let codes = codes();
    for code in &codes {
        let mut rows = MANUAL.lines().map(|line| Vec::from_iter(line.split(" | ")));
        let row = rows.find(|cells| cells.len() == 4 && cells[0].contains(&format!("`{code}`")));
        assert_eq!(row.map(|cells| cells[1]), Some(&*class(code)), "{code}");
    }
    for rule in RULES.split("- alert: ").skip(1) {
        let label = |name| after(rule, name, '}').next().unwrap();
        if rule.starts_with("FolkmootProblem\n") {
            // Its label is a template, with one pattern for each class except `operator`.
            let patterns = Vec::from_iter(after(rule, "match \"^(", ')'));
            for (pattern, name) in patterns.iter().zip(["team", "stop"]) {
                let expected = codes.iter().filter(|code| class(code) == name).cloned();
                let listed = BTreeSet::from_iter(pattern.split('|').map(str::to_owned));
                assert_eq!(listed, BTreeSet::from_iter(expected));
            }
            assert_eq!(patterns.len(), 2);
            continue;
        }
        for code in after(rule, "{code=\"", '"') {
            assert_eq!(label(", class: "), class(code), "{rule}");
        }
        let wakes_somebody = label("{severity: ").starts_with("critical");
        assert!(!wakes_somebody || label(", class: ") != "team", "{rule}");
    }
}
