//! The commands `read`, `put_node` and `txn`.

use std::time::Duration;

use folkmoot_client::{
    Compare, FoundNode, Put, Relation, Session, Step, StepOutcome, Subtree, Txn, Zxid,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::protocol::Error;
use super::text;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Read {
    paths: Option<Vec<String>>,
    path: String,
    children: bool,
    prefix: String,
    after: Option<String>,
    limit: Option<u64>,
    without_values: bool,
    local: bool,
}

impl Read {
    pub(super) async fn execute(self, session: &Session) -> Result<Value, Error> {
        let session = match self.local {
            true => session.clone(),
            false => session.linearizable(),
        };
        let read = match &self.paths {
            Some(paths) => session.get_many(paths).await?,
            None => session.get_tree(self.subtree()).await?,
        };
        let nodes = Vec::from_iter(read.nodes.iter().map(describe));
        Ok(json!({"zxid": read.zxid, "nodes": nodes, "truncated": read.is_truncated}))
    }

    fn subtree(&self) -> Subtree {
        let mut subtree = match self.children {
            true => Subtree::children(&self.path),
            false => Subtree::new(&self.path),
        };
        if let Some(after) = &self.after {
            subtree = subtree.after(after);
        }
        if let Some(limit) = self.limit {
            subtree = subtree.limit(limit);
        }
        if self.without_values {
            subtree = subtree.without_values();
        }
        subtree.prefix(&self.prefix)
    }
}

fn describe(node: &FoundNode) -> Value {
    json!({
        "path": node.path,
        "data": text(&node.data),
        "mzxid": node.stat.mzxid,
        "ttl_ms": node.ttl_ms.unwrap_or(0),
    })
}

#[derive(Debug, Deserialize)]
pub(super) struct NodePut {
    path: String,
    data: String,
    #[serde(default)]
    parents: bool,
    ttl_ms: Option<u64>,
}

impl NodePut {
    pub(super) async fn execute(self, session: &Session) -> Result<Value, Error> {
        let written = session.put_with(self.convert()).await?;
        Ok(json!({"version": written.version, "zxid": written.zxid}))
    }

    fn convert(self) -> Put {
        let mut put = Put::new(&self.path, self.data);
        if self.parents {
            put = put.with_parents();
        }
        if let Some(ttl) = self.ttl_ms {
            put = put.with_ttl(Duration::from_millis(ttl));
        }
        put
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Transaction {
    when: Vec<Comparison>,
    then: Vec<Operation>,
    otherwise: Vec<Operation>,
}

impl Transaction {
    pub(super) async fn execute(self, session: &Session) -> Result<Value, Error> {
        let when = self.when.into_iter().map(Comparison::convert);
        let then = self.then.into_iter().map(Operation::convert);
        let otherwise = self.otherwise.into_iter().map(Operation::convert);
        let txn = when.fold(Txn::new(), Txn::when);
        let txn = then.fold(txn, Txn::then);
        let done = session.txn(otherwise.fold(txn, Txn::otherwise)).await?;
        let nodes = done.outcomes.iter().filter_map(|outcome| match outcome {
            StepOutcome::Read(node) => node.as_ref().map(describe),
            _ => None,
        });
        let nodes = Vec::from_iter(nodes);
        Ok(json!({"succeeded": done.succeeded, "zxid": done.zxid, "nodes": nodes}))
    }
}

#[derive(Debug, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
enum Operation {
    Get { path: String },
    PutNode(NodePut),
}

impl Operation {
    fn convert(self) -> Step {
        match self {
            Self::Get { path } => Step::get(&path),
            Self::PutNode(put) => Step::put_with(put.convert()),
        }
    }
}

#[derive(Debug, Deserialize)]
struct Comparison {
    path: String,
    relation: String,
    #[serde(flatten)]
    property: Property,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Property {
    Exists(bool),
    Version(u64),
    Mzxid(Zxid),
    Czxid(Zxid),
    Data(String),
}

impl Comparison {
    fn convert(self) -> Compare {
        let relation = match self.relation.as_str() {
            "equal" => Relation::Equal,
            "not-equal" => Relation::NotEqual,
            "less" => Relation::Less,
            "greater" => Relation::Greater,
            other => panic!("{other} is not a relation"),
        };
        let path = &self.path;
        match self.property {
            Property::Exists(true) => Compare::exists(path),
            Property::Exists(false) => Compare::missing(path),
            Property::Version(version) => Compare::version_is(path, relation, version),
            Property::Mzxid(mzxid) => Compare::mzxid_is(path, relation, mzxid),
            Property::Czxid(czxid) => Compare::czxid_is(path, relation, czxid),
            Property::Data(data) => Compare::value_is(path, relation, data),
        }
    }
}
