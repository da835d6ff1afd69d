//! The verdicts in few words, for the README and for the top of the page.

use super::record::{Record, Update};
use super::sections::load_figures;
use crate::counts::is_case;
use crate::load::Load;
use crate::report::{P99, RATE, number};
use crate::servers::System;
use crate::situation::{IDLE_CLIENTS, NOTIFIED, OUTAGE};
use crate::tables::{Row, rows};
use crate::verdict::{Kind, Verdict};

fn topic(part: &str, row: Row<'_>) -> String {
    let task = match row.task {
        "write-1x1" => "single-client writes",
        "write-64x1" => "concurrent writes",
        "write-8x32" => "pipelined writes",
        "write-fixed" => "fixed-rate writes",
        "read-8x1" => "linearizable reads",
        "read-8x32" => "pipelined reads",
        "local-read-64x1" => "local reads",
        "local-read-8x32" => "pipelined local reads",
        "lock-1x1" => "uncontended locks",
        "lock-8x1" => "contended locks",
        "queue-32x1" => "queues",
        "watch" => "watches",
        "subtree" => "reads of subtrees",
        "txn" => "conditional transactions",
        "beside-reads" => "writes beside large reads",
        "idle" => "clusters without clients",
        "clients" => "idle clients",
        "connections" => "new connections",
        "nodes" => "large clusters",
        other => other,
    };
    let remark = match (part, row.figure) {
        ("zones", _) => " between zones",
        (_, P99) => " (p99)",
        (_, figure) if figure.contains("memory") => " (memory)",
        _ if row.kind() == Kind::Cost => " (CPU)",
        _ => "",
    };
    format!("{task}{remark}")
}

/// Lists the tasks with a `wanted` verdict on the page, against ZooKeeper and against etcd.
fn topics(record: &Record, wanted: fn(Verdict) -> bool) -> [String; 2] {
    [0, 1].map(|rival| {
        let mut topics = Vec::new();
        for part in &record.parts {
            let is_shown = |row: Row<'_>| {
                if row.task == "beside-reads" {
                    return row.figure == crate::several_nodes::WRITES_BESIDE_READS;
                }
                // Counts explain speed and costs, but are neither.
                if is_case(row.task) {
                    return false;
                }
                Load::find(row.task).is_none() || load_figures(&part.name).contains(&row.figure)
            };
            let report = part.shown();
            let mut found = rows(&report, |row| {
                is_shown(row) && wanted(row.verdicts()[rival])
            });
            found.dedup_by_key(|row| row.task);
            topics.extend(found.into_iter().map(|row| topic(&part.name, row)));
        }
        match topics.as_slice() {
            [] => "no workload with a verdict".to_owned(),
            [one] => one.clone(),
            [first @ .., last] => format!("{} and {last}", first.join(", ")),
        }
    })
}

fn is_worse(verdict: Verdict) -> bool {
    matches!(verdict, Verdict::Worse(..))
}

pub(super) fn page(record: &Record) -> String {
    let better = topics(record, |verdict| matches!(verdict, Verdict::Better(..)));
    let worse = topics(record, is_worse);
    format!(
        "Folkmoot is:\n\n\
         - **faster or cheaper than ZooKeeper** for {};\n\
         - **slower or costlier than ZooKeeper** for {};\n\
         - **faster or cheaper than etcd** for {};\n\
         - **slower or costlier than etcd** for {}.",
        better[0], worse[0], better[1], worse[1]
    )
}

/// Names the cores, the processor and the versions of a run.
fn origin(machine: &str, versions: &[String]) -> String {
    let processor = Vec::from_iter(machine.split(", ").take(2)).join(" of ");
    format!("{processor}: {}.", versions.join(", "))
}

pub(super) fn readme(record: &Record) -> String {
    let size = |part, option| {
        number(
            record
                .part(part)
                .and_then(|part| part.size(option))
                .unwrap_or(f64::NAN),
        )
    };
    let watchers = format!("notify {} watchers, ms", size("loads", "--watchers"));
    let clients = format!(
        "servers' CPU with {} idle clients, % of a core",
        size("clients", "--clients")
    );
    let lines = [
        ("writes/s, 1 client", "loads", "write-1x1", RATE),
        ("writes/s, 64 clients", "loads", "write-64x1", RATE),
        ("linearizable reads/s, 8 clients", "loads", "read-8x1", RATE),
        (
            "the same, each client sending 32 at a time",
            "loads",
            "read-8x32",
            RATE,
        ),
        (
            "acquisitions/s of one lock, 8 clients",
            "loads",
            "lock-8x1",
            RATE,
        ),
        (&watchers, "loads", "watch", NOTIFIED),
        (&clients, "clients", "clients", IDLE_CLIENTS),
        (
            "time without writes if the leader is killed, ms",
            "loads",
            "failover",
            OUTAGE,
        ),
    ];
    let first = origin(&record.machine, &record.report("loads").versions);
    let has = |update: &Update, part: &str, task: &str| {
        update.part.as_deref() == Some(part) || update.tasks.iter().any(|one| one == task)
    };
    let is_shown = |update: &&Update| lines.iter().any(|line| has(update, line.1, line.2));
    let updates: Vec<_> = record.updates.iter().filter(is_shown).collect();
    let mut notes = String::new();
    for (number, update) in (1..).zip(&updates) {
        let later = origin(&update.machine, &update.versions);
        notes += &format!("({number}) A later run on {later}\n\n");
    }
    let lines = lines
        .map(|(title, part, task, figure)| {
            let row = Row {
                report: record.report(part),
                task,
                figure,
            };
            let [own, other] =
                [row.values(System::Folkmoot), row.rivals()[0]].map(|values| number(values.median));
            let update = updates.iter().rposition(|update| has(update, part, task));
            let mark = update.map_or_else(String::new, |at| format!(" ({})", at + 1));
            format!("|{title}{mark}|{own}|{other}|{}|\n", row.verdicts()[0])
        })
        .concat();
    let [zookeeper, etcd] = topics(record, is_worse);
    format!(
        "Each system runs three servers on {first}\nZooKeeper runs with and without TLS, and the better result counts. \
         \"Equal\" means within the noise.\n\n\
         |median|Folkmoot|ZooKeeper|verdict|\n|---|--:|--:|---|\n{lines}\n{notes}\
         Folkmoot is slower or costlier than ZooKeeper for {zookeeper}.\nIt is slower or costlier than etcd for {etcd}."
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::LOADS;
    use crate::page::record::Part;

    #[test]
    fn the_readme_names_every_loss() {
        let mut part = Part {
            name: "loads".to_owned(),
            ..Part::default()
        };
        for load in LOADS {
            for (system, rate) in [
                ("Folkmoot", 100.0),
                ("ZooKeeper", 50.0),
                ("ZooKeeper with TLS", 200.0),
                ("etcd", 300.0),
            ] {
                part.report.add(&load.id(), system, [(RATE, rate); 3]);
            }
        }
        let text = readme(&Record {
            parts: vec![part],
            ..Record::default()
        });
        assert!(text.contains("|writes/s, 1 client|100|200|2.0 × slower|"));
        assert!(text.contains("than etcd for single-client writes, "));
        for topic in ["pipelined local reads", "contended locks", "queues"] {
            assert_eq!(
                text.matches(&format!(" {topic}")).count(),
                2,
                "{topic}: {text}"
            );
        }
    }
}
