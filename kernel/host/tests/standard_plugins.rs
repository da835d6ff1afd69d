//! The standard plugins pass the same scenarios in WebAssembly as natively. Here the cluster has an
//! access document, so that they know only the sessions of their mount (rule R56).

#[path = "../../../tests/plugins/tests/recipes/barrier.rs"]
mod barrier;
#[path = "../../../tests/plugins/tests/recipes/counter.rs"]
mod counter;
#[path = "../../../tests/plugins/tests/recipes/election.rs"]
mod election;
#[path = "../../../tests/plugins/tests/recipes/latch.rs"]
mod latch;
#[path = "../../../tests/plugins/tests/recipes/lock.rs"]
mod lock;
#[path = "../../../tests/plugins/tests/recipes/queue/mod.rs"]
mod queue;
#[path = "../../../tests/plugins/tests/recipes/rate_limit.rs"]
mod rate_limit;
#[path = "../../../tests/plugins/tests/recipes/semaphore.rs"]
mod semaphore;

fn mount(name: &str) -> folkmoot_test_kernel::Mount {
    let mut mount = crate::support::host::mount(name);
    let named = mount.open_session_as("somebody", &[]);
    mount.close_session(named);
    mount
}

#[test]
fn the_lock_passes_its_scenarios_in_wasm() {
    lock::run_all(|| mount("lock"));
}

#[test]
fn the_counter_passes_its_scenarios_in_wasm() {
    counter::run_all(|| mount("counter"));
}

#[test]
fn the_semaphore_passes_its_scenarios_in_wasm() {
    semaphore::run_all(|| mount("semaphore"));
}

#[test]
fn the_election_passes_its_scenarios_in_wasm() {
    election::run_all(|| mount("election"));
}

#[test]
fn the_queue_passes_its_scenarios_in_wasm() {
    queue::run_all(|| mount("queue"));
}

#[test]
fn the_barrier_passes_its_scenarios_in_wasm() {
    barrier::run_all(|| mount("barrier"));
}

#[test]
fn the_latch_passes_its_scenarios_in_wasm() {
    latch::run_all(|| mount("latch"));
}

#[test]
fn the_rate_limit_passes_its_scenarios_in_wasm() {
    rate_limit::run_all(|| mount("rate-limit"));
}
