//! `folkmoot member drain`.

use folkmoot_admin::inspect::delays::Delays;
use folkmoot_admin::inspect::drains::{Drain, drain};
use folkmoot_client::{Group, PartitionMap, Session};

use super::args::OneMember;
use super::print_change;
use crate::failure::Failure;
use crate::ui::{Output, note};

pub(super) async fn run(session: &Session, member: &OneMember, out: Output) -> Result<(), Failure> {
    let group = &member.group;
    let zxid = Group::new(session, group).drain(&member.id).await?;
    print_change(member, "is draining", zxid, out)?;
    // The drain has begun, so it is no failure if the group has no map, or this identity may not read it.
    if let Some(remaining) = remaining(session, member)
        .await
        .filter(|it| it.replicas > 0)
    {
        note(wait_text(group, &remaining));
    }
    Ok(())
}

async fn remaining(session: &Session, member: &OneMember) -> Option<Drain> {
    let members = Group::new(session, &member.group).members().await.ok()?;
    let map = PartitionMap::new(session, &member.group)
        .watch()
        .await
        .ok()?;
    let delays = Delays::read(session, &map, &members).await.ok()?;
    map.read(|full| drain(full, &member.id, &members, &delays))
        .ok()
}

fn wait_text(group: &str, drain: &Drain) -> String {
    let (member, replicas) = (&drain.member, drain.replicas);
    match &drain.advice {
        Some(advice) => format!(
            "the drain waits, because no other member can take {} of the {replicas} partitions on {member}: \
             {advice}",
            drain.blocked.len()
        ),
        None => format!(
            "the drain waits until other members have taken the partitions on {member} ({replicas}): \
             `folkmoot partition map {group}` shows its progress"
        ),
    }
}
