//! Scenarios of the request that carries a session's life (rule R87).

mod rig;

use folkmoot_core::mutation::planted::Site;
use folkmoot_core::state::View as _;
use folkmoot_proto::client::{
    ClientFrame, Guard, NodeKind, Operation, Request, SHARED, ServerFrame, TreeOperation,
};
use folkmoot_proto::group::{MemberSpec, live_path};
use folkmoot_proto::{RequestId, Zxid};
use folkmoot_relay::{Member, Membership, Subject, Terms, WishState};

use self::rig::{Rig, holder_path};
use super::bugs::Planted;
use super::leader::{Leader, TIMEOUT_MS, create, invoke, request};
use crate::http::program::revocation;
use crate::http::sync::cache::Nodes;
use crate::http::sync::wish_list::lock;
use crate::runtime::Known;

fn require(condition: bool, failure: &str) -> Result<(), String> {
    condition.then_some(()).ok_or_else(|| failure.to_owned())
}

/// Returns a rig that holds the lock, and the id of its hold.
fn holding() -> Result<(Rig, u64), String> {
    let mut rig = Rig::new()?;
    let hold = rig.list.add(lock("l", None));
    rig.sync_until(hold, WishState::Held)?;
    Ok((rig, hold))
}

/// Returns a rig that waits for the lock of the other client, and the id of its hold.
fn waiting() -> Result<(Rig, u64), String> {
    let mut rig = Rig::new()?;
    rig.call(invoke(Known::Lock, "acquire", r#"{"name":"l"}"#))?;
    let hold = rig.list.add(lock("l", None));
    rig.sync_until(hold, WishState::Waiting)?;
    Ok((rig, hold))
}

fn release_other(rig: &mut Rig) -> Result<(), String> {
    let token = rig.token().ok_or("the lock is free")?;
    let argument = format!(r#"{{"name":"l","token":{token}}}"#);
    rig.call(invoke(Known::Lock, "release", &argument))
}

/// A stream that shares a session gets each reply that is kept. A late request for an acknowledged one does not
/// end it (rule R64).
pub(super) fn a_shared_stream_can_ask_for_a_kept_reply() -> Result<(), String> {
    let mut leader = Leader::new()?;
    leader.raise_feature_level()?;
    let client = leader.open(1)?;
    for (id, acknowledged) in [(1, 0), (2, 0), (3, 1)] {
        let write = Request {
            acked_up_to: RequestId(acknowledged),
            ..request(RequestId(id), create(&format!("/{id}"), false))
        };
        leader.frame(client.stream, ClientFrame::Request(write));
    }
    leader.run()?;
    let kept = leader.reply(&client, RequestId(2))?;
    let stream = leader.testbed.new_stream();
    let share = ClientFrame::Resume {
        session: client.session,
        secret: client.secret,
        last_seen: SHARED,
    };
    leader.frame(stream, share);
    leader.run()?;
    leader.frame(stream, ClientFrame::WatchesResumed);
    leader.run()?;
    leader.frames(stream);
    for id in [1, 2] {
        let again = request(RequestId(id), Operation::Sync);
        leader.frame(stream, ClientFrame::Request(again));
    }
    leader.run()?;
    match leader.frames(stream).as_slice() {
        [ServerFrame::Reply { id, reply, .. }] if id.0 == 2 && *reply == kept => Ok(()),
        other => Err(format!("the stream receives {other:?}")),
    }
}

/// The response to three writes is lost. Another relay has the same results, and executes nothing.
pub(super) fn writes_in_flight_keep_their_replies() -> Result<(), String> {
    let mut rig = Rig::new()?;
    for path in ["/a", "/b", "/c"] {
        let write = (create(path, false), Vec::new());
        rig.list.add(Subject::Write(Some(write)));
    }
    rig.send(0);
    let lost = rig.receive()?;
    let zxid = rig.leader.state().zxid();
    rig.change_relay();
    let repeated = rig.sync(0)?;
    require(lost.wishes.len() == 3, "a write has no news")?;
    require(repeated.wishes == lost.wishes, "the results differ")?;
    let is_unchanged = rig.leader.state().zxid() == zxid;
    require(is_unchanged, "the repetition is logged")
}

/// A request waits 1 s for news, and its heartbeat 0.5 s for the leader. Only the first wait extends the lease.
pub(super) fn a_lease_counts_from_the_heartbeat_of_a_sync() -> Result<(), String> {
    let mut rig = Rig::new()?;
    rig.send(1_000);
    rig.leader.hold_barriers();
    rig.pass(1_500);
    rig.leader.testbed.hold_barriers = false;
    rig.leader.testbed.answer_barriers();
    let lease_ms = rig.receive()?.terms.lease_ms;
    let is_right = lease_ms == Terms::for_timeout(TIMEOUT_MS).lease_ms + 990;
    require(is_right, &format!("the lease has {lease_ms} ms"))
}

/// The client gives up while it waits. The lock must not pass to its session.
pub(super) fn an_unwanted_hold_leaves_the_queue() -> Result<(), String> {
    let (mut rig, hold) = waiting()?;
    rig.list.give_up(hold);
    rig.settle()?;
    release_other(&mut rig)?;
    require(rig.token().is_none(), "the unwanted hold gets the lock")?;
    require(rig.list.get(hold).is_none(), "the hold is not forgotten")
}

/// The client gives up just after the grant, of which it has no news yet.
pub(super) fn a_grant_that_overtakes_its_cancellation_is_released() -> Result<(), String> {
    let (mut rig, hold) = waiting()?;
    release_other(&mut rig)?;
    require(rig.token().is_some(), "the hold does not get the lock")?;
    rig.list.give_up(hold);
    rig.settle()?;
    require(rig.token().is_none(), "the session keeps the lock")?;
    require(rig.list.get(hold).is_none(), "the hold is not forgotten")
}

/// The first release meets a bug of the leader.
pub(super) fn a_refused_release_is_repeated() -> Result<(), String> {
    let (mut rig, hold) = holding()?;
    let bug = Planted::at(Site::Execute, &holder_path());
    rig.list.give_up(hold);
    rig.settle()?;
    drop(bug);
    require(rig.token().is_some(), "the first release succeeds")?;
    rig.sync_until(hold, WishState::Ended)?;
    require(rig.token().is_none(), "the session keeps the lock")
}

/// The work under a revoked grant can still run, so only the client can end the hold (rule R49).
pub(super) fn a_revoked_hold_lasts_until_it_is_given_up() -> Result<(), String> {
    let (mut rig, hold) = holding()?;
    let token = rig.token().ok_or("the lock is free")?;
    rig.call(revocation(&Guard {
        path: holder_path(),
        token: Zxid(token),
    }))?;
    rig.sync_until(hold, WishState::Revoked)?;
    rig.settle()?;
    require(rig.token() == Some(token), "the relay releases the grant")?;
    rig.list.give_up(hold);
    rig.settle()?;
    require(rig.token().is_none(), "the session keeps the lock")
}

/// Two threads share a session. The second one gets the lock after the first, with a token of its own.
pub(super) fn two_holds_of_one_lock_take_turns() -> Result<(), String> {
    let (mut rig, first) = holding()?;
    let token = rig.token();
    let second = rig.list.add(lock("l", None));
    rig.settle()?;
    let waits = rig.state(second) == Some(WishState::Waiting);
    require(waits, "the second hold does not wait")?;
    rig.list.give_up(first);
    rig.sync_until(second, WishState::Held)?;
    require(rig.token() > token, "the second hold has no new grant")
}

/// A thread releases a lock and asks again in the same request. Another thread has waited longer.
pub(super) fn a_new_hold_waits_behind_those_of_its_session() -> Result<(), String> {
    let (mut rig, first) = holding()?;
    let second = rig.list.add(lock("l", None));
    rig.settle()?;
    rig.list.give_up(first);
    let third = rig.list.add(lock("l", Some(60_000)));
    rig.settle()?;
    let states = [second, third].map(|hold| rig.state(hold));
    let is_fair = states == [Some(WishState::Held), Some(WishState::Waiting)];
    require(is_fair, &format!("the holds are {states:?}"))?;
    let token = rig.token();
    rig.list.give_up(second);
    rig.list.add(lock("l", None));
    rig.sync_until(third, WishState::Held)?;
    require(rig.token() > token, "the third hold has no new grant")
}

/// A program wishes for a member again, before it has given up the former wish. The leave must not end the
/// new membership.
pub(super) fn a_member_joins_again_only_after_its_leave() -> Result<(), String> {
    let member = Subject::Member(Membership {
        member: Member {
            group: "g".to_owned(),
            id: "a".to_owned(),
        },
        spec: MemberSpec::at("a:1"),
        predecessor: None,
        with_partitions: false,
        with_followers: false,
    });
    let mut rig = Rig::new()?;
    let former = rig.list.add(member.clone());
    rig.sync_until(former, WishState::Held)?;
    let next = rig.list.add(member);
    rig.settle()?;
    rig.list.give_up(former);
    rig.settle()?;
    let live = rig.leader.state().node(&format!("{}/a", live_path("g")));
    let incarnation = live.ok_or("the member has left")?.stat.czxid;
    match rig.news.get(&next) {
        Some(news) if news.incarnation == Some(incarnation) => Ok(()),
        other => Err(format!("the member is {incarnation}, but has {other:?}")),
    }
}

/// The client has got its grant through a server that is ahead. This one reports a loss only after the grant.
pub(super) fn a_server_that_lags_reports_no_grant_as_lost() -> Result<(), String> {
    let (mut ahead, hold) = waiting()?;
    release_other(&mut ahead)?;
    ahead.sync_until(hold, WishState::Held)?;
    let (mut rig, _) = waiting()?;
    rig.list = ahead.list;
    rig.news = ahead.news;
    rig.sync(0)?;
    let is_held = rig.state(hold) == Some(WishState::Held);
    require(is_held, "the hold ends before its grant")?;
    release_other(&mut rig)?;
    rig.call(TreeOperation::delete(holder_path(), None))?;
    rig.sync_until(hold, WishState::Lost)
}

/// A node of the first page changes, and another one is deleted, before the next page is read.
pub(super) fn a_snapshot_in_pages_has_the_changes_between_them() -> Result<(), String> {
    let mut rig = Rig::new()?;
    rig.call(create("/w", false))?;
    for name in ["a", "b", "c", "d"] {
        let path = format!("/w/{name}");
        let value = vec![0; 150_000];
        rig.call(TreeOperation::create(path, value, NodeKind::PERSISTENT))?;
    }
    rig.list.watch("/w");
    let mut nodes = Nodes::default();
    for page in 0..8 {
        let news = rig
            .sync(600)?
            .watches
            .pop()
            .ok_or("the watch has no news")?;
        nodes.apply(&news);
        if news.mark.position().is_some() {
            let all = nodes.all();
            let sizes = Vec::from_iter(all.iter().map(|it| (it.path.as_str(), it.data.len())));
            let expected = [("/w", 0), ("/w/a", 3), ("/w/c", 150_000), ("/w/d", 150_000)];
            return require(sizes == expected, &format!("the copy has {sizes:?}"));
        }
        if page == 0 {
            rig.call(TreeOperation::set("/w/a", "new", None))?;
            rig.call(TreeOperation::delete("/w/b", None))?;
        }
    }
    Err("the snapshot never ends".to_owned())
}
