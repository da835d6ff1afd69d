//! `folkmoot watch`: prints changes as they happen.

use folkmoot_client::{Session, Snapshot, Transaction, WatchOptions, Zxid};
use serde_json::{Value, json};

use crate::args;
use crate::failure::Failure;
use crate::ui::{self, Output};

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
        print_snapshot(&snapshot, arguments.data, out)?;
        watch
    } else {
        session.watch(options).await?
    };
    ui::note(format!(
        "watching {} after zxid {}",
        arguments.path,
        watch.position()
    ));
    let mut left = arguments.count;
    while left != Some(0)
        && let Some(transaction) = watch.next().await
    {
        print_transaction(&transaction?, arguments.data, out)?;
        left = left.map(|left| left - 1);
    }
    Ok(())
}

fn print_snapshot(snapshot: &Snapshot, with_data: bool, out: Output) -> Result<(), Failure> {
    for node in &snapshot.nodes {
        let mut document = json!({
            "zxid": snapshot.zxid,
            "path": node.path,
            "change": "is",
            "version": node.stat.version,
        });
        let (key, text) = ui::value(&node.data);
        let mut line = format!("{} is {}", snapshot.zxid, node.path);
        if with_data {
            line = format!("{line} {text}");
            if let Some(fields) = document.as_object_mut() {
                fields.insert(key.to_owned(), Value::String(text));
            }
        }
        out.print(&line, &document)?;
    }
    Ok(())
}

fn print_transaction(
    transaction: &Transaction,
    with_data: bool,
    out: Output,
) -> Result<(), Failure> {
    if out.format == args::Format::Json {
        let changes: Vec<_> = transaction
            .changes
            .iter()
            .map(|change| ui::change_document(change, with_data))
            .collect();
        return out.print("", &json!({ "zxid": transaction.zxid, "changes": changes }));
    }
    for change in &transaction.changes {
        let name = ui::change_name(change.kind);
        let mut line = format!("{} {name} {}", transaction.zxid, change.path);
        if with_data {
            line = format!("{line} {}", ui::value(&change.data).1);
        }
        out.print(&line, &Value::Null)?;
    }
    Ok(())
}
