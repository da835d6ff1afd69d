//! The cost of a feature: the same writes on two new clusters in turn, one of which has it.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use folkmoot_bench::Folkmoot;
use folkmoot_e2e::Cluster;

use crate::clients::use_context;
use crate::load::WRITES;
use crate::report::{CPU, Figure, P99, RATE};
use crate::servers::Own;

/// Measures both clusters in each round. Round 0 creates the nodes, and is not counted. The clients
/// of `changed` use `context`. Returns the ratios of the rate, the processor time and the p99,
/// with these `names`.
pub(crate) async fn measure(
    plain: Cluster,
    (changed, context): (Cluster, PathBuf),
    names: [&'static str; 3],
    rounds: u32,
    duration: Duration,
) -> Result<Vec<Figure>> {
    let contexts = [plain.folder().join("context.toml"), context];
    let mut clusters = [Own::of(plain), Own::of(changed)];
    let mut figures = Vec::new();
    for round in 0..=rounds {
        let mut measured = [Vec::new(), Vec::new()];
        // The order changes, so that a drift of the machine favours neither.
        for side in [round % 2, (round + 1) % 2].map(|side| side as usize) {
            let former = use_context(contexts[side].clone());
            let result = WRITES.measure::<Folkmoot>(&mut clusters[side], duration, false, 1);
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
            "round {round}: {:.0} writes a second without, {:.0} with",
            rate.0, rate.1
        );
        if round > 0 {
            let ratios = [rate, cpu, p99].map(|(plain, changed)| changed / plain);
            figures.extend(names.into_iter().zip(ratios));
        }
    }
    Ok(figures)
}
