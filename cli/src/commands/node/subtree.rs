//! Reads a subtree as of one zxid, prints it for `ls` and `get`, and divides writes to it into
//! transactions.

use folkmoot_admin::nodes::{Content, Data};
use folkmoot_client::{Refusal, Session, Snapshot, SnapshotNode, WatchOptions, WriteError, Zxid};
use folkmoot_proto::client::TreeOperation;

use crate::failure::{Code, Failure, no_node};
use crate::ui::{At, Changed, Output, progress};

/// The operations in a transaction. The leader executes that many within a few milliseconds.
const OPERATIONS_MAX: usize = 1000;
/// The bytes in a transaction, unless one operation has more: half of the lowest `txn_bytes_max`.
const BYTES_MAX: usize = 512 * 1024;
/// An upper bound of the bytes that an operation adds to a transaction, besides its path and value.
const OPERATION_BYTES: usize = 128;

/// Reads the nodes at and below a path, each before its children. There are none if the path has no
/// node. The server sends them in chunks.
pub(super) async fn read(
    session: &Session,
    path: &str,
    with_data: bool,
) -> Result<Snapshot, Failure> {
    // A snapshot is no older than the reads before it, which can be linearizable.
    session.exists(path).await?;
    let mut options = WatchOptions::recursive(path);
    options.data = with_data;
    let what = format!("reading {path}");
    Ok(progress::noting(&what, session.snapshot(options)).await?)
}

/// Does the same as [`read`], but fails if the path has no node.
pub(super) async fn read_existing(
    session: &Session,
    path: &str,
    with_data: bool,
) -> Result<Snapshot, Failure> {
    let snapshot = read(session, path, with_data).await?;
    match snapshot.nodes.is_empty() {
        true => Err(no_node(path)),
        false => Ok(snapshot),
    }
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
    match read(session, top, false).await {
        Ok(Snapshot { zxid, nodes }) => Ok(Paths {
            czxid: nodes.first().map(|node| node.stat.czxid),
            paths: nodes.into_iter().map(|node| node.path).collect(),
            zxid,
        }),
        // A snapshot takes a watch, and a team that has used up its watches must still delete data.
        Err(failure) if failure.code == Code::WatchEnded => walk(session, top).await,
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

pub(super) async fn list(session: &Session, path: &str, out: Output) -> Result<(), Failure> {
    let Snapshot { zxid, nodes } = read_existing(session, path, false).await?;
    out.stream(
        &nodes,
        |node| node.path.clone(),
        |node| {
            let facts = Changed::Node { path: &node.path };
            At { zxid, facts }
        },
    )
}

pub(super) async fn get(session: &Session, path: &str, out: Output) -> Result<(), Failure> {
    let Snapshot { zxid, nodes } = read_existing(session, path, true).await?;
    let line = |node: &SnapshotNode| match Data::new(&node.data) {
        Data::Text(text) if text.is_empty() => node.path.clone(),
        Data::Text(text) => format!("{} = {text}", node.path),
        Data::Hex(digits) => format!("{} = 0x{digits}", node.path),
    };
    out.stream(&nodes, line, |node| {
        let facts = Content::new(&node.path, &node.data, node.stat);
        At { zxid, facts }
    })
}

/// Divides operations into transactions that fit the limits of every cluster.
pub(super) fn batches(mut rest: &[TreeOperation]) -> impl Iterator<Item = &[TreeOperation]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = rest.iter().take(OPERATIONS_MAX).take_while(|operation| {
            // A time to live is a second effect with the path.
            bytes += OPERATION_BYTES + 2 * operation.path().len();
            bytes += match operation {
                TreeOperation::Create { data, .. } | TreeOperation::Set { data, .. } => data.len(),
                TreeOperation::Write(write) => write.data.len(),
                TreeOperation::Check { .. } | TreeOperation::Delete { .. } => 0,
            };
            bytes <= BYTES_MAX
        });
        let batch;
        (batch, rest) = rest.split_at_checked(fitting.count().max(1))?;
        Some(batch)
    })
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
