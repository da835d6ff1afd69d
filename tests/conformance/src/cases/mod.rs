//! The cases. Each forces an interleaving with the proxy, and judges by the order of events and by
//! the state of the cluster.

mod conditions;
mod contract;
mod failovers;
mod followers;
mod grants;
mod groups;
mod holders;
mod leases;
mod loads;
mod nodes;
mod outages;
mod ranges;
mod recipes;
mod renewals;
mod replicas;
mod scale;
mod services;
mod stopping;
mod stores;
mod trees;

use serde::Serialize;
use serde_json::{Value, json};

use crate::driver::{Driver, Id, number};
use crate::stage::Stage;
use crate::verdict::Verdict;

#[derive(Debug)]
pub struct Case {
    pub name: &'static str,
    pub(crate) servers: Servers,
    pub(crate) run: fn(&Stage) -> Verdict,
    marks: &'static [Mark],
}

impl Case {
    #[must_use]
    pub fn is_in_first_tier(&self) -> bool {
        self.has(Mark::FirstTier)
    }

    pub(crate) fn has(&self, mark: Mark) -> bool {
        self.marks.contains(&mark)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    /// The case would disturb others on its cluster.
    Alone,
    /// The case keeps the machine busy. It runs after all others, and is not in the sample.
    Large,
    /// The sample has both Python APIs, because threads and tasks differ in this case.
    BothPythons,
    /// The sample has the clients of HTTP behind one address. These cases need no plugin, which a second cluster would compile.
    Balanced,
    /// The case applies an access document, so it shares a cluster only with others that do.
    Access,
    /// `cargo xtask test` runs the case. The rest of the sample is among the long tests.
    FirstTier,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Servers {
    One = 1,
    Three = 3,
}

macro_rules! cases {
    ($($servers:ident $module:ident::$name:ident $($mark:ident)*,)*) => {
        &[$(Case {
            name: stringify!($name),
            servers: Servers::$servers,
            run: $module::$name,
            marks: &[$(Mark::$mark),*],
        }),*]
    };
}

/// All cases. Those that wait longest begin first.
pub const CASES: &[Case] = cases![
    Three failovers::lost_reply_during_a_failover Alone Balanced,
    Three failovers::resumed_watch Alone,
    Three failovers::compacted_watch Alone,
    Three trees::large_read_across_a_lost_connection Alone,
    Three conditions::repeated_transaction,
    Three outages::copies_at_silent_servers Balanced,
    One stopping::stop_with_endless_work BothPythons,
    One loads::recorded_keys,
    One leases::grant_while_cut_off FirstTier,
    One leases::late_acknowledgement FirstTier,
    One leases::pause_beyond_the_lease FirstTier,
    One leases::partition_revoked_while_cut_off FirstTier,
    One renewals::renewed_certificate Access,
    One renewals::renewed_token Access,
    One renewals::restored_permission Access,
    One renewals::renewed_session BothPythons,
    One contract::stale_copies FirstTier,
    One contract::former_session FirstTier,
    One contract::work_that_is_no_overrun FirstTier,
    One contract::overrun BothPythons FirstTier,
    One contract::ends_after_a_loss FirstTier,
    One contract::ends_after_a_shutdown BothPythons FirstTier,
    One contract::later_shutdown FirstTier,
    One contract::slow_work_in_a_shutdown FirstTier,
    One contract::shutdown_in_an_outage BothPythons FirstTier,
    One contract::lock_in_an_outage FirstTier,
    One contract::ends_without_a_stop FirstTier,
    One contract::lasting_member FirstTier,
    One contract::client_lock FirstTier,
    One services::lead_after_losses BothPythons,
    One services::consume_a_slow_item BothPythons,
    One services::consume_a_failing_item,
    One services::late_ack_in_a_service BothPythons,
    One grants::revoked_grant,
    One grants::deleted_grant,
    One outages::read_after_an_unknown_outcome Balanced,
    One stopping::stop_by_leaving,
    One stopping::stop_by_closing,
    One stopping::stop_beside_a_holder BothPythons,
    One stopping::stop_by_ctrl_c,
    One stopping::stop_by_sigterm,
    One outages::timeouts_during_an_outage BothPythons,
    One outages::abandoned_take BothPythons,
    One followers::followers_of_an_owner BothPythons,
    One followers::silent_follower BothPythons,
    One groups::handover Balanced FirstTier,
    One replicas::failing_handler BothPythons,
    One stores::restarted_store BothPythons,
    One groups::handover_between_heartbeats,
    One holders::second_owner,
    One holders::second_holder,
    One replicas::life_of_a_follower,
    One replicas::failed_owner,
    One replicas::partition_given_back,
    One ranges::split_and_merged_replicas BothPythons,
    One ranges::release_of_a_merged_range,
    One ranges::routes_of_changing_ranges,
    One groups::routers,
    One groups::members Balanced,
    One grants::cancelled_wait,
    One grants::cancellation_against_a_grant,
    One grants::cancellation_against_an_immediate_grant,
    One grants::lost_grant_reply,
    One nodes::nodes,
    One nodes::transactions,
    One nodes::error_codes,
    One trees::selected_nodes,
    One trees::read_beside_a_writer,
    One conditions::put,
    One conditions::comparisons,
    One conditions::failed_compare_and_set,
    One conditions::too_large_a_reply,
    One recipes::plugin_call,
    One recipes::counter,
    One recipes::lock FirstTier,
    One recipes::lock_within_a_session,
    One recipes::reply_and_outcome,
    One recipes::semaphore,
    One recipes::election,
    One recipes::queue,
    One recipes::latch,
    One recipes::barrier,
    One recipes::rate_limit,
    One services::proclaimed_data,
    One services::queue_length,
    One scale::many_partitions Alone Large,
    One scale::many_waiters Alone Large,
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

/// Returns a command that [`cancel`] can end. An adapter runs one such command at a time.
fn cancellable(command: Value) -> Value {
    with(command, "cancellable", true)
}

fn cancel(client: &mut Driver, command: Id) -> Verdict {
    client.ok(json!({"op": "cancel", "of": command})).map(drop)
}

/// Runs a write. The client then has a connection for writes, and the replies to its earlier ones.
fn touch(stage: &Stage, client: &mut Driver) -> Verdict {
    client
        .ok(json!({"op": "set", "path": stage.root(), "data": ""}))
        .map(drop)
}

/// Ends the client's connections to a server for good, and lets it reach the others.
fn lose_server(client: &Driver, server: u64) {
    client.proxy.silence([server]);
    client.proxy.close_connections();
    client.proxy.heal();
}

/// Returns a node without a time to live, as `read` and `txn` report it.
fn found(path: &str, data: &str, mzxid: impl Serialize) -> Value {
    json!({"path": path, "data": data, "mzxid": mzxid, "ttl_ms": 0})
}

fn release(client: &mut Driver, grant: Id) -> Verdict {
    client.ok(json!({"op": "release", "of": grant})).map(drop)
}

/// Returns the path of a lock's node.
fn holder(mount: &str, name: &str) -> String {
    format!("{mount}/holders/{name}")
}
