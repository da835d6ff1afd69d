//! A read returns the tree as it was at the zxid in the reply. That zxid is never older than what
//! the session has seen and what the read must follow. For a linearizable read, it also covers
//! everything that any client had seen before the read was sent (rule R20).

use folkmoot_proto::client::{Query, ReadOutcome, ReadRefusal, RecordingEnd, Stat};
use folkmoot_proto::{NodePath, SessionId, Zxid};

use super::inquiries::Inquiry;
use super::selections;
use crate::oracle::Oracle;
use crate::oracle::tree::NodeAt;
use crate::violation::{Checked, violation};

/// Checks a read that was answered at `zxid`, which must not be before `floor`.
pub(crate) fn check(
    oracle: &Oracle,
    (session, query): (SessionId, &Query),
    (floor, zxid): (Zxid, Zxid),
    result: &Result<ReadOutcome, ReadRefusal>,
) -> Checked {
    let wrong = |what: String| {
        Err(violation!(
            "reads",
            "{query:?} is answered {result:?} at zxid {zxid}, but {what}"
        ))
    };
    if zxid < floor {
        return wrong(format!(
            "zxid {floor} had been seen before the read was sent"
        ));
    }
    if zxid > oracle.zxid {
        return wrong(format!("only zxid {} is committed", oracle.zxid));
    }
    let inquiry = Inquiry {
        oracle,
        zxid,
        session,
    };
    let fits = match (query, result) {
        (_, Err(ReadRefusal::BadPath { path, .. })) => {
            paths_of(query).contains(&path) && NodePath::check(path).is_err()
        }
        // The check of frames decides whether this is due.
        (
            Query::Recording(_)
            | Query::ZooKeeper(_)
            | Query::Access(_)
            | Query::Nodes(_)
            | Query::Ttl(_)
            | Query::Loads(_)
            | Query::PluginLog(_)
            | Query::PolicyReason(_),
            Err(refusal),
        ) if refusal.is_access_denied() => true,
        (Query::Nodes(query), Ok(ReadOutcome::Nodes(pages))) => {
            return selections::check(oracle, query, zxid, pages);
        }
        (Query::ZooKeeper(read), _) => inquiry.zookeeper(read, result),
        (Query::Ttl(query), Ok(ReadOutcome::Ttl(page))) => inquiry.ttl(query, page),
        (Query::Sessions(query), Ok(ReadOutcome::Sessions(listed))) => {
            inquiry.open_sessions(**query, listed)
        }
        (Query::Sessions(query), Ok(ReadOutcome::EndedSessions(listed))) => {
            inquiry.ended_sessions(**query, listed)
        }
        (Query::Access(query), Ok(ReadOutcome::Access(reply))) => {
            inquiry.access(query, reply) == Some(true)
        }
        // Each server has its own history of moves, and each leader its own lines.
        (Query::PolicyReason(_), Ok(ReadOutcome::PolicyReason(_))) => true,
        (Query::PluginLog(query), Ok(ReadOutcome::PluginLog(page))) => {
            page.lines.iter().all(|(_, line)| line.place == query.place)
        }
        // Loads are not in the log.
        (Query::Loads(query), Ok(ReadOutcome::Loads(page))) => {
            let ids = page.loads.iter().map(|it| it.partition);
            [query.from]
                .into_iter()
                .chain(ids)
                .chain(page.next)
                .is_sorted()
        }
        // A recording reflects the leader's overlay, which has no zxid in the log yet.
        (Query::Recording(part), Ok(ReadOutcome::Recording { .. })) => part.from == 0,
        (Query::Recording(part), Err(ReadRefusal::NotRecorded { reason })) => match reason {
            RecordingEnd::UnknownMount { mount } => *mount == part.mount,
            RecordingEnd::Busy | RecordingEnd::LeaderChanged => true,
            RecordingEnd::TooSlow { .. } => false,
        },
        (Query::Get { path }, Ok(ReadOutcome::Node { data, stat })) => oracle
            .tree
            .at(path, zxid)
            .is_some_and(|node| node.data == *data && same(node, stat)),
        (Query::Get { path }, Err(ReadRefusal::NoNode { .. })) => {
            oracle.tree.at(path, zxid).is_none()
        }
        (Query::Exists { path }, Ok(ReadOutcome::Exists(stat))) => {
            match (oracle.tree.at(path, zxid), stat) {
                (Some(node), Some(stat)) => same(node, stat),
                (node, stat) => node.is_none() && stat.is_none(),
            }
        }
        (Query::Children { path, after, limit }, Ok(ReadOutcome::Children { names, more, .. })) => {
            let mut expected = oracle.tree.children_at(path, zxid);
            expected.retain(|name| Some(name) > after.as_ref());
            if *limit > 0 {
                expected.truncate(*limit as usize);
            }
            match more {
                true => expected.starts_with(names),
                false => expected == *names,
            }
        }
        (Query::Children { path, .. }, Err(ReadRefusal::NoNode { .. })) => {
            oracle.tree.at(path, zxid).is_none()
        }
        _ => false,
    };
    match fits {
        true => Ok(()),
        false => wrong("the tree was different".to_owned()),
    }
}

fn paths_of(query: &Query) -> Vec<&String> {
    match query {
        Query::Get { path } | Query::Exists { path } | Query::Children { path, .. } => vec![path],
        Query::ZooKeeper(read) => vec![&read.path],
        Query::Ttl(query) => vec![&query.path],
        Query::Nodes(query) => query.paths().iter().chain(&query.after).collect(),
        Query::Recording(_)
        | Query::Sessions(_)
        | Query::Access(_)
        | Query::Loads(_)
        | Query::PluginLog(_)
        | Query::PolicyReason(_) => Vec::new(),
    }
}

pub(crate) fn same(node: &NodeAt, stat: &Stat) -> bool {
    node.czxid == stat.czxid
        && node.mzxid == stat.mzxid
        && node.version == stat.version
        && node.owner == stat.ephemeral_owner
}
