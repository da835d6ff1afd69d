//! Reads a subtree as of one zxid, and divides writes to it into transactions.

use folkmoot_client::{Guard, Nodes, Refusal, Session, Subtree, TreeOutcome, WriteError, Zxid};
use folkmoot_proto::client::{Operation, TreeOperation};
use folkmoot_proto::reply::Outcome;

use crate::failure::{Code, Failure};
use crate::ui::progress;

/// The operations in a transaction. The leader executes that many within a few milliseconds.
const OPERATIONS_MAX: usize = 1000;
/// The bytes in a transaction, unless one operation has more: half of the lowest `txn_bytes_max`.
const BYTES_MAX: usize = 512 * 1024;
/// An upper bound of the bytes that an operation adds to a transaction, besides its path and value.
const OPERATION_BYTES: usize = 128;

/// Reads nodes at and below `top`, each before its children. There are none if `top` has no node.
pub(super) async fn read(session: &Session, top: &str, nodes: Subtree) -> Result<Nodes, Failure> {
    let what = format!("reading {top}");
    let read = progress::noting(&what, session.get_tree(nodes)).await;
    read.map_err(|error| match Failure::from(error) {
        failure if failure.code == Code::NoAnswer => failure
            .and("Run `folkmoot cluster status`, and try again when the cluster has a leader"),
        failure => failure,
    })
}

/// The paths of a subtree, each before those of its children.
pub(super) struct Paths {
    pub(super) paths: Vec<String>,
    /// The creation of the top node. `None` if that does not exist.
    pub(super) czxid: Option<Zxid>,
    /// The last transaction that the paths reflect.
    pub(super) zxid: Zxid,
}

/// Reads the paths at and below `top`. They need not be those of one moment.
pub(super) async fn paths(session: &Session, top: &str) -> Result<Paths, Failure> {
    match read(session, top, Subtree::new(top).without_values()).await {
        Ok(Nodes { zxid, nodes, .. }) => Ok(Paths {
            czxid: nodes.first().map(|node| node.stat.czxid),
            paths: nodes.into_iter().map(|node| node.path).collect(),
            zxid,
        }),
        // A large read counts as a watch, and a team that has used up its watches must still delete data.
        Err(failure) if matches!(failure.code, Code::TooManyReads | Code::WatchEnded) => {
            walk(session, top).await
        }
        Err(failure) => Err(failure),
    }
}

/// Does the same as [`paths`] without a watch, but with a request for each node.
async fn walk(session: &Session, top: &str) -> Result<Paths, Failure> {
    let (mut paths, mut czxid) = (Vec::new(), None);
    let mut unvisited = vec![top.to_owned()];
    while let Some(path) = unvisited.pop() {
        let children = match session.children(&path).await.map_err(Failure::from) {
            Ok(children) => children,
            // Another client has deleted it.
            Err(failure) if failure.code == Code::NoNode => continue,
            Err(failure) => return Err(failure),
        };
        czxid.get_or_insert(children.stat.czxid);
        unvisited.extend(children.names.iter().map(|name| format!("{path}/{name}")));
        paths.push(path);
    }
    let zxid = session.children_page("/", None, 1).await?.zxid;
    Ok(Paths { paths, czxid, zxid })
}

/// Divides operations into transactions that fit the limits of every cluster.
pub(super) fn batches(mut rest: &[TreeOperation]) -> impl Iterator<Item = &[TreeOperation]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = rest.iter().take(OPERATIONS_MAX).take_while(|operation| {
            // A time to live is a second effect with the path.
            bytes += OPERATION_BYTES + 2 * operation.path().len() + value_bytes(operation);
            bytes <= BYTES_MAX
        });
        let batch;
        (batch, rest) = rest.split_at_checked(fitting.count().max(1))?;
        Some(batch)
    })
}

pub(super) fn value_bytes(operation: &TreeOperation) -> usize {
    match operation {
        TreeOperation::Create { data, .. } | TreeOperation::Set { data, .. } => data.len(),
        TreeOperation::Write(write) => write.data.len(),
        TreeOperation::Check { .. } | TreeOperation::Delete { .. } => 0,
    }
}

/// Executes the operations in one transaction, with exactly these guards.
pub(super) async fn execute(
    session: &Session,
    operations: &[TreeOperation],
    guards: Vec<Guard>,
) -> Result<(Zxid, Vec<TreeOutcome>), WriteError> {
    let multi = Operation::Multi(operations.to_vec());
    match session.request_with(multi, guards).await? {
        (zxid, Outcome::Multi(outcomes)) => Ok((zxid, outcomes)),
        (_, other) => {
            let reply = format!("{other:?}");
            Err(folkmoot_client::NoResponse::UnexpectedReply { reply }.into())
        }
    }
}

/// Returns the failure of a batch as that of its operation: the user has not written the batch.
pub(super) fn operation_failure(error: WriteError) -> Failure {
    match error {
        WriteError::Refused(Refusal::MultiRefused { reason, code, .. }) => {
            Failure::rejected(&code, reason)
        }
        error => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_ends_at_its_operations_or_bytes() {
        let sizes = |values: &[usize]| {
            let set = |bytes: &usize| TreeOperation::set("/a", vec![0; *bytes], None);
            let operations: Vec<_> = values.iter().map(set).collect();
            batches(&operations).map(<[_]>::len).collect::<Vec<_>>()
        };
        assert_eq!(sizes(&[]), [0; 0]);
        assert_eq!(sizes(&[0; 1000]), [1000]);
        assert_eq!(sizes(&[0; 1001]), [1000, 1]);
        assert_eq!(
            sizes(&[1, 1 << 20, 200_000, 200_000, 200_000]),
            [1, 1, 2, 1]
        );
    }
}
