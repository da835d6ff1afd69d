//! The answers that a call gets about its budget (rule R82).

use folkmoot_proto::reply::Outcome;

use super::clients::invoke;
use super::cluster::{Cluster, server};
use super::recordings::{Reader, replay_after};
use crate::plugin::{CallCost, CallResult, GuestCall, GuestOutcome, Spent, TxnView};

/// A recipe that takes steps until its budget is low. The operation names the resource that a step
/// uses. It replies with the number of steps, and with the fuel that it saw, which depends on `micros`.
pub(super) fn paced(view: &TxnView, call: &GuestCall, micros: u64) -> CallResult {
    let GuestCall::Invoke { operation, .. } = call else {
        return Ok(Ok(GuestOutcome::Done));
    };
    let mut spent = Spent {
        cost: CallCost {
            is_interpreted: operation == "interpreter",
            ..CallCost::default()
        },
        ..Spent::default()
    };
    let mut steps = 0;
    while !view.is_low(spent) {
        steps += 1;
        spent.host_calls += 1;
        match operation.as_str() {
            "time" => spent.cost.cpu_nanos += micros * 1000,
            "fuel" | "interpreter" => spent.cost.fuel += 100_000,
            "bytes" => spent.written_bytes += 64 * 1024,
            _ => {}
        }
    }
    assert!(view.is_low(Spent::default()), "a low budget stays low");
    let reply = format!("{steps} {}", view.fuel_left(micros));
    Ok(Ok(GuestOutcome::Reply(reply.into())))
}

#[test]
fn r82_each_resource_makes_the_budget_low_and_a_replay_gets_the_same_answers() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    cluster.install_and_mount(&mut client, "paced", "/p");
    cluster.server(server(1)).plugins.micros = 100;
    let mut reader = Reader::new(cluster.open(server(1)));
    reader.read(&mut cluster, "/p").expect("a recording");
    let resources = [
        ("time", 15),
        ("fuel", 25),
        ("interpreter", 100),
        ("bytes", 16),
        ("host-calls", 500),
    ];
    for (resource, steps) in resources {
        let reply = cluster.call(&mut client, invoke("/p", resource));
        let expected = Outcome::Invoked(format!("{steps} 100").into());
        assert_eq!(reply, Ok(expected), "{resource}");
    }
    reader.read(&mut cluster, "/p").expect("the calls");
    // The plugins of a replay take no time.
    let report = replay_after(&reader.bytes, ("paced", 1), None).expect("a report");
    assert_eq!([&report["compared"], &report["different"]], [5, 0]);
}
