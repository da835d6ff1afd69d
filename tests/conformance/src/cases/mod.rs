//! The cases. Each forces an interleaving with the proxy, and judges by the order of events and by
//! the state of the cluster.

mod failovers;
mod grants;
mod groups;
mod leases;
mod nodes;
mod recipes;
mod replicas;

use serde_json::{Value, json};

use crate::driver::{Driver, Id, number};
use crate::stage::Stage;
use crate::verdict::Verdict;

#[derive(Debug)]
pub struct Case {
    pub name: &'static str,
    pub(crate) servers: Servers,
    pub(crate) run: fn(&Stage) -> Verdict,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Servers {
    One = 1,
    Three = 3,
}

macro_rules! cases {
    ($($servers:ident $module:ident::$name:ident,)*) => {
        &[$(Case { name: stringify!($name), servers: Servers::$servers, run: $module::$name }),*]
    };
}

/// All cases. Those that wait longest begin first.
pub const CASES: &[Case] = cases![
    Three failovers::lost_reply_during_a_failover,
    Three failovers::resumed_watch,
    Three failovers::compacted_watch,
    One leases::grant_while_cut_off,
    One leases::late_acknowledgement,
    One leases::pause_beyond_the_lease,
    One leases::partition_revoked_while_cut_off,
    One grants::revoked_grant,
    One grants::deleted_grant,
    One groups::handover,
    One replicas::life_of_a_follower,
    One replicas::failed_owner,
    One replicas::partition_given_back,
    One groups::routers,
    One groups::members,
    One grants::cancelled_wait,
    One grants::cancellation_against_a_grant,
    One grants::cancellation_against_an_immediate_grant,
    One grants::lost_grant_reply,
    One nodes::nodes,
    One nodes::transactions,
    One nodes::error_codes,
    One recipes::plugin_call,
    One recipes::counter,
    One recipes::lock,
    One recipes::lock_within_a_session,
    One recipes::semaphore,
    One recipes::election,
    One recipes::queue,
    One recipes::latch,
    One recipes::barrier,
    One recipes::rate_limit,
];

/// Returns the command that acquires a lock.
fn acquire(mount: &str, name: &str) -> Value {
    json!({"op": "acquire", "recipe": "lock", "mount": mount, "name": name})
}

/// Returns a command with one more argument.
fn with(mut command: Value, argument: &str, value: impl Into<Value>) -> Value {
    command[argument] = value.into();
    command
}

/// Runs an `acquire` that must get its grant. Returns the grant and its token.
fn granted(client: &mut Driver, acquire: Value) -> Verdict<(Id, u64)> {
    let grant = client.begin(acquire);
    Ok((grant, number(&client.finish(grant)?["token"])?))
}

fn release(client: &mut Driver, grant: Id) -> Verdict {
    client.ok(json!({"op": "release", "of": grant})).map(drop)
}

/// Returns the path of a lock's node.
fn holder(mount: &str, name: &str) -> String {
    format!("{mount}/holders/{name}")
}
