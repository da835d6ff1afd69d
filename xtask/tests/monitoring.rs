//! The files in `deploy/monitoring` use series that exist, and link to the manual.

use xtask::root;

use crate::assert_none;

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_')
}

#[test]
fn rules_and_board_use_documented_series() {
    let page = read("docs/reference/metrics.md");
    let is_series = |word: &&str| word.starts_with("folkmoot_") || word.starts_with("process_");
    let (mut used, mut unknown) = (0, Vec::new());
    for file in ["rules.yml", "rules-test.yml", "grafana.json"] {
        for series in words(&read(&format!("deploy/monitoring/{file}"))).filter(is_series) {
            used += 1;
            let name = series.strip_suffix("_bucket").unwrap_or(series);
            if !words(&page).any(|word| word == name) {
                unknown.push(format!("{file}: {series}"));
            }
        }
    }
    assert!(used > 100, "only {used} series");
    assert_none(&unknown);
}

#[test]
fn each_aggregation_keeps_the_namespace() {
    let rules = read("deploy/monitoring/rules.yml");
    let labels = rules.split(" by (").skip(1);
    let lacking = labels.filter(|labels| !labels.starts_with("namespace, "));
    let first_line = |labels: &str| labels.lines().next().unwrap().to_owned();
    assert_none(&Vec::from_iter(lacking.map(first_line)));
}

#[test]
fn each_alert_links_to_its_section_and_has_a_test() {
    let rules = read("deploy/monitoring/rules.yml");
    let tests = read("deploy/monitoring/rules-test.yml");
    let page = read("docs/operate/alerts.md");
    let (mut alerts, mut problems) = (0, Vec::new());
    for rule in rules.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap();
        alerts += 1;
        let link = format!("/docs/operate/alerts.md#{}\n", name.to_lowercase());
        let checks = [
            (rule, link, "its link"),
            (&page, format!("\n### {name}\n"), "a section"),
            (&tests, format!("alertname=\"{name}\""), "a test"),
        ];
        for (text, wanted, what) in checks {
            if !text.contains(&wanted) {
                problems.push(format!("{name} lacks {what}"));
            }
        }
    }
    assert_none(&problems);
    assert_eq!(page.matches("\n### ").count(), alerts, "sections");
}
