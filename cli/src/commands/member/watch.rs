//! `folkmoot member watch`: prints the members of a group, and then their changes.

use folkmoot_client::{GroupNodes, GroupView, MemberInfo, Zxid};
use serde::Serialize;

use super::args::Watch;
use super::{note_if_missing, state};
use crate::failure::Failure;
use crate::follow::{Event, Events, Lasting, Resync};
use crate::ui::Output;

/// A change of a member, with the words that `watch` uses for nodes.
#[derive(Serialize)]
struct Change<'a> {
    change: &'static str,
    id: &'a str,
    /// None if its record was removed.
    member: Option<&'a MemberInfo>,
}

#[derive(Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    released: Released<'a>,
    changes: [&'a Change<'a>; 1],
}

/// The keys that released scripts read.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Released<'a> {
    Member(&'a MemberInfo),
    Removed(&'a str),
}

pub(super) async fn run(
    lasting: &mut Lasting,
    arguments: &Watch,
    out: Output,
) -> Result<(), Failure> {
    let group = &arguments.group;
    let resync = if arguments.resync {
        Resync::Always
    } else if arguments.no_resync {
        Resync::Never
    } else {
        // Scripts of releases rely on this.
        Resync::WithinSession
    };
    let options = GroupNodes::watch_options(group);
    let (snapshot, mut events) = Events::begin(lasting.session(), options, true, resync).await?;
    let Some(snapshot) = snapshot else {
        unreachable!("the watch begins with a snapshot");
    };
    let mut nodes = GroupNodes::read(group, &snapshot);
    let mut before = nodes.view();
    if before.members.is_empty() {
        note_if_missing(lasting.session(), group).await;
    }
    for member in before.members.iter() {
        print(before.zxid, &Change::to("is", member), out)?;
    }
    let mut printed = 0;
    while arguments.count.is_none_or(|count| printed < count) {
        match events.next(lasting).await? {
            Event::Transaction(transaction) => nodes.apply(&transaction),
            Event::Resynced(snapshot) => nodes = GroupNodes::read(group, &snapshot),
        }
        let after = nodes.view();
        for change in changes(&before, &after) {
            print(after.zxid, &change, out)?;
            printed += 1;
        }
        before = after;
    }
    Ok(())
}

impl<'a> Change<'a> {
    fn to(change: &'static str, member: &'a MemberInfo) -> Self {
        Self {
            change,
            id: &member.id,
            member: Some(member),
        }
    }
}

fn changes<'a>(before: &'a GroupView, after: &'a GroupView) -> Vec<Change<'a>> {
    let mut changes = Vec::new();
    for member in after.members.iter() {
        match find(before, &member.id) {
            None => changes.push(Change::to("created", member)),
            Some(former) if former != member => changes.push(Change::to("set", member)),
            Some(_) => {}
        }
    }
    let ids = before.members.iter().map(|member| member.id.as_str());
    let removed = ids.filter(|id| find(after, id).is_none());
    changes.extend(removed.map(|id| Change {
        change: "deleted",
        id,
        member: None,
    }));
    changes
}

fn find<'a>(view: &'a GroupView, id: &str) -> Option<&'a MemberInfo> {
    let members = &view.members;
    let place = members.binary_search_by(|member| member.id.as_str().cmp(id));
    members.get(place.ok()?)
}

fn print(zxid: Zxid, change: &Change, out: Output) -> Result<(), Failure> {
    let facts = change.member.map_or_else(|| "removed".to_owned(), describe);
    let text = format!("{zxid} {} {facts}", change.id);
    let removed = Released::Removed(change.id);
    let line = Line {
        released: change.member.map_or(removed, Released::Member),
        changes: [change],
    };
    out.print_at(text.trim_end(), zxid, line)
}

fn describe(member: &MemberInfo) -> String {
    let address = member.spec.as_ref().map_or("", |spec| &spec.address);
    format!("{} ({}) {address}", state(member), member.record.why)
}
