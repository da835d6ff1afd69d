//! The capabilities of mounts in recordings, shadows, migrations and the audit log (rule R84). The
//! simulator's scenarios cover their permissions and events.

use folkmoot_proto::Digest;
use folkmoot_proto::access::Credential;
use folkmoot_proto::capability::{MOUNT_CAPABILITIES_MAX, MountCapabilities};
use folkmoot_proto::client::{Operation, Query, ServerFrame, TreeOperation};
use folkmoot_proto::replacement::{ChangePlugin, Replacement};
use folkmoot_proto::reply::{KernelRefusal, Refusal};
use folkmoot_proto::session::REVOCATIONS;

use super::audit::lines;
use super::clients::{Client, create, invoke, join_at, local_read, member_write};
use super::cluster::{Cluster, server};
use super::plugins::rejection;
use super::recordings::{Reader, replay_after};
use super::shadow::{report, shadow};
use crate::plugin::{CallResult, GuestCall, GuestOutcome, TxnView};
use crate::state::View;

const MOUNT: &str = "/pay/m";

/// A recipe whose reply has all that its capabilities show. `hold` creates a grant, which `preempt`
/// revokes unless the name has `gentle`. With `-back-` in the name, its migrations need the clock.
pub(super) fn capable(name: &str, view: &mut TxnView, call: GuestCall) -> CallResult {
    let operation = match call {
        GuestCall::Invoke { operation, .. } => operation,
        GuestCall::Migrate { .. } if view.wall_time().is_err() => {
            return Ok(Err(rejection("no-clock")));
        }
        _ => return Ok(Ok(GuestOutcome::Done)),
    };
    let mut seen = format!("{:?} {:?}", view.wall_time(), view.members("db", None, 9));
    let mut paths = Vec::from(["/fleet", "/pay", "/shop"].map(str::to_owned));
    while let Some(path) = paths.pop() {
        let node = view.read_outside(&path);
        let node = node.map(|node| node.map(|(data, stat)| (data, stat.mzxid)));
        seen.push_str(&format!(" {path} {node:?}"));
        let names = view.children_outside(&path, None, 9).unwrap_or_default();
        paths.extend(names.iter().map(|name| format!("{path}/{name}")));
    }
    if operation == "hold" {
        let owner = view.context().session;
        view.create("holder", Vec::new(), owner, false)
            .expect("a grant");
    } else if operation == "preempt" && !name.contains("gentle") {
        let (_, holder) = view.read("holder").expect("a grant");
        assert_eq!(view.revoke("holder", holder.czxid), Ok(true));
    }
    Ok(Ok(GuestOutcome::Reply(seen.into())))
}

fn change(name: &str, allow: &[&str], withdraw: &[&str]) -> Operation {
    let replacement = Replacement::new(Digest::sha256(name.as_bytes())).force(true);
    let mut change = ChangePlugin::new(MOUNT, replacement).try_way_back(false);
    let texts = |texts: &[&str]| texts.iter().map(|it| (*it).to_owned()).collect();
    (change.allow, change.withdraw) = (texts(allow), texts(withdraw));
    change.into()
}

fn set(path: &str, value: &str) -> Operation {
    TreeOperation::set(path, value, None).into()
}

fn document(reads: &str) -> String {
    format!(
        r#"{{"role": {{"pay": {{"members": ["pay/*"], "manage": ["/pay"], "read": [{reads}]}},
        "shop": {{"members": ["shop/*"], "manage": ["/shop"]}}}}}}"#
    )
}

/// Creates a cluster with a mount of `capable`, and a session of `root`.
fn start(allow: &[&str]) -> (Cluster, Client) {
    let (mut cluster, mut root) = Cluster::with_root(1);
    cluster.apply(&mut root, &document(r#""/fleet", "group:db""#));
    for path in ["/pay", "/shop", "/fleet", "/fleet/a", "/fleet/b"] {
        cluster.call_ok(&mut root, create(path));
    }
    cluster.install(&mut root, "capable");
    cluster.call_ok(&mut root, change("capable", allow, &[]));
    (cluster, root)
}

#[test]
fn r84_a_recording_has_what_the_recipe_may_read_and_nothing_else() {
    let (mut cluster, mut root) = start(&["revoke", "clock", "read:/fleet", "group:db"]);
    let mut reader = Reader::new(cluster.open_with(server(1), Credential::named("pay/ann")));
    let mut catch_up =
        |cluster: &mut Cluster| while reader.read(cluster, MOUNT).expect("a part") > 0 {};
    catch_up(&mut cluster);
    let writes = [
        invoke(MOUNT, "hold"),
        invoke(MOUNT, "preempt"),
        set("/fleet/a", "visible"),
        set("/shop", "secret"),
        create("/fleet/a/c"),
        member_write("db", "a", join_at("a", None)),
        change("capable", &["read:/pay"], &["read:/fleet"]),
        TreeOperation::delete("/fleet/b", None).into(),
        set("/fleet/a", "secret"),
        set("/fleet/a", "again"),
        change("capable", &["read:/fleet"], &[]),
    ];
    for write in writes {
        cluster.call_ok(&mut root, write);
        catch_up(&mut cluster);
        cluster.call_ok(&mut root, invoke(MOUNT, "look"));
    }
    cluster.apply(&mut root, &document(""));
    cluster.call_ok(&mut root, set("/fleet/a", "secret"));
    catch_up(&mut cluster);
    cluster.call_ok(&mut root, invoke(MOUNT, "look"));
    catch_up(&mut cluster);

    let contains = |text: &str| {
        reader
            .bytes
            .windows(text.len())
            .any(|it| it == text.as_bytes())
    };
    assert_eq!(["visible", "secret"].map(contains), [true, false]);
    let same = replay_after(&reader.bytes, ("capable", 1), None).expect("a report");
    assert!(same["compared"].as_u64() >= Some(14), "{same}");
    assert_eq!(same["different"], 0, "{same}");
    let other = replay_after(&reader.bytes, ("capable-gentle", 1), None).expect("a report");
    assert_eq!(other["different"], 1, "{other}");
    let revocation = &other["differences"][0]["active"]["changes"][0];
    assert_eq!(revocation["revoke"], "/pay/m/holder", "{other}");
}

#[test]
fn only_a_mount_with_capabilities_needs_the_third_format_of_recordings() {
    for (allow, format) in [(&[][..], 2), (&["clock"][..], 3)] {
        let (mut cluster, root) = start(allow);
        let mut reader = Reader::new(root);
        reader.read(&mut cluster, MOUNT).expect("a part");
        assert_eq!(reader.bytes[19], format);
    }
}

#[test]
fn r84_the_candidate_of_a_shadow_revokes_nothing() {
    let (mut cluster, mut root) = start(&["revoke", "clock", "read:/fleet"]);
    cluster.install(&mut root, "capable-gentle");
    cluster.call_ok(&mut root, change("capable-gentle", &[], &[]));
    let mut author = cluster.open_with(server(1), Credential::named("pay/ann"));
    cluster.call_waiting(&mut author, shadow(MOUNT, "capable"));
    for operation in ["hold", "preempt"] {
        cluster.call_ok(&mut root, invoke(MOUNT, operation));
    }
    cluster.pass_ms(1_000);
    let report = report(&mut cluster, &author);
    assert_eq!([&report["compared"], &report["different"]], [2, 1]);
    assert!(cluster.state(server(1)).node(REVOCATIONS).is_none());
}

#[test]
fn r57_the_audit_log_shows_capabilities_and_the_revocations_of_recipes() {
    let (mut cluster, mut root) = start(&["revoke"]);
    let mounted = lines(&cluster).pop().expect("a line");
    assert_eq!(mounted.paths[..2], [MOUNT, "allow:revoke"]);
    for operation in ["hold", "preempt"] {
        cluster.call_ok(&mut root, invoke(MOUNT, operation));
    }
    let line = lines(&cluster).pop().expect("a line");
    let revoked = line.revoked.iter().map(|it| (it.path.as_str(), it.session));
    assert_eq!(Vec::from_iter(revoked), [("/pay/m/holder", root.session)]);
}

#[test]
fn r84_each_plugin_migrates_with_its_own_capabilities() {
    let (mut cluster, mut root) = start(&[]);
    cluster.install(&mut root, "capable-back-2");
    let refused = cluster.call(&mut root, change("capable-back-2", &[], &[]));
    assert_matches!(refused, Err(Refusal::Rejected { .. }));
    cluster.call_ok(&mut root, change("capable-back-2", &["clock"], &[]));
    cluster.call_ok(&mut root, change("capable", &[], &["clock"]));
}

#[test]
fn r84_capabilities_have_a_feature_level_a_limit_and_a_form() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    cluster.install(&mut client, "capable");
    cluster.call_ok(&mut client, create("/pay"));
    let early = cluster.call(&mut client, change("capable", &["clock"], &[]));
    assert_eq!(early, Err(KernelRefusal::UpgradeNeeded.into()));
    cluster.raise_feature_level();
    for number in 0..MOUNT_CAPABILITIES_MAX {
        let capability = format!("read:/{number}");
        cluster.call_ok(&mut client, change("capable", &[&capability], &[]));
    }
    let further = cluster.call(&mut client, change("capable", &["clock"], &[]));
    assert_matches!(further, Err(Refusal::TooLarge { .. }));
    for wrong in [
        change("capable", &["read:/folkmoot"], &[]),
        change("capable", &["read:/0"], &["read:/0"]),
    ] {
        let refusal = cluster.call(&mut client, wrong).expect_err("a refusal");
        assert_matches!(refusal, Refusal::Kernel(KernelRefusal::BadArguments { .. }));
    }
}

#[test]
fn r54_only_the_readers_of_a_mount_see_its_capabilities() {
    let (mut cluster, _) = start(&["clock"]);
    let mount = cluster.state(server(1)).mount_at(MOUNT).expect("a mount");
    let path = MountCapabilities::path(mount.id);
    for (identity, may_read) in [("pay/ann", true), ("shop/bob", false)] {
        let client = cluster.open_with(server(1), Credential::named(identity));
        let path = path.clone();
        cluster.tell(&client, local_read(1, Query::Get { path }));
        let Some(ServerFrame::ReadReply { result, .. }) = cluster.next_frame(&client) else {
            panic!("no reply to the read");
        };
        assert_eq!(result.is_ok(), may_read, "{identity}");
    }
}
