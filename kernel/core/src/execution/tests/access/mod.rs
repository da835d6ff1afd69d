//! Identities and rights (rule R54).

mod leaks;
mod naive;
mod requests;
mod revocations;
mod rights;

use folkmoot_proto::access::{Credential, Document, Proof, ROOT, SetAccess};
use folkmoot_proto::client::{
    ClientFrame, Operation, Query, ReadOutcome, ReadRefusal, ServerFrame,
};
use folkmoot_proto::session::KERNEL;
use folkmoot_proto::{Digest, ServerId};

use super::clients::{Client, invoke_with, local_read};
use super::cluster::{Cluster, server};
use crate::state::View;

/// Returns the credential of an identity with the key of this name.
fn keyed(identity: &str, key: &str) -> Credential {
    Credential {
        proof: Proof::Key(Digest::sha256(key.as_bytes())),
        ..Credential::named(identity)
    }
}

fn document(json: &str) -> Document {
    serde_json::from_str(json).expect(json)
}

impl Cluster {
    /// Creates a cluster at feature level 2, with a session of `root` at its leader.
    pub(super) fn with_root(servers: u64) -> (Self, Client) {
        let mut cluster = Self::new(servers);
        cluster.raise_feature_level();
        let root = cluster.open_with(server(1), Credential::named(ROOT));
        (cluster, root)
    }

    pub(super) fn open_with(&mut self, at: ServerId, credential: Credential) -> Client {
        self.connect_with(credential);
        self.open(at)
    }

    /// Returns the request that replaces the leader's applied document.
    fn replacing(&self, document: Document) -> Operation {
        let access = self.state(self.leader.expect("a leader")).access();
        let expected = access.map_or(0, |access| access.version());
        let payload = serde_json::to_vec(&SetAccess::new(expected, document)).unwrap();
        invoke_with(KERNEL, "set-access", payload)
    }

    #[track_caller]
    pub(super) fn apply(&mut self, root: &mut Client, json: &str) {
        self.call_ok(root, self.replacing(document(json)));
    }

    #[track_caller]
    fn query(&mut self, client: &Client, query: Query) -> Result<ReadOutcome, ReadRefusal> {
        self.tell(client, local_read(1, query));
        match self.next_frame(client) {
            Some(ServerFrame::ReadReply { result, .. }) => result,
            other => panic!("no reply to a read: {other:?}"),
        }
    }

    /// Sends a frame, and returns all frames that the client has not taken yet.
    fn exchange(&mut self, client: &Client, frame: ClientFrame) -> Vec<ServerFrame> {
        self.tell(client, frame);
        self.frames(client)
    }
}
