//! The scenarios of the recipes, run natively. The tests of the host run them in WebAssembly.

mod barrier;
mod counter;
mod election;
mod latch;
mod lock;
mod queue;
mod rate_limit;
mod semaphore;

use folkmoot_test_kernel::Mount;

#[test]
fn the_barrier_passes_its_scenarios_natively() {
    barrier::run_all(Mount::of::<folkmoot_barrier::Barrier>);
}

#[test]
fn the_counter_passes_its_scenarios_natively() {
    counter::run_all(Mount::of::<folkmoot_counter::Counter>);
}

#[test]
fn the_election_passes_its_scenarios_natively() {
    election::run_all(Mount::of::<folkmoot_election::Election>);
}

#[test]
fn the_latch_passes_its_scenarios_natively() {
    latch::run_all(Mount::of::<folkmoot_latch::Latch>);
}

#[test]
fn the_lock_passes_its_scenarios_natively() {
    lock::run_all(Mount::of::<folkmoot_lock::Lock>);
}

#[test]
fn the_queue_passes_its_scenarios_natively() {
    queue::run_all(Mount::of::<folkmoot_queue::Queue>);
}

#[test]
fn the_rate_limit_passes_its_scenarios_natively() {
    rate_limit::run_all(Mount::of::<folkmoot_rate_limit::RateLimit>);
}

#[test]
fn the_semaphore_passes_its_scenarios_natively() {
    semaphore::run_all(Mount::of::<folkmoot_semaphore::Semaphore>);
}
