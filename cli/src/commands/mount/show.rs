//! `folkmoot mount show`: prints the nodes of a mount as tables.

use std::collections::BTreeSet;

use folkmoot_admin::inspect::mounts::{Extent, MountedName, nothing_mounted};
use folkmoot_admin::inspect::queues::{HIDDEN, has_hidden_items};
use folkmoot_admin::inspect::tables::{ShownMount, ShownRow, ShownTable};
use folkmoot_client::{Capability, MountInfo, Refusal, Session, WallTime};
use serde::Serialize;
use serde_json::{Map, Value};

use crate::args::Format;
use crate::commands::session::{shortened, time};
use crate::components::capabilities::listed;
use crate::components::standard;
use crate::failure::{Code, Failure};
use crate::ui::Output;

/// The delivered and delayed items that are read together.
const ITEMS_PAGE: u32 = 1000;

/// Returns the headings and the cells, without the empty ones.
fn cells(row: &ShownRow) -> Vec<(String, String)> {
    let text = |value: &Value| value.as_str().map_or(value.to_string(), str::to_owned);
    let process = row.process.clone().unwrap_or_default();
    let fixed = [
        ("name", row.name.as_ref().map(text)),
        ("token", row.session.map(|_| row.token.to_string())),
        ("since", Some(time(row.ctime_ms))),
        ("session", row.session.map(|id| id.to_string())),
        ("identity", row.identity.clone()),
        ("host", row.host.clone()),
        ("pid", process.pid.map(|pid| pid.to_string())),
        ("program", process.program),
        ("state", row.state.map(str::to_owned)),
    ];
    let fixed = fixed.into_iter();
    let fixed = fixed.filter_map(|(heading, cell)| Some((heading, shortened(&cell?, 255))));
    let others = row.fields.iter();
    let others = others.filter(|(key, value)| *key != "name" && !value.is_null());
    let others = others.map(|(key, value)| (key.as_str(), shortened(&text(value), 60)));
    let mut cells: Vec<(String, String)> = Vec::new();
    for (heading, cell) in fixed.chain(others) {
        let mut heading = shortened(heading, 30).to_uppercase();
        // A field of the value must not pass for a fact of the kernel.
        if cells.iter().any(|(other, _)| *other == heading) {
            heading.insert_str(0, "VALUE.");
        }
        cells.push((heading, cell));
    }
    cells
}

/// Returns the fields of a queue's delivered or delayed item, without those that only the plugin needs.
fn item_fields(stored: &Map<String, Value>) -> Map<String, Value> {
    let of_item = |key| stored.get("item")?.get(key).cloned();
    let due_ms = stored.get("due_ms").and_then(Value::as_u64);
    let fields = [
        ("item", of_item("value")),
        ("deliveries", of_item("attempts")),
        ("due", due_ms.map(|due| time(WallTime(due)).into())),
    ];
    let fields = fields.into_iter();
    fields
        .filter_map(|(key, value)| Some((key.to_owned(), value?)))
        .collect()
}

/// Returns the first delivered and delayed items of one queue. Those of all queues share a directory.
async fn hidden_items(
    session: &Session,
    mount: &MountInfo,
    queue: &str,
    limit: u32,
) -> Result<Option<ShownTable>, Failure> {
    let whole = MountedName {
        mount: mount.clone(),
        name: None,
    };
    let mut extent = Extent {
        directory: Some(HIDDEN.to_owned()),
        ..Extent::first(ITEMS_PAGE)
    };
    let mut found: Option<ShownTable> = None;
    let mut total = 0;
    while let Some(mut page) = ShownMount::read(session, &whole, &extent)
        .await?
        .tables
        .pop()
    {
        extent.after = page.next.take();
        let mut rows = std::mem::take(&mut page.rows);
        rows.retain(|row| row.name.as_ref().is_some_and(|name| name == queue));
        total += rows.len() as u64;
        let table = found.get_or_insert(page);
        table.rows.append(&mut rows);
        table.rows.truncate(limit as usize);
        table.total = total;
        if extent.after.is_none() {
            break;
        }
    }
    Ok(found.filter(|table| !table.rows.is_empty()))
}

/// Finds the mount at or above a path.
pub(super) async fn find(session: &Session, path: &str) -> Result<MountedName, Failure> {
    let place = MountedName::find_readable(session, path).await?;
    place.ok_or_else(|| match standard::mount_of(path).map(str::to_owned) {
        Some(mount) => Code::UnknownMount.because(Refusal::UnknownMount { mount }),
        None => nothing_mounted(path),
    })
}

/// Prints the tables of a mount, or their rows with one name.
pub(crate) async fn show(
    session: &Session,
    path: &str,
    limit: u32,
    out: Output,
) -> Result<(), Failure> {
    let place = find(session, path).await?;
    let mut shown = ShownMount::read(session, &place, &Extent::first(limit)).await?;
    if let Some(queue) = &place.name
        && has_hidden_items(&shown.plugin, HIDDEN)
    {
        let items = hidden_items(session, &place.mount, queue, limit).await?;
        shown.tables.extend(items);
    }
    let plugin = shortened(&shown.plugin, 255);
    let capabilities = session.capabilities(place.mount.id).await?.allowed;
    if matches!(out.format, Format::Json) {
        return out.print(
            "",
            &Shown {
                shown,
                capabilities,
            },
        );
    }
    out.text([match shown.tables.is_empty() {
        true => format!("{path}: {plugin}, nothing held or stored"),
        false => format!("{path}: {plugin}"),
    }])?;
    if !capabilities.is_empty() {
        out.text([format!("capabilities: {}", listed(&capabilities))])?;
    }
    for table in &mut shown.tables {
        if has_hidden_items(&shown.plugin, &table.directory) {
            for row in &mut table.rows {
                row.fields = item_fields(&row.fields);
            }
        }
        print_table(table, out)?;
    }
    Ok(())
}

#[derive(Serialize)]
struct Shown {
    #[serde(flatten)]
    shown: ShownMount,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    capabilities: BTreeSet<Capability>,
}

fn print_table(table: &ShownTable, out: Output) -> Result<(), Failure> {
    let rows: &Vec<_> = &table.rows.iter().map(cells).collect();
    let (title, total) = (shortened(&table.title, 255), table.total);
    let mut headings: Vec<&str> = Vec::new();
    // The fullest row decides the order of the columns.
    let fullest = rows.iter().max_by_key(|row| row.len());
    for (heading, _) in fullest.into_iter().chain(rows).flatten() {
        if !headings.contains(&heading.as_str()) {
            headings.push(heading);
        }
    }
    let cell = |row: &[(String, String)], heading: &str| {
        let found = row.iter().find(|(other, _)| other == heading);
        found.map(|(_, cell)| cell.clone()).unwrap_or_default()
    };
    let cells = |row: &Vec<_>| headings.iter().map(|heading| cell(row, heading)).collect();
    let title = match rows.len() as u64 {
        shown if shown < total => format!("{title} ({shown} of {total}; see --limit)"),
        _ => title,
    };
    out.text(["", &title])?;
    out.text_table(&headings, &rows.iter().map(cells).collect::<Vec<_>>())
}
