//! The client loses its server.

use std::time::Duration;

use folkmoot_client::{Multi, NodeKind, Zxid};
use folkmoot_e2e::proxy::Traffic;
use serde_json::{Value, json};

use crate::driver::{Driver, Id, eventually};
use crate::stage::{HISTORY_BYTES, LONG, Stage};
use crate::verdict::{Verdict, same};

/// The session timeout of a client that only watches. It must notice a silent server without a request
/// of the case, which takes a third of this time.
const WATCHING: Duration = Duration::from_secs(25);

/// The leader commits a write, and dies before the client has the reply.
pub(super) fn lost_reply_during_a_failover(stage: &Stage) -> Verdict {
    let leader = stage.cluster().leader_of(3);
    let mut client = stage.client_at(leader, LONG)?;
    let create = json!({"op": "create", "path": stage.path("n-"), "data": "", "sequential": true});
    // Without replies, the client could not open the connection for its writes.
    let mut paths = vec![client.ok(create.clone())?["path"].take()];
    client.proxy.replies(Traffic::Drop);
    let unanswered = client.begin(create.clone());
    eventually("a write reaches the cluster", || {
        Ok((stage.children(&stage.root()).len() > 1).then_some(()))
    })?;
    stage.without(leader, || {
        let early = client.reply_so_far(unanswered)?;
        same("a write without a reply stays open", early, None)?;
        client.proxy.refuse([]);
        client.proxy.heal();
        paths.push(client.finish(unanswered)?["path"].take());
        paths.push(client.ok(create)?["path"].take());
        let nodes = stage.children(&stage.root());
        let nodes: Vec<_> = nodes.iter().map(|name| stage.path(name)).collect();
        same("a write takes effect once", paths, nodes)
    })
}

/// Writes one transaction of two changes, and returns the event for it.
fn write(stage: &Stage, number: u32) -> Value {
    let (root, child, data) = (
        stage.root(),
        stage.path(&number.to_string()),
        number.to_string(),
    );
    let multi = Multi::new().set(&root, &*data, None);
    let multi = multi.create(&child, &*data, NodeKind::PERSISTENT);
    json!([stage.must(stage.direct.multi(multi)).zxid, [
        {"path": root, "change": "set", "data": data},
        {"path": child, "change": "created", "data": data},
    ]])
}

/// Waits until a watch has ended or returned the last of these transactions, and compares them all.
fn expect(client: &mut Driver, watch: Id, written: &[Value]) -> Verdict {
    const RULE: &str = "a watch returns each transaction once, in order";
    let last = &written[written.len() - 1][0];
    let events = eventually(RULE, || {
        same(
            "a watch continues",
            client.events(watch, "ended")?,
            Vec::<Value>::new(),
        )?;
        let events = client.events(watch, "transaction")?;
        Ok(events
            .iter()
            .any(|event| event["zxid"] == *last)
            .then_some(events))
    })?;
    let change = |change: &Value| json!({"path": change["path"], "change": change["change"], "data": change["data"]});
    let events = events.iter().map(|event| {
        let changes = event["changes"].as_array().into_iter().flatten();
        json!([event["zxid"], changes.map(change).collect::<Value>()])
    });
    same(RULE, events.collect::<Vec<_>>(), written)
}

/// The server of a watch sends events that are lost, and dies.
pub(super) fn resumed_watch(stage: &Stage) -> Verdict {
    let leader = stage.cluster().leader_of(3);
    let from = stage.created(&stage.root());
    let mut written = vec![write(stage, 1)];
    let mut client = stage.client_at(leader, WATCHING)?;
    let watch = client.object(json!({"op": "watch", "path": stage.root(), "from": from}))?;
    written.push(write(stage, 2));
    expect(&mut client, watch, &written)?;
    client.proxy.replies(Traffic::Drop);
    written.push(write(stage, 3));
    stage.without(leader, || {
        written.push(write(stage, 4));
        let early = client.events(watch, "transaction")?.len();
        same("a client uses only its endpoints", early, 2)?;
        client.proxy.refuse([]);
        client.proxy.heal();
        expect(&mut client, watch, &written)?;
        written.push(write(stage, 5));
        expect(&mut client, watch, &written)
    })
}

/// Checks that a watch fails with `compacted`, and has returned nothing.
fn is_compacted(client: &mut Driver, watch: Id) -> Verdict {
    const RULE: &str = "a watch that has missed events fails with `compacted`";
    let code = eventually(RULE, || {
        same(RULE, client.events(watch, "transaction")?.len(), 0)?;
        let refusal = client
            .reply_so_far(watch)?
            .and_then(|reply| reply.get("error").cloned());
        let end = refusal.or(client.events(watch, "ended")?.pop());
        Ok(end.map(|mut end| end["code"].take()))
    })?;
    same(RULE, code, "compacted")
}

/// The servers discard the events that a client has missed.
pub(super) fn compacted_watch(stage: &Stage) -> Verdict {
    let node = stage.node("large", "");
    let from = stage.created(&node);
    stage.cluster().leader_of(3);
    let mut client = stage.client_at(1, WATCHING)?;
    let watch = client.object(json!({"op": "watch", "path": node}))?;
    client.proxy.cut();
    for _ in 0..8 {
        stage.must(stage.direct.set(&node, vec![b'x'; HISTORY_BYTES / 4], None));
    }
    let Zxid(last) = stage.must(stage.direct.set(&node, "current", None)).zxid;
    // A server that lags could still have the events, and the first one could send them again.
    stage
        .cluster()
        .wait_for("servers that have caught up", |servers| {
            let current = servers.iter().filter(|server| server.applied_zxid >= last);
            (current.count() == 3).then_some(())
        });
    client.proxy.silence([1]);
    client.proxy.heal();
    is_compacted(&mut client, watch)?;
    eventually("a watch ages after its end", || {
        let age = client.ok(json!({"op": "age", "of": watch}))?;
        Ok((age["age_ms"].as_u64() > Some(0)).then_some(()))
    })?;

    let late = client.begin(json!({"op": "watch", "path": node, "from": from}));
    is_compacted(&mut client, late)?;

    let again = client.begin(json!({"op": "watch", "path": node}));
    let nodes = client.finish(again)?["nodes"].take();
    same(
        "a snapshot has the current state",
        nodes,
        json!({&node: "current"}),
    )?;
    let zxid = stage.must(stage.direct.delete(&node, None));
    let deleted = json!([zxid, [{"path": node, "change": "deleted", "data": ""}]]);
    expect(&mut client, again, &[deleted])
}
