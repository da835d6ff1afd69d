//! `folkmoot group`.

use clap::Subcommand;
use folkmoot_admin::inspect::groups;
use folkmoot_client::{ErrorKind, Session};
use futures_util::future::try_join_all;

use crate::args::Global;
use crate::connect::{Interrupts, with_session_or_stale};
use crate::failure::Failure;
use crate::ui::{Changed, Output};

/// The groups that are read together.
const PAGE: u32 = 100;

#[derive(Debug, Subcommand)]
pub(crate) enum Group {
    /// List the groups that you may read, with the numbers of their live and of all members.
    List,
    /// Remove a group without live members, with its gone members, its partition map and its settings.
    Remove {
        /// The name of the group.
        group: String,
    },
}

pub(crate) async fn run(global: &Global, command: Group) -> Result<(), Failure> {
    let is_local_read = matches!(command, Group::List);
    let body = async |session: &Session, out: Output| match &command {
        Group::List => list(session, out).await,
        Group::Remove { group } => remove(session, group, out).await,
    };
    with_session_or_stale(global, Interrupts::End, is_local_read, body).await
}

async fn remove(session: &Session, group: &str, out: Output) -> Result<(), Failure> {
    let removed = folkmoot_client::Group::new(session, group).remove().await;
    let zxid = removed.map_err(|error| {
        let advice = match error.kind() {
            ErrorKind::MemberInUse => {
                Some("a group with live members cannot be removed: stop them first")
            }
            ErrorKind::NoNode => Some("the group does not exist: see `folkmoot group list`"),
            _ => None,
        };
        Failure::from(error).and_all(advice.map(str::to_owned))
    })?;
    out.print_at(
        &format!("the group {group} was removed"),
        zxid,
        Changed::Group { group },
    )
}

async fn list(session: &Session, out: Output) -> Result<(), Failure> {
    let (mut sizes, mut after) = (Vec::new(), None);
    loop {
        let names;
        (names, after) = groups::names(session, after.as_deref(), PAGE).await?;
        let page = try_join_all(names.iter().map(|name| groups::size(session, name))).await?;
        sizes.extend(page.into_iter().flatten());
        if after.is_none() {
            break;
        }
    }
    out.list(["GROUP", "LIVE", "MEMBERS"], &sizes, |size| {
        let (live, total) = (size.members_live, size.members_total);
        [size.group.clone(), live.to_string(), total.to_string()]
    })
}
