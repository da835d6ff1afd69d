//! Compares policies offline: [rebalancers](rebalancing) on traces of churn and [of load](sharding), and
//! [failure detectors](detection) on traces of heartbeats. All run on the kernel's own execution,
//! in the test kernel.

pub mod detection;
pub mod rebalancing;
pub mod sharding;
pub mod svg;

use folkmoot_core::execution::testbed::members::Process;
use folkmoot_core::state::State;
use folkmoot_proto::client::Operation;
use folkmoot_test_kernel::{Client, Server};

/// The process of a member of a map.
struct Worker(Client);

impl Process for Worker {
    type Kernel = Server;
    type Reply = ();

    fn state(server: &Server) -> &State {
        server.state()
    }

    fn call(&mut self, server: &mut Server, operation: Operation) {
        execute(server, &mut self.0, operation);
    }
}

/// Executes a request that the kernel has no reason to refuse.
#[track_caller]
fn execute(server: &mut Server, client: &mut Client, operation: Operation) {
    let reply = server.request(client, Vec::new(), operation);
    assert!(reply.is_ok(), "the kernel refuses a request: {reply:?}");
}
