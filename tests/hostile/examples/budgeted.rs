//! A recipe that asks for its budget, and leaks memory. It is apart from `hostile`, because it needs
//! feature level 5.

use std::hint::black_box;
use std::sync::atomic::{AtomicU64, Ordering};

use folkmoot_sdk::prelude::*;

/// The memory that each call of `leak` loses. An instance has room for two such calls.
const LEAK_BYTES: usize = 6 * 1024 * 1024;

/// The number of calls to this instance. Real plugins must not keep such state.
static CALLS: AtomicU64 = AtomicU64::new(0);

/// A recipe that comes near its limits.
#[derive(Debug, Default)]
pub struct Budgeted;

impl Recipe for Budgeted {
    fn describe() -> Description {
        Description::new("budgeted", env!("CARGO_PKG_VERSION"))
    }

    fn invoke(&self, cx: &mut Context, operation: Operation) -> Result<Outcome, Rejection> {
        let calls = CALLS.fetch_add(1, Ordering::Relaxed) + 1;
        match operation.name() {
            "until-low" => until_low(cx, &operation.argument::<String>("step")?),
            "store" => Outcome::reply(&cx.tree_mut().put("large", vec![0; 1_000_000])?),
            "wait" => Ok(Outcome::wait(None, "")),
            "slow-if-reused" => {
                // A question takes much time for its fuel.
                if calls > 1 {
                    loop {
                        black_box(cx.budget().is_low());
                    }
                }
                Outcome::reply(&calls)
            }
            "leak" => {
                let random = cx.random();
                cx.tree_mut().create_sequential("call-", "")?;
                let later = cx.now().plus_millis(1_000 * calls);
                cx.timers().set(&format!("timer-{calls}"), later, "")?;
                cx.log(format!("call {calls}"));
                if let Ok(ticket) = operation.argument::<Ticket>("completes") {
                    cx.waits().complete(ticket, Ok(calls.to_string().into()));
                }
                leak(&operation.argument::<String>("failure")?)?;
                Outcome::reply(&(calls, random))
            }
            _ => Err(operation.unknown()),
        }
    }
}

folkmoot_sdk::export!(Budgeted);

/// Takes steps until the budget is low. Replies with their number and the remaining fuel.
fn until_low(cx: &mut Context, step: &str) -> Result<Outcome, Rejection> {
    let mut steps = 0_u32;
    while !cx.budget().is_low() {
        match step {
            "compute" => (0..1_000).for_each(|number| _ = black_box(number)),
            "ask" => _ = cx.tree().stat("")?,
            "write" => cx.tree_mut().put("large", vec![0; 100_000])?,
            _ => _ = cx.tree().node("large")?,
        }
        steps += 1;
    }
    Outcome::reply(&(steps, cx.budget().fuel_left()))
}

/// Loses memory. `failure` is the reaction to a failed allocation.
fn leak(failure: &str) -> Result<(), Rejection> {
    let mut lost = Vec::<u8>::new();
    match (lost.try_reserve_exact(LEAK_BYTES), failure) {
        (Err(error), "trap") => panic!("{error}"),
        (Err(error), "reject") => return Err(Rejection::new("exception", error)),
        _ => {}
    }
    black_box(lost.leak());
    Ok(())
}
