//! Tables of samples, with one figure in each cell.

use crate::counts;
use crate::load::Load;
use crate::report::{
    BYTES, CLIENT_CPU, CPU, FAILED, IDLE, OTHERS, P50, P99, P999, RATE, REQUESTS, Report, STOLEN,
    SYNCS, THREADS, Values, distinct, table,
};
use crate::servers::System;
use crate::verdict::{Kind, Verdict};

/// The end of the name of a figure whose samples are ratios.
pub(crate) const RATIO: &str = ", ratio";

/// One figure of one task, for all systems.
#[derive(Clone, Copy)]
pub(crate) struct Row<'a> {
    pub(crate) report: &'a Report,
    pub(crate) task: &'a str,
    pub(crate) figure: &'a str,
}

impl Row<'_> {
    pub(crate) fn kind(self) -> Kind {
        Kind::from_name(self.figure)
    }

    pub(crate) fn values(self, system: System) -> Values {
        self.report.values(self.task, self.figure, system.name())
    }

    /// Returns the values of the better ZooKeeper, and of etcd.
    pub(crate) fn rivals(self) -> [Values; 2] {
        let (plain, tls) = (
            self.values(System::ZooKeeper),
            self.values(System::ZooKeeperTls),
        );
        [self.kind().better(plain, tls), self.values(System::Etcd)]
    }

    /// Returns the verdicts against the [`Self::rivals`].
    pub(crate) fn verdicts(self) -> [Verdict; 2] {
        self.rivals()
            .map(|rival| Verdict::between(self.kind(), self.values(System::Folkmoot), rival))
    }

    fn ratios_to_baseline(self) -> Values {
        let systems = [System::Folkmoot, System::Baseline].map(System::name);
        self.report.ratios(self.task, self.figure, systems)
    }

    pub(crate) fn title(self) -> String {
        match self.task {
            "start" => "all clients start".to_owned(),
            "kill-leader" => "the leader is killed".to_owned(),
            "watch" => "watchers of one node".to_owned(),
            task => Load::find(task).map_or_else(|| task.to_owned(), Load::title),
        }
    }

    fn cell(self, system: &str) -> String {
        let values = self.report.values(self.task, self.figure, system);
        match Verdict::for_ratios(self.kind(), values) {
            _ if !self.figure.ends_with(RATIO) || values.count == 0 => values.to_string(),
            Verdict::Unknown => format!("ratio {values}"),
            verdict => verdict.to_string(),
        }
    }
}

/// Returns the rows that `wanted` selects, in the order of their measurement.
pub(crate) fn rows(report: &Report, wanted: impl Fn(Row<'_>) -> bool) -> Vec<Row<'_>> {
    let names = distinct(report.series.iter().map(|one| (&one.0, &one.1)));
    let all = names.into_iter().map(|(task, figure)| Row {
        report,
        task,
        figure,
    });
    all.filter(|row| row.figure != FAILED && wanted(*row))
        .collect()
}

/// Returns a table. A `heading` names the figure of all rows; without one, each row names its own.
pub(crate) fn compared(heading: Option<&str>, rows: &[Row<'_>]) -> String {
    let systems = rows
        .first()
        .map(|row| row.report.systems())
        .unwrap_or_default();
    let is_judged = |at: &usize| {
        rows.iter()
            .any(|row| row.verdicts()[*at] != Verdict::Unknown)
    };
    let judged: Vec<_> = (0..2).filter(is_judged).collect();
    let mut headings = vec![heading.unwrap_or_default()];
    headings.extend(&systems);
    let has_baseline = systems.contains(&System::Baseline.name()) && heading != Some(THREADS);
    headings.extend(has_baseline.then_some("Folkmoot ÷ baseline"));
    headings.extend(
        judged
            .iter()
            .map(|at| ["against ZooKeeper", "against etcd"][*at]),
    );
    let line = |row: &Row<'_>| {
        let mut cells = vec![match heading {
            Some(_) => row.title(),
            None => row.figure.trim_end_matches(RATIO).to_owned(),
        }];
        cells.extend(systems.iter().map(|system| row.cell(system)));
        cells.extend(has_baseline.then(|| row.ratios_to_baseline().to_string()));
        cells.extend(judged.iter().map(|at| row.verdicts()[*at].to_string()));
        cells
    };
    table(&headings, rows.iter().map(line).collect())
}

/// Returns a table for each figure, with a row for each task.
pub(crate) fn by_figure(report: &Report, figures: &[&str]) -> String {
    let one = |figure: &&str| compared(Some(figure), &rows(report, |row| row.figure == *figure));
    figures.iter().map(one).collect()
}

/// Returns the measured rows of all tasks that are neither loads nor counts.
pub(crate) fn situations(report: &Report) -> Vec<Row<'_>> {
    rows(report, |row| {
        Load::find(row.task).is_none() && !counts::is_case(row.task) && row.figure != THREADS
    })
}

/// Returns the names and values of the machine's noise during the loads.
pub(crate) fn noise(report: &Report) -> [Vec<String>; 3] {
    [SYNCS, OTHERS, STOLEN].map(|name| vec![name.to_owned(), report.overall(name).to_string()])
}

/// Returns all figures, including those for which the page has no room.
pub(crate) fn everything(report: &Report) -> String {
    [
        table(
            &["versions", &report.versions.join(", ")],
            noise(report).into(),
        ),
        by_figure(
            report,
            &[RATE, P50, P99, P999, CPU, CLIENT_CPU, IDLE, REQUESTS, BYTES],
        ),
        compared(None, &situations(report)),
        by_figure(report, &[THREADS]),
        counts::tables(report),
        by_figure(report, &[counts::CPU]),
    ]
    .concat()
}
