//! Puts, and transactions that compare, branch and read (rule R86).

use folkmoot_e2e::proxy::Traffic;
use serde_json::{Value, json};

use super::{found, lose_server, touch, with};
use crate::driver::eventually;
use crate::stage::{LONG, Stage};
use crate::verdict::{Verdict, same};

fn put_node(path: &str, data: &str) -> Value {
    json!({"op": "put_node", "path": path, "data": data})
}

fn get(path: &str) -> Value {
    json!({"op": "get", "path": path})
}

/// Returns a transaction that writes a node if it has this `mzxid`, and reads it in both branches.
fn compare_and_set(path: &str, mzxid: &Value, data: &str) -> Value {
    json!({
        "op": "txn",
        "when": [{"path": path, "relation": "equal", "mzxid": mzxid}],
        "then": [put_node(path, data), get(path)],
        "otherwise": [get(path)],
    })
}

pub(super) fn put(stage: &Stage) -> Verdict {
    const RULE: &str = "a put creates or sets its node";
    let path = stage.path("a/b/c");
    let mut client = stage.client()?;
    client.refused(RULE, put_node(&path, "first"), "no-parent")?;
    let first = with(put_node(&path, "first"), "parents", true);
    let created = client.ok(with(first, "ttl_ms", 600_000))?;
    same(
        "a put creates its parents in the same transaction",
        json!([stage.created(&stage.path("a")), stage.created(&path)]),
        json!([created["zxid"], created["zxid"]]),
    )?;
    let set = client.ok(put_node(&path, "second"))?;
    same(
        RULE,
        json!([created["version"], set["version"]]),
        json!([0, 1]),
    )?;

    let other = stage.path("d/e");
    let second = with(put_node(&other, "other"), "parents", true);
    let steps = [with(second, "ttl_ms", 900_000), get(&path), get(&other)];
    let done = client.ok(json!({"op": "txn", "then": steps}))?;
    let expected = json!([
        with(found(&path, "second", &set["zxid"]), "ttl_ms", 600_000),
        with(found(&other, "other", &done["zxid"]), "ttl_ms", 900_000),
    ]);
    same(
        "a put gives or keeps a time to live",
        &done["nodes"],
        &expected,
    )
}

pub(super) fn comparisons(stage: &Stage) -> Verdict {
    const RULE: &str = "the comparisons select the branch";
    let node = stage.node("node", "");
    let missing = stage.path("missing");
    let czxid = stage.created(&node);
    let mzxid = stage.must(stage.direct.set(&node, "m", None)).zxid;
    let is = |path: &str, property, relation: &str, value: Value| {
        with(json!({"path": path, "relation": relation}), property, value)
    };
    // Zero, false and the empty text are values like any other, although they are defaults in many languages.
    let holding = [
        is(&node, "exists", "equal", json!(true)),
        is(&missing, "exists", "equal", json!(false)),
        is(&node, "version", "greater", json!(0)),
        is(&node, "mzxid", "equal", json!(mzxid)),
        is(&missing, "mzxid", "equal", json!(0)),
        is(&node, "czxid", "less", json!(mzxid)),
        is(&node, "data", "not-equal", json!("")),
        is(&node, "data", "less", json!("n")),
    ];
    let failing = [
        is(&node, "exists", "equal", json!(false)),
        is(&missing, "exists", "equal", json!(true)),
        is(&node, "version", "equal", json!(0)),
        is(&missing, "version", "not-equal", json!(1)),
        is(&node, "mzxid", "equal", json!(czxid)),
        is(&node, "mzxid", "equal", json!(0)),
        is(&node, "czxid", "greater", json!(czxid)),
        is(&node, "data", "equal", json!("")),
    ];
    let branch = stage.path("branch");
    let mut client = stage.client()?;
    let mut run = |when: &[Value]| -> Verdict<Value> {
        let then = [put_node(&branch, "then")];
        let otherwise = [put_node(&branch, "otherwise")];
        let done =
            client.ok(json!({"op": "txn", "when": when, "then": then, "otherwise": otherwise}))?;
        Ok(json!([done["succeeded"], stage.value(&branch)]))
    };
    same(RULE, run(&holding)?, json!([true, "then"]))?;
    for comparison in failing {
        let when = [holding[0].clone(), comparison, holding[1].clone()];
        same(RULE, run(&when)?, json!([false, "otherwise"]))?;
    }
    same(RULE, run(&[])?, json!([true, "then"]))
}

pub(super) fn failed_compare_and_set(stage: &Stage) -> Verdict {
    const RULE: &str = "a failed compare-and-set returns the present node";
    let path = stage.node("node", "first");
    let outdated = json!(stage.created(&path));
    // The new node has the same version as the first.
    stage.must(stage.direct.delete(&path, None));
    let mut client = stage.client()?;
    let mut attempt = |mzxid: &Value| -> Verdict<Value> {
        let done = client.ok(compare_and_set(&path, mzxid, "mine"))?;
        Ok(json!([done["succeeded"], done["nodes"]]))
    };
    same(RULE, attempt(&outdated)?, json!([false, []]))?;
    stage.node("node", "second");
    let present = json!(stage.created(&path));
    let expected = json!([false, [found(&path, "second", &present)]]);
    same(RULE, attempt(&outdated)?, expected)?;
    same(RULE, &attempt(&present)?[0], &json!(true))?;
    same(RULE, stage.value(&path), "mine")
}

/// The cluster executes a transaction, and the client loses its server before it has the reply.
pub(super) fn repeated_transaction(stage: &Stage) -> Verdict {
    let path = stage.node("node", "first");
    let mut client = stage.client_at(1, LONG)?;
    touch(stage, &mut client)?;
    client.proxy.replies(Traffic::Drop);
    let txn = client.begin(compare_and_set(&path, &json!(stage.created(&path)), "mine"));
    let mzxid = eventually("a write reaches the cluster", || {
        let node = stage.must(stage.direct.get(&path));
        Ok((node.data == b"mine").then_some(node.stat.mzxid))
    })?;
    // A second execution would now take the other branch, and read another value.
    stage.must(stage.direct.set(&path, "later", None));
    let early = client.reply_so_far(txn)?;
    same("a write without a reply stays open", early, None)?;
    lose_server(&client, 1);
    let done = client.finish(txn)?;
    same(
        "a repeated transaction gets the reply of its execution",
        json!([done["succeeded"], done["zxid"], done["nodes"]]),
        json!([true, mzxid, [found(&path, "mine", mzxid)]]),
    )?;
    same("a write takes effect once", stage.value(&path), "later")
}

pub(super) fn too_large_a_reply(stage: &Stage) -> Verdict {
    const RULE: &str = "a transaction with too large a reply changes nothing";
    let large = stage.node("large", &"x".repeat(1 << 20));
    let path = stage.node("node", "old");
    let mut client = stage.client()?;
    let mut steps = vec![put_node(&path, "new")];
    steps.extend(vec![get(&large); 5]);
    client.refused(RULE, json!({"op": "txn", "then": steps}), "too-large")?;
    same(RULE, stage.value(&path), "old")?;
    client.ok(json!({"op": "txn", "then": steps[..2]}))?;
    same(
        "a session continues after a refusal",
        stage.value(&path),
        "new",
    )
}
