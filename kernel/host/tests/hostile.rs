//! Guests that misbehave cause the right fault, leave nothing behind, and do not affect the next
//! call.

use crate::support::component;
use crate::support::host::{mount, mount_with_clock, server};
use folkmoot_core::plugin::{FaultKind, GuestOutcome};
use folkmoot_host::CallLimits;
use folkmoot_proto::Digest;
use folkmoot_proto::released::Refusal;
use folkmoot_proto::reply::Outcome;
use folkmoot_sdk::ids::SessionId;
use folkmoot_test_kernel::{Answer, Mount};
use serde_json::{Value, json};

/// Lets the guest write a node and then misbehave. Expects a fault of `kind` whose message contains
/// `words`, checks that the node does not exist, and that the next call works.
#[track_caller]
fn faults(what: &str, kind: &str, words: &str) {
    faults_in(mount("hostile"), what, kind, words);
}

#[track_caller]
fn faults_in(mut mount: Mount, what: &str, kind: &str, words: &str) {
    let session = mount.open_session();
    let fault = fault(&mut mount, session, "write-then", &json!({"what": what}));
    assert!(fault.starts_with(&format!("{kind}: ")), "{fault}");
    assert!(fault.contains(words), "{fault}");
    assert_eq!(mount.node("written"), None, "the call was undone");
    assert_eq!(mount.call(session, "write", json!({})), json!(null));
    assert!(mount.node("written").is_some());
    assert_eq!(
        mount.call(session, "calls", json!({})),
        json!(2),
        "the instance was dropped with the fault"
    );
}

/// Calls an operation that must fault, and returns the fault.
#[track_caller]
fn fault(mount: &mut Mount, session: SessionId, operation: &str, arguments: &Value) -> String {
    match mount.invoke(session, operation, arguments.to_string().as_bytes()) {
        Answer::Refused(refusal) => fault_of(&refusal),
        other => panic!("expected a fault, not {other:?}"),
    }
}

#[track_caller]
fn fault_of(refusal: &Refusal) -> String {
    match refusal {
        Refusal::PluginFault { kind, message } => format!("{kind}: {message}"),
        other => panic!("expected a fault, not {other:?}"),
    }
}

#[test]
fn a_panic_is_reported_with_its_message_and_location() {
    faults("panic", "trap", "it was asked to panic");
    faults("panic", "trap", "misbehave");
}

#[test]
fn a_stack_overflow_is_a_trap() {
    faults("overflow-stack", "trap", "recurse");
}

#[test]
fn an_endless_loop_runs_out_of_fuel() {
    faults("spin", "out-of-fuel", "used up its fuel");
}

#[test]
fn large_steps_run_out_of_time() {
    faults_in(mount_with_clock("hostile"), "copy", "timeout", "time limit");
}

#[test]
fn endless_allocation_runs_out_of_memory() {
    faults("allocate", "memory", "memory limit");
}

#[test]
fn endless_host_calls_are_ended() {
    faults("call-forever", "host-calls", "more than 1000 host calls");
    faults("log-forever", "host-calls", "more than 1000 host calls");
}

#[test]
fn endless_writes_are_ended() {
    faults("write-forever", "too-large", "wrote more than");
}

#[test]
fn a_huge_value_does_not_reach_the_host() {
    faults("write-huge", "too-large", "too much data");
}

#[test]
fn a_huge_result_is_a_fault() {
    faults("reply-huge", "too-large", "too much data");
    faults("reject-huge", "too-large", "the rejection has");
}

#[test]
fn a_result_can_be_as_large_as_the_limit() {
    let mut mount = mount("hostile");
    let session = mount.open_session();
    let limit = CallLimits::default().output_bytes;
    for operation in ["reply", "memo"] {
        // The kernel has limits of its own, so that only the host accepts such a result.
        let arguments = json!({"bytes": limit}).to_string();
        let _ = mount.invoke(session, operation, arguments.as_bytes());
        let result = mount.server().last_result();
        assert!(matches!(result, Some(Ok(Ok(_)))), "{operation}");
        let fault = fault(&mut mount, session, operation, &json!({"bytes": limit + 1}));
        assert!(fault.starts_with("too-large: the "), "{fault}");
    }
}

#[test]
fn a_call_can_make_as_many_host_calls_as_the_limit() {
    let mut mount = mount("hostile");
    let session = mount.open_session();
    mount.call(session, "many-calls", json!({"calls": 1000}));
    // The limit applies to each call separately.
    mount.call(session, "many-calls", json!({"calls": 1000}));
    let fault = fault(&mut mount, session, "many-calls", &json!({"calls": 1001}));
    assert!(fault.starts_with("host-calls: "), "{fault}");
}

#[test]
fn no_path_leaves_the_mount() {
    let mut mount = mount("hostile");
    let session = mount.open_session();
    for path in [
        "..",
        "../locks",
        "a/../../b",
        "/folkmoot",
        "/",
        "a//b",
        "a/",
        ".",
    ] {
        let refusals = mount.call(session, "touch", json!({"path": path}));
        assert_eq!(refusals, json!(vec!["bad-path"; 5]), "{path}");
    }
}

#[test]
fn a_rejection_undoes_the_call_and_drops_the_instance_if_it_wrote() {
    let mut mount = mount("hostile");
    let session = mount.open_session();
    mount.call_rejected(session, "reject", json!({}));
    assert_eq!(
        mount.call(session, "calls", json!({})),
        json!(2),
        "a rejection without writes keeps the instance"
    );
    mount.call_rejected(session, "write-then", json!({"what": "reject"}));
    assert_eq!(mount.node("written"), None);
    assert_eq!(
        mount.call(session, "calls", json!({})),
        json!(1),
        "a rejection after a write drops it (rule R14)"
    );
}

#[test]
fn a_discarded_instance_loses_its_memory() {
    let mut mount = mount("hostile");
    let session = mount.open_session();
    assert_eq!(mount.call(session, "calls", json!({})), json!(1));
    assert_eq!(mount.call(session, "calls", json!({})), json!(2));
    mount.discard_instance();
    assert_eq!(mount.call(session, "calls", json!({})), json!(1));
}

#[test]
fn a_fresh_instance_is_configured_before_its_first_call() {
    let mut mount = mount("hostile");
    let session = mount.open_session();
    assert_eq!(mount.configure(b"good morning"), Ok(()));
    for _ in 0..2 {
        let greeting = mount.call(session, "greeting", json!({}));
        assert_eq!(greeting, json!("good morning"));
        mount.discard_instance();
    }
    let rejection = mount.configure(b"no").expect_err("a rejection");
    assert_eq!(rejection.code, "refused");
}

#[test]
fn a_rejected_event_is_a_fault() {
    let mut mount = mount("hostile");
    let session = mount.open_session();
    let ticket = mount.call_and_wait(session, "memo", json!({"bytes": 1}));
    assert!(mount.cancel_wait(ticket));
    let Some(Err(fault)) = mount.server().last_result() else {
        panic!("expected a fault");
    };
    assert_eq!(fault.kind, FaultKind::Trap);
    assert!(fault.message.contains("could not be handled"), "{fault}");
    assert_eq!(mount.node("written"), None, "the call was undone");

    mount.lose_events();
    mount.deliver_events();
    let handled = mount.server().last_result();
    assert_eq!(handled, Some(&Ok(Ok(GuestOutcome::Done))));
    assert!(mount.node("written").is_some());
}

#[test]
fn the_limits_apply_to_the_configuration_too() {
    let mut server = server();
    let mut client = server.open();
    let hostile = component("hostile");
    assert_eq!(
        server.install(&mut client, &hostile),
        Ok(Outcome::Installed)
    );
    for (configuration, kind) in [("spin", "out-of-fuel: "), ("panic", "trap: ")] {
        let digest = Digest::sha256(&hostile);
        let mounted = server.mount(&mut client, "/mount", digest, configuration.as_bytes());
        let fault = fault_of(&mounted.expect_err("a fault"));
        assert!(fault.starts_with(kind), "{fault}");
    }
}
