//! The nodes below `/folkmoot/servers`, from which clients learn the servers of the cluster.

use std::collections::BTreeMap;

use folkmoot_proto::ServerId;
use folkmoot_proto::expected::Service;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::servers::{ServerRecord, ServerRole, Servers};

use super::TransactionBuilder;
use super::tree::delete_unchecked;
use crate::state::kernel_nodes::{MEMBERS, SERVERS, server_in};
use crate::state::{LEVEL_OF_CLUSTER_RECORD, View};

/// The value of a server's node.
#[derive(serde::Serialize)]
struct ServerNode<'a> {
    id: ServerId,
    peer_address: &'a str,
    client_address: &'a str,
    /// `None` for a voter.
    #[serde(skip_serializing_if = "Option::is_none")]
    role: Option<&'static str>,
}

impl<'a> From<&'a ServerRecord> for ServerNode<'a> {
    fn from(server: &'a ServerRecord) -> Self {
        Self {
            id: server.id,
            peer_address: &server.peer_address,
            client_address: &server.client_address,
            role: (server.role != ServerRole::Voter).then(|| server.role.name()),
        }
    }
}

/// Writes the nodes that differ from the servers of the cluster.
pub(crate) fn publish(builder: &mut TransactionBuilder, servers: &Servers) -> Result<(), Refusal> {
    if builder.view().node(MEMBERS).is_some() {
        publish_in(builder, MEMBERS, servers)?;
    }
    publish_in(builder, SERVERS, servers)
}

/// Updates the services in the cluster's record.
pub(crate) fn record_services(
    builder: &mut TransactionBuilder,
    servers: &Servers,
    reports: &BTreeMap<ServerId, Vec<Service>>,
) -> Result<(), Refusal> {
    if builder.view().feature_level() < LEVEL_OF_CLUSTER_RECORD {
        return Ok(());
    }
    // A refusal would undo the nodes of the servers too, and a new record would forget the timeout of
    // the gateway. The servers report again once an operator has deleted the bad one (rule R76).
    let Ok(mut record) = builder.view().cluster_record() else {
        return Ok(());
    };
    record.expected.update(servers, reports);
    super::cluster::store(builder, &record)
}

fn publish_in(
    builder: &mut TransactionBuilder,
    directory: &str,
    servers: &Servers,
) -> Result<(), Refusal> {
    for name in builder.view().children(directory, None, usize::MAX) {
        let is_named = |server: &ServerRecord| server.id.to_string() == name;
        if !servers.servers.iter().any(is_named) {
            delete_unchecked(builder, &format!("{directory}/{name}"))?;
        }
    }
    for server in &servers.servers {
        server_in(directory, server.id).update(builder, Some(&ServerNode::from(server)))?;
    }
    Ok(())
}
