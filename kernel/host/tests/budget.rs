//! A valid call does not fault (rule R82).

use folkmoot_core::plugin::{FUEL_MAX, INTERPRETER_FUEL_FACTOR};
use folkmoot_host::examine::imports;
use folkmoot_test_kernel::{Answer, Completion, Mount};
use serde_json::{Value, json};
use wasm_encoder::{CodeSection, ComponentSection as _, Function, FunctionSection, TypeSection};

use crate::support::component;
use crate::support::host::{mount, mount_bytes, mount_with_clock};

/// Returns the number of steps until the budget is low, and the fuel that is left then.
fn until_low(mount: &mut Mount, step: &str) -> (u64, u64) {
    let session = mount.open_session();
    let reply = mount.call(session, "until-low", json!({"step": step}));
    serde_json::from_value(reply).expect("two numbers")
}

#[test]
fn r82_fuel_host_calls_and_writes_make_the_budget_low() {
    let mut mount = mount("budgeted");
    let (_, left) = until_low(&mut mount, "compute");
    assert!((7_400_000..=7_500_000).contains(&left), "{left}");
    assert_eq!(until_low(&mut mount, "ask").0, 500);
    assert_eq!(until_low(&mut mount, "write").0, 11);
}

#[test]
fn r82_time_makes_the_budget_low() {
    let mut mount = mount_with_clock("budgeted");
    let session = mount.open_session();
    mount.call(session, "store", json!({}));
    // Each step copies a megabyte, for little fuel. All 500 would exceed the time limit.
    let (steps, _) = until_low(&mut mount, "read");
    assert!(steps < 500, "{steps}");
}

/// Returns the guest with an unused module that has as much code as an interpreter.
fn with_large_code(mut bytes: Vec<u8>) -> Vec<u8> {
    let mut body = Function::new([]);
    for _ in 0..512 * 1024 {
        body.instructions().nop();
    }
    body.instructions().end();
    let mut types = TypeSection::new();
    types.ty().function([], []);
    let mut module = wasm_encoder::Module::new();
    module.section(&types);
    module.section(FunctionSection::new().function(0));
    module.section(CodeSection::new().function(&body));
    wasm_encoder::ModuleSection(&module).append_to_component(&mut bytes);
    bytes
}

#[test]
fn an_interpreter_has_more_fuel() {
    let mut mount = mount_bytes(&with_large_code(component("budgeted")));
    let (_, left) = until_low(&mut mount, "compute");
    let used = FUEL_MAX * INTERPRETER_FUEL_FACTOR - left;
    assert!((10_000_000..10_100_000).contains(&used), "{used}");
}

#[test]
fn r82_a_call_on_a_full_instance_is_undone_and_repeated() {
    for failure in ["trap", "reject", "ignore"] {
        // Only the instance of the first mount is full at the third call.
        let [worn, fresh] = [false, true].map(|discards| third_leak(failure, discards));
        assert_eq!(worn, fresh, "{failure}");
    }
}

#[test]
fn r82_a_call_that_runs_out_of_time_on_a_reused_instance_is_repeated() {
    let mut mount = mount_with_clock("budgeted");
    let session = mount.open_session();
    for _ in 0..2 {
        assert_eq!(mount.call(session, "slow-if-reused", json!({})), json!(1));
    }
}

/// Calls `leak` three times. Returns the last reply, and all effects.
fn third_leak(failure: &str, discards: bool) -> (Value, Vec<String>) {
    let mut mount = mount("budgeted");
    let session = mount.open_session();
    let ticket = mount.call_and_wait(session, "wait", json!({}));
    for _ in 0..2 {
        mount.call(session, "leak", json!({"failure": failure}));
    }
    if discards {
        mount.discard_instance();
    }
    let arguments = json!({"failure": failure, "completes": ticket});
    let reply = mount.call(session, "leak", arguments);
    assert_eq!(mount.completion(ticket), Some(Completion::Reply(json!(1))));
    let mut effects = mount.children("");
    effects.extend_from_slice(mount.log());
    while let Some(due) = mount.next_due() {
        effects.push(format!("{due:?}"));
        mount.advance_millis(due.0 - mount.now().0);
    }
    (reply, effects)
}

#[test]
fn a_call_that_fills_a_fresh_instance_is_a_fault() {
    let mut mount = mount("hostile");
    let session = mount.open_session();
    mount.call(session, "write", json!({}));
    let answer = mount.invoke(session, "allocate", b"{}");
    assert!(matches!(answer, Answer::Refused(_)), "{answer:?}");
}

#[test]
fn only_a_recipe_that_asks_imports_the_budget() {
    let imports_budget = |name| {
        let bytes = component(name);
        let imports = imports(&bytes).expect("a component");
        imports.contains(&"folkmoot:host/budget@0.1.0")
    };
    assert!(imports_budget("budgeted"));
    assert!(!xtask::standard_guests().any(imports_budget));
}
