//! Rejects requests that do not fit into a frame. In the queue, such a request would block all
//! requests behind it.

use folkmoot_client_core::WatchError;
use folkmoot_proto::PathError;
use folkmoot_proto::client::{Guard, NodesQuery, Operation, Query, request_bytes};
use folkmoot_proto::limits::{
    GUARDS_MAX, PATH_BYTES_MAX, REQUEST_BYTES_MAX, SHORT_PATH_BYTES_MAX, TXN_EFFECTS_MAX,
};
use folkmoot_proto::released::{ReadRefusal, Refusal, WatchEnd};

/// Rejects a request that a server would refuse by closing the stream.
pub(crate) fn request(operation: &Operation, guards: &[Guard]) -> Result<(), Refusal> {
    check_limit("guards of a request", guards.len(), GUARDS_MAX)?;
    let guarded = guards.iter().map(|guard| guard.path.as_str());
    for path in guarded.chain(path_of(operation)) {
        check_length(path).map_err(|(path, error)| Refusal::BadPath { path, error })?;
    }
    if let Operation::ZooKeeper(write) = operation {
        // The results of more operations do not fit into a frame.
        let operations = write.operations.len();
        check_limit("operations of a multi", operations, TXN_EFFECTS_MAX)?;
    }
    let bytes = request_bytes(operation, guards);
    check_limit("bytes of a request", bytes, REQUEST_BYTES_MAX)
}

/// Rejects a read that does not fit into a frame.
pub(crate) fn query(query: &Query) -> Result<(), ReadRefusal> {
    let (path, after) = match query {
        Query::Get { path } | Query::Exists { path } => (path, None),
        Query::Children { path, after, .. } => (path, after.as_deref()),
        Query::Ttl(query) => (&query.path, query.after.as_deref()),
        Query::Loads(query) => (&query.group, None),
        Query::PluginLog(query) => (&query.place, None),
        Query::PolicyReason(query) => (&query.0, None),
        Query::Recording(part) => (&part.mount, None),
        Query::ZooKeeper(read) => (&read.path, None),
        Query::Nodes(query) => return nodes(query),
        Query::Sessions(_) | Query::Access(_) => return Ok(()),
    };
    for text in [Some(path.as_str()), after].into_iter().flatten() {
        check_length(text).map_err(|(path, error)| ReadRefusal::BadPath { path, error })?;
    }
    Ok(())
}

/// Rejects the texts of a read of several nodes that are longer than any path.
pub(super) fn nodes(query: &NodesQuery) -> Result<(), ReadRefusal> {
    let paths = query.paths().iter().chain(&query.after);
    let mut texts = paths.map(String::as_str).chain([query.prefix()]);
    let checked = texts.try_for_each(check_length);
    checked.map_err(|(path, error)| ReadRefusal::BadPath { path, error })
}

/// Rejects a watch that does not fit into a frame.
pub(crate) fn watch(path: &str) -> Result<(), WatchError> {
    check_length(path).map_err(|(_, error)| WatchError::Ended(WatchEnd::BadPath { error }))
}

/// Checks the length of a path. The error contains only the beginning of the path, in case a value
/// was passed by mistake.
fn check_length(path: &str) -> Result<(), (String, PathError)> {
    if path.len() <= PATH_BYTES_MAX {
        return Ok(());
    }
    let cut = path.floor_char_boundary(SHORT_PATH_BYTES_MAX);
    let begin = path.get(..cut).unwrap_or_default();
    Err((format!("{begin}…"), PathError::TooLong))
}

fn check_limit(what: &str, actual: usize, limit: usize) -> Result<(), Refusal> {
    if actual <= limit {
        return Ok(());
    }
    Err(Refusal::TooLarge {
        what: what.to_owned(),
        limit: limit as u64,
        actual: actual as u64,
    })
}

/// Returns the path of an operation, except for a `multi`: the cluster checks its paths, and names
/// the refused operation.
fn path_of(operation: &Operation) -> Option<&str> {
    match operation {
        Operation::Tree(operation) => Some(operation.path()),
        Operation::Mount { path, .. }
        | Operation::CheckMount { path, .. }
        | Operation::Unmount { path }
        | Operation::Shadow { mount: path, .. }
        | Operation::Invoke { mount: path, .. } => Some(path),
        Operation::Multi(_)
        | Operation::ZooKeeper(_)
        | Operation::ZooKeeperCall(_)
        | Operation::Kernel(_)
        | Operation::Install { .. }
        | Operation::RemoveComponent { .. }
        | Operation::Group { .. }
        | Operation::Map { .. }
        | Operation::SetDetector { .. }
        | Operation::CheckPolicy { .. }
        | Operation::UploadChunk { .. }
        | Operation::Sync
        | Operation::CancelWait { .. }
        | Operation::AcknowledgeCompletions { .. }
        | Operation::CloseSession => None,
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::client::{ClientFrame, NodeKind, Read, Request, TreeOperation};
    use folkmoot_proto::{Digest, ReadId, RequestId, Zxid, frame};

    use super::*;

    fn longest_path() -> String {
        format!("/{}", "p".repeat(PATH_BYTES_MAX - 1))
    }

    fn guards(count: usize) -> Vec<Guard> {
        let guard = Guard {
            path: longest_path(),
            token: Zxid(7),
        };
        vec![guard; count]
    }

    /// Operations of each kind, with values of `bytes` bytes in total.
    fn operations(bytes: usize) -> Vec<Operation> {
        let (path, data) = (longest_path(), vec![0; bytes]);
        let text = || "n".repeat(bytes);
        let digest = Digest::sha256(b"");
        let multi = |each: usize, operation: &dyn Fn(usize) -> TreeOperation| {
            let count = bytes / (each + 128);
            Operation::Multi((0..count).map(|_| operation(each)).collect())
        };
        vec![
            TreeOperation::create(&path, data.clone(), NodeKind::PERSISTENT).into(),
            TreeOperation::set(&path, data.clone(), Some(1)).into(),
            Operation::Invoke {
                mount: path.clone(),
                operation: String::new(),
                payload: data.clone(),
            },
            Operation::Invoke {
                mount: path.clone(),
                operation: text(),
                payload: Vec::new(),
            },
            Operation::Mount {
                path,
                digest,
                config: data.clone(),
            },
            Operation::Install {
                digest,
                name: text(),
            },
            Operation::UploadChunk {
                digest,
                size: 1,
                offset: 0,
                data,
            },
            multi(100, &|bytes| {
                TreeOperation::check("p".repeat(bytes), Some(1))
            }),
            multi(1, &|bytes| {
                TreeOperation::create("", vec![0; bytes], NodeKind::PERSISTENT)
            }),
        ]
    }

    fn fits(frame: &ClientFrame) -> bool {
        frame::encode(
            frame,
            folkmoot_proto::handshake::Version::NEWEST,
            &mut Vec::new(),
        )
        .is_ok()
    }

    #[test]
    fn the_largest_accepted_requests_fit_into_a_frame() {
        let guards = guards(GUARDS_MAX);
        let empty = TreeOperation::set(longest_path(), [], None).into();
        let room = REQUEST_BYTES_MAX - request_bytes(&empty, &guards);
        for operation in operations(room) {
            let guards = guards.clone();
            assert_eq!(request(&operation, &guards), Ok(()));
            assert!(fits(&ClientFrame::Request(Request {
                id: RequestId(u64::MAX),
                acked_up_to: RequestId(u64::MAX),
                guards,
                operation,
            })));
        }
        for operation in operations(REQUEST_BYTES_MAX) {
            let refused = request(&operation, &[]);
            assert!(
                matches!(refused, Err(Refusal::TooLarge { .. })),
                "{refused:?}"
            );
        }
    }

    #[test]
    fn too_many_guards_and_too_long_paths_are_refused() {
        let what = "guards of a request".to_owned();
        let (limit, actual) = (16, 17);
        assert_eq!(
            request(&Operation::Sync, &guards(GUARDS_MAX + 1)),
            Err(Refusal::TooLarge {
                what,
                limit,
                actual
            })
        );
        let long = || "é".repeat(3 << 20);
        let guard = Guard {
            path: long(),
            token: Zxid(7),
        };
        let mut refused = vec![request(&Operation::Sync, &[guard])];
        let deletion = TreeOperation::delete(long(), None).into();
        refused.push(request(&deletion, &[]));
        let path = format!("{}…", "é".repeat(SHORT_PATH_BYTES_MAX / 2));
        let error = PathError::TooLong;
        for refused in refused {
            let (path, error) = (path.clone(), error.clone());
            assert_eq!(refused, Err(Refusal::BadPath { path, error }));
        }
        assert_eq!(
            watch(&long()),
            Err(WatchError::Ended(WatchEnd::BadPath { error }))
        );
    }

    #[test]
    fn reads_with_too_long_paths_are_refused_and_the_longest_fit_into_a_frame() {
        let children = |path: String, after: String| Query::Children {
            path,
            after: Some(after),
            limit: 0,
        };
        let longest = children(longest_path(), longest_path());
        assert_eq!(query(&longest), Ok(()));
        assert!(fits(&ClientFrame::Read(Read {
            id: ReadId(1),
            after: RequestId(1),
            linearizable: false,
            query: longest,
        })));
        let long = || "p".repeat(6 << 20);
        for read in [
            Query::Get { path: long() },
            Query::Exists { path: long() },
            children(long(), String::new()),
            children("/".to_owned(), long()),
        ] {
            let refused = query(&read);
            assert!(
                matches!(refused, Err(ReadRefusal::BadPath { .. })),
                "{refused:?}"
            );
        }
    }
}
