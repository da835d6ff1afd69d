//! `folkmoot member`: groups and their members.

pub(crate) mod args;

use std::collections::BTreeMap;
use std::time::Duration;

use folkmoot_client::{
    Group, GroupView, MemberInfo, MemberSpec, MemberState, NoResponse, PartitionMap, Refusal,
    Session, StopPermit, WriteError, Zxid,
};
use serde::Serialize;

use crate::args::Global;
use crate::connect::{Interrupts, with_session};
use crate::failure::{Code, Failure};
use crate::supervise::{Claim, Job, Supervisor, no_answer, session_ended, with_supervisor};
use crate::ui::{Changed, Output, note};

#[derive(Serialize)]
struct Permitted<'a> {
    group: &'a str,
    members: Vec<String>,
    #[serde(flatten)]
    permit: StopPermit,
}

/// A line of `member watch`.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Event<'a> {
    Member(&'a MemberInfo),
    Removed(&'a str),
}

/// Runs a subcommand, and returns its exit code.
pub(crate) async fn run(
    global: &Global,
    command: args::Member,
    out: Output,
) -> Result<u8, Failure> {
    if let args::Member::Join(arguments) = command {
        return with_supervisor(global, async |supervisor| join(supervisor, arguments).await).await;
    }
    let body = async |session: &_| operate(session, command, out).await;
    with_session(global, Interrupts::End, body).await?;
    Ok(0)
}

/// Joins the group, runs the command, and returns its exit code.
async fn join(supervisor: &mut Supervisor, arguments: args::Join) -> Result<u8, Failure> {
    let spec = MemberSpec {
        address: arguments.address,
        zone: arguments.zone,
        capacity: arguments.capacity,
        meta: meta(arguments.meta)?,
    };
    let group = Group::new(supervisor.session(), &arguments.group);
    let joined = supervisor.wait(group.join(&arguments.id, spec)).await?;
    let member = joined.map_err(|error| match error {
        WriteError::NoResponse(NoResponse::SessionEnded { .. })
        | WriteError::Refused(Refusal::SessionEnded) => session_ended(),
        WriteError::NoResponse(_) => no_answer(),
        error => error.into(),
    })?;
    let guard = member.guard();
    let variables = [
        ("FOLKMOOT_GROUP", arguments.group),
        ("FOLKMOOT_MEMBER", arguments.id),
        ("FOLKMOOT_INCARNATION", member.incarnation().to_string()),
        ("FOLKMOOT_GUARD", format!("{}={}", guard.path, guard.token)),
    ];
    let job = Job {
        command: &arguments.command,
        variables: &variables,
        grace: arguments.grace,
    };
    let Some(code) = supervisor.run(job, Claim::Membership).await? else {
        let text = "the lease of the session expired, and the command was stopped";
        return Err(Code::SessionLost.because(text));
    };
    // An error is only noted, so that this process still exits with the code of the command.
    if let Some(delay) = arguments.restart_delay
        && let Err(error) = member.announce_restart(delay).await
    {
        note(format!("the restart could not be announced: {error}"));
    }
    Ok(code)
}

/// Collects the metadata, and refuses duplicate keys.
fn meta(pairs: Vec<(String, String)>) -> Result<BTreeMap<String, String>, Failure> {
    let mut meta = BTreeMap::new();
    for (key, value) in pairs {
        if meta.insert(key.clone(), value).is_some() {
            return Err(Failure::configuration(format!(
                "--meta {key} is given twice"
            )));
        }
    }
    Ok(meta)
}

/// Runs the subcommands that consist of one request or a watch.
async fn operate(session: &Session, command: args::Member, out: Output) -> Result<(), Failure> {
    let named = |group: &str| Group::new(session, group);
    match command {
        args::Member::List { group, live } => {
            let mut members = named(&group).members().await?;
            members.retain(|member| !live || member.record.state != MemberState::Gone);
            list(&members, out)
        }
        args::Member::Watch { group, count } => watch(session, &group, count, out).await,
        args::Member::Drain(member) => {
            let zxid = named(&member.group).drain(&member.id).await?;
            print_change(&member, "is draining", zxid, out)
        }
        args::Member::Undrain(member) => {
            let zxid = named(&member.group).undrain(&member.id).await?;
            print_change(&member, "is no longer draining", zxid, out)
        }
        args::Member::Remove(member) => {
            let zxid = named(&member.group).remove_member(&member.id).await?;
            print_change(&member, "was removed", zxid, out)
        }
        args::Member::SafeToStop { group, ids, ttl } => {
            safe_to_stop(session, &group, ids, ttl, out).await
        }
        args::Member::Join(_) => unreachable!("a job has a supervisor"),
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

/// Prints the members, and then each changed member.
async fn watch(
    session: &Session,
    group: &str,
    count: Option<u64>,
    out: Output,
) -> Result<(), Failure> {
    let mut discovery = Group::new(session, group).discover().await?;
    let mut before = discovery.view();
    for member in before.members.iter() {
        print_member(before.zxid, member, out)?;
    }
    let mut printed = 0;
    while count.is_none_or(|count| printed < count) {
        let after = discovery.changed().await?;
        for member in changed(&before, &after) {
            print_member(after.zxid, member, out)?;
            printed += 1;
        }
        for id in removed(&before, &after) {
            let text = format!("{} {id} removed", after.zxid);
            out.print_at(&text, after.zxid, Event::Removed(id))?;
            printed += 1;
        }
        before = after;
    }
    Ok(())
}

fn changed<'a>(before: &GroupView, after: &'a GroupView) -> Vec<&'a MemberInfo> {
    let is_new = |member: &&MemberInfo| !before.members.contains(member);
    after.members.iter().filter(is_new).collect()
}

/// Returns the ids of the members whose records were removed.
fn removed<'a>(before: &'a GroupView, after: &GroupView) -> Vec<&'a str> {
    let remains = |id: &&str| after.members.iter().any(|member| member.id == **id);
    let ids = before.members.iter().map(|member| member.id.as_str());
    ids.filter(|id| !remains(id)).collect()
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

fn print_member(zxid: Zxid, member: &MemberInfo, out: Output) -> Result<(), Failure> {
    let text = format!(
        "{zxid} {} {} ({}) {}",
        member.id,
        state(member),
        member.record.why,
        member.spec.as_ref().map_or("", |spec| &spec.address),
    );
    out.print_at(text.trim_end(), zxid, Event::Member(member))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_with_a_duplicate_key_is_refused() {
        let pair = |key: &str| (key.to_owned(), "v".to_owned());
        assert_eq!(meta(vec![pair("a"), pair("b")]).unwrap().len(), 2);
        assert!(meta(vec![pair("a"), pair("a")]).is_err());
    }
}
