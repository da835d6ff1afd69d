//! Scenarios of recipes that revoke grants, read the clock, and read outside their mounts (rule R84).

use folkmoot_core::state::{View as _, kernel_nodes};
use folkmoot_hostile::gate::EVENTS;
use folkmoot_proto::client::{Operation, TreeOperation};
use folkmoot_proto::group::{GroupOperation, MemberSpec};
use folkmoot_proto::replacement::{ChangePlugin, Replacement};
use folkmoot_proto::reply::{Outcome, Refusal};
use serde_json::{Value, json};

use super::access::{open_as, replace, with_document};
use super::leader::{Client, Leader, create};
use crate::runtime::{Failing, Known};

const GATE: &str = "/pay/gate";
const OTHER: &str = "/pay/other";

/// Returns a document in which the team `pay` manages the mounts, and may read these targets.
fn reading(targets: &[&str]) -> Value {
    json!({"role": {"pay": {"members": ["pay/*"], "manage": ["/pay"], "read": targets}}})
}

/// Returns the request that mounts the gate, or changes its capabilities.
fn allow(mount: &str, capabilities: &[&str]) -> ChangePlugin {
    let replacement = Replacement::new(Known::Gate.digest()).force(true);
    let mut change = ChangePlugin::new(mount, replacement);
    change.allow = capabilities.iter().map(|it| (*it).to_owned()).collect();
    change
}

fn set(path: &str, value: &str) -> Operation {
    TreeOperation::set(path, value, None).into()
}

fn call(mount: &str, operation: &str, arguments: &Value) -> Operation {
    let payload = arguments.to_string().into_bytes();
    Operation::call(mount.to_owned(), operation.to_owned(), payload)
}

fn acquire(mount: &str, name: &str, path: &str) -> Operation {
    call(mount, "acquire", &json!({"name": name, "path": path}))
}

fn expect<T: PartialEq + std::fmt::Debug>(what: &str, found: T, wanted: T) -> Result<(), String> {
    match found == wanted {
        true => Ok(()),
        false => Err(format!("{what}: {found:?} instead of {wanted:?}")),
    }
}

/// A leader with the gate at [`GATE`], and the nodes `/fleet` and `/fleet-b`.
struct Stage {
    leader: Leader,
    root: Client,
}

impl Stage {
    fn new(capabilities: &[&str]) -> Result<Self, String> {
        let (leader, root) = with_document(&reading(&["/fleet", "group:db"]))?;
        let mut stage = Self { leader, root };
        stage.leader.install(&mut stage.root, Known::Gate.bytes())?;
        for path in ["/pay", "/fleet", "/fleet-b"] {
            stage.write(create(path, false))?;
        }
        stage.write(allow(GATE, capabilities))?;
        Ok(stage)
    }

    fn write(&mut self, operation: impl Into<Operation>) -> Result<(), String> {
        self.leader.call_ok(&mut self.root, operation.into())
    }

    fn apply(&mut self, document: &Value) -> Result<(), String> {
        let access = self.leader.state().access();
        self.write(replace(access.map_or(0, |it| it.version()), document))
    }

    /// Calls the gate, and compares its reply or the code of its rejection.
    fn expect(&mut self, operation: &str, arguments: &Value, wanted: &str) -> Result<(), String> {
        let request = call(GATE, operation, arguments);
        let found = match self.leader.call(&mut self.root, request)? {
            Ok(Outcome::Invoked(reply)) => String::from_utf8_lossy(&reply).into_owned(),
            Err(Refusal::Rejected { code, .. }) => code,
            other => format!("{other:?}"),
        };
        expect(&format!("{operation} {arguments}"), found.as_str(), wanted)
    }

    fn expect_read(&mut self, path: &str, wanted: &str) -> Result<(), String> {
        self.expect("read", &json!({ "path": path }), wanted)
    }

    /// Returns the number of events about changes outside that a mount has handled.
    fn events(&self, mount: &str) -> u64 {
        let node = self.leader.state().node(&format!("{mount}/{EVENTS}"));
        node.map_or(0, |node| node.stat.version + 1)
    }

    /// Executes a write, and compares the number of events that the gate gets for it.
    fn expect_events(&mut self, write: Operation, wanted: u64) -> Result<(), String> {
        let (before, what) = (self.events(GATE), format!("the events for {write:?}"));
        self.write(write)?;
        expect(&what, self.events(GATE) - before, wanted)
    }

    fn waits(&self) -> u64 {
        self.leader.state().counters().waits
    }
}

/// A recipe revokes a grant, whose holder only keeps sending heartbeats. The waiter gets the grant
/// after two session timeouts, as after an operator's revocation (rule R49).
pub(super) fn a_holder_that_ignores_a_recipe_loses_its_session() -> Result<(), String> {
    let mut stage = Stage::new(&["revoke", "read:/fleet"])?;
    let mut holder = open_as(&mut stage.leader, 2, "pay/holder")?;
    (stage.leader).call_ok(&mut holder, acquire(GATE, "a", "/fleet"))?;
    stage.write(acquire(GATE, "a", "/fleet"))?;
    let queue = format!("{GATE}/queue");
    let entry = stage.leader.state().children(&queue, None, 1).concat();
    for path in [format!("queue/{entry}").as_str(), "holders", "holders/b"] {
        stage.expect("preempt", &json!({ "path": path }), "false")?;
    }
    stage.expect("preempt", &json!({"path": "holders/a"}), "true")?;
    for second in 1..=22 {
        stage.leader.heartbeat(&holder, second);
        stage.leader.heartbeat(&stage.root, 100 + second);
        stage.leader.pass(1_000)?;
        if stage.waits() == 0 {
            let is_open = stage.leader.state().session(holder.session).is_some();
            return match second >= 19 && !is_open {
                true => Ok(()),
                false => Err(format!("the wait ends in second {second}")),
            };
        }
    }
    Err("the holder still has the grant after 22 s".to_owned())
}

/// Each function needs its capability. A mount keeps its capabilities until they are withdrawn, or it
/// is removed.
pub(super) fn a_recipe_has_only_the_capabilities_of_its_mount() -> Result<(), String> {
    let mut stage = Stage::new(&[])?;
    stage.expect("now", &json!({}), "not-granted")?;
    stage.expect("preempt", &json!({"path": "a"}), "not-granted")?;
    stage.expect_read("/fleet", "not-granted")?;

    stage.write(allow(GATE, &["clock", "read:/fleet", "group:db"]))?;
    let mut upgrade = allow(GATE, &[]);
    upgrade.replacement.config = Some("another".to_owned());
    stage.write(upgrade)?;
    let now = stage.leader.testbed.now().wall;
    stage.expect("now", &json!({}), &now.0.to_string())?;
    stage.expect_read("/fleet", "\"\"")?;
    stage.expect_read("/fleet/missing", "null")?;
    stage.expect_read("/fleet/../fleet-b", "bad-path")?;
    for path in ["/", "/fleet-b", "/folkmoot/groups/db"] {
        stage.expect_read(path, "not-granted")?;
        stage.expect("list", &json!({ "path": path }), "not-granted")?;
    }
    stage.expect("members", &json!({"group": "db"}), "[]")?;
    stage.expect("members", &json!({"group": "d"}), "not-granted")?;

    let mut withdrawal = allow(GATE, &[]);
    withdrawal.withdraw.push("clock".to_owned());
    stage.write(withdrawal)?;
    stage.expect("now", &json!({}), "not-granted")?;
    stage.expect_read("/fleet", "\"\"")?;

    let path = GATE.to_owned();
    stage.write(Operation::Unmount { path })?;
    stage.write(allow(GATE, &[]))?;
    stage.expect_read("/fleet", "not-granted")?;
    let state = stage.leader.state();
    let records = state.children("/folkmoot/capabilities", None, 1);
    expect("the records", records, Vec::new())
}

/// The record keeps the capabilities of the previous plugin, even after a repeated deployment. The way
/// back to them stays open, although the recipe can no longer use them.
pub(super) fn a_rollback_restores_capabilities_that_the_team_has_lost() -> Result<(), String> {
    let mut stage = Stage::new(&["read:/fleet"])?;
    let mut upgrade = allow(GATE, &["clock"]);
    upgrade.withdraw.push("read:/fleet".to_owned());
    upgrade.replacement.config = Some("another".to_owned());
    stage.write(upgrade.clone())?;
    stage.write(upgrade)?;
    stage.apply(&reading(&[]))?;

    let state = stage.leader.state();
    let mount = state.mount_at(GATE).ok_or("no mount")?.id;
    let record = kernel_nodes::capabilities(mount).read(state);
    let previous = record.ok().flatten().unwrap_or_default().previous;
    let mut rollback = allow(GATE, &[]);
    rollback.allow = previous.into_iter().map(String::from).collect();
    rollback.withdraw.push("clock".to_owned());
    rollback.replacement.config = Some(String::new());
    stage.write(rollback)?;
    stage.expect("now", &json!({}), "not-granted")?;
    stage.expect_read("/fleet", "access-denied")
}

/// Neither the team nor an administrator can allow a mount more than the team may read.
pub(super) fn a_mount_is_allowed_only_what_its_team_may_read() -> Result<(), String> {
    let Stage { mut leader, root } = Stage::new(&[])?;
    let team = open_as(&mut leader, 2, "pay/ann")?;
    for mut operator in [root, team] {
        for capability in ["read:/fleet-b", "group:other"] {
            match leader.call(&mut operator, allow(GATE, &[capability]).into())? {
                Err(Refusal::AccessDenied(_)) => {}
                other => return Err(format!("allowing {capability} returns {other:?}")),
            }
        }
        let within = allow(GATE, &["read:/fleet/a", "group:db"]);
        leader.call_ok(&mut operator, within.into())?;
    }
    Ok(())
}

/// One event tells the recipe of the loss. It then gets neither values nor events, even if the team's
/// role is removed, until the permission returns.
pub(super) fn a_recipe_learns_nothing_after_its_team_has_lost_a_permission() -> Result<(), String> {
    let mut stage = Stage::new(&["read:/fleet", "group:db"])?;
    let before = stage.events(GATE);
    stage.apply(&reading(&["/fleet", "group:db", "/unrelated"]))?;
    stage.apply(&reading(&[]))?;
    expect(
        "the events for two documents",
        stage.events(GATE),
        before + 1,
    )?;
    for document in [reading(&[]), json!({})] {
        stage.apply(&document)?;
        stage.expect_read("/fleet", "access-denied")?;
        stage.expect("list", &json!({"path": "/fleet"}), "access-denied")?;
        stage.expect("members", &json!({"group": "db"}), "access-denied")?;
        stage.expect_events(set("/fleet", "secret"), 0)?;
    }
    stage.apply(&reading(&["/fleet"]))?;
    expect(
        "the events after its return",
        stage.events(GATE),
        before + 2,
    )?;
    stage.expect_read("/fleet", "\"secret\"")
}

/// A recipe that a former team has had reads only what an administrator has allowed since.
pub(super) fn a_mount_without_its_team_reads_only_what_is_allowed_again() -> Result<(), String> {
    let mut stage = Stage::new(&["read:/fleet", "group:db"])?;
    stage.apply(&json!({}))?;
    let partial = allow(GATE, &["group:db"]).into();
    let reply = stage.leader.call(&mut stage.root, partial)?;
    expect("a partial renewal is refused", reply.is_err(), true)?;
    stage.expect_read("/fleet", "access-denied")?;
    stage.write(allow(GATE, &["read:/fleet", "group:db"]))?;
    stage.expect_read("/fleet", "\"\"")?;

    stage.apply(&reading(&[]))?;
    let mut team = open_as(&mut stage.leader, 2, "pay/ann")?;
    let mut upgrade = allow(GATE, &[]);
    upgrade.replacement.config = Some("another".to_owned());
    stage.leader.call_ok(&mut team, upgrade.into())?;
    stage.apply(&json!({}))?;
    stage.expect_read("/fleet", "access-denied")
}

/// Changes of nodes and members wake the waiters, and share an event while that is queued. The mount's
/// own nodes, and those that it cannot read, cause none.
pub(super) fn changes_outside_queue_one_event() -> Result<(), String> {
    let mut stage = Stage::new(&["read:/fleet", "read:/pay", "group:db"])?;
    stage.write(acquire(GATE, "a", "/fleet/open"))?;
    stage.expect_events(create("/fleet/open", false), 1)?;
    expect("the waits", stage.waits(), 0)?;
    stage.expect_events(set("/fleet-b", "other"), 0)?;
    stage.expect_events(acquire(GATE, "b", "/fleet"), 0)?;

    let on_member = |operation| Operation::Group {
        group: "db".to_owned(),
        member: "a".to_owned(),
        operation,
    };
    let join = GroupOperation::Join {
        spec: MemberSpec::at("a"),
        predecessor: None,
    };
    let unhealthy = GroupOperation::Report {
        healthy: false,
        restart_delay_ms: None,
    };
    let mut member = stage.leader.open(2)?;
    for (write, row) in [
        (on_member(join), r#"[["a","alive",true]]"#),
        (on_member(unhealthy), r#"[["a","alive",false]]"#),
        (Operation::CloseSession, r#"[["a","gone",false]]"#),
    ] {
        let before = stage.events(GATE);
        stage.leader.call_ok(&mut member, write)?;
        expect(row, stage.events(GATE), before + 1)?;
        stage.expect("members", &json!({"group": "db"}), row)?;
    }

    let before = stage.events(GATE);
    stage.leader.runtime().failing = Failing::Events;
    for value in ["1", "2", "3"] {
        stage.write(set("/fleet", value))?;
    }
    stage.leader.runtime().failing = Failing::No;
    stage.leader.pass(1_000)?;
    expect(
        "the events for three writes",
        stage.events(GATE),
        before + 1,
    )
}

/// A leader appends a change, and ends before it has queued the event.
pub(super) fn a_change_outside_outlasts_its_leader() -> Result<(), String> {
    let mut stage = Stage::new(&["read:/fleet"])?;
    stage.write(acquire(GATE, "a", "/fleet/open"))?;
    let Stage { leader, root } = &mut stage;
    leader.hold_proposals();
    leader.ask(root, create("/fleet/open", false));
    leader.run()?;
    leader.append()?;
    leader.begin_term();
    leader.commit()?;
    expect("the waits", stage.waits(), 0)
}

/// Two mounts write at each change of the other, immediately or from a timer. They slow down to an
/// event a second, but none is lost. The next write of a client is not delayed.
pub(super) fn mounts_that_read_each_other_slow_down() -> Result<(), String> {
    for configuration in ["later", ""] {
        let mut stage = Stage::new(&[])?;
        for (mount, read) in [(GATE, OTHER), (OTHER, GATE)] {
            let mut change = allow(mount, &[&format!("read:{read}"), "read:/fleet"]);
            change.replacement.config = Some(configuration.to_owned());
            stage.write(change)?;
        }
        for value in ["1", "2"] {
            let before = stage.events(GATE);
            stage.write(set("/fleet", value))?;
            stage.leader.pass(1_000)?;
            let slowed = stage.events(GATE);
            expect("a write causes events at once", slowed > before + 3, true)?;
            stage.leader.pass(2_500)?;
            let later = stage.events(GATE) - slowed;
            if !(1..=3).contains(&later) {
                return Err(format!("{later} events in the next 2.5 s"));
            }
        }
    }
    Ok(())
}

/// Each request waits for a grant at the other mount, in a chain of 40 reactions.
pub(super) fn a_chain_of_reactions_serves_all_its_waiters() -> Result<(), String> {
    let mut stage = Stage::new(&["read:/fleet", "read:/pay/other/holders"])?;
    stage.write(allow(OTHER, &["read:/pay/gate/holders"]))?;
    let mut awaited = "/fleet/open".to_owned();
    for number in 0..20 {
        for mount in [GATE, OTHER] {
            stage.write(acquire(mount, &format!("n{number}"), &awaited))?;
            awaited = format!("{mount}/holders/n{number}");
        }
    }
    expect("the waits at first", stage.waits(), 40)?;
    stage.write(create("/fleet/open", false))?;
    stage.leader.pass(1_000)?;
    expect("the waits", stage.waits(), 0)
}
