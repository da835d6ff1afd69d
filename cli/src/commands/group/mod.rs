//! `folkmoot group`.

use clap::Subcommand;
use folkmoot_admin::inspect::groups;
use folkmoot_client::Session;
use futures_util::future::try_join_all;

use crate::args::Global;
use crate::connect::{Interrupts, with_session};
use crate::failure::Failure;
use crate::ui::Output;

/// The groups that are read together.
const PAGE: u32 = 100;

#[derive(Debug, Subcommand)]
pub(crate) enum Group {
    /// List the groups that you may read, with the numbers of their live and of all members.
    List,
}

pub(crate) async fn run(global: &Global, command: Group, out: Output) -> Result<(), Failure> {
    let body = async |session: &Session| match command {
        Group::List => list(session, out).await,
    };
    with_session(global, Interrupts::End, body).await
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
