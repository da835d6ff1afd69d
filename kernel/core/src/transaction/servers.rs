//! The nodes below `/folkmoot/servers`, from which clients learn the servers of the cluster.

use folkmoot_proto::reply::Refusal;
use folkmoot_proto::servers::{ServerRecord, ServerRole, Servers};

use super::TransactionBuilder;
use super::groups::{json, put};
use super::tree::delete_unchecked;
use crate::state::View;
use crate::state::kernel_nodes::{MEMBERS, SERVERS};

/// The value of a server's node.
#[derive(serde::Serialize)]
struct ServerNode<'a> {
    id: folkmoot_proto::ServerId,
    peer_address: &'a str,
    client_address: &'a str,
    /// `None` for a voter.
    #[serde(skip_serializing_if = "Option::is_none")]
    role: Option<&'static str>,
}

fn node(member: &ServerRecord) -> Vec<u8> {
    json(&ServerNode {
        id: member.id,
        peer_address: &member.peer_address,
        client_address: &member.client_address,
        role: (member.role != ServerRole::Voter).then(|| member.role.name()),
    })
}

/// Writes the nodes that differ from the servers of the cluster.
pub(crate) fn publish(draft: &mut TransactionBuilder, members: &Servers) -> Result<(), Refusal> {
    if draft.view().node(MEMBERS).is_some() {
        publish_in(draft, MEMBERS, members)?;
    }
    publish_in(draft, SERVERS, members)
}

fn publish_in(
    draft: &mut TransactionBuilder,
    directory: &str,
    members: &Servers,
) -> Result<(), Refusal> {
    for name in draft.view().children(directory, None, usize::MAX) {
        let is_member = |member: &ServerRecord| member.id.to_string() == name;
        if !members.servers.iter().any(is_member) {
            delete_unchecked(draft, &format!("{directory}/{name}"))?;
        }
    }
    for member in &members.servers {
        let (path, value) = (format!("{directory}/{}", member.id), node(member));
        let node = draft.view().node(&path);
        if node.is_none_or(|node| node.data != value) {
            put(draft, &path, value, None)?;
        }
    }
    Ok(())
}
