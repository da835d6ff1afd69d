//! The answer to each kind of query, and an estimate of its cost.

use folkmoot_proto::access::AccessQuery;
use folkmoot_proto::client::{Query, ReadOutcome, ReadRefusal, Stat};
use folkmoot_proto::limits::CHUNK_BYTES_MAX;
use folkmoot_proto::session::SessionQuery;
use folkmoot_proto::{NodePath, ReadId, SessionId};

use super::{ReadEnv, Reads, rights, sessions, ttl, zookeeper};
use crate::access::{Permitted, Reader, Sight};
use crate::execution::StreamId;
use crate::execution::context::Context;
use crate::execution::watch::NodeRead;
use crate::state::View;

pub(super) enum Answer {
    Now(ReadOutcome),
    /// The reply needs several pages, which the watches send.
    InPages(Box<NodeRead>),
}

impl Reads {
    pub(super) fn query(
        &mut self,
        cx: &mut Context,
        env: &ReadEnv<'_>,
        (stream, id): (StreamId, ReadId),
        session: SessionId,
        query: Permitted<(Query, Sight)>,
    ) -> Result<Answer, ReadRefusal> {
        let (state, (query, sight)) = (cx.state(), query.into_inner());
        let outcome = match query {
            Query::Nodes(query) => {
                let read = NodeRead::new(id, *query)?;
                let Some(page) = read.answer_if_small(state) else {
                    // The attempt has filled a page.
                    cx.search_bytes += CHUNK_BYTES_MAX;
                    return Ok(Answer::InPages(Box::new(read)));
                };
                Ok(ReadOutcome::Nodes(Box::new(page)))
            }
            Query::Get { path } => {
                let path = parse(path)?;
                let node = state.node(path.as_str()).ok_or_else(|| no_node(&path))?;
                Ok(ReadOutcome::Node {
                    data: node.data.to_vec(),
                    stat: node.stat,
                })
            }
            Query::Exists { path } => {
                let node = state.node(parse(path)?.as_str());
                Ok(ReadOutcome::Exists(
                    node.and_then(|node| sight.stat(node.stat)),
                ))
            }
            Query::Children { path, after, limit } if sight != Sight::All => {
                let path = parse(path)?;
                state.node(path.as_str()).ok_or_else(|| no_node(&path))?;
                let names = Reader::new(state, env.streams.asker(stream))
                    .children_on_way(path.as_str())
                    .into_iter();
                let names = names.filter(|name| after.as_ref().is_none_or(|after| name > after));
                let limit = if limit == 0 {
                    usize::MAX
                } else {
                    limit as usize
                };
                Ok(ReadOutcome::Children {
                    names: names.take(limit).collect(),
                    stat: Stat::default(),
                    more: false,
                })
            }
            Query::Children { path, after, limit } => {
                let path = parse(path)?;
                let team = env.streams.team(stream);
                self.listings
                    .list(cx, (stream, id), team, &path, after, limit)
            }
            Query::Sessions(query) => {
                let reader =
                    (sight != Sight::All).then(|| Reader::new(state, env.streams.asker(stream)));
                Ok(sessions::answer(
                    state,
                    &self.ended,
                    reader.as_ref(),
                    *query,
                ))
            }
            Query::Access(query) => Ok(ReadOutcome::Access(rights::answer(
                cx,
                env.watching.activity(),
                &self.queue.pool,
                session,
                *query,
            ))),
            Query::ZooKeeper(read) => {
                let credential = env.streams.stream(stream).map(|of| of.credential.clone());
                let mut credential = credential.ok_or(ReadRefusal::NoLeader)?;
                // The gateway's `sync` shows nothing, and a denial would only be a false warning.
                if let Some(logged) = cx.state().credential(session)
                    && crate::access::continues_user(logged, &credential)
                {
                    credential = logged.clone().into();
                }
                zookeeper::find(cx, (session, &credential), *read, usize::MAX)
            }
            Query::Ttl(query) => {
                let path = parse(query.path.clone())?;
                Ok(ReadOutcome::Ttl(Box::new(ttl::page(cx, &path, &query))))
            }
            Query::Recording(_) => Err(ReadRefusal::NoLeader),
            // The group cannot exist, the stream has no session, or the leader may have an earlier release.
            Query::Loads(_) => Ok(ReadOutcome::Loads(Box::default())),
            Query::PluginLog(_) => Ok(ReadOutcome::PluginLog(Box::default())),
            Query::PolicyReason(query) => {
                let map = state.map_of(&query.0);
                let reason = map.and_then(|(map, _)| env.chronicle.policy_reason(map, query.1));
                Ok(ReadOutcome::PolicyReason(reason.unwrap_or_default()))
            }
        };
        outcome.map(Answer::Now)
    }
}

/// Estimates the work for a query that the size of its reply does not show.
pub(super) fn search_bytes(cx: &Context, query: &Query) -> usize {
    /// For a search of the document, or of the sessions that have ended.
    const LIST_BYTES: usize = 32 * 1024;
    /// For checking the identity of one session.
    const SESSION_BYTES: usize = 128;
    const WAIT_BYTES: usize = 64;
    /// For checking, sorting and finding one path.
    const PATH_BYTES: usize = 512;
    let all_sessions = || cx.state().counters().sessions as usize * SESSION_BYTES;
    let search = match query {
        Query::Sessions(query) if matches!(**query, SessionQuery::After(_)) => all_sessions(),
        Query::Access(query) if matches!(**query, AccessQuery::Preview(_)) => {
            LIST_BYTES + all_sessions()
        }
        // It visits all mounts, groups, maps and components, and the index of waits.
        Query::Access(query) if matches!(**query, AccessQuery::Usage) => {
            16 * LIST_BYTES + cx.state().counters().waits as usize * WAIT_BYTES
        }
        Query::Sessions(_) | Query::Access(_) => LIST_BYTES,
        Query::Nodes(query) => query.paths().len() * PATH_BYTES,
        _ => 0,
    };
    query_bytes(query) + search
}

/// Returns the size of the texts in a query. They are checked only when it is served.
pub(super) fn query_bytes(query: &Query) -> usize {
    let optional = |text: &Option<String>| text.as_ref().map_or(0, String::len);
    match query {
        Query::Get { path } | Query::Exists { path } => path.len(),
        Query::Children { path, after, .. } => path.len() + optional(after),
        Query::Ttl(query) => query.path.len() + optional(&query.after),
        Query::Nodes(query) => size_of_val(query.paths()) + query.bytes(),
        Query::Recording(part) => part.mount.len(),
        Query::Loads(query) => query.group.len(),
        Query::PluginLog(query) => query.place.len() + size_of_val(query.digests.as_slice()),
        Query::PolicyReason(query) => query.0.len(),
        Query::ZooKeeper(read) => {
            let identities = read.identities.iter();
            let sizes = identities.map(|one| size_of_val(one) + one.scheme.len() + one.id.len());
            read.path.len() + sizes.sum::<usize>()
        }
        Query::Access(query) => match &**query {
            AccessQuery::Explain {
                identity, target, ..
            } => optional(identity) + target.len(),
            AccessQuery::Preview(payload) => payload.len(),
            _ => 0,
        },
        Query::Sessions(_) => 0,
    }
}

fn parse(path: String) -> Result<NodePath, ReadRefusal> {
    NodePath::parse(&path).map_err(|error| ReadRefusal::BadPath { path, error })
}

fn no_node(path: &NodePath) -> ReadRefusal {
    ReadRefusal::NoNode {
        path: path.to_string(),
    }
}
