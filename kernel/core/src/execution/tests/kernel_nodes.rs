//! The paths, levels and bytes of the kernel's nodes, which releases have stored and clients read.

use std::collections::BTreeSet;

use folkmoot_proto::capability::MountCapabilities;
use folkmoot_proto::group::GroupConfig;
use folkmoot_proto::limits::Limits;
use folkmoot_proto::partition::{self, OnLoss};
use folkmoot_proto::plugin_history::{PluginUser, installations_path};
use folkmoot_proto::{Digest, MountId, SessionId, cluster, detector, group, limits, session};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::clients::{join_at, member_write, mount};
use super::cluster::{Cluster, server};
use crate::execution::Work;
use crate::state::kernel_nodes::{self as nodes, KINDS, KernelNode};
use crate::state::{Stamp, View};
use crate::transaction::TransactionBuilder;
use crate::transaction::groups::StoredMember;

const MEMBER: &str = concat!(
    r#"{"state":"alive","since":1,"why":"joined","incarnation":2,"session":3,"draining":true,"#,
    r#""healthy":true,"suspect":false,"zone":"z","capacity":[4],"restart_delay_ms":null,"#,
    r#""offline_until":5,"fenced_until":6,"own_drain":true,"cordoned":true}"#
);

/// The names of the kinds that were compared.
#[derive(Default)]
struct Pins(BTreeSet<&'static str>);

impl Pins {
    #[track_caller]
    fn place<T>(&mut self, node: &KernelNode<T>, path: &str, level: u32) {
        assert_eq!((node.path(), node.kind().level), (path, level));
        self.0.insert(node.kind().name);
    }

    #[track_caller]
    fn pin<T: Serialize + DeserializeOwned>(
        &mut self,
        node: &KernelNode<T>,
        path: &str,
        level: u32,
        json: &str,
    ) {
        self.place(node, path, level);
        let value = node.decode(json.as_bytes()).expect(json);
        assert_eq!(String::from_utf8_lossy(&node.encode(&value)), json);
    }
}

fn pin_groups(pins: &mut Pins) {
    pins.pin(
        &nodes::group("g"),
        &group::group_path("g"),
        2,
        r#"{"retention_ms":null}"#,
    );
    let member = nodes::member("g", "a").holding::<StoredMember>();
    pins.pin(
        &member,
        &format!("{}/a", group::members_path("g")),
        1,
        MEMBER,
    );
    let spec = r#"{"address":"h:1","zone":"z","capacity":[4],"meta":{"k":"v"}}"#;
    pins.pin(
        &nodes::live_member("g", "a"),
        &format!("{}/a", group::live_path("g")),
        1,
        spec,
    );
    pins.pin(
        &nodes::on_loss("g"),
        &partition::on_loss_path("g"),
        4,
        r#""wait""#,
    );
    let declined = r#"[{"member":"a","partition":1,"failed":true,"until":2}]"#;
    pins.pin(
        &nodes::declined("g"),
        &partition::declined_path("g"),
        3,
        declined,
    );
    let waiting = r#"[{"class":"c","reason":"r","detail":"d","partitions":1}]"#;
    pins.pin(
        &nodes::waiting("g"),
        &partition::waiting_path("g"),
        3,
        waiting,
    );
    pins.pin(
        &nodes::range_limits("g"),
        &partition::range_limits_path("g"),
        3,
        r#"{"min":1,"max":2}"#,
    );
    let merge = r#"{"partition":1,"into":2,"reason":null}"#;
    pins.pin(
        &nodes::merging("g"),
        &partition::merging_path("g"),
        3,
        &format!("[{merge}]"),
    );
    let abandoned = format!(r#"[[{merge},"cause"]]"#);
    pins.pin(
        &nodes::abandoned_merges("g"),
        &partition::abandoned_merges_path("g"),
        4,
        &abandoned,
    );
    pins.pin(
        &nodes::hot_keys("g"),
        &partition::hot_keys_path("g"),
        3,
        r#"[{"hash":1,"load":2,"reason":"r"}]"#,
    );
    let origins = partition::origins_path("g");
    pins.pin(&nodes::origins("g"), &origins, 3, "null");
    pins.pin(
        &nodes::origin("g", 1),
        &format!("{origins}/1"),
        3,
        r#"{"from":[0],"reason":"r"}"#,
    );
}

fn pin_imports(pins: &mut Pins) {
    let record = r#"{"id":7,"run":1,"root":"/zk/a","begun":2,"finished":3,"checked":4}"#;
    pins.pin(&nodes::import(7), "/folkmoot/imports/7", 3, record);
    pins.pin(
        &nodes::import_marks(7),
        "/folkmoot/imports/7/marks",
        3,
        "[1,2]",
    );
    pins.pin(
        &nodes::sides(),
        "/folkmoot/imports/sides",
        4,
        r#"{"/zk":[1,2],"/zk/a":null}"#,
    );
    let original = r#"{"root":"/zk","except":["/zk/a"],"to":"cluster","original":{"path":"/","hashes":[1],"shows_life":true}}"#;
    pins.pin(
        &nodes::original("ab"),
        "/folkmoot/imports/originals/ab",
        4,
        original,
    );
}

fn pin_others(pins: &mut Pins) {
    let digest = Digest::sha256(b"");
    let record = r#"{"expected":{"services":{"backups":1},"servers":{"1":["backups"]}},"gateway_timeout_ms":2,"wait_ended_in":null}"#;
    pins.pin(&nodes::cluster(), cluster::CLUSTER, 4, record);
    // The bootstrap file has the same type, and pins its fields.
    let all = serde_json::to_string(&Limits::default()).unwrap();
    pins.pin(&nodes::limits(), limits::LIMITS, 4, &all);
    let work = nodes::suspension("x").holding::<Work>();
    pins.pin(
        &work,
        "/folkmoot/suspended/x",
        3,
        r#"{"work":"members","group":"g"}"#,
    );
    let demands = r#"{"expiring":true,"grants":[{"path":"/a","token":1,"due":2}]}"#;
    pins.pin(
        &nodes::revocations(SessionId(26)),
        &session::Revocations::path(SessionId(26)),
        2,
        demands,
    );
    pins.pin(
        &nodes::installations(digest),
        &installations_path(digest),
        4,
        r#"{"a":{"zxid":1,"time_ms":2}}"#,
    );
    pins.pin(
        &nodes::unmounted("ab"),
        "/folkmoot/unmounted/ab",
        4,
        r#"{"name":"lock","state_version":1}"#,
    );
    pins.pin(
        &nodes::capabilities(7),
        &MountCapabilities::path(MountId(7)),
        5,
        r#"{"allowed":["revoke","clock","read:/a","group:g"],"previous":["clock"],"for_team":true}"#,
    );
    let choice = format!(r#"{{"digest":"{digest}","configuration":"c"}}"#);
    pins.pin(
        &nodes::detector("g"),
        &detector::detector_path("g"),
        1,
        &choice,
    );
}

/// Compares the nodes that the core never decodes with those of a cluster.
fn pin_written(pins: &mut Pins) {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    cluster.raise_feature_level();
    let digest = cluster.install(&mut client, "memory");
    cluster.mount(&mut client, "/m", digest);
    cluster.call_ok(&mut client, mount("/m", digest, b"2"));
    let state = cluster.state(server(1));
    let mount = state.mount_at("/m").expect("a mount");
    let (id, version) = (mount.id, mount.version.0);
    for (node, path, level, value) in [
        (
            nodes::server(1),
            "/folkmoot/servers/1".to_owned(),
            1,
            r#"{"id":1,"peer_address":"","client_address":""}"#.to_owned(),
        ),
        (
            nodes::mount(id),
            format!("/folkmoot/mounts/{id}"),
            1,
            format!(r#"{{"path":"/m","digest":"{digest}","config":"2","version":{version}}}"#),
        ),
        (
            nodes::component(digest),
            format!("/folkmoot/plugins/{digest}"),
            1,
            r#"{"name":"memory","size":6,"description":"{\"state_version\":1}"}"#.to_owned(),
        ),
        (
            nodes::previous_plugin(format!("mount-{id}")),
            PluginUser::Mount(id).previous_path(),
            4,
            format!("{digest}\n"),
        ),
    ] {
        pins.place(&node, &path, level);
        assert_eq!(
            String::from_utf8_lossy(state.node(&path).expect(&path).data),
            value
        );
    }
    pins.place(&nodes::first_server(1), "/folkmoot/members/1", 1);
}

#[test]
fn each_kind_of_node_keeps_its_path_its_level_and_its_bytes() {
    let mut pins = Pins::default();
    for pin in [pin_groups, pin_imports, pin_others, pin_written] {
        pin(&mut pins);
    }
    assert_eq!(pins.0, KINDS.iter().map(|kind| kind.name).collect());
}

#[test]
fn a_group_that_was_never_configured_has_no_bad_value() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    cluster.call_ok(&mut client, member_write("g", "a", join_at("a", None)));
    let state = cluster.state(server(1));
    assert_eq!(
        nodes::group_config(state, "g"),
        Ok(Some(GroupConfig::default()))
    );
    assert_eq!(nodes::check(state, nodes::group("g").path()), Ok(()));
}

#[test]
#[should_panic = "needs feature level 4"]
fn r5_a_write_below_the_level_of_its_node_is_a_bug() {
    let mut cluster = Cluster::new(1);
    let overlay = cluster.server(server(1)).execution.cx.take_overlay();
    let (zxid, log_time) = (overlay.zxid().next(), overlay.log_time());
    let stamp = Stamp {
        zxid,
        log_time,
        wall_time: cluster.now().wall,
    };
    let mut builder = TransactionBuilder::new(overlay, stamp, log_time);
    let _ = nodes::on_loss("g").write(&mut builder, &OnLoss::Wait);
}
