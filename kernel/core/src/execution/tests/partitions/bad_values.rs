//! Rule R76: a bad value in a node of the kernel costs only the work that needs it.

use folkmoot_proto::access::Credential;
use folkmoot_proto::client::{KernelOperation, Operation, TreeOperation};
use folkmoot_proto::cluster::Amendment;
use folkmoot_proto::group::{GroupConfig, GroupOperation};
use folkmoot_proto::group_call::{ConfigureGroup, SetOnLoss};
use folkmoot_proto::partition::{MapConfig, MapOperation, OnLoss, PartitionId};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{Digest, SessionId, split_last};
use serde_json::json;

use super::super::clients::{create, create_ephemeral, join_at, member_write, mount};
use super::super::cluster::{Cluster, assert_same_state, server};
use super::super::revocations::kernel;
use super::{GROUP, Shards, config, map_operation, move_to, other_than};
use crate::execution::{BadValues, Bug, Work};
use crate::state::View;
use crate::state::founding::longest_timeout_ms;
use crate::state::kernel_nodes::{self, KINDS, Kind, Repair, SUSPENDED};
use crate::{ImportLedger, import_sides};

const BAD: &[u8] = b"{\"secret";
const RECORD: &str = r#"{"id":7,"run":1,"root":"/zk/a","begun":1,"finished":1,"checked":1}"#;

impl Cluster {
    /// Commits a value, after the parents that its node lacks.
    fn plant(&mut self, path: &str, value: &[u8]) {
        let (parent, _) = split_last(path).expect("a parent");
        if self.state(server(1)).node(parent).is_none() {
            self.plant(parent, b"");
        }
        self.overwrite(server(1), path, value);
    }
}

fn delete(path: &str) -> Operation {
    TreeOperation::delete(path, None).into()
}

fn amend(amendment: Amendment) -> Operation {
    KernelOperation::AmendCluster(Box::new(amendment)).into()
}

fn set_on_loss(on_loss: OnLoss) -> Operation {
    let group = GROUP.to_owned();
    KernelOperation::SetOnLoss(SetOnLoss { group, on_loss }).into()
}

impl Shards {
    /// Sends an operator's request, and returns the text of its refusal.
    fn refusal(&mut self, operation: Operation) -> Option<String> {
        let reply = self.cluster.call_again(&mut self.admin, operation);
        reply.err().map(|refusal| refusal.to_string())
    }

    fn suspended(&self) -> Vec<String> {
        let mut names = self.view().children(SUSPENDED, None, usize::MAX);
        // A test has planted this one.
        names.retain(|name| name != "other");
        names
    }

    fn resume_work(&mut self) {
        for name in self.suspended() {
            assert_eq!(self.refusal(delete(&format!("{SUSPENDED}/{name}"))), None);
        }
    }
}

/// A cluster with a map on the members `a` and `b`, a member `c` that is gone, and an unused component.
struct World {
    shards: Shards,
    digest: Digest,
    /// The session that owns `/grant`. It sends no heartbeats.
    holder: SessionId,
}

impl World {
    fn new() -> Self {
        let mut shards = Shards::without_map(2);
        shards.cluster.raise_feature_level();
        shards.create(config(), 2);
        shards.pass(500);
        shards.join("c");
        shards.obedient = false;
        assert!(shards.group("c", GroupOperation::Leave).is_ok());
        let digest = shards.cluster.install(&mut shards.admin, "memory");
        for path in ["/left", "/left/behind"] {
            assert_eq!(shards.refusal(create(path)), None);
        }
        shards
            .cluster
            .plant("/folkmoot/imports/7", RECORD.as_bytes());
        let mut holder = shards.cluster.open(server(3));
        shards
            .cluster
            .call_ok(&mut holder, create_ephemeral("/grant"));
        Self {
            shards,
            digest,
            holder: holder.session,
        }
    }

    fn path(&self, kind: &Kind) -> String {
        let id = if kind.name == "member" { "c" } else { "a" };
        let parts = [
            ("{group}", GROUP.to_owned()),
            ("{id}", id.to_owned()),
            ("{name}", "other".to_owned()),
            ("{user}", "map-other".to_owned()),
            ("{number}", "7".to_owned()),
            ("{session}", self.holder.to_string()),
            ("{digest}", self.digest.to_string()),
            ("{hash}", Digest::sha256(b"/left").to_string()),
        ];
        let fill = |path: String, (part, name): &(&str, String)| path.replace(part, name);
        parts.iter().fold(kind.pattern.to_owned(), fill)
    }

    /// Does something that needs the value, and returns its error.
    fn need(&mut self, kind: &Kind) -> Option<String> {
        let (digest, view) = (self.digest, self.shards.view());
        let operation = match kind.name {
            "cluster" => amend(Amendment::EndWait),
            "limits" | "capabilities" => {
                return kernel_nodes::bad_settings(view)
                    .pop()
                    .map(|bad| bad.to_string());
            }
            "revocations" => kernel(
                "revoke",
                &json!({"path": "/grant", "token": view.grant("/grant")?}),
            ),
            "installations" => Operation::Install {
                digest,
                name: "memory".to_owned(),
            },
            "unmounted" => mount("/left", digest, b""),
            "detector" => Operation::RemoveComponent { digest },
            "group" => {
                return kernel_nodes::group_config(view, GROUP)
                    .err()
                    .map(|bad| bad.to_string());
            }
            "member" => member_write(GROUP, "c", join_at("c", None)),
            "on_loss" | "merging" => {
                let owner = self.shards.owner_name(0).expect("an owner");
                map_operation(move_to(0, &[other_than(&owner)]))
            }
            "declined" => map_operation(MapOperation::Split {
                partition: PartitionId(0),
            }),
            "live_member" | "range_limits" => map_operation(MapOperation::Plan { policy: None }),
            "import" => KernelOperation::ImportRemove(vec!["/zk/b".to_owned()]).into(),
            "import_marks" => return ImportLedger::read(view).err().map(|bad| bad.to_string()),
            "sides" => create("/zk"),
            "original" => {
                return import_sides::arrivals(view)
                    .err()
                    .map(|bad| bad.to_string());
            }
            other => panic!("say what needs a node of the kind {other}"),
        };
        self.shards.refusal(operation)
    }

    /// Does what the error says.
    fn repair(&mut self, kind: &Kind, path: &str) {
        let group = GROUP.to_owned();
        let operation = match kind.name {
            _ if kind.repair == Repair::Delete => delete(path),
            "limits" => amend(Amendment::RaiseLimit {
                name: "value_bytes_max".to_owned(),
                value: self.shards.view().limits().value_bytes_max.into(),
            }),
            "revocations" => return self.shards.pass(25_000),
            "detector" => Operation::SetDetector {
                group: "other".to_owned(),
                choice: None,
            },
            "group" => KernelOperation::ConfigureGroup(ConfigureGroup {
                group,
                config: GroupConfig::default(),
            })
            .into(),
            "live_member" => {
                let Shards {
                    cluster, workers, ..
                } = &mut self.shards;
                let joined = workers.act(cluster, "a", join_at("a", None));
                return assert_matches!(joined, Some(Ok(_)));
            }
            "on_loss" => set_on_loss(OnLoss::Continue),
            other => panic!("say how to repair a node of the kind {other}"),
        };
        assert_eq!(self.shards.refusal(operation), None, "{path}");
    }

    fn work_that_needs(&self, kind: &Kind) -> Vec<Work> {
        let map = Work::Map {
            map: self.shards.map().0,
        };
        let members = Work::Members {
            group: GROUP.to_owned(),
        };
        match kind.name {
            "member" => vec![map, members],
            "group" => vec![members],
            "live_member" | "on_loss" | "declined" | "range_limits" | "merging" => vec![map],
            _ => Vec::new(),
        }
    }
}

/// The testbed contains no panic, so each one fails the test.
#[test]
pub(in crate::execution::tests) fn r76_a_bad_value_of_any_kind_stops_only_what_needs_it_until_its_repair()
 {
    // No effect can write these. Only a cluster of the first release has the directory of `first_server`.
    let can_be_bad = |kind: &&Kind| kind.repair != Repair::Derived && kind.name != "first_server";
    for kind in KINDS.iter().filter(can_be_bad) {
        let mut world = World::new();
        let path = world.path(kind);
        assert_eq!(
            kernel_nodes::kind_at(&path).map(|it| it.name),
            Some(kind.name)
        );
        world.shards.cluster.plant(&path, BAD);
        // A server must also load such a state.
        world.shards.cluster.replace_machine(server(3));
        world.shards.pass(2_500);

        let work = world.work_that_needs(kind);
        let bugs = world.shards.cluster.take_bugs().into_iter();
        let reported = bugs.map(|(_, bug)| match bug {
            Bug::BadValue { work, bad } if bad.path == path => work,
            other => panic!("{path}: {other}"),
        });
        assert_eq!(Vec::from_iter(reported), work, "{path}");
        assert_eq!(
            world.shards.suspended(),
            Vec::from_iter(work.iter().map(Work::name)),
            "{path}"
        );
        let listed = kernel_nodes::bad_settings(world.shards.view()).into_iter();
        let is_setting = [
            "cluster",
            "limits",
            "sides",
            "detector",
            "installations",
            "capabilities",
        ]
        .contains(&kind.name);
        assert_eq!(
            Vec::from_iter(listed.map(|bad| bad.path)),
            Vec::from_iter(is_setting.then(|| path.clone()))
        );
        for unrelated in [
            create("/free"),
            member_write("free", "a", join_at("a", None)),
        ] {
            assert_eq!(world.shards.refusal(unrelated), None, "{path}");
        }
        if kind.repair == Repair::Needless {
            continue;
        }

        let error = world.need(kind).unwrap_or_default();
        assert!(
            error.contains(&path) && !error.contains("secret"),
            "{path}: {error}"
        );
        if kind.repair != Repair::Delete {
            assert!(world.shards.refusal(delete(&path)).is_some(), "{path}");
        }
        world.repair(kind, &path);
        assert_eq!(kernel_nodes::check(world.shards.view(), &path), Ok(()));
        world.shards.resume_work();
        world.shards.pass(1_500);
        assert_eq!(world.shards.suspended(), [""; 0], "{path}");
        assert_eq!(world.need(kind), None, "{path}");
        assert_same_state(&world.shards.cluster);
    }
}

#[test]
fn r76_a_map_whose_setting_is_bad_gives_up_no_data() {
    let mut shards = Shards::without_map(2);
    shards.cluster.raise_feature_level();
    shards.create(
        MapConfig {
            readiness: true,
            offline_delay_ms: 1_000,
            ..config()
        },
        1,
    );
    assert_eq!(shards.refusal(set_on_loss(OnLoss::Wait)), None);
    shards.pass(1_000);
    let (owner, before) = (
        shards.owner_name(0).expect("an owner"),
        shards.assignment(PartitionId(0)),
    );

    shards
        .cluster
        .plant(kernel_nodes::on_loss(GROUP).path(), BAD);
    shards.close(&owner);
    shards.pass(10_000);
    assert_eq!(shards.assignment(PartitionId(0)), before);

    // Work that is resumed too early is suspended again.
    shards.resume_work();
    shards.pass(1_500);
    assert_eq!(shards.suspended().len(), 1);
    assert_eq!(shards.assignment(PartitionId(0)), before);

    assert_eq!(shards.refusal(set_on_loss(OnLoss::Continue)), None);
    shards.resume_work();
    shards.pass(10_000);
    assert_eq!(shards.owner_name(0).as_deref(), Some(other_than(&owner)));
}

#[test]
fn r76_a_member_whose_record_is_bad_loses_its_session_but_not_its_partitions() {
    let mut shards = Shards::named(config(), &["x"], 2);
    let (owner, before) = (
        shards.owner_name(0).expect("an owner"),
        shards.assignment(PartitionId(0)),
    );
    let record = kernel_nodes::member(GROUP, &owner);
    shards.cluster.plant(record.path(), BAD);
    let early = shards
        .cluster
        .call_again(&mut shards.admin, delete(record.path()));
    assert_matches!(early, Err(Refusal::MemberInUse { .. }));

    shards.close(&owner);
    shards.pass(60_000);
    assert_eq!(shards.assignment(PartitionId(0)), before);
    let removal = shards.refusal(member_write(GROUP, &owner, GroupOperation::Forget));
    assert!(removal.is_some_and(|error| error.contains(record.path())));

    assert_eq!(shards.refusal(delete(record.path())), None);
    shards.resume_work();
    shards.pass(3_000);
    assert_eq!(shards.owner_name(0).as_deref(), Some(other_than(&owner)));
}

#[test]
fn r76_only_an_operator_deletes_a_node_and_only_a_bad_one() {
    let (mut cluster, mut root) = Cluster::with_root(1);
    let document = r#"{"role": {"writer": {"members": ["app"], "write": ["/"]}}}"#;
    cluster.apply(&mut root, document);
    let mut writer = cluster.open_with(server(1), Credential::named("app"));
    let sides = kernel_nodes::sides();

    cluster.plant(sides.path(), br#"{"/zk":[1,1]}"#);
    assert_matches!(
        cluster.call_again(&mut root, delete(sides.path())),
        Err(Refusal::Reserved { .. })
    );
    cluster.plant(sides.path(), BAD);
    let denial = cluster
        .call_again(&mut writer, delete(sides.path()))
        .unwrap_err();
    assert!(denial.to_string().contains("cluster:servers"), "{denial}");
    assert!(cluster.call_again(&mut root, delete(sides.path())).is_ok());
}

/// The end of a session can need the size of transactions under which the session has grown (rule R32).
#[test]
fn r76_bad_limits_do_not_shrink_transactions() {
    let mut world = World::new();
    let raised = world.shards.view().limits().txn_bytes_max + 4096;
    let raise = amend(Amendment::RaiseLimit {
        name: "txn_bytes_max".to_owned(),
        value: raised.into(),
    });
    assert_eq!(world.shards.refusal(raise), None);
    world
        .shards
        .cluster
        .plant(kernel_nodes::limits().path(), BAD);
    let limits = world.shards.view().limits();
    assert!(limits.txn_bytes_max >= raised, "{limits:?}");
    assert_eq!(limits.check(), Ok(()));
}

#[test]
fn r76_only_the_leader_finds_the_bad_values_of_suspended_work_until_their_repair() {
    let mut shards = World::new().shards;
    let limits = kernel_nodes::range_limits(GROUP).path().to_owned();
    let group = kernel_nodes::group(GROUP).path().to_owned();
    shards.cluster.plant(&limits, BAD);
    shards.cluster.plant(&group, BAD);
    shards.pass(2_500);
    let review = |search: &mut BadValues, shards: &mut Shards, at| {
        search.review(&shards.cluster.server(at).execution);
        Vec::from_iter(search.found().map(|bad| bad.path.clone()))
    };
    let leader = shards.cluster.leader.expect("a leader");
    let follower = (1..=3).map(server).find(|at| *at != leader);
    let mut search = BadValues::default();
    assert!(review(&mut search, &mut shards, follower.expect("a follower")).is_empty());

    // Each review examines one piece of work.
    assert_eq!(review(&mut search, &mut shards, leader), [limits.as_str()]);
    assert_eq!(
        review(&mut search, &mut shards, leader),
        [limits.as_str(), group.as_str()]
    );
    assert_eq!(shards.refusal(delete(&limits)), None);
    assert_eq!(review(&mut search, &mut shards, leader), [group]);
}

#[test]
fn r76_the_bad_record_of_a_member_is_found_in_a_group_without_a_map() {
    let mut shards = Shards::without_map(1);
    shards.cluster.raise_feature_level();
    shards.obedient = false;
    assert!(shards.group("a", GroupOperation::Leave).is_ok());
    let record = kernel_nodes::member(GROUP, "a");
    shards.cluster.plant(record.path(), BAD);
    shards.pass(2_500);
    let leader = shards.cluster.leader.expect("a leader");
    let mut search = BadValues::default();
    search.review(&shards.cluster.server(leader).execution);
    let found = Vec::from_iter(search.found().map(|bad| bad.path.as_str()));
    assert_eq!(found, [record.path()]);
}

#[test]
fn r76_a_successor_assumes_no_timeout_that_a_bad_value_hides() {
    for path in [
        kernel_nodes::cluster().path(),
        kernel_nodes::limits().path(),
    ] {
        let mut cluster = Cluster::new(1);
        assert!(longest_timeout_ms(cluster.state(server(1))) < u32::MAX);
        cluster.plant(path, BAD);
        assert_eq!(longest_timeout_ms(cluster.state(server(1))), u32::MAX);
    }
}
