//! The results as SVG diagrams.

use super::report::Measures;
use crate::svg::{COLOURS, Panel, Svg};

pub(crate) const LEFT: Panel = Panel {
    corner: (70.0, 50.0),
    size: (450.0, 310.0),
};
pub(crate) const RIGHT: Panel = Panel {
    corner: (600.0, 50.0),
    size: (230.0, 310.0),
};

type Points = Vec<(f64, f64)>;

/// Draws the results on one trace: the moves over time, and the final load of each member.
#[must_use]
pub fn draw(rows: &[Measures]) -> String {
    let mut svg = Svg::new((1000.0, 420.0));
    let trace = rows.first().map_or("", |row| row.trace);
    lines(&mut svg, LEFT, 0.0, rows.iter().map(moves).collect());
    LEFT.frame(&mut svg, trace, "minutes", "moves so far");
    let loads = |row: &Measures| (1..).map(f64::from).zip(row.loads.clone()).collect();
    lines(&mut svg, RIGHT, 1.0, rows.iter().map(loads).collect());
    RIGHT.frame(
        &mut svg,
        "load at the end",
        "members, the most loaded first",
        "1 = share",
    );
    keys(&mut svg, rows.iter().map(|row| row.policy.as_str()));
    svg.finish()
}

/// Draws the colour of each policy.
pub(crate) fn keys<'a>(svg: &mut Svg, policies: impl Iterator<Item = &'a str>) {
    for (index, policy) in policies.enumerate() {
        let y = 70.0 + 20.0 * index as f64;
        svg.key((850.0, y), policy, colour(index), 4.0);
    }
}

fn moves(row: &Measures) -> Points {
    let point = |(at_s, moves): &(u64, u64)| (*at_s as f64 / 60.0, *moves as f64);
    row.samples.iter().map(point).collect()
}

/// Draws a grid that begins at `first` and fits all lines, and the lines. The first ones are on top
/// and thinner, so that the lines below remain visible.
pub(crate) fn lines(svg: &mut Svg, panel: Panel, first: f64, lines: Vec<Points>) {
    let points = || lines.iter().flatten();
    let width = points().map(|(x, _)| x - first).fold(1.0, f64::max);
    let height = points().map(|(_, y)| *y).fold(1.0, f64::max);
    let digits = if height < 20.0 { 2 } else { 0 };
    for part in [0.0, 0.25, 0.5, 0.75, 1.0] {
        panel.mark_across(svg, part, &format!("{:.0}", first + part * width));
        panel.mark_up(svg, part, &format!("{:.digits$}", part * height));
    }
    for (index, line) in lines.iter().enumerate().rev() {
        let place = |(x, y): &(f64, f64)| panel.place(((x - first) / width, y / height));
        svg.line(
            line.iter().map(place),
            colour(index),
            1.5 + 0.8 * index as f64,
        );
    }
}

fn colour(index: usize) -> &'static str {
    COLOURS.into_iter().cycle().nth(index).unwrap_or_default()
}
