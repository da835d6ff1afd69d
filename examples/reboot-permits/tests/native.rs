//! The recipe on the kernel in memory.

#![cfg(test)]

use example_reboot_permits::RebootPermits;
use folkmoot_sdk::ids::Ticket;
use folkmoot_test_kernel::{Completion, Mount};
use serde_json::{Value, json};

const DURATION_MS: u64 = 60_000;

fn configuration(at_most: u32) -> Vec<u8> {
    let configuration = json!({"at_most": at_most, "duration_ms": DURATION_MS});
    configuration.to_string().into_bytes()
}

fn mount(at_most: u32) -> Mount {
    Mount::configured::<RebootPermits>(&configuration(at_most))
}

/// Returns the arguments of a host, whose first letter is its zone.
fn host(name: &str) -> Value {
    json!({"host": name, "zone": name[..1]})
}

/// Makes a call in a session that ends afterwards, as in a reboot.
fn call(mount: &mut Mount, operation: &str, arguments: Value) -> Value {
    let session = mount.open_session();
    let reply = mount.call(session, operation, arguments);
    mount.close_session(session);
    reply
}

fn wait(mount: &mut Mount, name: &str) -> Ticket {
    let session = mount.open_session();
    mount.call_and_wait(session, "acquire", host(name))
}

fn release(mount: &mut Mount, name: &str) -> bool {
    call(mount, "release", host(name))["released"] == true
}

fn is_granted(mount: &Mount, ticket: Ticket) -> bool {
    matches!(mount.completion(ticket), Some(Completion::Reply(_)))
}

#[test]
fn a_permit_outlives_its_session_until_its_host_releases_it() {
    let mut mount = mount(2);
    call(&mut mount, "acquire", host("a1"));
    let next = wait(&mut mount, "a2");
    mount.advance_millis(DURATION_MS - 1);
    assert!(!release(&mut mount, "a3"));
    assert!(mount.waits(next));
    assert!(release(&mut mount, "a1"));
    assert!(is_granted(&mount, next));
    assert!(!release(&mut mount, "a1"));
}

#[test]
fn other_zones_pass_a_blocked_host_up_to_the_overall_limit() {
    let mut mount = mount(2);
    call(&mut mount, "acquire", host("a1"));
    let a2 = wait(&mut mount, "a2");
    call(&mut mount, "acquire", host("b1"));
    let waits = [a2, wait(&mut mount, "c1"), wait(&mut mount, "d1")];
    let granted = |mount: &Mount| waits.map(|ticket| is_granted(mount, ticket));
    assert_eq!(granted(&mount), [false, false, false]);
    release(&mut mount, "b1");
    assert_eq!(granted(&mount), [false, true, false]);
    // The host that was passed over has kept its place.
    release(&mut mount, "a1");
    assert_eq!(granted(&mount), [true, true, false]);
    assert_eq!(mount.children("holders"), ["a", "c"]);
}

#[test]
fn the_deadline_frees_the_permit_of_a_host_that_does_not_return() {
    let mut mount = mount(1);
    let permit = call(&mut mount, "acquire", host("a1"));
    let next = wait(&mut mount, "a2");
    mount.advance_millis(DURATION_MS);
    let Some(Completion::Reply(reply)) = mount.completion(next) else {
        panic!("the next host has no permit");
    };
    assert_eq!(reply["remaining_ms"], DURATION_MS);
    // The client counts from before its request.
    assert_eq!(reply["grant_duration_ms"], 2 * DURATION_MS);

    // The late host cannot end the permit of the next one.
    assert!(!release(&mut mount, "a1"));
    let session = mount.open_session();
    let grant = json!({"token": permit["token"], "guard": permit["guard"]});
    let rejection = mount.call_rejected(session, "release", grant);
    assert_eq!(rejection.code, "not-holder");
    let grant = json!({"token": reply["token"], "guard": reply["guard"]});
    assert_eq!(mount.call(session, "release", grant)["released"], true);
}

#[test]
fn a_late_timer_does_not_end_the_next_permit() {
    let mut mount = mount(1);
    call(&mut mount, "acquire", host("a1"));
    mount.hold_events();
    mount.advance_millis(DURATION_MS);
    release(&mut mount, "a1");
    call(&mut mount, "acquire", host("a2"));
    mount.deliver_events();
    assert!(release(&mut mount, "a2"));
}

#[test]
fn a_lost_timer_does_not_keep_a_permit_for_ever() {
    let mut mount = mount(1);
    call(&mut mount, "acquire", host("a1"));
    let next = wait(&mut mount, "b1");
    mount.hold_events();
    mount.advance_millis(DURATION_MS);
    mount.lose_events();
    mount.deliver_events();
    mount.advance_millis(1);
    assert!(is_granted(&mount, next));
}

#[test]
fn a_host_gets_its_own_permit_again_without_more_time() {
    let mut mount = mount(1);
    let first = call(&mut mount, "acquire", host("a1"));
    mount.advance_millis(1_000);
    let again = call(&mut mount, "acquire", host("a1"));
    assert_eq!(again["token"], first["token"]);
    assert_eq!(again["remaining_ms"], DURATION_MS - 1_000);
}

#[test]
fn a_higher_limit_serves_one_host_of_each_zone() {
    let mut mount = mount(0);
    let waits = ["a1", "a2", "b1"].map(|name| wait(&mut mount, name));
    assert_eq!(mount.configure(&configuration(3)), Ok(()));
    let granted = waits.map(|ticket| is_granted(&mount, ticket));
    assert_eq!(granted, [true, false, true]);
}

#[test]
fn bad_input_is_rejected() {
    let mut mount = mount(1);
    assert!(mount.configure(br#"{"duration_ms": 0}"#).is_err());
    assert!(mount.configure(br#"{"at_most": 101}"#).is_err());
    let session = mount.open_session();
    for (arguments, code) in [
        (json!({"host": "a1"}), "bad-arguments"),
        (json!({"host": "", "zone": "a"}), "bad-arguments"),
        (json!({"host": "a1", "zone": ""}), "bad-name"),
    ] {
        for operation in ["acquire", "release"] {
            let rejection = mount.call_rejected(session, operation, arguments.clone());
            assert_eq!(rejection.code, code, "{operation} {arguments}");
        }
    }
    // A guard cannot name another node of the mount.
    call(&mut mount, "acquire", host("a1"));
    wait(&mut mount, "a2");
    let guard = format!("queue/{}", mount.children("queue")[0]);
    let token = mount.node(&guard).expect("an entry").stat.czxid;
    let grant = json!({"token": token, "guard": guard});
    let rejection = mount.call_rejected(session, "release", grant);
    assert_eq!(rejection.code, "not-holder");
}
