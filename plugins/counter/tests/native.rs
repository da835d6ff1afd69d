//! The counter's scenarios, run natively.

use crate::scenarios;
use folkmoot_counter::Counter;
use folkmoot_test_kernel::Mount;

#[test]
fn scenarios_hold_natively() {
    scenarios::run_all(Mount::of::<Counter>);
}
