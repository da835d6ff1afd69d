//! A fair queue that passes over requests.

use folkmoot_sdk::prelude::*;
use folkmoot_test_kernel::{Answer, Mount};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// More requests than two calls examine, and than one call could within its host calls.
const MANY: usize = 260;

/// Rooms for one session each, and three in all.
#[derive(Default)]
struct Rooms;

#[derive(Deserialize, Serialize)]
struct Request {
    room: String,
    #[serde(default)]
    priority: u32,
    /// Whether later requests must wait for this one.
    #[serde(default)]
    insists: bool,
}

fn guard(request: &Request) -> String {
    format!("holders/rooms#{}", request.room)
}

impl FairQueue for Rooms {
    type Request = Request;
    type Reply = Grant;

    fn priority(&self, request: &Request) -> u32 {
        request.priority
    }

    fn passes_over(&self, cx: &Context, _: &QueueName, it: &Request) -> Result<bool, Rejection> {
        Ok(!it.insists && cx.tree().stat(&guard(it))?.is_some())
    }

    fn grant(
        &self,
        cx: &mut Context,
        _: &QueueName,
        session: SessionId,
        request: &Request,
    ) -> Result<Option<Grant>, Rejection> {
        let used = cx.tree().stat("holders")?.map_or(0, |node| node.children);
        if used == 3 || cx.tree().stat(&guard(request))?.is_some() {
            return Ok(None);
        }
        Ok(Some(Grant::create(cx, guard(request), "", session)?))
    }
}

impl Recipe for Rooms {
    fn describe() -> Description {
        Description::new("rooms", "0")
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        let wait = match operation.name() {
            "acquire" => MaxWait::Unlimited,
            "try" => MaxWait::Millis(0),
            _ => return self.release(cx, &operation.arguments()?),
        };
        let name = QueueName::parse("rooms".to_owned())?;
        let entered = self.enter(cx, &name, &operation.arguments()?, wait)?;
        entered.or_rejection(|| Rejection::new("held", "the room is held"))
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        self.settle_after(cx, &event)
    }
}

fn room(name: &str) -> Value {
    json!({"room": name})
}

fn wait(mount: &mut Mount, request: Value) -> Ticket {
    let session = mount.open_session();
    mount.call_and_wait(session, "acquire", request)
}

/// Returns a mount at which a session holds these rooms, and its grants.
fn holding<const N: usize>(rooms: [&str; N]) -> (Mount, SessionId, [Value; N]) {
    let mut mount = Mount::of::<Rooms>();
    let holder = mount.open_session();
    let grants = rooms.map(|name| mount.call(holder, "acquire", room(name)));
    (mount, holder, grants)
}

fn block_many(mount: &mut Mount) {
    for _ in 0..MANY {
        wait(mount, room("a"));
    }
    mount.advance_millis(100);
}

#[test]
fn a_request_that_cannot_wait_passes_only_blocked_ones() {
    let (mut mount, holder, _) = holding(["a"]);
    wait(&mut mount, room("a"));
    mount.call(holder, "try", room("b"));
    wait(&mut mount, json!({"room": "a", "insists": true}));
    assert_eq!(mount.call_rejected(holder, "try", room("c")).code, "held");
}

#[test]
fn a_request_behind_many_blocked_ones_is_reached_in_several_transactions() {
    let (mut mount, ..) = holding(["a"]);
    block_many(&mut mount);
    let last = wait(&mut mount, room("b"));
    mount.advance_millis(100);
    assert!(!mount.waits(last));
    assert_eq!(mount.children("holders"), ["rooms#a", "rooms#b"]);
    assert_eq!(mount.children("queue").len(), MANY);
    assert_eq!(mount.next_due(), None);
}

#[test]
fn new_requests_do_not_restart_the_search() {
    let (mut mount, ..) = holding(["a"]);
    block_many(&mut mount);
    let last = wait(&mut mount, room("b"));
    // The clock stands still, so that no timer fires.
    for _ in 0..10 {
        wait(&mut mount, room("a"));
    }
    assert!(!mount.waits(last));
}

#[test]
fn a_search_does_not_skip_a_request_that_enters_before_its_place() {
    let (mut mount, ..) = holding(["a"]);
    block_many(&mut mount);
    let last = wait(&mut mount, room("b"));
    let urgent = json!({"room": "a", "insists": true, "priority": 1});
    wait(&mut mount, urgent);
    mount.advance_millis(100);
    assert!(mount.waits(last));
}

#[test]
fn a_release_restarts_the_search_even_if_its_timer_has_fired() {
    let (mut mount, holder, [_, b]) = holding(["a", "b"]);
    let older = [(); 2].map(|()| wait(&mut mount, room("b")));
    block_many(&mut mount);
    let later = ["c", "d"].map(|name| wait(&mut mount, room(name)));
    mount.hold_events();
    mount.advance_millis(1);
    mount.call(holder, "release", b);
    mount.deliver_events();
    mount.advance_millis(100);
    let waits = [older, later].map(|tickets| tickets.map(|ticket| mount.waits(ticket)));
    assert_eq!(waits, [[false, true]; 2]);
}

#[test]
fn a_priority_is_served_before_many_blocked_requests() {
    let (mut mount, holder, _) = holding(["a"]);
    block_many(&mut mount);
    wait(&mut mount, room("a"));
    let urgent = json!({"room": "b", "priority": 1}).to_string();
    let answer = mount.invoke(holder, "acquire", urgent.as_bytes());
    assert!(matches!(answer, Answer::Reply(_)), "{answer:?}");
}
