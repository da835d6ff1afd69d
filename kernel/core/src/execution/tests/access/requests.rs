//! Random requests of every kind, on the places of several teams.

use fastrand::Rng;
use folkmoot_proto::access::{AccessQuery, Right};
use folkmoot_proto::client::{
    ClientFrame, Comparison, NodeKind, NodesQuery, Operation, Put, Query, RecordingPart, Relation,
    Selection, Step, Test, TreeOperation, Txn, Watch, WatchScope,
};
use folkmoot_proto::codec::Compact;
use folkmoot_proto::group::GroupOperation;
use folkmoot_proto::import::{CopiedNode, History};
use folkmoot_proto::partition::{
    Layout, LoadsQuery, MapConfig, MapDetail, MapOperation, PartitionChange, PartitionId,
};
use folkmoot_proto::session::{KERNEL, SessionQuery};
use folkmoot_proto::zookeeper::{self, Identity, Life, NewNode, ReadKind, SUPER, WriteOperation};
use folkmoot_proto::{Digest, ReadId, RequestId, SessionId, Ticket, WatchId, Zxid};
use serde_json::json;

use super::super::clients::{
    invoke, invoke_with, join_at, local_read, map_write, member_write, mount, upload_chunk,
};
use super::super::policies::policy_config;

/// Each is after its parent.
pub(super) const PATHS: [&str; 22] = [
    "/pay",
    "/pay/a",
    "/pay/x",
    "/pay/holder",
    "/pay/a/b",
    "/pay/a/x",
    "/pay/a/holder",
    "/payroll",
    "/payroll/x",
    "/t",
    "/t/x",
    "/t/pay",
    "/t/pay/a",
    "/t/pay/x",
    "/t/shop",
    "/zk",
    "/zk/x",
    "/zk/pay",
    "/zk/pay/a",
    "/zk/pay/x",
    "/zk/shop",
    "/x",
];
/// Paths that follow other rules, and invalid ones.
const ODD_PATHS: [&str; 20] = [
    "/",
    "",
    "pay",
    "group:pay",
    "/pay/",
    "/pay/../payroll",
    "/pay\0a",
    "/pay//a",
    "/t/",
    "/folkmoot",
    "/folkmoot/mounts",
    "/folkmoot/groups",
    "/folkmoot/groups/pay",
    "/folkmoot/groups/shop/live/m",
    "/folkmoot/groups/pay.eu/members",
    "/folkmoot/detectors",
    "/folkmoot/detectors/shop",
    "/folkmoot/limits",
    "/folkmoot/revocations",
    "/folkmoot-join-4",
];
pub(super) const GROUPS: [&str; 4] = ["pay", "pay.eu", "payroll", "shop"];
pub(super) const DETECTOR: &str = "failure-detector";

pub(super) fn pick<T: Copy>(dice: &mut Rng, among: &[T]) -> T {
    among[dice.usize(..among.len())]
}

/// The right without which a request is denied, and with which it is not, if it is that simple.
pub(super) type Needed = Option<(Right, String)>;

/// What a client can name.
pub(super) struct Names<'a> {
    pub(super) dice: &'a mut Rng,
    /// Every session, mount and ticket has an id up to this one.
    pub(super) zxid: Zxid,
    /// Sessions and mounts that exist, or have existed, in one of the states.
    pub(super) ids: &'a [u64],
}

impl Names<'_> {
    pub(super) fn path(&mut self) -> String {
        match self.dice.u8(..20) {
            0 => format!("/folkmoot/mounts/{}", self.id()),
            1..=4 => pick(self.dice, &ODD_PATHS).to_owned(),
            _ => pick(self.dice, &PATHS).to_owned(),
        }
    }

    fn id(&mut self) -> u64 {
        pick(self.dice, self.ids)
    }

    fn on(right: Right, path: &str) -> Needed {
        PATHS.contains(&path).then(|| (right, path.to_owned()))
    }

    fn tree(&mut self) -> (TreeOperation, Needed) {
        let path = self.path();
        let expected = self.dice.bool().then(|| self.dice.u64(..2));
        let kind = NodeKind {
            ephemeral: self.dice.u8(..4) == 0,
            sequential: self.dice.u8(..8) == 0,
        };
        let writes = Self::on(Right::Write, &path);
        match self.dice.u8(..5) {
            0 => (
                TreeOperation::check(&path, expected),
                Self::on(Right::Read, &path),
            ),
            1 => (TreeOperation::set(path, "set", expected), writes),
            2 => (TreeOperation::delete(path, expected), writes),
            _ => (
                TreeOperation::create(path, "new", kind),
                writes.filter(|_| !kind.sequential),
            ),
        }
    }

    fn put(&mut self) -> (Put, Needed) {
        let mut put = Put::new(self.path(), "put");
        put.parents = self.dice.bool();
        let needed = Self::on(Right::Write, &put.path).filter(|_| !put.parents);
        (put, needed)
    }

    /// Returns a transaction with up to three parts.
    fn txn(&mut self) -> (Txn, Needed) {
        let mut txn = Txn::default();
        let mut needs = Vec::new();
        for _ in 0..self.dice.u8(1..=3) {
            let path = self.path();
            let reads = Self::on(Right::Read, &path);
            let (step, needed) = match self.dice.u8(..5) {
                0 | 1 => {
                    let test = match self.dice.u8(..3) {
                        0 => Test::Exists(self.dice.bool()),
                        1 => Test::Version(Relation::Equal, 0),
                        _ => Test::Value(Relation::Greater, Vec::new()),
                    };
                    txn.comparisons.push(Comparison { path, test });
                    needs.push(reads);
                    continue;
                }
                2 => (Step::Get { path }, reads),
                3 => {
                    let (put, needed) = self.put();
                    (Step::Put(put), needed)
                }
                _ => {
                    let (operation, needed) = self.tree();
                    (Step::Tree(operation), needed)
                }
            };
            needs.push(needed);
            match self.dice.bool() {
                true => txn.then.push(step),
                false => txn.otherwise.push(step),
            }
        }
        (txn, needs.pop().flatten().filter(|_| needs.is_empty()))
    }

    fn nodes(&mut self) -> (NodesQuery, Needed) {
        let path = self.path();
        let reads = Self::on(Right::Read, &path);
        let (selection, needed) = match self.dice.u8(..4) {
            0 => (Selection::Paths(vec![path]), reads),
            1 => (Selection::Paths(vec![path, self.path()]), None),
            _ => {
                let tree = Selection::Tree {
                    path,
                    scope: pick(self.dice, &[WatchScope::Children, WatchScope::Recursive]),
                    prefix: pick(self.dice, &["", "", "pay", "x"]).to_owned(),
                };
                (tree, reads)
            }
        };
        let mut query = NodesQuery::new(selection);
        query.after = (self.dice.u8(..4) == 0).then(|| self.path());
        query.limit = self.dice.bool().then(|| self.dice.u64(..3));
        (query, needed)
    }

    fn zookeeper(&mut self) -> (WriteOperation, Needed) {
        let (path, version) = (self.path(), self.dice.bool().then(|| self.dice.u32(..2)));
        let new = NewNode {
            path: path.clone(),
            data: None,
            acl: Vec::new(),
            ephemeral: self.dice.u8(..4) == 0,
            sequential: self.dice.u8(..8) == 0,
            life: Life::Unlimited,
        };
        let (reads, writes) = (Self::on(Right::Read, &path), Self::on(Right::Write, &path));
        let operation = match self.dice.u8(..7) {
            0 => return (WriteOperation::Check { path, version }, reads),
            1 => WriteOperation::Delete { path, version },
            2 => WriteOperation::Set {
                path,
                data: None,
                version,
            },
            3 => WriteOperation::SetAcl {
                path,
                acl: Vec::new(),
                version,
            },
            4 => WriteOperation::CountChildren { path, children: 3 },
            5 => WriteOperation::Copy(new),
            // The gateway's own root needs no right.
            _ if new.sequential || path == "/zk" => return (WriteOperation::Create(new), None),
            _ => WriteOperation::Create(new),
        };
        (operation, writes)
    }

    fn kernel(&mut self) -> (Operation, Needed) {
        let path = self.path();
        let node = CopiedNode {
            path: path.clone(),
            data: None,
            acl: Vec::new(),
            acl_version: 0,
            history: History::from_stat(&Default::default()),
            life: None,
            next_child: None,
        };
        let (reads, writes) = (Self::on(Right::Read, &path), Self::on(Right::Write, &path));
        let manages = |part: &str| Some((Right::Manage, part.to_owned()));
        let text = |value: serde_json::Value| value.to_string().into_bytes();
        let (operation, payload, needed) = match self.dice.u8(..7) {
            0 => (
                "revoke",
                text(json!({"path": path, "token": self.id()})),
                writes,
            ),
            1 => (
                "expire",
                text(json!({"session": self.id(), "now": false})),
                None,
            ),
            2 => (
                "set-access",
                text(json!({"expected": 9, "document": {}})),
                manages("cluster:access"),
            ),
            3 => (
                "import-advance",
                Zxid(self.zxid.0 + 2).to_compact(),
                manages("cluster:servers"),
            ),
            4 => ("import-copy", node.to_compact(), writes),
            5 => ("import-compare", node.to_compact(), reads),
            _ => ("import-remove", path.to_compact(), writes),
        };
        (invoke_with(KERNEL, operation, payload), needed)
    }

    /// Returns an operation on a group, its map or its detector.
    pub(super) fn group_write(&mut self, group: &str) -> (Operation, Needed) {
        let member = pick(self.dice, &["m", "n"]);
        let needs = |right| Some((right, format!("group:{group}")));
        let (partition, members) = (PartitionId(0), vec![member.to_owned()]);
        let (config, partitions) = (MapConfig::default(), vec![partition]);
        let member_write = |operation| member_write(group, member, operation);
        let on_map = match self.dice.u8(..21) {
            0..=2 => return (member_write(join_at("here", None)), needs(Right::Write)),
            3 => return (member_write(GroupOperation::Leave), needs(Right::Write)),
            4 => return (member_write(GroupOperation::Drain { drain: true }), None),
            5 => {
                let report = GroupOperation::Report {
                    healthy: false,
                    restart_delay_ms: None,
                };
                return (member_write(report), needs(Right::Write));
            }
            6 => return (member_write(GroupOperation::Forget), needs(Right::Manage)),
            7 => {
                let choice = self
                    .dice
                    .bool()
                    .then(|| policy_config(Digest::sha256(DETECTOR.as_bytes()), ""));
                return (
                    Operation::SetDetector {
                        group: group.to_owned(),
                        choice,
                    },
                    needs(Right::Manage),
                );
            }
            8 => {
                let report = MapOperation::Report {
                    member: member.to_owned(),
                    reports: Vec::new(),
                };
                return (map_write(group, report), needs(Right::Write));
            }
            9 => MapOperation::Create {
                config,
                layout: Layout::Ranges(2),
            },
            10 => MapOperation::Configure { config },
            11 => MapOperation::Remove,
            12 => MapOperation::Change {
                partitions,
                change: PartitionChange::default(),
            },
            13 => MapOperation::Move { partition, members },
            14 => MapOperation::CancelMove { partition },
            15 => MapOperation::Freeze {
                frozen: self.dice.bool(),
            },
            16 => MapOperation::Approve,
            17 => MapOperation::Split { partition },
            18 => MapOperation::Plan { policy: None },
            19 => MapOperation::Permit {
                members,
                ttl_ms: 1000,
            },
            _ => MapOperation::Label {
                partitions,
                label: "label".to_owned(),
            },
        };
        (map_write(group, on_map), needs(Right::Manage))
    }

    /// Returns any operation except the end of the session.
    pub(super) fn operation(&mut self) -> (Operation, Needed) {
        let (path, group) = (self.path(), pick(self.dice, &GROUPS));
        let (calls, manages) = (Self::on(Right::Call, &path), Self::on(Right::Manage, &path));
        let name = pick(self.dice, &["lock", "pay.lock", "shop.lock"]);
        let (digest, lock) = (Digest::sha256(name.as_bytes()), Digest::sha256(b"lock"));
        let call = pick(self.dice, &["acquire", "try", "release"]);
        let identities = vec![Identity::new(SUPER, "")].into();
        match self.dice.u8(..35) {
            0..=4 => {
                let (operation, needed) = self.tree();
                (operation.into(), needed)
            }
            5 | 6 => (Operation::Multi(vec![self.tree().0, self.tree().0]), None),
            7..=9 => {
                let (first, needed) = self.zookeeper();
                let second = self.dice.bool().then(|| self.zookeeper().0);
                let needed = needed.filter(|_| second.is_none());
                let operations = [first].into_iter().chain(second).collect();
                (
                    Operation::ZooKeeper(Box::new(zookeeper::Write {
                        identities,
                        operations,
                    })),
                    needed,
                )
            }
            10..=12 => (invoke(&path, call), calls),
            13 => {
                let call = zookeeper::Call {
                    identities,
                    mount: path,
                    operation: call.to_owned(),
                    argument: Vec::new(),
                };
                (Operation::ZooKeeperCall(Box::new(call)), calls)
            }
            14 | 15 => self.kernel(),
            16..=19 => self.group_write(group),
            20 => (mount(&path, lock, b""), manages),
            21 => (
                Operation::CheckMount {
                    path,
                    digest: lock,
                    config: Vec::new(),
                },
                manages,
            ),
            22 => (Operation::Unmount { path }, manages),
            23 if self.dice.bool() => (
                Operation::Shadow {
                    mount: path,
                    digest: lock,
                    millis: 1000,
                },
                manages,
            ),
            23 => {
                let (mount, digest) = (group.to_owned(), Digest::sha256(DETECTOR.as_bytes()));
                (
                    Operation::Shadow {
                        mount,
                        digest,
                        millis: 1000,
                    },
                    Some((Right::Manage, format!("group:{group}"))),
                )
            }
            24 => (
                upload_chunk(digest, name.len() as u32, 0, name.into()),
                None,
            ),
            25 => (
                Operation::Install {
                    digest,
                    name: name.to_owned(),
                },
                Some((Right::Manage, format!("plugin:{name}"))),
            ),
            26 => (Operation::RemoveComponent { digest }, None),
            27 => (
                Operation::CheckPolicy {
                    choice: policy_config(Digest::sha256(DETECTOR.as_bytes()), ""),
                },
                None,
            ),
            28 if self.dice.bool() => (Operation::Sync, None),
            28 => (
                Operation::CancelWait {
                    request: RequestId(self.dice.u64(..200)),
                },
                None,
            ),
            29 | 30 => {
                let (put, needed) = self.put();
                (put.into(), needed)
            }
            31..=33 => {
                let (txn, needed) = self.txn();
                (txn.into(), needed)
            }
            _ => (
                Operation::AcknowledgeCompletions {
                    tickets: vec![Ticket(self.id())],
                },
                None,
            ),
        }
    }

    /// Returns a frame that is not a write. `lists_sessions` permits questions about sessions.
    pub(super) fn frame(&mut self, lists_sessions: bool) -> (ClientFrame, Needed) {
        let (path, group) = (self.path(), pick(self.dice, &GROUPS).to_owned());
        let (reads, session) = (Self::on(Right::Read, &path), SessionId(self.id()));
        let (watch, detail) = (
            WatchId(self.dice.u64(..16)),
            pick(self.dice, &[MapDetail::Full, MapDetail::Routing]),
        );
        let (query, needed) = match self.dice.u8(..23) {
            0 | 1 => (Query::Get { path }, reads),
            2 | 3 => (Query::Exists { path }, None),
            4..=6 => {
                let after = self.dice.bool().then(|| "a".to_owned());
                (
                    Query::Children {
                        path,
                        after,
                        limit: self.dice.u32(..3),
                    },
                    None,
                )
            }
            7..=9 => {
                use ReadKind::{Acl, Children, CountBelow, Data, Ephemerals, Exists, Stat};
                let kind = pick(
                    self.dice,
                    &[Stat, Exists, Data, Children, Acl, CountBelow, Ephemerals],
                );
                let identities = vec![Identity::new(SUPER, "")].into();
                let needed = reads.filter(|_| [Data, Acl, CountBelow].contains(&kind));
                (
                    Query::ZooKeeper(Box::new(zookeeper::Read {
                        identities,
                        path,
                        kind,
                    })),
                    needed,
                )
            }
            10 | 11 if lists_sessions => {
                let queries = [
                    SessionQuery::After(SessionId::ZERO),
                    SessionQuery::One(session),
                    SessionQuery::WithPaths(session),
                    SessionQuery::Ended(session),
                    SessionQuery::EndedBefore {
                        zxid: Zxid(u64::MAX),
                        limit: 9,
                    },
                ];
                (Query::Sessions(Box::new(pick(self.dice, &queries))), None)
            }
            10..=12 => match self.dice.bool() {
                true => (Query::Access(Box::new(AccessQuery::Whoami)), None),
                false => (
                    Query::Access(Box::new(AccessQuery::Document)),
                    Some((Right::Read, "cluster:access".to_owned())),
                ),
            },
            13 if self.dice.bool() => {
                let needed = Some((Right::Read, format!("group:{group}")));
                let from = PartitionId(0);
                (Query::Loads(Box::new(LoadsQuery { group, from })), needed)
            }
            13 => (
                Query::Recording(Box::new(RecordingPart {
                    mount: path,
                    recording: 1,
                    from: 9,
                })),
                None,
            ),
            14 | 15 => {
                let scope = pick(
                    self.dice,
                    &[
                        WatchScope::Node,
                        WatchScope::Children,
                        WatchScope::Recursive,
                    ],
                );
                let from = self
                    .dice
                    .bool()
                    .then(|| Zxid(self.dice.u64(..=self.zxid.0)));
                let watch = Watch {
                    id: watch,
                    path,
                    scope,
                    from,
                    with_snapshot: self.dice.bool(),
                    with_data: true,
                };
                return (
                    ClientFrame::Watch(watch),
                    reads.filter(|_| scope != WatchScope::Node),
                );
            }
            16 => return (ClientFrame::Unwatch { watch }, None),
            17 => {
                let needed = Some((Right::Read, format!("group:{group}")));
                return (
                    ClientFrame::WatchMap {
                        group,
                        detail,
                        since: None,
                    },
                    needed,
                );
            }
            18 if self.dice.bool() => return (ClientFrame::UnwatchMap { group, detail }, None),
            18 => {
                return (
                    ClientFrame::Loads {
                        group,
                        loads: Vec::new(),
                    },
                    None,
                );
            }
            19..=21 => {
                let (query, needed) = self.nodes();
                (Query::Nodes(Box::new(query)), needed)
            }
            _ => return (ClientFrame::More { read: ReadId(1) }, None),
        };
        (local_read(1, query), needed)
    }
}
