//! The events in the life of a cluster, and the result that each must have.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use comfy_table::Table;
use comfy_table::presets::UTF8_FULL_CONDENSED;

use super::release::Release;
use super::{access, changes, recoveries};
use crate::clients::{Clients, Load};
use crate::{CLIENTS, create_nodes, judge};

const INSTALL_MAX: Duration = Duration::from_secs(90);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// An event, which returns a description of its result.
type Event = (&'static str, fn(&mut Release) -> Result<String>);

struct Run<'a> {
    release: &'a mut Release,
    seed: u64,
    table: Table,
    /// The events that were slow, or have disturbed the clients. The run continues after them.
    disturbances: Vec<String>,
}

pub(super) fn run_all(release: &mut Release, seed: u64) -> Result<()> {
    let mut table = Table::new();
    let header = ["event", "time", "longest pause", "result"];
    table.load_style(UTF8_FULL_CONDENSED).set_header(header);
    let mut run = Run {
        release,
        seed,
        table,
        disturbances: Vec::new(),
    };
    let result = run.all();
    println!("{}", run.table);
    result?;
    ensure!(run.disturbances.is_empty(), run.disturbances.join("\n"));
    println!("all events had their results");
    Ok(())
}

impl Run<'_> {
    fn all(&mut self) -> Result<()> {
        self.event(("a wrong image", changes::wrong_image), None)?;
        let began = Instant::now();
        self.event(("helm install", changes::install), None)?;
        if began.elapsed() > INSTALL_MAX {
            let late = format!("the first lock took more than {INSTALL_MAX:?}");
            self.disturbances.push(late);
        }
        self.without_load(&[(
            "all volumes deleted, no backups",
            recoveries::delete_all_without_backups,
        )])?;
        self.under_load(&[
            ("rolling update", changes::rolling_update),
            ("an invalid setting", changes::invalid_setting),
            (
                "upgrade with a server down",
                changes::upgrade_with_a_server_down,
            ),
            ("each pod deleted", changes::delete_each_pod),
            ("certificates renewed", changes::renew_certificates),
            ("a volume deleted", recoveries::delete_a_volume),
            ("a volume damaged", recoveries::damage_a_volume),
            ("kubectl scale", changes::scale_down),
            ("from 3 to 5 replicas", changes::grow),
            ("fewer replicas than voters", changes::fewer_replicas),
            ("back to 3", changes::shrink),
            ("disks grown", changes::grow_disks),
            ("further values", access::further_values),
        ])?;
        self.without_load(&[
            ("other ways in", changes::use_other_ports),
            ("two volumes deleted", recoveries::delete_two_volumes),
            ("all volumes deleted", recoveries::delete_all_volumes),
            ("restore", recoveries::restore),
            ("access control", access::apply_document),
            ("reinstallation", access::reinstall),
            ("install from a backup", access::install_from_backup),
            ("helm template", changes::apply_template),
        ])
    }

    /// Runs events that end all sessions or can lose writes, so that no history spans them.
    fn without_load(&mut self, events: &[Event]) -> Result<()> {
        events.iter().try_for_each(|event| self.event(*event, None))
    }

    fn event(&mut self, (name, event): Event, clients: Option<&Clients>) -> Result<()> {
        println!("{name}");
        let began = Instant::now();
        let result = event(self.release).context(name)?;
        let time = format!("{:.0?}", began.elapsed());
        let mut pause = String::new();
        if let Some(clients) = clients {
            clients.wait_for_progress();
            let trouble = clients.take_trouble();
            pause = format!("{:.2} s", trouble.longest_pause.as_secs_f64());
            if trouble.longest_pause > PAUSE_MAX || !trouble.failures.is_empty() {
                self.disturbances.push(format!("{name}: {trouble:?}"));
            }
        }
        println!("  {time} {pause} {result}");
        self.table.add_row([name, &time, &pause, &result]);
        Ok(())
    }

    fn under_load(&mut self, events: &[Event]) -> Result<()> {
        let config = self.release.client()?;
        let created = crate::runtime()?.block_on(create_nodes(&config))?;
        let clients = Clients::start(&config, &CLIENTS, created, self.seed, Load::FULL);
        clients.wait_for_progress();
        clients.take_trouble();
        for event in events {
            self.event(*event, Some(&clients))?;
        }
        let (record, violations) = judge(clients, config)?;
        ensure!(violations.is_empty(), violations.join("\n"));
        println!("no violation in {}", record.summary());
        Ok(())
    }
}
