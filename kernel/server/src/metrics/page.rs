//! Generates `docs/reference/metrics.md` from the series.

use super::sample::Sample;
use super::{NAMES_MAX, series};

fn page() -> String {
    let mut page = format!(
        "\
# Metrics

<!-- Generated from kernel/server/src/metrics/series.rs: FOLKMOOT_GOLDEN=write cargo test -p folkmoot-server page_of_metrics -->

The [monitor](../operate/monitoring.md) serves these series. Each has the labels `cluster_id` and `server_id`. Most gauges are absent while
the data loads. The buckets of histograms reach from 0.1 ms to 10 s.

The labels `mount` and `group` need `monitor.names = true`, and have at most {NAMES_MAX} values each. The series without the label has the sum of
all other mounts or groups. The labels `quota` and `role` of quotas need that setting too. Without it, each `measure` shows only the
quota or role that is nearest to its limit.
"
    );
    for (heading, families) in series::sections(&Sample::default()) {
        page += &format!("\n## {heading}\n\n| Name | Type | Meaning |\n|---|---|---|\n");
        for family in families {
            let labels = match family.labels {
                [] => String::new(),
                labels => format!("{{{}}}", labels.join(",")),
            };
            let (name, kind, help) = (family.name, family.kind.as_str(), family.help);
            assert_eq!(name.ends_with("_total"), kind == "counter", "{name}");
            page += &format!("| `{name}{labels}` | {kind} | {help} |\n");
        }
    }
    page
}

#[test]
fn the_page_of_metrics_is_current() {
    let (path, page) = (xtask::root().join("docs/reference/metrics.md"), page());
    if std::env::var_os("FOLKMOOT_GOLDEN").is_some_and(|value| value == "write") {
        std::fs::write(&path, &page).unwrap();
    }
    let is_current = std::fs::read_to_string(path).unwrap() == page;
    assert!(is_current, "run this test with FOLKMOOT_GOLDEN=write");
}
