//! Rule R57: the lines of the audit log.

use folkmoot_proto::access::Credential;
use folkmoot_proto::batch::{Batch, Txn};
use folkmoot_proto::client::{
    self, Comparison, NodeKind, Operation, Put, ServerFrame, Step, Test, TreeOperation,
};
use folkmoot_proto::codec::Compact;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::intent::{Intent, Refused, TARGETS_MAX, TEXT_BYTES_MAX};
use folkmoot_proto::session::KERNEL;
use folkmoot_proto::{WallTime, Zxid};
use serde_json::{Value, json};

use super::clients::{
    Client, begin_recording, create, create_ephemeral, invoke, invoke_with, join_at, member_write,
};
use super::cluster::{Cluster, Proposals, server};
use crate::audit::{Auditor, BadEntry, Line, time_text};
use crate::state::State;

fn cluster() -> (Cluster, Client) {
    let mut cluster = Cluster::new(3);
    cluster.raise_feature_level();
    let client = cluster.open(server(2));
    (cluster, client)
}

fn text(cluster: &Cluster) -> String {
    let (mut auditor, mut out) = (Auditor::default(), Vec::new());
    for entry in &cluster.log {
        auditor.write(entry, Zxid::ZERO, &mut out).unwrap();
    }
    String::from_utf8(out).unwrap()
}

pub(super) fn lines(cluster: &Cluster) -> Vec<Line> {
    let decode = |line| serde_json::from_str(line).unwrap();
    text(cluster).lines().map(decode).collect()
}

/// Returns the last line, without the keys that all lines of a client have.
fn last(cluster: &Cluster) -> Value {
    let mut line: Value = serde_json::from_str(text(cluster).lines().last().unwrap()).unwrap();
    for key in ["zxid", "time", "session", "identity"] {
        line.as_object_mut().unwrap().remove(key).expect(key);
    }
    line
}

fn apply_document(cluster: &mut Cluster, client: &mut Client) {
    let role = json!({"members": ["client"], "manage": ["*"]});
    let set = json!({"expected": 0, "document": {"role": {"admin": role}}});
    cluster.call_ok(
        client,
        invoke_with(KERNEL, "set-access", set.to_string().into()),
    );
}

#[test]
fn r57_a_plain_write_has_a_line_and_no_intent() {
    let (mut cluster, mut client) = cluster();
    let create = TreeOperation::create("/a\"", "secret", NodeKind::PERSISTENT);
    cluster.call_ok(&mut client, create.into());
    let batch = Batch::decode(&cluster.log.last().unwrap().payload).unwrap();
    assert_eq!(batch.txns[0].effects.len(), 1);
    let expected = format!(
        r#"{{"zxid":{},"time":"{}","session":{},"identity":"client","operation":"create","paths":["/a\""],"result":"ok"}}"#,
        batch.first_zxid,
        time_text(batch.wall_time),
        client.session
    );
    assert_eq!(text(&cluster).lines().last(), Some(&*expected));
    assert_ne!(batch.wall_time, WallTime::ZERO);
}

/// With a further effect, a write takes the general path.
#[test]
fn r57_the_short_path_for_plain_writes_makes_the_same_lines() {
    let (mut cluster, mut client) = cluster();
    let mut other = cluster.open(server(2));
    let opened = cluster.log.len();
    for number in 0..4 {
        let path = format!("/ü{number}");
        cluster.send(&mut client, create(&path));
        cluster.send(&mut other, TreeOperation::set(&path, "v", None).into());
        cluster.send(&mut other, TreeOperation::check(&path, None).into());
        cluster.send(&mut other, TreeOperation::delete(&path, None).into());
        cluster.send(&mut other, create(&path));
    }
    cluster.run();
    let (short, mut plain) = (text(&cluster), 0);
    for entry in &mut cluster.log[opened..] {
        let mut batch = Batch::decode(&entry.payload).unwrap();
        for txn in &mut batch.txns {
            plain += usize::from(Txn::peek_write(&txn.to_compact()).is_some());
            let (session, tickets) = (client.session, Vec::new());
            txn.effects
                .push(Effect::DropCompletions { session, tickets });
        }
        entry.payload = batch.encode().into();
    }
    assert_eq!(plain, 16);
    assert_eq!(short, text(&cluster));
}

#[test]
fn r57_a_line_shows_the_request_even_if_its_effects_do_not() {
    let (mut cluster, mut client) = cluster();
    cluster.install_and_mount(&mut client, "lock", "/lock");
    let multi = vec![
        TreeOperation::create("/a", "secret", NodeKind::PERSISTENT),
        TreeOperation::delete("/a", None),
    ];
    let cases = [
        (
            TreeOperation::set("/none", "secret", None).into(),
            json!({"operation": "set", "paths": ["/none"], "result": "no-node"}),
        ),
        (
            Operation::Multi(multi),
            json!({"operation": "multi", "paths": ["/a", "/a"], "changes": ["create", "delete"],
                "result": "ok"}),
        ),
        (
            invoke_with("/lock", "acquire", b"secret".to_vec()),
            json!({"operation": "call", "name": "acquire", "paths": ["/lock", "/lock/holder"],
                "changes": [null, "create"], "result": "ok"}),
        ),
        (
            invoke_with(KERNEL, "set-access", b"\"secret\"".to_vec()),
            json!({"operation": "set-access", "paths": ["cluster:access"], "result": "rejected",
                "reason": "invalid-document"}),
        ),
    ];
    for (operation, expected) in cases {
        let _ = cluster.call(&mut client, operation);
        assert_eq!(last(&cluster), expected);
    }
    apply_document(&mut cluster, &mut client);
    assert_eq!(last(&cluster)["version"], 1);
    assert!(!text(&cluster).contains("secret"));
}

#[test]
fn r57_a_denied_request_shows_who_has_tried_what() {
    let (mut cluster, mut client) = cluster();
    let role = json!({"members": ["client"], "manage": ["cluster:access"]});
    let set = json!({"expected": 0, "document": {"role": {"admin": role}}});
    cluster.call_ok(
        &mut client,
        invoke_with(KERNEL, "set-access", set.to_string().into()),
    );
    let delete = TreeOperation::delete("/pay/a", None);
    for (request, operation) in [
        (delete.clone().into(), "delete"),
        (Operation::Multi(vec![delete]), "multi"),
        (invoke("/pay/a", "acquire"), "call"),
    ] {
        let _ = cluster.call(&mut client, request);
        let line = lines(&cluster).pop().unwrap();
        assert_eq!(
            (&*line.operation, &*line.result),
            (operation, "access-denied")
        );
        assert_eq!(line.identity.as_deref(), Some("client"));
        assert_eq!(line.paths, ["/pay/a"]);
        assert!(line.reason.unwrap().contains("/pay/a"));
    }
}

#[test]
fn r57_an_intent_is_bounded() {
    let (mut cluster, mut client) = cluster();
    for (bytes, count, omitted) in [(TEXT_BYTES_MAX, TARGETS_MAX, 0), (2000, TARGETS_MAX + 1, 1)] {
        let path = format!("/{}", "x".repeat(bytes - 1));
        let multi = Operation::Multi(vec![TreeOperation::delete(&path, None); count]);
        assert!(cluster.call(&mut client, multi).is_err());
        let line = lines(&cluster).pop().unwrap();
        assert_eq!((line.paths.len(), line.omitted), (TARGETS_MAX, omitted));
        let kept = line.paths[0].trim_end_matches('…');
        assert_eq!((kept.len(), line.paths[0] == path), (1024, omitted == 0));
    }
}

/// An earlier release could not decode an intent.
#[test]
fn r57_a_refusal_below_the_feature_level_has_a_line_without_the_request() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    let _ = cluster.call(&mut client, create("/a/b"));
    let expected = json!({"operation": "unknown", "result": "no-parent"});
    assert_eq!(last(&cluster), expected);
}

/// Runs a history with transactions of the kernel, and a jump.
fn history() -> (Cluster, Client) {
    let (mut cluster, mut client) = cluster();
    cluster.install_and_mount(&mut client, "lock", "/lock");
    let advance = invoke_with(KERNEL, "import-advance", Zxid(1 << 36).to_compact());
    cluster.call_ok(&mut client, advance);
    cluster.call_ok(&mut client, create_ephemeral("/e"));
    cluster.call_ok(&mut client, member_write("g", "m", join_at("a:1", None)));
    cluster.call_ok(&mut client, invoke("/lock", "acquire"));
    let mut waiter = cluster.open_for(server(3), 60_000);
    cluster.call_waiting(&mut waiter, invoke("/lock", "acquire"));
    apply_document(&mut cluster, &mut client);
    cluster.pass_ms(15_000);
    (cluster, client)
}

#[test]
fn r57_every_transaction_has_one_line_that_names_its_predecessor() {
    let (cluster, client) = history();
    let lines = lines(&cluster);
    let mut previous = Zxid::ZERO;
    for line in &lines {
        assert_eq!(line.previous(), previous);
        previous = line.zxid;
    }
    assert_eq!(previous, cluster.last_zxid());
    let of = |operation| {
        let found = lines.iter().rfind(|line| line.operation == operation);
        found.unwrap_or_else(|| panic!("no {operation} in {lines:#?}"))
    };
    assert!(of("import-advance").after.is_some());
    let expiry = of("expire-session");
    assert_eq!(expiry.session, Some(client.session));
    assert_eq!(expiry.identity.as_deref(), Some("client"));
    assert!(expiry.paths.contains(&"/e".to_owned()));
    assert_eq!(of("join").paths[0], "group:g");
    let granted = lines.iter().rfind(|line| !line.waits.is_empty()).unwrap();
    assert_eq!(
        (&*granted.operation, &*granted.paths[0]),
        ("event", "/lock")
    );
    assert_eq!(granted.waits[0].zxid, of("call").zxid);
}

/// A server that starts from a checkpoint or a snapshot writes the same lines as the others.
#[test]
fn r57_the_auditor_of_any_state_equals_the_one_that_has_seen_the_log() {
    let (cluster, _) = history();
    let mut state = State::new(cluster.log[0].payload.clone()).unwrap();
    let (mut auditor, mut out) = (Auditor::default(), Vec::new());
    for entry in &cluster.log {
        assert_eq!(Auditor::after(&state), auditor);
        state.apply_entry(entry).unwrap();
        auditor.write(entry, cluster.last_zxid(), &mut out).unwrap();
        let again = auditor.write(entry, Zxid::ZERO, &mut out);
        assert_matches!(again, Err(BadEntry::NotNext { .. }));
    }
    assert!(out.is_empty());
}

#[test]
fn r57_a_control_request_is_reported_to_its_server_once_it_is_committed() {
    let (mut cluster, _) = cluster();
    cluster.proposals = Proposals::Hold;
    let intent = Intent::new("back-up", "", "cluster:backups");
    let execution = &mut cluster.server(server(2)).execution;
    let number = execution.announce(Credential::named("ops/ann"), intent);
    cluster.run();
    assert_eq!(cluster.server(server(2)).execution.take_announced(), [0; 0]);
    cluster.commit_one();
    cluster.run();
    let announced = [1, 2].map(|id| cluster.server(server(id)).execution.take_announced());
    assert_eq!(announced, [vec![], vec![number.unwrap()]]);
    let line = lines(&cluster).pop().unwrap();
    assert_eq!(line.operation, "back-up");
    assert_eq!(line.identity.as_deref(), Some("ops/ann"));
}

#[test]
fn r57_with_a_document_a_recording_begins_after_its_line() {
    let (mut cluster, mut client) = cluster();
    cluster.install_and_mount(&mut client, "lock", "/lock");
    apply_document(&mut cluster, &mut client);
    cluster.proposals = Proposals::Hold;
    cluster.tell(&client, begin_recording(1, "/lock"));
    cluster.pass_ms(100);
    assert_eq!(cluster.frames(&client), []);
    cluster.commit_one();
    cluster.pass_ms(100);
    let reply = cluster.next_frame(&client);
    assert_matches!(reply, Some(ServerFrame::ReadReply { result: Ok(_), .. }));
    let expected = json!({"operation": "record", "paths": ["/lock"], "result": "ok"});
    assert_eq!(last(&cluster), expected);
}

#[test]
fn r57_a_recording_whose_line_a_full_queue_has_dropped_is_asked_for_again() {
    let (mut cluster, mut client) = cluster();
    cluster.install_and_mount(&mut client, "lock", "/lock");
    apply_document(&mut cluster, &mut client);
    cluster
        .server(server(1))
        .execution
        .cx
        .config
        .queue_requests_max = 0;
    cluster.tell(&client, begin_recording(1, "/lock"));
    cluster.pass_ms(1_999);
    assert_eq!(cluster.frames(&client), []);
    cluster.pass_ms(1_000);
    let result = Err(folkmoot_proto::client::ReadRefusal::NoLeader);
    assert_matches!(cluster.next_frame(&client), Some(ServerFrame::ReadReply { result: ref sent, .. }) if *sent == result);
}

#[test]
fn r57_changes_of_partitions_and_removals_of_members_name_their_group() {
    use super::partitions::{names, retention};
    let (mut cluster, mut client) = cluster();
    for (name, operation) in [
        ("add", names::add("g", &["x"])),
        ("drop", names::drop("g", &["x"])),
    ] {
        assert!(cluster.call(&mut client, operation).is_err());
        let line = json!({"operation": "partitions", "name": name, "paths": ["group:g"],
            "result": "unknown-map"});
        assert_eq!(last(&cluster), line);
    }
    cluster.call_ok(&mut client, retention::retain("g", Some(0)));
    assert_eq!(last(&cluster)["operation"], "configure-group");
    for operation in [
        join_at("a", None),
        folkmoot_proto::group::GroupOperation::Leave,
    ] {
        cluster.call_ok(&mut client, member_write("g", "a", operation));
    }
    cluster.pass_ms(2_000);
    let line = lines(&cluster).pop().unwrap();
    assert_eq!(line.operation, "remove-members");
    assert_eq!(line.paths, ["/folkmoot/groups/g/members/a"]);
}

#[test]
fn r57_the_limits_of_a_map_and_its_action_on_loss_show_even_if_refused() {
    let (mut cluster, mut client) = cluster();
    let ensure = |layout: Value| {
        let settings = json!({"on_loss": "wait", "min_partitions": 1, "max_partitions": 4});
        let call = json!({"group": "g", "layout": layout, "settings": settings});
        invoke_with(KERNEL, "ensure-map", call.to_string().into())
    };
    let targets = [
        "group:g",
        "/folkmoot/groups/g/on-loss",
        "/folkmoot/groups/g/range-limits",
    ];
    assert!(cluster.call(&mut client, ensure(Value::Null)).is_err());
    let refused = json!({"operation": "partitions", "name": "configure", "paths": targets,
        "result": "unknown-map"});
    assert_eq!(last(&cluster), refused);

    cluster.call_ok(&mut client, ensure(json!({"ranges": 2})));
    let all = lines(&cluster);
    let line = all.iter().rfind(|it| it.operation == "partitions").unwrap();
    let (named, changed) = line.paths.split_at(targets.len());
    assert_eq!(named, targets);
    assert!(
        named.iter().skip(1).all(|it| changed.contains(it)),
        "{changed:?}"
    );
}

fn apply_teams(cluster: &mut Cluster, client: &mut Client) {
    let roles = json!({"admin": {"members": ["client"], "manage": ["cluster:access"]},
        "pay": {"members": ["pay/*"]}, "shop": {"members": ["shop/*"]}});
    let set = json!({"expected": 0, "document": {"role": roles}});
    cluster.call_ok(
        client,
        invoke_with(KERNEL, "set-access", set.to_string().into()),
    );
}

/// Lets a server without clients refuse a request.
fn refuse(cluster: &mut Cluster, identity: &str, operation: &str) {
    let (now, intent) = (cluster.now(), Intent::new(operation, "", "cluster:servers"));
    let execution = &mut cluster.server(server(3)).execution;
    execution.announce_refusal(
        now,
        Credential::named(identity),
        intent,
        Refused::denied(&"no"),
    );
    cluster.run();
}

/// Returns the identity of each refusal, and the number of those that it stands for besides.
fn refusals(cluster: &Cluster) -> Vec<String> {
    let refused = lines(cluster).into_iter().filter(Line::is_refused);
    refused
        .map(|line| format!("{} +{}", line.identity.unwrap(), line.unlogged))
        .collect()
}

#[test]
fn r55_refusals_beyond_the_rate_of_a_team_are_counted_and_hide_no_others() {
    let (mut cluster, mut client) = cluster();
    refuse(&mut cluster, "shop/before-the-document", "status");
    apply_teams(&mut cluster, &mut client);
    for number in 1..=500 {
        refuse(&mut cluster, &format!("shop/{number}"), "status");
    }
    refuse(&mut cluster, "pay/api", "status");
    refuse(&mut cluster, "shop/web", "back-up");
    cluster.pass_ms(9_000);
    assert_eq!(
        refusals(&cluster)[9..],
        ["shop/10 +0", "pay/api +0", "shop/web +0"]
    );
    cluster.pass_ms(30_000);
    assert_eq!(refusals(&cluster)[12..], ["shop/500 +489"]);
}

#[test]
fn r57_failed_logins_need_no_document_and_hide_no_other_refusal() {
    let (mut cluster, mut client) = cluster();
    for _ in 0..500 {
        refuse(
            &mut cluster,
            folkmoot_proto::intent::UNPROVED,
            "login-token",
        );
    }
    apply_teams(&mut cluster, &mut client);
    refuse(&mut cluster, "client", "connect");
    cluster.pass_ms(30_000);
    assert_eq!(refusals(&cluster)[9..], [" +0", "client +0", " +489"]);
}

#[test]
fn r57_a_refusal_that_a_full_queue_has_dropped_is_sent_again() {
    let (mut cluster, mut client) = cluster();
    apply_teams(&mut cluster, &mut client);
    let config = &mut cluster.server(server(1)).execution.cx.config;
    let room = core::mem::take(&mut config.queue_requests_max);
    refuse(&mut cluster, "pay/api", "back-up");
    assert_eq!(refusals(&cluster), [""; 0]);
    cluster
        .server(server(1))
        .execution
        .cx
        .config
        .queue_requests_max = room;
    cluster.pass_ms(30_000);
    assert_eq!(refusals(&cluster), ["pay/api +0"]);
}

#[test]
fn r57_a_refusal_during_the_installation_of_a_snapshot_is_logged_after_it() {
    let (mut cluster, mut client) = cluster();
    apply_teams(&mut cluster, &mut client);
    let (now, intent) = (cluster.now(), Intent::new("back-up", "", "cluster:backups"));
    cluster.replace_machine_after(server(3), |execution| {
        let credential = Credential::named("pay/api");
        assert_eq!(execution.announce(credential.clone(), intent.clone()), None);
        execution.announce_refusal(now, credential, intent, Refused::denied(&"no"));
    });
    cluster.pass_ms(1_000);
    assert_eq!(refusals(&cluster), ["pay/api +0"]);
    cluster.pass_ms(30_000);
    assert_eq!(refusals(&cluster), ["pay/api +0"]);
}

#[test]
fn r57_a_refused_recording_has_a_line() {
    let (mut cluster, mut client) = cluster();
    apply_teams(&mut cluster, &mut client);
    cluster.tell(&client, begin_recording(1, "/lock"));
    cluster.pass_ms(100);
    let line = last(&cluster);
    assert_eq!(
        [&line["operation"], &line["result"]],
        ["record", "access-denied"]
    );
    assert!(line["reason"].as_str().unwrap().contains("/lock"), "{line}");
}

/// Servers of later releases must write the same phrases and pieces at this feature level.
#[test]
fn r57_a_line_shows_which_rights_have_changed() {
    let (mut cluster, mut client) = cluster();
    apply_document(&mut cluster, &mut client);
    let roles = json!({"admin": {"members": ["client"], "manage": ["cluster:*"], "watches": 5}});
    let set = json!({"expected": 1, "document": {"role": roles}});
    cluster.call_ok(
        &mut client,
        invoke_with(KERNEL, "set-access", set.to_string().into()),
    );
    let difference = json!({"removed": {"role admin": ["manage *"]},
        "added": {"role admin": ["manage cluster:*", "watches 5"]}});
    assert_eq!(last(&cluster)["difference"], difference);
    assert_eq!(
        last(&cluster)["edit"],
        json!([[0, 49], r#""cluster:*"],"watches":5}}}"#])
    );
}

#[test]
fn r57_a_put_has_the_line_of_its_writes_and_a_transaction_names_its_paths() {
    let (mut cluster, mut client) = cluster();
    let with_parents = Put {
        parents: true,
        ..Put::new("/p/q", "secret")
    };
    let txn = Operation::from(client::Txn {
        comparisons: vec![Comparison {
            path: "/t".to_owned(),
            test: Test::Exists(false),
        }],
        then: vec![Step::Put(Put::new("/t", "secret"))],
        otherwise: vec![Step::Get { path: "/a".into() }],
    });
    let cases = [
        (
            Put::new("/a", "secret").into(),
            json!({"operation": "create", "paths": ["/a"], "result": "ok"}),
        ),
        (
            Put::new("/a", "secret").into(),
            json!({"operation": "set", "paths": ["/a"], "result": "ok"}),
        ),
        (
            Put::new("/p/q", "secret").into(),
            json!({"operation": "put", "paths": ["/p/q"], "result": "no-parent"}),
        ),
        (
            with_parents.into(),
            json!({"operation": "multi", "paths": ["/p", "/p/q"], "changes": ["create", "create"],
                "result": "ok"}),
        ),
        (
            txn.clone(),
            json!({"operation": "txn", "paths": ["/t", "/t", "/a", "/t"],
                "changes": [null, null, null, "create"], "result": "ok"}),
        ),
        (
            txn,
            json!({"operation": "txn", "paths": ["/t", "/t", "/a"], "result": "ok"}),
        ),
    ];
    for (operation, expected) in cases {
        let _ = cluster.call(&mut client, operation);
        assert_eq!(last(&cluster), expected);
    }
    assert!(!text(&cluster).contains("secret"));
}
