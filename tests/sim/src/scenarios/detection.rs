//! Scenarios of failure detection: a verdict counts only for what the detector has seen (rule R43).

use folkmoot_core::policy::{Cells, PolicyCall, PolicyCallId, PolicyWorld, Table};
use folkmoot_core::state::View as _;
use folkmoot_proto::client::Operation;
use folkmoot_proto::group::{GroupOperation, MemberRecord, MemberSpec, members_path};
use folkmoot_proto::partition::PolicyConfig;

use super::leader::{Client, Leader};
use crate::policies::Detector;

const GROUP: &str = "g";

type Question = (PolicyCallId, PolicyCall);

/// Returns a leader with a detector for all sessions, and a client that is a member of a group.
fn watched() -> Result<(Leader, Client), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    leader.install(&mut client, Detector::Foolish.bytes())?;
    let choice = PolicyConfig {
        digest: Detector::Foolish.digest(),
        configuration: String::new(),
    };
    let steps = [
        Operation::SetDetector {
            group: String::new(),
            choice: Some(choice),
        },
        Operation::Group {
            group: GROUP.to_owned(),
            member: "a".to_owned(),
            operation: GroupOperation::Join {
                spec: MemberSpec::at("a"),
                predecessor: None,
            },
        },
    ];
    for step in steps {
        let reply = leader.call(&mut client, step)?;
        reply.map_err(|refusal| refusal.to_string())?;
    }
    Ok((leader, client))
}

/// Returns verdicts that suspect every member and hold every session for `hold_ms`.
fn objection(call: &PolicyCall, hold_ms: u64) -> Vec<Table> {
    let subjects = call
        .tables
        .iter()
        .flatten()
        .find(|table| table.name == "subjects");
    let column = |name: &str| match subjects.and_then(|table| table.column(name)) {
        Some(Cells::U64s(cells)) => cells.clone(),
        _ => Vec::new(),
    };
    let (keys, touches) = (column("key"), column("touch"));
    let rows = keys.len();
    let verdicts = Table::new("verdicts", rows)
        .with("key", Cells::U64s(keys))
        .with("touch", Cells::U64s(touches))
        .with("suspicion", Cells::F64s(vec![9.0; rows]))
        .with("suspect", Cells::U32s(vec![1; rows]))
        .with("hold-ms", Cells::U64s(vec![hold_ms; rows]));
    vec![verdicts]
}

fn next_question(leader: &mut Leader) -> Result<Question, String> {
    leader.questions.clear();
    for _ in 0..1_000 {
        leader.pass(20)?;
        if let Some((id, call)) = leader.questions.pop_front()
            && call.world == PolicyWorld::FailureDetector
        {
            return Ok((id, call));
        }
    }
    Err("the detector is not called".to_owned())
}

fn object(leader: &mut Leader, (id, call): &Question, hold_ms: u64) -> Result<(), String> {
    leader.answer(*id, Ok(objection(call, hold_ms)))
}

/// Lets time pass, while the detector objects to every expiry.
fn pass(leader: &mut Leader, millis: u64) -> Result<(), String> {
    for _ in 0..millis.div_ceil(20) {
        leader.pass(20)?;
        while let Some(question) = leader.questions.pop_front() {
            object(leader, &question, 60_000)?;
        }
    }
    Ok(())
}

fn suspected(leader: &Leader) -> Result<bool, String> {
    let path = format!("{}/a", members_path(GROUP));
    let node = leader.state().node(&path);
    let data = node
        .map(|node| node.data)
        .ok_or("the member has no record")?;
    let record = serde_json::from_slice::<MemberRecord>(data);
    record
        .map(|record| record.suspect)
        .map_err(|error| error.to_string())
}

fn not_suspected(leader: &mut Leader) -> Result<(), String> {
    leader.pass(500)?;
    match suspected(leader)? {
        true => Err("the member is suspected because of an outdated verdict".to_owned()),
        false => Ok(()),
    }
}

/// While no client is heard, a detector can hold a session up to the ceiling: three timeouts.
pub(super) fn no_hold_goes_past_the_ceiling() -> Result<(), String> {
    let (mut leader, client) = watched()?;
    pass(&mut leader, 25_000)?;
    if leader.state().session(client.session).is_none() {
        return Err("the session is not held".to_owned());
    }
    pass(&mut leader, 7_000)?;
    match leader.state().session(client.session) {
        None => Ok(()),
        Some(_) => Err("the session is held past the ceiling".to_owned()),
    }
}

/// A verdict counts for a second. After that, nothing holds the session.
pub(super) fn an_old_verdict_holds_nobody() -> Result<(), String> {
    let (mut leader, client) = watched()?;
    pass(&mut leader, 9_500)?;
    leader.pass(3_000)?;
    match leader.state().session(client.session) {
        None => Ok(()),
        Some(_) => Err("the session is held by an old verdict".to_owned()),
    }
}

/// A heartbeat that arrives after the detector was called voids its verdict.
pub(super) fn a_later_touch_voids_a_verdict() -> Result<(), String> {
    let (mut leader, client) = watched()?;
    let question = next_question(&mut leader)?;
    leader.heartbeat(&client, 1);
    leader.pass(100)?;
    object(&mut leader, &question, 500)?;
    not_suspected(&mut leader)
}

/// An attachment voids it, too.
pub(super) fn a_later_attachment_voids_a_verdict() -> Result<(), String> {
    let (mut leader, client) = watched()?;
    let question = next_question(&mut leader)?;
    leader.resume(&client)?;
    object(&mut leader, &question, 500)?;
    not_suspected(&mut leader)
}

/// So does a new term, even with the same leader.
pub(super) fn a_later_term_voids_a_verdict() -> Result<(), String> {
    let (mut leader, _) = watched()?;
    let question = next_question(&mut leader)?;
    leader.elect()?;
    leader.pass(150)?;
    object(&mut leader, &question, 500)?;
    not_suspected(&mut leader)
}

/// No detector keeps a dead client while its server has live ones, unless it has announced a restart.
pub(super) fn a_detector_does_not_hold_the_dead() -> Result<(), String> {
    for restart_delay_ms in [None, Some(20_000)] {
        let (mut leader, mut client) = watched()?;
        let report = Operation::Group {
            group: GROUP.to_owned(),
            member: "a".to_owned(),
            operation: GroupOperation::Report {
                healthy: true,
                restart_delay_ms,
            },
        };
        let reply = leader.call(&mut client, report)?;
        reply.map_err(|refusal| refusal.to_string())?;
        let live = leader.open(2)?;
        let held_ms = restart_delay_ms.unwrap_or(10_000);
        for passed_ms in (500..=held_ms + 500).step_by(500) {
            leader.heartbeat(&live, passed_ms);
            pass(&mut leader, 500)?;
            let is_open = leader.state().session(client.session).is_some();
            if passed_ms != held_ms && is_open != (passed_ms < held_ms) {
                return Err(format!("open after {passed_ms} of {held_ms} ms: {is_open}"));
            }
        }
    }
    Ok(())
}
