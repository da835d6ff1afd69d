//! Calls of recipes, whose results become nodes.

use folkmoot_proto::RequestId;
use folkmoot_proto::client::Operation;
use folkmoot_proto::reply::Reply;
use folkmoot_proto::zookeeper::{
    self, AclEntry, Identity, Life, NewNode, SUPER, WriteOperation, permission,
};
use ring::digest::{SHA256, digest};

use super::attachment::session_identity;
use super::{CallResult, Client};
use crate::Shared;
use crate::records::{self, RESULTS, kernel_path};

impl Client {
    /// Writes the result of a call to a node. Once the node exists, the result is acknowledged; until
    /// then, the kernel returns it again on each new connection.
    pub(super) fn keep(&mut self, result: CallResult, cx: &mut Shared) {
        self.create_result(result.call, result.reply.clone(), cx);
        self.results.insert(self.writes.last, result);
    }

    /// Creates a node with the result of a call, which is deleted with the session. Only the client
    /// can read it.
    pub(super) fn create_result(&mut self, id: RequestId, reply: Reply, cx: &mut Shared) {
        let session = self.session.map(|(session, _)| session_identity(session));
        let owner = session.map(|identity| AclEntry {
            permissions: permission::ALL,
            identity,
        });
        let new = NewNode {
            path: self.result_path(id),
            data: Some(records::result(reply)),
            acl: owner.into_iter().collect(),
            ephemeral: true,
            sequential: false,
            life: Life::Unlimited,
        };
        self.create(new, cx);
    }

    /// Returns the path of the node with the result of a call. Others cannot guess it, and thus not
    /// delete the node.
    pub(super) fn result_path(&self, id: RequestId) -> String {
        let secret = [&self.password[..], &id.0.to_be_bytes()].concat();
        let hash = digest(&SHA256, &secret);
        kernel_path(&format!("{RESULTS}/{}", hex(hash.as_ref())))
    }

    /// Creates a node in the name of the gateway.
    pub(super) fn create(&mut self, new: NewNode, cx: &mut Shared) {
        let write = zookeeper::Write {
            identities: vec![Identity::new(SUPER, "")].into(),
            operations: vec![WriteOperation::Create(new)],
        };
        self.write(Operation::ZooKeeper(Box::new(write)), cx);
    }
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
