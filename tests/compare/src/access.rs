//! The cost of rights, quotas and the audit log: the same writes on two new clusters in turn.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use folkmoot_bench::Folkmoot;
use folkmoot_e2e::{Cluster, wait_until};

use crate::clients::use_context;
use crate::load::WRITES;
use crate::report::{CPU, Figure, P99, RATE};
use crate::servers::{Own, SERVERS, directory};

/// The number of other teams in the document, each with a role and a quota.
const TEAMS: usize = 200;
const IDENTITY: &str = "compare/writer";

/// Measures both clusters in each round. Round 0 creates the nodes, and is not counted.
pub(crate) async fn cost(disk: &Path, rounds: u32, duration: Duration) -> Result<Vec<Figure>> {
    let plain = Cluster::init_in(directory(disk)?, SERVERS, &[]).start_all();
    let guarded = Cluster::init_in(directory(disk)?, SERVERS, &["--audit"]).start_all();
    let (folder, cli) = (guarded.folder(), guarded.cli());
    cli.run_ok(&[
        "certificate",
        "client",
        "--name",
        IDENTITY,
        "--out",
        "writer",
    ]);
    let file = folder.join("access.toml");
    std::fs::write(&file, document()?)?;
    // A new cluster raises its feature level once all servers have reported theirs.
    let apply = || cli.run(&["auth", "apply", &file.to_string_lossy()]);
    let applied = || (apply().code == Some(0)).then_some(());
    wait_until("the document", applied, || apply().to_string());
    let contexts = [
        plain.folder().join("context.toml"),
        folder.with_file_name("writer").join("context.toml"),
    ];
    let mut clusters = [Own::of(plain), Own::of(guarded)];
    let mut figures = Vec::new();
    for round in 0..=rounds {
        let mut measured = [Vec::new(), Vec::new()];
        // The order changes, so that a drift of the machine favours neither.
        for side in [round % 2, (round + 1) % 2].map(|side| side as usize) {
            let former = use_context(contexts[side].clone());
            let result = WRITES.measure::<Folkmoot>(&mut clusters[side], duration, false);
            let result = result.await;
            use_context(former);
            measured[side] = result?;
        }
        let both = |name| {
            let of = |side: &Vec<Figure>| Some(side.iter().find(|(of, _)| *of == name)?.1);
            (of(&measured[0]).zip(of(&measured[1]))).context("nothing was written")
        };
        let (rate, cpu, p99) = (both(RATE)?, both(CPU)?, both(P99)?);
        eprintln!(
            "round {round}, access: {:.0} plain, {:.0} guarded",
            rate.0, rate.1
        );
        if round > 0 {
            figures.extend(
                [
                    (
                        "writes at 8 × 32 with rights, quotas and audit, % of those without",
                        rate,
                    ),
                    ("processor time of the servers for one of them, %", cpu),
                    ("their p99, %", p99),
                ]
                .map(|(name, (plain, guarded))| (name, 100.0 * guarded / plain)),
            );
        }
    }
    Ok(figures)
}

/// Returns a document in which the writer has limits that it never reaches.
fn document() -> Result<String> {
    let mut text = "[role.admin]\nmembers = ['client']\nmanage = ['*']\n".to_owned();
    let teams = (0..TEAMS).map(|team| format!("team-{team}"));
    for team in teams.chain(["compare".to_owned()]) {
        let own = format!("['/{team}', 'group:{team}.*', 'plugin:{team}.*']");
        write!(
            text,
            "[role.{team}]\n\
             members = ['{team}/*', 'spiffe://example.org/ns/{team}/*']\n\
             manage = {own}\nread = ['/shared']\ncall = ['/locks']\n\
             sessions = 500\nwatches = 20000\nwrites_per_second = 10000000\n\
             [quota.{team}]\n\
             on = {own}\nnodes = 100000\nbytes = '256MiB'\nmounts = 16\n"
        )?;
    }
    Ok(text)
}
