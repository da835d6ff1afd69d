//! `folkmoot watch`: prints changes as they happen.

use folkmoot_admin::nodes::{Change, Changes, Data};
use folkmoot_client::{Session, WatchOptions, Zxid};

use crate::failure::Failure;
use crate::ui::{At, Output, note};

#[derive(Debug, clap::Args)]
pub(crate) struct Watch {
    /// Path of the node.
    path: String,
    /// Also watch the children of the node.
    #[arg(long, conflicts_with = "recursive")]
    children: bool,
    /// Also watch everything below the node.
    #[arg(long, short)]
    recursive: bool,
    /// Print the changes after this zxid.
    #[arg(long, value_name = "ZXID", conflicts_with = "read")]
    from: Option<u64>,
    /// Print the existing nodes first, as of one zxid.
    #[arg(long)]
    read: bool,
    /// Print the values of the nodes.
    #[arg(long)]
    data: bool,
    /// Exit after this many transactions.
    #[arg(long, value_name = "TRANSACTIONS")]
    count: Option<u64>,
}

fn line(zxid: Zxid, of: &Change) -> String {
    let Change { path, change, .. } = of;
    match &of.data {
        Some(Data::Text(text) | Data::Hex(text)) => format!("{zxid} {change} {path} {text}"),
        None => format!("{zxid} {change} {path}"),
    }
}

pub(crate) async fn run(session: &Session, arguments: Watch, out: Output) -> Result<(), Failure> {
    let mut options = if arguments.recursive {
        WatchOptions::recursive(&arguments.path)
    } else if arguments.children {
        WatchOptions::children(&arguments.path)
    } else {
        WatchOptions::node(&arguments.path)
    };
    options.from = arguments.from.map(Zxid);
    options.data = arguments.data;
    let mut watch = if arguments.read {
        let (snapshot, watch) = session.watch_and_read(options).await?;
        for node in &snapshot.nodes {
            let change = Change::from_snapshot(node, arguments.data);
            out.print_at(&line(snapshot.zxid, &change), snapshot.zxid, change)?;
        }
        watch
    } else {
        session.watch(options).await?
    };
    let (path, position) = (&arguments.path, watch.position());
    note(format!("watching {path} after zxid {position}"));
    let mut left = arguments.count;
    while left != Some(0)
        && let Some(transaction) = watch.next().await
    {
        let transaction = transaction?;
        let changes = transaction.changes.iter();
        let changes = changes.map(|change| Change::new(change, arguments.data));
        let (zxid, changes) = (transaction.zxid, &changes.collect::<Vec<_>>());
        let lines = changes.iter().map(|change| line(zxid, change));
        let facts = Changes { changes };
        out.print_lines(lines, &At { zxid, facts })?;
        left = left.map(|left| left - 1);
    }
    Ok(())
}
