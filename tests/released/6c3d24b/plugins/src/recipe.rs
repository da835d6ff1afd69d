//! A recipe: rooms that one session at a time can book, and a diary of events.

use folkmoot_sdk::fair_queue::{Entered, with_parent};
use folkmoot_sdk::operation::to_json;
use folkmoot_sdk::policy::configuration;
use folkmoot_sdk::prelude::*;
use serde::Deserialize;
use serde_json::json;

/// The recipe with the state version `VERSION`.
#[derive(Default)]
pub struct Rooms<const VERSION: u64>(Settings);

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Settings {
    closed: Vec<String>,
}

#[derive(Deserialize)]
struct Book {
    name: String,
    #[serde(default)]
    priority: u32,
    #[serde(default)]
    wait_ms: MaxWait,
}

impl<const VERSION: u64> Recipe for Rooms<VERSION> {
    fn describe() -> Description {
        let description = Description::new("rooms", "1.0.0")
            .state_version(VERSION)
            .operation("acquire", "Books a room.")
            .takes(json!({"type": "object"}))
            .replies(Grant::schema())
            .rejects("held")
            .may_wait()
            .operation("release", "Leaves a room.")
            .operation("check", "Checks a booking.")
            .operation("sleep", "Waits for a timer.")
            .may_wait()
            .operation("write", "Writes nodes of every kind.");
        match VERSION {
            1 => description,
            _ => description.migrates_back_to(1),
        }
    }

    fn configure(&mut self, bytes: &[u8]) -> Result<(), Rejection> {
        self.0 = configuration(bytes)?;
        Ok(())
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        match operation.name() {
            "acquire" => {
                let book: Book = operation.arguments()?;
                let name = QueueName::parse(book.name)?;
                let entered: Entered = self.enter(cx, &name, &book.priority, book.wait_ms)?;
                entered.or_rejection(|| Rejection::new("held", "booked").with("room", name))
            }
            "release" => self.release(cx, &operation.arguments()?),
            "check" => {
                operation.arguments::<Grant>()?.check(cx)?;
                Outcome::reply(&true)
            }
            "sleep" => {
                let due = cx.now().plus_millis(operation.argument("millis")?);
                let ticket = to_json(&cx.ticket())?;
                cx.timers().set("wake", due, ticket)?;
                Ok(Outcome::wait(None, "sleep"))
            }
            "write" => {
                operation.no_arguments()?;
                write(cx)
            }
            _ => Err(operation.unknown()),
        }
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        let line = match &event {
            Event::SessionClosed { session, removed } => {
                assert!(!cx.sessions().is_open(*session));
                format!("closed {}", removed.join(" "))
            }
            Event::WaitEnded { cause, .. } => format!("wait {cause:?}"),
            Event::Timer { name, payload, .. } if name == "wake" => {
                let ticket = serde_json::from_slice(payload).map_err(Rejection::bad_arguments)?;
                assert!(cx.waits().is_waiting(ticket));
                cx.waits().complete(ticket, to_json("awake"));
                "timer".to_owned()
            }
            Event::Timer { .. } => return self.settle_after(cx, &event),
            Event::Resync => "resync".to_owned(),
            Event::ConfigurationChanged => "configured".to_owned(),
            Event::Other { kind, .. } => kind.clone(),
        };
        cx.log(line);
        self.settle_after(cx, &event)
    }

    fn migrate(&self, cx: &mut Context, from_state_version: u64) -> Result<(), Rejection> {
        Ok(cx.tree_mut().write_u64("migrated", from_state_version)?)
    }

    fn migrate_back(&self, cx: &mut Context) -> Result<(), Rejection> {
        cx.tree_mut().delete("migrated")?;
        Ok(())
    }
}

folkmoot_sdk::export!(Rooms<1>);

impl<const VERSION: u64> FairQueue for Rooms<VERSION> {
    /// The priority.
    type Request = u32;
    type Reply = Grant;

    fn grant(
        &self,
        cx: &mut Context,
        name: &QueueName,
        session: SessionId,
        _: &u32,
    ) -> Result<Option<Grant>, Rejection> {
        let path = format!("rooms/{}", name.as_str());
        if cx.tree().stat(&path)?.is_some() {
            return Ok(None);
        }
        let Grant { token, guard } = Grant::create(cx, path, "", session)?;
        Ok(Some(Grant { token, guard }))
    }

    fn check(&self, name: &QueueName, _: &u32) -> Result<(), Rejection> {
        match self.0.closed.contains(&name.to_string()) {
            true => Err(Rejection::new("closed", "the room is closed")),
            false => Ok(()),
        }
    }

    fn priority(&self, request: &u32) -> u32 {
        *request
    }

    fn follows_sessions(&self) -> bool {
        true
    }
}

fn write(cx: &mut Context) -> Result<Outcome, Rejection> {
    let session = cx.caller()?;
    assert!(cx.session() == Some(session) && cx.sessions().follow(session));
    assert_ne!(cx.random(), cx.random());
    let created = with_parent(cx, "a", |cx| cx.tree_mut().create("a/plain", "one"))?;
    assert_eq!(created, cx.zxid());
    let numbered = Grant::create_numbered(cx, "slots/pool#", "", session)?;
    assert_eq!(numbered.delete(cx)?.as_str(), "pool");
    let due = cx.now().plus_millis(1);
    cx.timers().set("unused", due, "")?;
    assert!(cx.timers().cancel("unused"));

    let mut tree = cx.tree_mut();
    assert_eq!(tree.create("a/plain", ""), Err(TreeError::NodeExists));
    assert_eq!(tree.create("x/y", "").unwrap_err().code(), "no-parent");
    assert_eq!(tree.set("a/plain", "two")?, 1);
    tree.ensure("b")?;
    tree.create_sequential("b/n-", "")?;
    tree.create_ephemeral("b/own", "", session)?;
    tree.create_ephemeral_sequential("b/own-", "", session)?;
    tree.put("put", "7")?;
    tree.write_i64("signed", -1)?;
    tree.write_json("json", &["x"])?;

    let tree = cx.tree();
    let node: Option<Node> = tree.node("a/plain")?;
    Outcome::reply(&json!({
        "version": node.map(|node| node.stat.version),
        "children": tree.children("b", None, 10)?.len(),
        "numbers": [tree.read_u64("put")?, tree.read_i64("signed")?],
        "json": tree.read_json::<Vec<String>>("json")?,
    }))
}

#[cfg(test)]
mod tests {
    use folkmoot_test_kernel::{Answer, Completion, Mount};

    use super::*;

    fn room() -> serde_json::Value {
        json!({"name": "blue"})
    }

    #[test]
    fn a_room_is_granted_by_priority_and_then_in_order() {
        let mut mount = Mount::of::<Rooms<1>>();
        let [holder, first, urgent] = [(); 3].map(|()| mount.open_session());
        let grant = mount.call(holder, "acquire", room());
        assert_eq!(mount.call(holder, "check", grant.clone()), true);
        let stranger = mount.call_rejected(first, "release", grant.clone());
        assert_eq!(stranger.code, "not-holder");
        let now = mount.call_rejected(first, "acquire", json!({"name": "blue", "wait_ms": 0}));
        assert_eq!(now.details, [("room".to_owned(), "blue".to_owned())]);

        let waits = mount.call_and_wait(first, "acquire", room());
        let jumps = mount.call_and_wait(urgent, "acquire", json!({"name": "blue", "priority": 1}));
        mount.discard_instance();
        mount.call(holder, "release", grant);
        assert!(mount.waits(waits) && !mount.waits(jumps));
        mount.close_session(urgent);
        assert_eq!(mount.log(), ["closed rooms/blue"]);
        let Some(Completion::Reply(grant)) = mount.completion(waits) else {
            panic!("no grant");
        };
        let Grant { token, guard } = serde_json::from_value(grant).unwrap();
        assert_eq!(mount.children("rooms"), ["blue"]);
        assert_eq!(mount.node(&guard).unwrap().stat.czxid, token);
        assert_eq!(mount.delete_guarded(first, &guard, token), Ok(()));
    }

    #[test]
    fn events_are_delivered() {
        let mut mount = Mount::configured::<Rooms<1>>(br#"{"closed": ["blue"]}"#);
        let [one, two] = [(); 2].map(|()| mount.open_session());
        assert_eq!(mount.call_rejected(one, "acquire", room()).code, "closed");
        assert!(mount.configure(b"[").is_err());
        mount.configure(b"").unwrap();
        mount.call(one, "acquire", room());

        let sleeps = mount.call_and_wait(one, "sleep", json!({"millis": 500}));
        assert!(mount.next_due() > Some(mount.now()));
        mount.advance_millis(600);
        let awake = Completion::Reply(json!("awake"));
        assert_eq!(mount.completion(sleeps), Some(awake));
        let late = mount.call_and_wait(two, "acquire", json!({"name": "blue", "wait_ms": 500}));
        mount.advance_millis(600);
        let deadline = Completion::Ended(WaitEndCause::Deadline);
        assert_eq!(mount.completion(late), Some(deadline));
        let cancelled = mount.call_and_wait(two, "acquire", room());
        assert!(mount.cancel_wait(cancelled));

        let waits = mount.call_and_wait(two, "acquire", room());
        mount.hold_events();
        mount.close_session(one);
        mount.lose_events();
        mount.deliver_events();
        assert!(!mount.waits(waits));
        let waits = ["wait Deadline", "wait Cancelled"];
        let log = ["configured", "timer", waits[0], waits[1], "resync"];
        assert_eq!(mount.log(), log);
    }

    #[test]
    fn nodes_are_written_and_migrated() {
        let mut mount = Mount::of::<Rooms<1>>();
        let session = mount.open_session();
        let expected = json!({"version": 1, "children": 3, "numbers": [7, -1], "json": ["x"]});
        let answer = mount.invoke(session, "write", b"{}");
        assert_eq!(answer, Answer::Reply(expected));
        let unknown = mount.call_rejected(session, "dance", json!({}));
        assert_eq!(unknown.code, Rejection::UNKNOWN_OPERATION);

        mount.upgrade::<Rooms<2>>().unwrap();
        assert_eq!(mount.node("migrated").unwrap().data, b"1");
        mount.upgrade::<Rooms<1>>().unwrap();
        assert_eq!(mount.node("migrated"), None);
    }
}
