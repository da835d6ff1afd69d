//! One team fills a replicated pool, and another one continues.

use folkmoot_proto::access::{Credential, ROOT, Usages};
use folkmoot_proto::client::{KernelOperation, Operation};
use folkmoot_proto::group::GroupOperation;
use folkmoot_proto::group_call::DropPartitions;
use folkmoot_proto::limits::{
    COMPONENTS_MAX, Limits, MAP_PARTITIONS_MAX, TXN_BYTES_MIN, UPLOAD_CHUNK_BYTES_MIN,
};
use folkmoot_proto::partition::{Layout, MapConfig, MapOperation, PartitionId};
use folkmoot_proto::reply::Reply;
use folkmoot_proto::{Digest, RequestId};

use super::super::clients::{
    Client, create, invoke, join_at, map_write, member_write, mount, upload_chunk,
};
use super::super::cluster::{Cluster, server};
use super::super::policies::policy_config;
use super::said;
use crate::execution::memory_limit::MemoryLimit;
use crate::execution::quotas::users::add_users;
use crate::state::{State, View, usage};

const DOCUMENT: &str = r#"{"role": {
    "pay": {"members": ["pay"], "manage": ["/pay", "group:pay.*", "group:both", "plugin:pay.*"]},
    "shop": {"members": ["shop"], "manage": ["/shop", "group:shop.*", "plugin:shop.*"],
             "call": ["/pay"], "write": ["group:both"]}},
    "quota": {"shop": {"on": ["group:shop.counted", "plugin:shop.*"]}}}"#;

/// One server, with a session of each team and of `root`.
pub(super) struct Shared {
    pub(super) cluster: Cluster,
    pub(super) root: Client,
    pub(super) pay: Client,
    pub(super) shop: Client,
}

impl Shared {
    pub(super) fn new(limits: Limits) -> Self {
        let mut cluster = Cluster::with_limits(1, limits);
        cluster.raise_feature_level();
        let mut root = open(&mut cluster, ROOT);
        cluster.apply(&mut root, DOCUMENT);
        for path in ["/pay", "/shop"] {
            cluster.call_ok(&mut root, create(path));
        }
        let (pay, shop) = (open(&mut cluster, "pay"), open(&mut cluster, "shop"));
        Self {
            cluster,
            root,
            pay,
            shop,
        }
    }

    pub(super) fn pay(&mut self, operation: Operation) -> Reply {
        call(&mut self.cluster, &mut self.pay, operation)
    }

    pub(super) fn shop(&mut self, operation: Operation) -> Reply {
        call(&mut self.cluster, &mut self.shop, operation)
    }

    pub(super) fn state(&self) -> &State {
        self.cluster.state(server(1))
    }

    /// Returns the use and the limit of a share, as `shop` sees them in its listing.
    #[track_caller]
    fn listed(&self, resource: &str) -> (u64, Option<u64>) {
        let mut usages = Usages::new(server(1));
        add_users(&mut usages, self.state(), MemoryLimit::default(), "shop");
        assert!(!usages.shares.contains_key("pay"));
        let gauge = usages.shares["shop"][resource];
        (gauge.used, gauge.limit)
    }

    /// Checks that `shop` gets `count` items and no more, and that `pay` gets one afterwards.
    #[track_caller]
    pub(super) fn fill(
        &mut self,
        count: usize,
        share: &str,
        item: impl Fn(&str, usize) -> Operation,
    ) {
        for number in 0..count {
            self.shop(item("shop", number)).expect("within the share");
        }
        assert_beyond(self.shop(item("shop", count)), share);
        self.pay(item("pay", 0)).expect("another team continues");
    }
}

pub(super) fn open(cluster: &mut Cluster, identity: &str) -> Client {
    cluster.open_with(server(1), Credential::named(identity))
}

pub(super) fn call(cluster: &mut Cluster, client: &mut Client, operation: Operation) -> Reply {
    client.acked = RequestId(client.next.0 - 1);
    cluster.call_again(client, operation)
}

#[track_caller]
pub(super) fn assert_beyond(reply: Reply, share: &str) {
    let said = said(reply);
    assert!(
        said.contains(&format!("team shop has a share of {share}")),
        "{said}"
    );
}

pub(super) fn create_map(group: &str, partitions: u32) -> Operation {
    let config = MapConfig {
        moves_in_flight_max: 4096,
        member_moves_in_flight_max: 4096,
        ..MapConfig::default()
    };
    let layout = Layout::Ranges(partitions);
    map_write(group, MapOperation::Create { config, layout })
}

fn upload(team: &str, number: usize, size: u32) -> Operation {
    let digest = Digest::sha256(format!("{team} {number}").as_bytes());
    upload_chunk(
        digest,
        size,
        0,
        vec![0; UPLOAD_CHUNK_BYTES_MIN.min(size as usize)],
    )
}

fn with_component_bytes(bytes: u32) -> Shared {
    Shared::new(Limits {
        component_bytes_max: bytes,
        components_bytes_max: bytes.into(),
        ..Limits::default()
    })
}

#[test]
fn r55_a_team_has_a_share_of_the_detectors() {
    let mut it = Shared::new(Limits::default());
    let digest = it.cluster.install(&mut it.root, "failure-detector");
    let choose = |team: &str, number: usize| Operation::SetDetector {
        group: format!("{team}.{number}"),
        choice: Some(policy_config(digest, "")),
    };
    it.fill(48, "48 failure detectors", choose);
    it.shop(choose("shop", 0)).expect("a change is no growth");
}

#[test]
fn r55_a_team_has_a_share_of_the_mounts() {
    let mut it = Shared::new(Limits {
        mounts_max: 8,
        ..Limits::default()
    });
    let digest = it.cluster.install(&mut it.root, "lock");
    it.fill(6, "6 mounts", |team, number| {
        mount(&format!("/{team}/{number}"), digest, b"")
    });
}

#[test]
fn r55_a_team_has_a_share_of_the_partitions() {
    let mut it = Shared::new(Limits::default());
    // The share shrinks with the use of others, who need not be a team.
    it.cluster.call_ok(&mut it.root, create_map("other", 4));
    for group in ["shop.a", "shop.b"] {
        // Such a large request pauses its sender.
        let mut root = open(&mut it.cluster, ROOT);
        it.cluster
            .call_ok(&mut root, create_map(group, MAP_PARTITIONS_MAX as u32));
    }
    it.fill(0, "393213 partitions", |team, number| {
        let partitions = if team == "shop" {
            MAP_PARTITIONS_MAX
        } else {
            1
        };
        create_map(&format!("{team}.{number}"), partitions as u32)
    });
}

#[test]
fn r55_a_team_has_a_share_of_the_moves() {
    let mut it = Shared::new(Limits::default());
    // No member reports that it is ready, so each move keeps its place.
    let mut begin = |team: &str, group: &str, partitions| {
        let mut client = open(&mut it.cluster, team);
        it.cluster
            .call_ok(&mut client, member_write(group, "m", join_at("", None)));
        it.cluster
            .call_ok(&mut client, create_map(group, partitions));
        for _ in 0..3 {
            it.cluster.pass_ms(300);
        }
        let state = it.cluster.state(server(1));
        state.moving(state.map_of(group).expect("a map").0).len()
    };
    assert_eq!(begin("shop", "shop.a", 3100), 3072);
    assert_eq!(begin("shop", "shop.b", 1), 0);
    assert_eq!(begin("pay", "pay.a", 10), 10);
    assert_eq!(it.listed("moves"), (3072, Some(3065)));
    let (partition, members) = (PartitionId(0), vec!["m".to_owned()]);
    assert_beyond(
        it.shop(map_write(
            "shop.b",
            MapOperation::Move { partition, members },
        )),
        "3065 moves",
    );
}

#[test]
fn r55_drops_take_no_place_from_a_requested_move() {
    let (mut it, group) = (Shared::new(Limits::default()), "shop.a");
    let mut names = Vec::from_iter((0..=3072).map(|number| format!("{number:04}")));
    let layout = Layout::Names(names.clone());
    let config = MapConfig {
        readiness: false,
        moves_in_flight_max: 4096,
        member_moves_in_flight_max: 4096,
        ..MapConfig::default()
    };
    it.shop(member_write(group, "m", join_at("", None)))
        .unwrap();
    it.shop(map_write(group, MapOperation::Create { config, layout }))
        .unwrap();
    for _ in 0..6 {
        it.cluster.pass_ms(300);
    }
    let drop = DropPartitions {
        group: group.to_owned(),
        names: names.split_off(1),
    };
    it.cluster
        .call_ok(&mut it.root, KernelOperation::DropPartitions(drop).into());
    let (map, _) = it.state().map_of(group).expect("a map");
    assert_eq!(it.state().moving(map).len(), 3072);
    assert_eq!(it.listed("moves"), (0, Some(3072)));
    it.shop(member_write(group, "n", join_at("", None)))
        .unwrap();
    let (partition, members) = (PartitionId(0), vec!["n".to_owned()]);
    it.shop(map_write(group, MapOperation::Move { partition, members }))
        .expect("all places are free");
}

#[test]
fn r55_a_team_has_a_share_of_the_promised_bytes() {
    let mut it = Shared::new(Limits::default());
    it.fill(6, "201326592 bytes of components", |team, number| {
        upload(team, number, 32 << 20)
    });
    assert_eq!(it.listed("uploads").0, 6);
    assert_eq!(it.listed("component_bytes"), (192 << 20, Some(168 << 20)));
}

#[test]
fn r55_a_team_has_a_share_of_the_installed_bytes() {
    let mut it = with_component_bytes(32);
    for name in ["shop.a", "shop.b", "shop.c", "shop.d"] {
        it.cluster.install(&mut it.shop, name);
    }
    assert_beyond(it.shop(upload("shop", 0, 1)), "24 bytes");
    assert_eq!(it.listed("component_bytes"), (24, Some(24)));
    assert_eq!(it.listed("components"), (4, Some(3072)));
    let (digest, name) = (
        it.cluster.install(&mut it.pay, "pay.a"),
        "shop.e".to_owned(),
    );
    assert_beyond(it.shop(Operation::Install { digest, name }), "24 bytes");
}

#[test]
fn r55_a_team_has_a_share_of_the_components() {
    let mut it = Shared::new(Limits::default());
    for number in 0..COMPONENTS_MAX / 4 * 3 {
        // A session keeps only so many results.
        if number % 512 == 0 {
            it.shop = open(&mut it.cluster, "shop");
        }
        it.cluster.install(&mut it.shop, &format!("shop.{number}"));
    }
    it.fill(0, "3072 components", |team, number| upload(team, number, 1));
}

#[test]
fn r55_a_team_abandons_a_component_that_only_others_use() {
    let mut it = with_component_bytes(32);
    let digest = Digest::sha256(b"lock");
    let name = |name: &str| Operation::Install {
        digest,
        name: name.to_owned(),
    };
    let remove = || Operation::RemoveComponent { digest };
    let unmount = |path: &str| Operation::Unmount {
        path: path.to_owned(),
    };
    it.shop(upload_chunk(digest, 4, 0, b"lock".to_vec()))
        .unwrap();
    it.shop(name("shop.lock")).unwrap();
    it.shop(mount("/shop/a", digest, b"")).unwrap();
    it.pay(mount("/pay/a", digest, b"")).unwrap();
    assert_eq!(it.shop(remove()).unwrap_err().code(), "component-in-use");
    it.shop(unmount("/shop/a")).unwrap();
    for _ in 0..2 {
        it.shop(name("shop.lock")).unwrap();
        assert!(
            it.state()
                .component(digest)
                .unwrap()
                .names()
                .eq(["shop.lock"])
        );
        it.shop(remove()).expect("abandoned");
        assert_eq!(usage::space_of(it.state(), "shop").bytes, 0);
    }
    it.shop(upload("shop", 0, 1)).unwrap();
    it.pay(invoke("/pay/a", "acquire"))
        .expect("it stays in use");

    // Each component fits into a quarter of the room, but not both.
    let digest = Digest::sha256(b"hostile");
    it.shop(upload_chunk(digest, 7, 0, b"hostile".to_vec()))
        .unwrap();
    let name = "shop.other".to_owned();
    it.shop(Operation::Install { digest, name }).unwrap();
    it.pay(mount("/pay/b", digest, b"")).unwrap();
    let refused = it.shop(Operation::RemoveComponent { digest });
    assert_eq!(refused.unwrap_err().code(), "component-in-use");

    it.pay(unmount("/pay/a")).unwrap();
    it.shop(Operation::RemoveComponent { digest })
        .expect("the unused one makes room");
    assert_eq!(it.state().components().len(), 1);
    it.pay(unmount("/pay/b")).unwrap();
    it.pay(upload("pay", 0, 1)).unwrap();
    assert!(it.state().components().is_empty());
}

#[test]
fn r55_an_upload_gets_the_room_of_all_abandoned_components() {
    let mut it = with_component_bytes(4096);
    let digests = Vec::from_iter(
        (0..100).map(|number| it.cluster.install(&mut it.shop, &format!("shop.{number}"))),
    );
    for digest in digests {
        let digits = digest.to_string();
        let name = format!("abandoned-{digits:.12}");
        call(
            &mut it.cluster,
            &mut it.root,
            Operation::Install { digest, name },
        )
        .unwrap();
        it.shop(Operation::RemoveComponent { digest }).unwrap();
    }
    assert_eq!(it.state().components().len(), 100);
    it.pay(upload("pay", 0, 3072)).expect("a whole share");
}

#[test]
fn r55_permits_count_for_the_quota_of_their_group() {
    let (mut it, group) = (Shared::new(Limits::default()), "shop.counted");
    let (config, layout) = (MapConfig::default(), Layout::Ranges(1));
    it.shop(member_write(group, "m", join_at("", None)))
        .unwrap();
    it.shop(member_write(group, "m", GroupOperation::Leave))
        .unwrap();
    it.shop(map_write(group, MapOperation::Create { config, layout }))
        .unwrap();
    let before = usage::space_of(it.state(), "shop").bytes;
    let (members, ttl_ms) = (vec!["m".to_owned()], 1000);
    it.shop(map_write(group, MapOperation::Permit { members, ttl_ms }))
        .unwrap();
    assert!(usage::space_of(it.state(), "shop").bytes > before);
    it.shop(map_write(group, MapOperation::Remove)).unwrap();
    assert_eq!(usage::kept(it.state()), usage::recounted(it.state()));
}

#[test]
fn r55_a_team_has_a_share_of_the_waits_at_a_mount() {
    let mut it = Shared::new(Limits {
        txn_bytes_max: TXN_BYTES_MIN,
        mounts_max: 8,
        ..Limits::default()
    });
    it.cluster
        .install_and_mount(&mut it.root, "hostile", "/pay/a");
    let refusal = (0..20_000).find_map(|number| {
        if number % 256 == 0 {
            it.shop = open(&mut it.cluster, "shop");
        }
        it.shop(invoke("/pay/a", "wait")).err()
    });
    let waits = it.state().counters().waits;
    assert_beyond(Err(refusal.unwrap()), &format!("{waits} waits"));
    assert_eq!(it.listed("waits:/pay/a"), (waits, Some(waits)));
    it.pay(invoke("/pay/a", "wait"))
        .expect("another team continues");
}
