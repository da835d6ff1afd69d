//! `folkmoot member`: groups and their members.

pub(crate) mod args;
mod drain;
mod followers;
mod join;
mod lease_ends;
mod lines;
mod pipes;
mod retention;
mod watch;
mod worker;

use std::time::Duration;

use folkmoot_client::{
    Group, MemberInfo, MemberState, PartitionMap, Refusal, Session, StopPermit, WriteError, Zxid,
};
use folkmoot_proto::group::group_path;
use serde::Serialize;

use crate::args::Global;
use crate::connect::{Interrupts, with_session_or_stale};
use crate::failure::{Code, Failure};
use crate::follow::{Lasting, with_lasting_session};
use crate::supervise::with_supervisor;
use crate::ui::{Changed, Output, note};

#[derive(Serialize)]
struct Permitted<'a> {
    group: &'a str,
    members: Vec<String>,
    #[serde(flatten)]
    permit: StopPermit,
}

/// Runs a subcommand, and returns its exit code.
pub(crate) async fn run(global: &Global, command: args::Member) -> Result<u8, Failure> {
    if let args::Member::Join(arguments) = command {
        let program = arguments.command.first().cloned();
        let body = async |supervisor: &mut _| join::run(supervisor, arguments).await;
        return with_supervisor(global, program, body).await;
    }
    if let args::Member::Watch(arguments) = &command {
        let out = Output::new(global.output);
        let body = async |lasting: &mut Lasting| watch::run(lasting, arguments, out).await;
        return with_lasting_session(global, body).await.map(|()| 0);
    }
    let is_local_read = matches!(command, args::Member::List { .. });
    let body = async |session: &_, out: Output| operate(session, command, out).await;
    with_session_or_stale(global, Interrupts::End, is_local_read, body).await?;
    Ok(0)
}

/// Runs the subcommands that consist of one request.
async fn operate(session: &Session, command: args::Member, out: Output) -> Result<(), Failure> {
    let named = |group: &str| Group::new(session, group);
    match command {
        args::Member::List { group, live } => {
            let mut members = named(&group).members().await?;
            if members.is_empty() {
                note_if_missing(session, &group).await;
            }
            members.retain(|member| !live || member.record.state != MemberState::Gone);
            list(&members, out)
        }
        args::Member::Watch(_) => unreachable!("it opens its own sessions"),
        args::Member::Drain(member) => drain::run(session, &member, out).await,
        args::Member::Undrain(member) => {
            let zxid = named(&member.group).undrain(&member.id).await?;
            print_change(&member, "is no longer draining", zxid, out)
        }
        args::Member::Cordon(member) => {
            let zxid = named(&member.group).cordon(&member.id, true).await?;
            print_change(&member, "is cordoned", zxid, out)
        }
        args::Member::Uncordon(member) => {
            let zxid = named(&member.group).cordon(&member.id, false).await?;
            print_change(&member, "is no longer cordoned", zxid, out)
        }
        args::Member::Remove(member) => {
            let zxid = named(&member.group).remove_member(&member.id).await?;
            print_change(&member, "was removed", zxid, out)
        }
        args::Member::Retention(arguments) => retention::run(session, &arguments, out).await,
        args::Member::SafeToStop { group, ids, ttl } => {
            safe_to_stop(session, &group, ids, ttl, out).await
        }
        args::Member::Join(_) => unreachable!("a job has a supervisor"),
    }
}

/// A missing group is no error, because scripts list a group until its first member has joined.
async fn note_if_missing(session: &Session, group: &str) {
    if let Ok(None) = session.exists(&group_path(group)).await {
        note(format!(
            "the group {group} does not exist: see `folkmoot group list`"
        ));
    }
}

fn print_change(
    member: &args::OneMember,
    what: &str,
    zxid: Zxid,
    out: Output,
) -> Result<(), Failure> {
    let (group, member) = (&member.group, &member.id);
    let text = format!("{member} of {group} {what}");
    out.print_at(&text, zxid, Changed::Member { group, member })
}

async fn safe_to_stop(
    session: &Session,
    group: &str,
    members: Vec<String>,
    ttl: Duration,
    out: Output,
) -> Result<(), Failure> {
    let all = members.join(", ");
    let map = PartitionMap::new(session, group);
    match map.permit(members.clone(), ttl).await {
        Ok(permit) => {
            let (seconds, id) = (ttl.as_secs_f64(), permit.permit);
            let text = format!("{all} can be stopped within {seconds} s, with permit {id}");
            let document = Permitted {
                group,
                members,
                permit,
            };
            out.print(&text, &document)
        }
        Err(WriteError::Refused(Refusal::NotSafe { reasons })) => {
            let reasons = reasons.iter().map(|reason| format!("  {reason}"));
            let text = format!("it is not safe to stop {all}:");
            Err(Code::NotSafe.because(text).and_all(reasons))
        }
        Err(error) => Err(error.into()),
    }
}

fn list(members: &[MemberInfo], out: Output) -> Result<(), Failure> {
    let headings = [
        "ID",
        "STATE",
        "WHY",
        "ZONE",
        "CAPACITY",
        "ADDRESS",
        "INCARNATION",
        "META",
    ];
    out.list(headings, members, row)
}

fn row(member: &MemberInfo) -> [String; 8] {
    let (spec, record) = (member.spec.as_ref(), &member.record);
    let capacity: Vec<_> = record.capacity.iter().map(u64::to_string).collect();
    let meta = spec.into_iter().flat_map(|spec| &spec.meta);
    let meta: Vec<_> = meta.map(|(key, value)| format!("{key}={value}")).collect();
    let incarnation = record.incarnation.map(|zxid| zxid.to_string());
    [
        member.id.clone(),
        state(member),
        record.why.clone(),
        record.zone.clone(),
        capacity.join(","),
        spec.map_or_else(String::new, |spec| spec.address.clone()),
        incarnation.unwrap_or_default(),
        meta.join(" "),
    ]
}

/// Returns the state of a member, and whether it reports itself unhealthy.
pub(crate) fn state(member: &MemberInfo) -> String {
    let record = &member.record;
    let name = record.state.name();
    match record.healthy || record.state == MemberState::Gone {
        true => name.to_owned(),
        false => format!("{name}, unhealthy"),
    }
}
