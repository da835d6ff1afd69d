//! The scenarios of rate limits, run natively.

#![cfg(test)]

mod scenarios;

use folkmoot_rate_limit::RateLimit;
use folkmoot_test_kernel::Mount;

#[test]
fn scenarios_hold_natively() {
    scenarios::run_all(Mount::of::<RateLimit>);
}
