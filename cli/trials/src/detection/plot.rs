//! The results as SVG diagrams.

use crate::detection::report::Outcome;
use crate::detection::suspicion::{Curve, Point};
use crate::svg::{COLOURS, MIDDLE, Panel, Svg};

/// The size of a panel and its margins, in pixels.
const WIDTH: f64 = 300.0;
const HEIGHT: f64 = 190.0;
const LEFT: f64 = 44.0;
const TOP: f64 = 30.0;
const GAP: f64 = 62.0;
const COLUMNS: usize = 3;
const DETECTORS: [(&str, &str); 2] = [("fixed-timeout", COLOURS[1]), ("phi-accrual", COLOURS[0])];
/// The range of the logarithmic axis, in mistakes per hour. Curves without mistakes end at its left
/// edge.
const MISTAKES: (f64, f64) = (0.003, 30.0);
/// The longest detection time in the diagram, in timeouts.
const DETECTION_MAX: f64 = 2.0;

/// Draws detection time against mistakes, with a panel for each trace and a curve for each
/// detector.
#[must_use]
pub fn curves(outcomes: &[Outcome]) -> String {
    panels(outcomes, "dots: as configured", |svg, panel, outcome| {
        for mistakes in [0.01, 0.1, 1.0, 10.0] {
            panel.mark_across(svg, across(mistakes), &mistakes.to_string());
        }
        panel.mark_across(svg, 0.0, "none");
        for timeouts in [0.0, 0.5, 1.0, 1.5, 2.0] {
            panel.mark_up(svg, timeouts / DETECTION_MAX, &timeouts.to_string());
        }
        panel.frame(
            svg,
            &outcome.trace,
            "mistakes per hour",
            "detection, in timeouts",
        );
        let curves = [&outcome.fixed.suspicion, &outcome.phi.suspicion];
        for (curve, (_, colour)) in curves.into_iter().zip(DETECTORS) {
            let path = path(curve, outcome.timeout_ms).into_iter();
            svg.line(path.map(|point| panel.place(point)), colour, 1.8);
            svg.dot(
                panel.place(place(&curve.configured, outcome.timeout_ms)),
                colour,
            );
        }
    })
}

/// Draws the mistaken expiries, with a panel for each trace and a bar for each detector.
#[must_use]
pub fn expiries(outcomes: &[Outcome]) -> String {
    let both = |outcome: &Outcome| [outcome.fixed.expiry, outcome.phi.expiry];
    let mistaken = outcomes.iter().flat_map(both).map(|expiry| expiry.mistaken);
    let most = mistaken.fold(1, u64::max) as f64;
    let note = "p99: from a crash to the expiry, in timeouts";
    panels(outcomes, note, |svg, panel, outcome| {
        for part in [0.0, 0.5, 1.0] {
            panel.mark_up(svg, part * 0.9, &format!("{:.0}", part * most));
        }
        panel.frame(svg, &outcome.trace, "", "mistaken expiries");
        let bars = both(outcome).into_iter().zip(DETECTORS).zip([0.28, 0.72]);
        for ((expiry, (_, colour)), across) in bars {
            let up = expiry.mistaken as f64 / most * 0.9;
            let (x, y) = panel.place((across, up));
            svg.rectangle((x - 45.0, y), (90.0, up * HEIGHT), colour);
            let label = format!("{}, p99 {:.2}", expiry.mistaken, expiry.p99_timeouts);
            svg.text((x, y - 5.0), &label, &[MIDDLE]);
        }
    })
}

/// Draws a panel for each trace, and below them the legend and a note.
fn panels(outcomes: &[Outcome], note: &str, draw: impl Fn(&mut Svg, Panel, &Outcome)) -> String {
    let corner = |column: usize, row: usize| {
        (
            LEFT + column as f64 * (WIDTH + GAP),
            TOP + row as f64 * (HEIGHT + GAP),
        )
    };
    // The legend needs the width of two panels.
    let columns = outcomes.len().clamp(2, COLUMNS);
    let (right, bottom) = corner(columns, outcomes.len().div_ceil(COLUMNS));
    let mut svg = Svg::new((right, bottom + 24.0));
    for (index, outcome) in outcomes.iter().enumerate() {
        let (corner, size) = (corner(index % COLUMNS, index / COLUMNS), (WIDTH, HEIGHT));
        draw(&mut svg, Panel { corner, size }, outcome);
    }
    for ((name, colour), x) in DETECTORS.into_iter().zip([LEFT, LEFT + 130.0]) {
        svg.key((x, bottom + 14.0), name, colour, 3.0);
    }
    svg.text((LEFT + 270.0, bottom + 14.0), note, &[]);
    svg.finish()
}

fn path(curve: &Curve, timeout_ms: f64) -> Vec<(f64, f64)> {
    let points = curve.points.iter().map(|point| place(point, timeout_ms));
    let mut path = Vec::new();
    for (x, y) in points {
        if y > 1.0 {
            break;
        }
        path.push((x, y));
        if x <= 0.0 {
            break;
        }
    }
    path
}

/// Returns the position of a point in its panel, from 0 to 1 in each direction.
fn place(point: &Point, timeout_ms: f64) -> (f64, f64) {
    let y = point.detection_ms / timeout_ms / DETECTION_MAX;
    (across(point.mistakes_an_hour), y.min(1.0))
}

fn across(mistakes_an_hour: f64) -> f64 {
    let part = (mistakes_an_hour / MISTAKES.0).ln() / (MISTAKES.1 / MISTAKES.0).ln();
    if part.is_finite() {
        part.clamp(0.0, 1.0)
    } else {
        0.0
    }
}
