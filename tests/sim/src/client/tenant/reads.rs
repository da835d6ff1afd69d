//! A tenant's reads, one generator for each kind.

use folkmoot_proto::access::{AccessQuery, Right};
use folkmoot_proto::client::{PluginLogQuery, Query, RecordingPart, TtlQuery};
use folkmoot_proto::partition::LoadsQuery;
use folkmoot_proto::session::SessionQuery;
use folkmoot_proto::zookeeper::{self, ReadKind};
use folkmoot_proto::{SessionId, Zxid};

use super::writes::same_document;
use super::{Tenant, groups, nodes, selections};
use crate::client::identity::name_of;
use crate::client::session::{AskedRead, Session};
use crate::ctx::Ctx;
use crate::dice::Dice;
use crate::oracle::Oracle;
use crate::reach::Kind;
use crate::reach::operations::{AccessQueryKind, QueryKind, SessionQueryKind, ZooKeeperReadKind};
use crate::wires::ClientId;
use crate::yard::{LOCKS, SPARE, YARD};

impl Tenant {
    /// Returns one read, or several that are sent at once.
    pub(super) fn read(&mut self, oracle: &Oracle) -> Vec<Query> {
        let dice = &mut self.dice;
        let path = match dice.chance(300) {
            true => YARD.to_owned(),
            false => nodes::path(dice),
        };
        let kind = QueryKind::draw_by(dice, |kind| match kind {
            QueryKind::Nodes => 6,
            QueryKind::ZooKeeper | QueryKind::Sessions | QueryKind::Access => 3,
            _ => 1,
        });
        vec![match kind {
            QueryKind::Get => Query::Get { path },
            QueryKind::Exists => Query::Exists { path },
            QueryKind::Children => Query::Children {
                path,
                after: dice.chance(500).then(|| dice.below(3).to_string()),
                limit: dice.below(3) as u32,
            },
            QueryKind::Recording => {
                self.recordings += 1;
                let part = RecordingPart {
                    mount: dice.one_of(&[LOCKS, SPARE]).to_owned(),
                    recording: self.recordings,
                    from: dice.one_of(&[0, 0, 0, 100]),
                };
                return vec![Query::Recording(Box::new(part)); dice.one_of(&[1, 1, 1, 5])];
            }
            QueryKind::ZooKeeper => Query::ZooKeeper(Box::new(zookeeper::Read {
                identities: nodes::identities(dice),
                path,
                kind: read_kind(dice),
            })),
            QueryKind::Sessions => Query::Sessions(Box::new(of_sessions(dice, oracle))),
            QueryKind::Access => Query::Access(Box::new(of_access(dice, oracle, path))),
            QueryKind::Loads => Query::Loads(Box::new(LoadsQuery {
                group: groups::group(dice),
                from: groups::partition(dice),
            })),
            QueryKind::PluginLog => {
                let mut query = Box::<PluginLogQuery>::default();
                query.place = dice.one_of(&[LOCKS, SPARE]).to_owned();
                Query::PluginLog(query)
            }
            QueryKind::PolicyReason => {
                Query::PolicyReason(Box::new((groups::group(dice), groups::partition(dice))))
            }
            QueryKind::Nodes => {
                let count = dice.one_of(&[1, 1, 1, 3]);
                let draw = |_| Query::Nodes(Box::new(selections::query(dice)));
                return (0..count).map(draw).collect();
            }
            QueryKind::Ttl => Query::Ttl(Box::new(TtlQuery {
                path,
                recursive: dice.chance(700),
                after: None,
            })),
        }]
    }

    pub(super) fn ask_read(&mut self, ctx: &Ctx, session: &mut Session, query: Query) {
        let linearizable = !matches!(query, Query::Recording(_)) && self.dice.chance(300);
        let floor = match linearizable {
            true => ctx.checks.real_time.floor().max(session.last_seen),
            false => session.last_seen,
        };
        session.read(AskedRead {
            query,
            linearizable,
            floor,
            registers: Vec::new(),
        });
    }
}

fn read_kind(dice: &mut Dice) -> ReadKind {
    match ZooKeeperReadKind::draw(dice) {
        ZooKeeperReadKind::Stat => ReadKind::Stat,
        ZooKeeperReadKind::Exists => ReadKind::Exists,
        ZooKeeperReadKind::Data => ReadKind::Data,
        ZooKeeperReadKind::Children => ReadKind::Children,
        ZooKeeperReadKind::Acl => ReadKind::Acl,
        ZooKeeperReadKind::CountBelow => ReadKind::CountBelow,
        ZooKeeperReadKind::Ephemerals => ReadKind::Ephemerals,
    }
}

fn of_sessions(dice: &mut Dice, oracle: &Oracle) -> SessionQuery {
    let mut latest = oracle.sessions.keys().rev().copied();
    let session = latest.nth(dice.below(20) as usize);
    let session = session.unwrap_or(SessionId::ZERO);
    match SessionQueryKind::draw(dice) {
        SessionQueryKind::After => SessionQuery::After(session),
        SessionQueryKind::One => SessionQuery::One(session),
        SessionQueryKind::WithPaths => SessionQuery::WithPaths(session),
        SessionQueryKind::EndedBefore => SessionQuery::EndedBefore {
            zxid: dice.one_of(&[Zxid(session.0), Zxid(u64::MAX)]),
            limit: dice.below(5) as u32,
        },
        SessionQueryKind::Ended => SessionQuery::Ended(session),
    }
}

fn of_access(dice: &mut Dice, oracle: &Oracle, path: String) -> AccessQuery {
    match AccessQueryKind::draw(dice) {
        AccessQueryKind::Whoami => AccessQuery::Whoami,
        AccessQueryKind::Document => AccessQuery::Document,
        AccessQueryKind::Explain => AccessQuery::Explain {
            identity: (dice.chance(700)).then(|| name_of(ClientId(dice.below(7) as usize))),
            right: dice.one_of(&Right::ALL),
            target: match dice.chance(500) && !path.ends_with('.') {
                true => path,
                false => dice
                    .one_of(&["/reg/0", "/locks", "group:others"])
                    .to_owned(),
            },
        },
        AccessQueryKind::Preview => AccessQuery::Preview(same_document(oracle)),
        AccessQueryKind::Usage => AccessQuery::Usage,
    }
}
