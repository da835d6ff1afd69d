//! The semaphore's scenarios, run natively.

#![cfg(test)]

mod scenarios;

use folkmoot_semaphore::Semaphore;
use folkmoot_test_kernel::Mount;

#[test]
fn scenarios_hold_natively() {
    scenarios::run_all(Mount::of::<Semaphore>);
}
