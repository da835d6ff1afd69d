//! Rule R55: quotas of space and of activity.

mod activity;
mod background;
mod draining;
mod groups;
mod maps;
mod policies;
mod pools;
mod reads;
mod sessions;
mod space;
mod users;

use folkmoot_proto::RequestId;
use folkmoot_proto::access::{AccessQuery, Credential, ROOT, Usages};
use folkmoot_proto::client::{Operation, Query, ReadOutcome, ServerFrame};
use folkmoot_proto::reply::Reply;
use folkmoot_proto::session::KERNEL;
use serde_json::{Value, json};

use super::clients::{Client, create, invoke_with, local_read};
use super::cluster::{Cluster, server};
use crate::execution::StreamId;
use crate::state::{View, usage};

/// Three servers that the teams `pay` and `shop` share.
struct Teams {
    cluster: Cluster,
    root: Client,
}

impl Teams {
    fn new(quotas: Value, limits: Value) -> Self {
        let mut cluster = Cluster::new(3);
        cluster.raise_feature_level();
        connect_as(&mut cluster, ROOT);
        let root = cluster.open(server(1));
        let mut teams = Self { cluster, root };
        for path in ["/pay", "/shop"] {
            teams.as_root(create(path)).expect("created");
        }
        teams.apply(quotas, limits);
        teams
    }

    /// Returns the request for the next document, in which the role `pay` has these limits.
    fn replacing(&self, quotas: Value, mut limits: Value) -> Operation {
        limits["members"] = json!(["pay/*"]);
        limits["manage"] = json!(["/pay", "/zk", "group:pay.*", "plugin:*"]);
        let shop = json!({"members": ["shop/*"], "manage": ["/shop"], "call": ["/pay"]});
        let access = self.cluster.state(server(1)).access();
        let request = json!({
            "expected": access.map_or(0, |access| access.version()),
            "document": {"role": {"pay": limits, "shop": shop}, "quota": quotas},
        });
        invoke_with(KERNEL, "set-access", request.to_string().into())
    }

    fn apply(&mut self, quotas: Value, limits: Value) {
        self.as_root(self.replacing(quotas, limits))
            .expect("applied");
    }

    fn open(&mut self, identity: &str) -> Client {
        connect_as(&mut self.cluster, identity);
        self.cluster.open(server(2))
    }

    fn as_root(&mut self, operation: Operation) -> Reply {
        self.cluster.call(&mut self.root, operation)
    }

    /// Calls as a client does that acknowledges its replies, and checks the usages afterwards.
    #[track_caller]
    fn call(&mut self, client: &mut Client, operation: Operation) -> Reply {
        client.acked = RequestId(client.next.0 - 1);
        let reply = self.cluster.call_again(client, operation);
        self.check_usages();
        reply
    }

    #[track_caller]
    fn check_usages(&mut self) {
        for id in (1..=3).map(server) {
            let view = self.cluster.server(id).execution.cx.overlay();
            assert_eq!(usage::kept(view), usage::recounted(view), "server {id}");
        }
    }

    fn usages(&mut self, client: &Client) -> Usages {
        let query = Query::Access(Box::new(AccessQuery::Usage));
        self.cluster.tell(client, local_read(1, query));
        match self.cluster.frames(client).pop() {
            Some(ServerFrame::ReadReply {
                result: Ok(ReadOutcome::Access(json)),
                ..
            }) => serde_json::from_slice(&json).expect("usages"),
            other => panic!("no usages: {other:?}"),
        }
    }
}

/// Gives the next stream an identity.
fn connect_as(cluster: &mut Cluster, identity: &str) {
    let (stream, credential) = (StreamId(cluster.streams + 1), Credential::named(identity));
    cluster.credentials.insert(stream, credential.into());
}

/// Returns the message of a refusal, or "ok".
fn said(reply: Reply) -> String {
    reply.map_or_else(|refusal| refusal.to_string(), |_| "ok".to_owned())
}
