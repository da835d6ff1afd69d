//! The mount is the kernel's, with control over time and events.

use folkmoot_sdk::operation::to_json;
use folkmoot_sdk::prelude::*;
use folkmoot_test_kernel::{Answer, Completion, Mount, Refusal};
use serde_json::json;

/// A recipe that logs its events, and waits in most of its operations.
#[derive(Default)]
struct Probe {
    greeting: String,
}

impl Recipe for Probe {
    fn describe() -> Description {
        Description::new("probe", "0")
    }

    fn configure(&mut self, configuration: &[u8]) -> Result<(), Rejection> {
        self.greeting = String::from_utf8_lossy(configuration).into_owned();
        match configuration {
            b"no" => Err(Rejection::new("refused", "rejected on request")),
            _ => Ok(()),
        }
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        match operation.name() {
            "greeting" => Outcome::reply(&self.greeting),
            "orphan" => {
                cx.tree_mut().write_json("zones/a", &1)?;
                Outcome::reply(&())
            }
            "now" => Outcome::reply(&cx.now()),
            "wait" => Ok(Outcome::wait(Some(cx.now().plus_millis(500)), "")),
            "set-timers" => {
                let now = cx.now();
                cx.timers().set("first", now, "")?;
                Outcome::reply(&())
            }
            "undo" => {
                cx.waits()
                    .complete(operation.argument("ticket")?, to_json(&()));
                Err(Rejection::new(
                    "refused",
                    "after another request was answered",
                ))
            }
            "reply" => Ok(Outcome::Reply(vec![b'1'; operation.argument("bytes")?])),
            "stat" => {
                for _ in 0..operation.argument::<u32>("times")? {
                    let stat = cx.tree().stat("")?;
                    assert!(stat.is_some());
                }
                Outcome::reply(&())
            }
            _ => Err(operation.unknown()),
        }
    }

    fn on_event(&self, cx: &mut Context, event: Event) -> Result<(), Rejection> {
        match event {
            Event::Timer { name, .. } => {
                cx.log(format_args!("{name} at {}", cx.now()));
                if name == "first" {
                    let due = cx.now().plus_millis(5);
                    cx.timers().set("second", due, "")?;
                }
            }
            event => cx.log(format_args!("{event:?}")),
        }
        Ok(())
    }
}

#[test]
fn time_passes_only_when_it_is_advanced() {
    let mut mount = Mount::of::<Probe>();
    let session = mount.open_session();
    let begun = mount.now();
    mount.call(session, "set-timers", json!({}));
    assert_eq!(mount.log(), [""; 0]);
    // A day is longer than any session can live without a heartbeat.
    mount.advance_millis(24 * 60 * 60 * 1000);
    let (first, second) = (begun.plus_millis(1), begun.plus_millis(6));
    assert_eq!(
        mount.log(),
        [format!("first at {first}"), format!("second at {second}")]
    );
    assert_eq!(mount.call(session, "now", json!({})), json!(mount.now()));
}

#[test]
fn a_wait_ends_with_its_reason() {
    let mut mount = Mount::of::<Probe>();
    let (one, two) = (mount.open_session(), mount.open_session());
    let mut wait = |session| mount.call_and_wait(session, "wait", json!({}));
    let (late, cancelled, closed) = (wait(one), wait(one), wait(two));
    assert_eq!(mount.completion(late), None);
    assert!(mount.cancel_wait(cancelled));
    assert!(!mount.cancel_wait(cancelled));
    mount.close_session(two);
    mount.advance_millis(500);
    for (ticket, cause) in [
        (late, WaitEndCause::Deadline),
        (cancelled, WaitEndCause::Cancelled),
        (closed, WaitEndCause::SessionEnded),
    ] {
        assert_eq!(mount.completion(ticket), Some(Completion::Ended(cause)));
    }
}

#[test]
fn a_session_can_wait_more_often_than_the_limit_of_its_waits() {
    let mut mount = Mount::of::<Probe>();
    let session = mount.open_session();
    for _ in 0..1500 {
        let ticket = mount.call_and_wait(session, "wait", json!({}));
        assert!(mount.cancel_wait(ticket));
    }
}

#[test]
fn lost_events_are_replaced_by_one_resync() {
    let mut mount = Mount::of::<Probe>();
    let session = mount.open_session();
    mount.hold_events();
    for _ in 0..3 {
        let ticket = mount.call_and_wait(session, "wait", json!({}));
        assert!(mount.cancel_wait(ticket));
    }
    mount.lose_events();
    assert_eq!(mount.log(), [""; 0]);
    mount.deliver_events();
    assert_eq!(mount.log(), ["Resync"]);
}

#[test]
fn a_rejected_configuration_changes_nothing() {
    let mut mount = Mount::configured::<Probe>(b"good morning");
    let session = mount.open_session();
    let rejection = mount.configure(b"no").expect_err("a rejection");
    assert_eq!(rejection.code, "refused");
    let greeting = mount.call(session, "greeting", json!({}));
    assert_eq!(greeting, json!("good morning"));
}

#[test]
fn the_limits_of_the_kernel_apply() {
    let mut mount = Mount::of::<Probe>();
    let session = mount.open_session();
    let answer = mount.invoke(session, "reply", br#"{"bytes": 1048577}"#);
    let Answer::Refused(Refusal::PluginFault { kind, .. }) = answer else {
        panic!("expected a fault, not {answer:?}");
    };
    assert_eq!(kind, "too-large");
    mount.call(session, "stat", json!({"times": 1000}));
}

#[test]
fn faults_are_logged() {
    let mut mount = Mount::of::<Probe>();
    let session = mount.open_session();
    let ticket = mount.call_and_wait(session, "wait", json!({}));
    let arguments = json!({"ticket": ticket}).to_string();
    let answer = mount.invoke(session, "undo", arguments.as_bytes());
    assert!(matches!(
        answer,
        Answer::Refused(Refusal::PluginFault { .. })
    ));
    let [line] = mount.log() else {
        panic!("expected one line, not {:?}", mount.log());
    };
    assert!(line.starts_with("plugin fault: contract: "), "{line}");
}

#[test]
#[should_panic(expected = "more than 1000 host calls")]
fn too_many_host_calls_panic() {
    let mut mount = Mount::of::<Probe>();
    let session = mount.open_session();
    mount.call(session, "stat", json!({"times": 1001}));
}

#[test]
fn a_missing_parent_is_reported_with_the_path() {
    let mut mount = Mount::of::<Probe>();
    let session = mount.open_session();
    let rejection = mount.call_rejected(session, "orphan", json!({}));
    assert_eq!(rejection.code, "no-parent");
    assert!(rejection.message.contains("zones/a"), "{rejection}");
}

#[test]
fn a_mount_in_use_is_upgraded_to_a_recipe_of_any_name() {
    #[derive(Default)]
    struct Renamed;

    impl Recipe for Renamed {
        fn describe() -> Description {
            Description::new("renamed", "1")
        }

        fn invoke(&self, _cx: &mut Context, _operation: Operation) -> Result<Outcome, Rejection> {
            Outcome::reply(&"renamed")
        }
    }

    let mut mount = Mount::of::<Probe>();
    let session = mount.open_session();
    assert!(matches!(
        mount.invoke(session, "wait", b"{}"),
        Answer::Waits(_)
    ));
    assert_eq!(mount.upgrade::<Renamed>(), Ok(()));
    assert_eq!(mount.call(session, "greeting", json!({})), json!("renamed"));
}
