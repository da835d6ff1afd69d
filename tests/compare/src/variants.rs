//! Gives each system the better of its results with one and with two generator threads.

use crate::report::{FAILED, Figure, RATE, Report, THREADS, Values, distinct};
use crate::situation::NOTIFIED;
use crate::verdict::Kind;

/// The figures by which a variant is chosen. Each task with variants has one of them.
const DECIDING: [&str; 2] = [RATE, NOTIFIED];

/// The figures of one system for one task.
struct Measurement {
    task: String,
    system: &'static str,
    /// The number of generator threads, if the task has variants.
    threads: Option<usize>,
    figures: Vec<Figure>,
}

/// The measurements of all variants, in their order.
#[derive(Default)]
pub(crate) struct Variants(Vec<Measurement>);

impl Variants {
    pub(crate) fn add(
        &mut self,
        task: &str,
        system: &'static str,
        threads: Option<usize>,
        figures: Vec<Figure>,
    ) {
        self.0.push(Measurement {
            task: task.to_owned(),
            system,
            threads,
            figures,
        });
    }

    /// Returns all samples of the better variants, which still have one sample for each round. A failure of the
    /// other variant counts too, because it can hide the better one.
    pub(crate) fn report(&self, versions: &[String]) -> Report {
        let mut report = Report {
            versions: versions.to_vec(),
            series: Vec::new(),
        };
        for one in &self.0 {
            let (task, system) = (one.task.as_str(), one.system);
            let is_chosen = one.threads.is_none() || one.threads == self.better(task, system);
            let figures = one.figures.iter().copied();
            let counted = figures.filter(|(name, _)| is_chosen || *name == FAILED);
            report.add(task, system, counted);
        }
        for (task, system) in distinct(self.0.iter().map(|one| (one.task.as_str(), one.system))) {
            let threads = self.better(task, system);
            report.add(task, system, threads.map(|count| (THREADS, count as f64)));
        }
        report
    }

    /// Returns the number of threads with the better median. The best sample of each round would reward noise.
    fn better(&self, task: &str, system: &str) -> Option<usize> {
        DECIDING.into_iter().find_map(|figure| {
            let [one, two] = [1, 2].map(|threads| self.values(task, system, threads, figure));
            match (one.count, two.count) {
                (0, 0) => None,
                (0, _) => Some(2),
                _ if Kind::from_name(figure).prefers(two, one) => Some(2),
                _ => Some(1),
            }
        })
    }

    fn values(&self, task: &str, system: &str, threads: usize, figure: &str) -> Values {
        let all = self.0.iter();
        let own = all
            .filter(|one| one.threads == Some(threads) && one.task == task && one.system == system);
        let samples = own
            .flat_map(|one| &one.figures)
            .filter(|one| one.0 == figure);
        Values::of(samples.map(|one| one.1).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::P99;

    /// Adds a round for each sample. Its p99 is the number of threads.
    fn add(
        variants: &mut Variants,
        system: &'static str,
        figure: &'static str,
        samples: [&[f64]; 2],
    ) {
        for (threads, samples) in (1..).zip(samples) {
            for &sample in samples {
                let figures = vec![(figure, sample), (P99, threads as f64)];
                variants.add("task", system, Some(threads), figures);
            }
        }
    }

    fn cells(variants: &Variants, system: &str, figure: &str) -> [String; 3] {
        let report = variants.report(&[]);
        [figure, P99, THREADS].map(|name| report.values("task", name, system).to_string())
    }

    #[test]
    fn each_system_gets_all_figures_of_the_variant_with_the_better_median() {
        let mut variants = Variants::default();
        add(
            &mut variants,
            "new",
            RATE,
            [&[10.0, 90.0, 20.0], &[30.0, 40.0, 15.0]],
        );
        add(
            &mut variants,
            "old",
            RATE,
            [&[10.0, 20.0, 30.0], &[99.0, 5.0, 5.0]],
        );
        assert_eq!(cells(&variants, "new", RATE), ["30 (15–40)", "2", "2"]);
        assert_eq!(cells(&variants, "old", RATE), ["20 (10–30)", "1", "1"]);
        let ratios = variants.report(&[]).ratios("task", RATE, ["new", "old"]);
        assert_eq!(ratios.to_string(), "2 (0.50–3)");
    }

    #[test]
    fn the_shorter_time_wins_and_so_does_the_only_variant() {
        let mut variants = Variants::default();
        add(&mut variants, "both", NOTIFIED, [&[30.0], &[20.0]]);
        add(&mut variants, "one", NOTIFIED, [&[30.0], &[]]);
        add(&mut variants, "two", NOTIFIED, [&[], &[40.0]]);
        assert_eq!(cells(&variants, "both", NOTIFIED), ["20", "2", "2"]);
        assert_eq!(cells(&variants, "one", NOTIFIED), ["30", "1", "1"]);
        assert_eq!(cells(&variants, "two", NOTIFIED), ["40", "2", "2"]);
    }

    #[test]
    fn a_failure_of_the_other_variant_counts() {
        let mut variants = Variants::default();
        add(&mut variants, "new", RATE, [&[20.0], &[10.0]]);
        variants.add("task", "new", Some(2), vec![(FAILED, 1.0)]);
        assert_eq!(cells(&variants, "new", RATE)[0], "20, with failures");
    }

    #[test]
    fn a_task_without_variants_names_no_threads() {
        let mut variants = Variants::default();
        variants.add("task", "new", None, vec![(RATE, 7.0)]);
        assert_eq!(cells(&variants, "new", RATE), ["7", "–", "–"]);
    }
}
