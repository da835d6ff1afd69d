//! Nodes, transactions and errors.

use folkmoot_client::{Multi, NodeKind};
use serde_json::{Value, json};

use super::with;
use crate::stage::Stage;
use crate::verdict::{Verdict, same};

fn create(path: &str) -> Value {
    json!({"op": "create", "path": path, "data": ""})
}

pub(super) fn nodes(stage: &Stage) -> Verdict {
    const EXACT: &str = "paths and values arrive unchanged";
    let mut client = stage.client()?;
    // These characters have a meaning in URLs or in JSON.
    let (name, data) = ("a b?c#d%2Fe+ü", "\"größe\"\n\\\u{0}鍵");
    let path = stage.path(name);
    same(
        EXACT,
        &client.ok(with(create(&path), "data", data))?["path"],
        &json!(path),
    )?;
    same(EXACT, stage.children(&stage.root()), [name])?;
    same(EXACT, stage.value(&path), data)?;
    same(
        EXACT,
        &client.ok(json!({"op": "get", "path": path}))?["data"],
        data,
    )?;

    let set = client.ok(json!({"op": "set", "path": path, "data": "", "version": 0}))?;
    let node = client.ok(json!({"op": "get", "path": path}))?;
    let found = json!([set["version"], node["version"], node["data"]]);
    same("a session reads its own writes", found, json!([1, 1, ""]))?;
    client.ok(json!({"op": "delete", "path": path, "version": 1}))?;
    same("a deleted node does not exist", stage.created(&path), None)?;

    // One more than a page of the HTTP API.
    let parent = stage.node("many", "");
    let names: Vec<_> = (0..1001).map(|number| format!("{number:04}")).collect();
    for names in names.chunks(100) {
        let add = |multi: Multi, name| {
            multi.create(&format!("{parent}/{name}"), "", NodeKind::PERSISTENT)
        };
        stage.must(stage.direct.multi(names.iter().fold(Multi::new(), add)));
    }
    let listed = client.ok(json!({"op": "children", "path": parent}))?["children"].take();
    same(
        "a listing is complete",
        listed.as_array().map(Vec::len),
        Some(names.len()),
    )?;
    same("a listing is sorted", listed, json!(names))?;

    let both = with(create(&format!("{parent}/e-")), "ephemeral", true);
    let created = client.ok(with(both, "sequential", true))?["path"].take();
    let last = stage
        .children(&parent)
        .pop()
        .map(|name| format!("{parent}/{name}"));
    same("a sequential node returns its path", created, json!(last))?;
    client.ok(json!({"op": "close"}))?;
    same(
        "a close deletes ephemeral nodes",
        stage.children(&parent).len(),
        names.len(),
    )
}

pub(super) fn transactions(stage: &Stage) -> Verdict {
    const RULE: &str = "a transaction takes effect as a whole, or not at all";
    let (kept, old, new) = (
        stage.node("kept", "0"),
        stage.node("old", ""),
        stage.path("new"),
    );
    stage.must(stage.direct.set(&kept, "1", None));
    let multi = |version: u64| {
        json!({"op": "multi", "operations": [
            {"op": "create", "path": new, "data": "created"},
            {"op": "set", "path": new, "data": "set", "version": 0},
            {"op": "delete", "path": old},
            {"op": "check", "path": kept, "version": version},
        ]})
    };
    let mut client = stage.client()?;
    // Version 0 is a condition like any other, although it is the default of many languages.
    client.refused(RULE, multi(0), "multi-refused")?;
    same(RULE, stage.children(&stage.root()), ["kept", "old"])?;
    client.ok(multi(1))?;
    same(RULE, stage.children(&stage.root()), ["kept", "new"])?;
    same(RULE, stage.value(&new), "set")
}

pub(super) fn error_codes(stage: &Stage) -> Verdict {
    const RULE: &str = "all clients report the same error";
    let (node, missing, ephemeral) = (
        stage.node("node", ""),
        stage.path("missing"),
        stage.path("e"),
    );
    let mut client = stage.client()?;
    client.ok(with(create(&ephemeral), "ephemeral", true))?;
    let set = |path: &str| json!({"op": "set", "path": path, "data": ""});
    let refusals = [
        (json!({"op": "get", "path": missing}), "no-node"),
        (json!({"op": "children", "path": missing}), "no-node"),
        (set(&missing), "no-node"),
        (create(&node), "node-exists"),
        (create(&format!("{missing}/child")), "no-parent"),
        (create(&format!("{ephemeral}/child")), "ephemeral-parent"),
        (with(set(&node), "version", 7), "bad-version"),
        (
            json!({"op": "delete", "path": node, "version": 7}),
            "bad-version",
        ),
        (json!({"op": "delete", "path": stage.root()}), "not-empty"),
        (create("relative"), "bad-path"),
        (create(&format!("{node}//child")), "bad-path"),
        (set(&format!("{missing}/../node")), "bad-path"),
        (create("/folkmoot/mine"), "reserved"),
        (
            with(set(&node), "data", "x".repeat((1 << 20) + 1)),
            "too-large",
        ),
        (
            json!({"op": "call", "mount": missing, "operation": "a", "argument": {}}),
            "unknown-mount",
        ),
    ];
    for (command, code) in refusals {
        client.refused(RULE, command, code)?;
    }
    let written = client.ok(set(&node))?["version"].take();
    same(
        "a session continues after refusals, which have no effect",
        written,
        1,
    )?;
    client.ok(json!({"op": "close"}))?;
    client.refused(RULE, set(&node), "session-ended")
}
