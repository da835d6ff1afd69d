//! `folkmoot plugin top`: the calls of plugins, and what they use.

use std::time::Duration;

use clap::Args;
use folkmoot_admin::inspect::plugins::{Names, Sample, sample, totals};
use folkmoot_client::{CalledPlugin, ClientConfig, PluginUsage, Session, cluster_status};

use crate::args::Format;
use crate::failure::Failure;
use crate::follow::Lasting;
use crate::ui::Output;

/// The time between two refreshes.
const REFRESH_EVERY: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(crate) struct Top {
    /// Print the totals since the election of the leader, and exit.
    #[arg(long)]
    once: bool,
}

/// The period that a table covers.
#[derive(Clone, Copy)]
enum Period {
    SinceElection,
    Seconds(f64),
}

pub(crate) async fn run(
    lasting: &mut Lasting,
    config: &ClientConfig,
    options: &Top,
    out: Output,
) -> Result<(), Failure> {
    let mut before: Option<Sample> = None;
    loop {
        let (now, names) = match read(lasting.session(), config).await {
            Err(failure) if before.is_some() => {
                lasting.recover(failure).await?;
                continue;
            }
            read => read?,
        };
        if out.format == Format::Json {
            out.print("", &totals(&now, &names))?;
        } else {
            if before.is_some() {
                out.clear()?;
            }
            let same_term = before.as_ref().filter(|before| before.term == now.term);
            show(&now, same_term, &names, out)?;
        }
        if options.once {
            return Ok(());
        }
        before = Some(now);
        tokio::time::sleep(REFRESH_EVERY).await;
    }
}

async fn read(session: &Session, config: &ClientConfig) -> Result<(Sample, Names), Failure> {
    let now = sample(cluster_status(config.clone()).await?)?;
    let names = Names {
        mounts: session.mounts().await?,
        plugins: session.plugins().await?,
    };
    Ok((now, names))
}

/// Prints the use since `before`, or since the election.
fn show(now: &Sample, before: Option<&Sample>, names: &Names, out: Output) -> Result<(), Failure> {
    let (period, title) = match before {
        Some(before) => {
            let seconds = (now.at - before.at).as_secs_f64();
            let title = format!("plugins in the last {seconds:.1} s");
            (Period::Seconds(seconds), title)
        }
        None => {
            let (leader, term) = (now.leader, now.term);
            let title = format!("plugins since the election of server {leader} in term {term}");
            (Period::SinceElection, title)
        }
    };
    let earlier = |plugin: CalledPlugin| {
        let mut plugins = before.iter().flat_map(|before| &before.plugins);
        plugins.find(|usage| usage.plugin == plugin)
    };
    let usages = now.plugins.iter();
    let mut usages: Vec<_> = usages
        .map(|usage| earlier(usage.plugin).map_or(*usage, |earlier| difference(usage, earlier)))
        .collect();
    usages.sort_by_key(|usage| std::cmp::Reverse(usage.nanos));
    let rows: Vec<_> = usages
        .iter()
        .filter_map(|usage| Some(row(usage, names.mount_and_plugin(usage.plugin)?, period)))
        .collect();
    let (rate, time) = match period {
        Period::SinceElection => ("", "SECONDS"),
        Period::Seconds(_) => ("/s", "TIME %"),
    };
    let counts = ["CALLS", "EVENTS", "REJECTED", "FAULTS"].map(|count| format!("{count}{rate}"));
    let mut headings = vec!["MOUNT", "PLUGIN"];
    headings.extend(counts.iter().map(String::as_str));
    headings.extend(["FUEL EACH", "µs EACH", time, "STATE"]);
    out.text([title])?;
    out.text_table(&headings, &rows)
}

fn difference(now: &PluginUsage, before: &PluginUsage) -> PluginUsage {
    PluginUsage {
        plugin: now.plugin,
        calls: now.calls.saturating_sub(before.calls),
        events: now.events.saturating_sub(before.events),
        rejections: now.rejections.saturating_sub(before.rejections),
        faults: now.faults.saturating_sub(before.faults),
        fuel: now.fuel.saturating_sub(before.fuel),
        nanos: now.nanos.saturating_sub(before.nanos),
        throttled: now.throttled,
    }
}

fn row(usage: &PluginUsage, (mount, plugin): (String, String), period: Period) -> Vec<String> {
    let count = |count: u64| match period {
        Period::SinceElection => count.to_string(),
        Period::Seconds(seconds) => format!("{:.1}", count as f64 / seconds),
    };
    let calls = (usage.calls + usage.events).max(1);
    let seconds = usage.nanos as f64 / 1e9;
    let fuel = match usage.plugin {
        CalledPlugin::Mount(_) => (usage.fuel / calls).to_string(),
        CalledPlugin::Policy(_) => "-".to_owned(),
    };
    vec![
        mount,
        plugin,
        count(usage.calls),
        count(usage.events),
        count(usage.rejections),
        count(usage.faults),
        fuel,
        format!("{:.1}", usage.nanos as f64 / calls as f64 / 1000.0),
        match period {
            Period::SinceElection => format!("{seconds:.3}"),
            Period::Seconds(period) => format!("{:.1}", 100.0 * seconds / period),
        },
        if usage.throttled { "throttled" } else { "" }.to_owned(),
    ]
}
