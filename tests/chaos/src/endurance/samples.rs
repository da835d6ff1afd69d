//! The measurements of a run, as a table, a plot and a verdict.

use anyhow::{Context as _, Result, ensure};
use folkmoot_trials::svg::{BOLD, COLOURS, LARGE, Panel, Svg};

use super::growth::{Tolerance, trend};

struct Quantity {
    name: &'static str,
    unit: &'static str,
    series: &'static [&'static str],
    tolerance: Tolerance,
}

const SERVERS: &[&str] = &["server 1", "server 2", "server 3"];
const QUANTITIES: [Quantity; 4] = [
    Quantity {
        name: "resident memory",
        unit: "MiB",
        series: SERVERS,
        tolerance: Tolerance {
            amount: 8.0,
            share: 0.02,
        },
    },
    Quantity {
        name: "file descriptors",
        unit: "count",
        series: SERVERS,
        tolerance: Tolerance {
            amount: 2.0,
            share: 0.0,
        },
    },
    Quantity {
        name: "disk",
        unit: "MiB",
        series: &["server 1", "server 2", "server 3", "backups"],
        // Segments and tables come in steps of this amount.
        tolerance: Tolerance {
            amount: 64.0,
            share: 0.1,
        },
    },
    Quantity {
        name: "median latency between faults",
        unit: "ms",
        series: &["write", "read"],
        tolerance: Tolerance {
            amount: 0.0,
            share: 0.25,
        },
    },
];

pub(super) struct Sample {
    /// Seconds since the beginning of the run.
    pub(super) at: f64,
    /// For each of [`QUANTITIES`], the values of its series.
    pub(super) values: [Vec<Option<f64>>; 4],
}

/// An event in the plot.
#[derive(Clone, Copy)]
pub(super) enum Mark {
    Restart,
    Rebuild,
    Restore,
    /// No process ends after this.
    Steady,
}

const MARKS: [(&str, &str); 4] = [
    ("restart", "#999"),
    ("rebuild", COLOURS[4]),
    ("restore", COLOURS[5]),
    ("no further restart", COLOURS[6]),
];

#[derive(Default)]
pub(super) struct Samples {
    pub(super) rows: Vec<Sample>,
    pub(super) marks: Vec<(f64, Mark)>,
}

/// Returns the position and the name of each series.
fn columns() -> impl Iterator<Item = (usize, usize, String)> {
    QUANTITIES.iter().enumerate().flat_map(|(quantity, of)| {
        let all = of.series.iter().enumerate();
        all.map(move |(series, name)| {
            (
                quantity,
                series,
                format!("{name}: {} ({})", of.name, of.unit),
            )
        })
    })
}

impl Samples {
    /// Prints the trends after [`Mark::Steady`], and fails if a series keeps growing or lacks samples.
    pub(super) fn judge(&self) -> Result<()> {
        let steady = self
            .marks
            .iter()
            .find(|(_, mark)| matches!(mark, Mark::Steady));
        let (from, _) = steady.expect("a run that has ended");
        let mut growing = Vec::new();
        for (quantity, series, name) in columns() {
            let rows = self.rows.iter().filter(|row| row.at >= *from);
            let values = Vec::from_iter(rows.filter_map(|row| row.values[quantity][series]));
            let trend = trend(&values, QUANTITIES[quantity].tolerance);
            let trend = trend.with_context(|| format!("{name} has too few samples"))?;
            println!("{name} has the floors {:.1?}", trend.floors);
            if trend.keeps_growing {
                growing.push(format!("{name} keeps growing"));
            }
        }
        ensure!(growing.is_empty(), "{}", growing.join("; "));
        Ok(())
    }

    pub(super) fn csv(&self) -> String {
        let names = Vec::from_iter(columns().map(|(_, _, name)| name));
        let mut text = format!("seconds,{}\n", names.join(","));
        for row in &self.rows {
            let cell = |value: &Option<f64>| value.map_or(String::new(), |it| format!("{it:.2}"));
            let cells = Vec::from_iter(row.values.iter().flatten().map(cell));
            text += &format!("{:.1},{}\n", row.at, cells.join(","));
        }
        text
    }

    pub(super) fn plot(&self, title: &str) -> String {
        let mut svg = Svg::new((1100.0, 1000.0));
        svg.text((60.0, 26.0), title, &[BOLD, LARGE]);
        for (place, (name, colour)) in MARKS.iter().enumerate() {
            svg.key((620.0 + 80.0 * place as f64, 26.0), name, colour, 2.0);
        }
        for quantity in 0..QUANTITIES.len() {
            self.draw(&mut svg, quantity);
        }
        svg.finish()
    }

    fn draw(&self, svg: &mut Svg, quantity: usize) {
        let Quantity {
            name, unit, series, ..
        } = QUANTITIES[quantity];
        let top = 66.0 + 235.0 * quantity as f64;
        let panel = Panel {
            corner: (60.0, top),
            size: (930.0, 180.0),
        };
        let minutes = self.rows.last().map_or(0.0, |row| row.at / 60.0).max(1.0);
        let values = self.rows.iter().flat_map(|row| &row.values[quantity]);
        let most = 1.05 * values.flatten().copied().fold(1.0, f64::max);
        for tick in ticks(minutes) {
            panel.mark_across(svg, tick / minutes, &tick.to_string());
        }
        for tick in ticks(most) {
            panel.mark_up(svg, tick / most, &tick.to_string());
        }
        panel.frame(svg, &format!("{name} ({unit})"), "minutes", "");
        let place = |at: f64, value: f64| panel.place((at / 60.0 / minutes, value / most));
        for &(at, mark) in &self.marks {
            svg.line(
                [place(at, 0.0), place(at, most)],
                MARKS[mark as usize].1,
                1.5,
            );
        }
        for (series, (name, colour)) in series.iter().zip(COLOURS).enumerate() {
            svg.key(
                (1005.0, top + 12.0 + 18.0 * series as f64),
                name,
                colour,
                3.0,
            );
            let point = |row: &Sample| Some(place(row.at, row.values[quantity][series]?));
            let parts = self.rows.split(|row| point(row).is_none());
            for part in parts.filter(|part| !part.is_empty()) {
                svg.line(part.iter().filter_map(point), colour, 1.2);
            }
        }
    }
}

/// Returns a few round numbers from 0 to `end`.
fn ticks(end: f64) -> impl Iterator<Item = f64> {
    let mut steps = (0..).flat_map(|power| [1.0, 2.0, 5.0].map(|it| it * 10_f64.powi(power)));
    let step = steps.find(|step| end / step < 8.0).expect("a finite end");
    (0..=(end / step) as u32).map(move |tick| f64::from(tick) * step)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges a run in which only one series changes.
    fn verdict(quantity: usize, series: usize, value: fn(f64) -> Option<f64>) -> Option<String> {
        let rows = (0..400).map(f64::from).map(|at| {
            let mut values = QUANTITIES.map(|of| vec![Some(100.0); of.series.len()]);
            values[quantity][series] = value(at);
            Sample { at, values }
        });
        let samples = Samples {
            rows: rows.collect(),
            marks: vec![(300.0, Mark::Steady)],
        };
        samples.judge().err().map(|error| error.to_string())
    }

    #[test]
    fn each_series_fails_the_run_if_it_grows_after_the_restarts_or_is_missing() {
        for (quantity, series, name) in columns() {
            assert_eq!(verdict(quantity, series, |at| Some(at.min(300.0))), None);
            let leak = verdict(quantity, series, |at| Some(9.0 * (at - 300.0).abs()));
            assert_eq!(leak, Some(format!("{name} keeps growing")));
            let missing = verdict(quantity, series, |_| None);
            assert_eq!(missing, Some(format!("{name} has too few samples")));
        }
    }
}
