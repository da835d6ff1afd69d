//! Bar charts with ranges. They have their own background, so they are legible on light and dark pages.

use super::record::Record;
use crate::load::Load;
use crate::report::{CPU, P99, RATE, number};
use crate::servers::System;
use crate::tables::{RATIO, Row, rows, situations};
use crate::verdict::Kind;

const COLOURS: [(System, &str); 4] = [
    (System::Folkmoot, "#3d8fe0"),
    (System::ZooKeeper, "#e69f00"),
    (System::ZooKeeperTls, "#f2cd7c"),
    (System::Etcd, "#a5aeb8"),
];
// In pixels.
const HEAD: usize = 76;
const PANEL_WIDTH: usize = 410;
const PANEL_HEIGHT: usize = 112;
const BAR_WIDTH: f64 = 200.0;

pub(super) fn throughput(record: &Record) -> String {
    let rates = rows(record.report("loads"), |row| {
        row.figure == RATE && row.task != "write-fixed"
    });
    chart("Operations per second: longer is better", &rates)
}

pub(super) fn costs(record: &Record) -> String {
    let loads = record.report("loads");
    let writes = rows(loads, |row| {
        matches!(
            (row.task, row.figure),
            ("write-fixed" | "write-1x1", P99) | ("write-64x1", CPU)
        )
    });
    let all = [
        writes,
        situations(loads),
        situations(record.report("clients")),
    ];
    let mut costs = all.concat();
    // A longer bar is better for a rate, and a ratio needs the rows above it in its table.
    costs.retain(|row| row.kind() != Kind::Rate && !row.figure.ends_with(RATIO));
    chart("Latency and costs: shorter is better", &costs)
}

fn chart(title: &str, rows: &[Row<'_>]) -> String {
    let (width, height) = (
        2 * PANEL_WIDTH + 20,
        HEAD + rows.len().div_ceil(2) * PANEL_HEIGHT - 12,
    );
    let panels: String = rows
        .iter()
        .enumerate()
        .map(|(at, row)| panel(at, *row))
        .collect();
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' viewBox='0 0 {width} {height}' \
         font-family='Helvetica,Arial,sans-serif' font-size='12' fill='#1f2328'>\n<title>{title}</title>\n\
         <rect width='100%' height='100%' rx='8' fill='#f6f8fa'/>\n\
         <text x='16' y='28' font-size='17' font-weight='bold'>{title}</text>\n\
         <text x='16' y='47'>Bars show the median, and lines the range. Each group has its own scale.</text>\n\
         {panels}</svg>\n"
    )
}

fn panel(at: usize, row: Row<'_>) -> String {
    let title = match Load::find(row.task) {
        Some(load) if row.figure == RATE => load.title(),
        Some(load) => format!("{}: {}", load.title(), row.figure),
        None => row.figure.replace('`', ""),
    };
    let most = COLOURS
        .iter()
        .map(|(system, _)| row.values(*system).highest)
        .fold(f64::EPSILON, f64::max);
    let mut bars = Vec::new();
    for (line, (system, colour)) in COLOURS.into_iter().enumerate() {
        let values = row.values(system);
        // `max` also turns the NaN of a missing figure into 0.
        let [low, median, high] = [values.lowest, values.median, values.highest]
            .map(|value| value.max(0.0) / most * BAR_WIDTH);
        let remark = if values.has_failures { " (failed)" } else { "" };
        let stroke = if values.count > 1 { "#1f2328" } else { "none" };
        bars.push(format!(
            "<g transform='translate(128 {})'><text x='-6' y='11' text-anchor='end'>{}</text>\
             <rect width='{median:.1}' height='14' fill='{colour}'/>\
             <path d='M{low:.1} 4v6m0 -3H{high:.1}m0 -3v6' stroke='{stroke}'/>\
             <text x='{high:.1}' dx='6' y='11'>{}{remark}</text></g>\n",
            9 + 18 * line,
            system.name(),
            number(values.median)
        ));
    }
    let (x, y) = (16 + at % 2 * PANEL_WIDTH, HEAD + at / 2 * PANEL_HEIGHT);
    format!(
        "<g transform='translate({x} {y})'><text font-weight='bold'>{title}</text>\n{}</g>\n",
        bars.concat()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::page::record::Part;

    #[test]
    fn no_rate_or_ratio_is_drawn_as_a_cost() {
        let mut part = Part {
            name: "loads".to_owned(),
            ..Part::default()
        };
        let figures = [
            ("reads per second", 5.0),
            ("time to read, ms", 7.0),
            ("the same, ratio", 2.0),
        ];
        part.report.add("subtree", "Folkmoot", figures);
        let drawn = costs(&Record {
            parts: vec![part],
            ..Record::default()
        });
        let shown = figures.map(|(name, _)| drawn.contains(name));
        assert_eq!(shown, [false, true, false]);
    }
}
