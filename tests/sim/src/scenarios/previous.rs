//! Scenarios of the way back to a previous plugin (rule R71).

use folkmoot_core::state::{View as _, usage};
use folkmoot_proto::Digest;
use folkmoot_proto::client::Operation;
use folkmoot_proto::partition::{Layout, MapConfig, MapOperation, PolicyConfig};
use folkmoot_proto::plugin_history::{PREVIOUS, PreviousPlugin};
use folkmoot_proto::reply::Refusal;
use serde_json::json;

use super::access::{open_as, with_document};
use super::leader::Leader;
use crate::policies::{Detector, Planner};
use crate::runtime::{Known, installation};

fn mount(known: Known) -> Operation {
    Operation::Mount {
        path: "/b".to_owned(),
        digest: known.digest(),
        config: Vec::new(),
    }
}

fn unmount() -> Operation {
    let path = "/b".to_owned();
    Operation::Unmount { path }
}

/// Checks all records, in the order of their names, and that the quotas count them.
fn check_records(leader: &Leader, expected: &[PreviousPlugin]) -> Result<(), String> {
    let state = leader.state();
    let names = state.children(PREVIOUS, None, usize::MAX).into_iter();
    let nodes = names.filter_map(|name| state.node(&format!("{PREVIOUS}/{name}")));
    let found = Vec::from_iter(nodes.map(|node| PreviousPlugin::decode(node.data)));
    let (kept, recounted) = (usage::kept(state), usage::recounted(state));
    match found == expected && kept == recounted {
        true => Ok(()),
        false => Err(format!(
            "the records are {found:?}, and the usages {kept:?} for {recounted:?}"
        )),
    }
}

/// A detector, a map and a mount keep their previous plugins until they are removed.
pub(super) fn a_repeated_deployment_keeps_the_way_back() -> Result<(), String> {
    let quota = json!({"on": ["/b", "group:g"], "bytes": 1_000_000});
    let (mut leader, mut root) = with_document(&json!({"quota": {"b": quota}}))?;
    let (detector, planner) = (Detector::Fixed, Planner::Sticky);
    for bytes in [
        detector.bytes(),
        planner.bytes(),
        Known::Lock.bytes(),
        Known::Election.bytes(),
    ] {
        leader.install(&mut root, bytes)?;
    }
    let choice = |digest: Digest, text: &str| PolicyConfig {
        digest,
        configuration: text.to_owned(),
    };
    let detect = |choice| Operation::SetDetector {
        group: "absent".to_owned(),
        choice,
    };
    let on_map = |operation| Operation::Map {
        group: "g".to_owned(),
        operation,
    };
    let (config, layout) = (MapConfig::default(), Layout::Ranges(1));
    leader.call_ok(&mut root, on_map(MapOperation::Create { config, layout }))?;
    for (text, recipe) in [
        ("{}", Known::Lock),
        ("", Known::Election),
        ("", Known::Election),
    ] {
        let config = MapConfig {
            policy: Some(choice(planner.digest(), text)),
            ..MapConfig::default()
        };
        leader.call_ok(&mut root, detect(Some(choice(detector.digest(), text))))?;
        leader.call_ok(&mut root, on_map(MapOperation::Configure { config }))?;
        leader.call_ok(&mut root, mount(recipe))?;
    }
    let expected = [
        PreviousPlugin::new(detector.digest(), b"{}"),
        PreviousPlugin::new(planner.digest(), b"{}"),
        PreviousPlugin::new(Known::Lock.digest(), b""),
    ];
    check_records(&leader, &expected)?;
    for removal in [detect(None), on_map(MapOperation::Remove), unmount()] {
        leader.call_ok(&mut root, removal)?;
    }
    check_records(&leader, &[])
}

/// At its limit of nodes, a team can replace a plugin, and add a node only by a rollback.
pub(super) fn a_full_quota_leaves_the_way_back() -> Result<(), String> {
    let (mut leader, mut root) = with_document(&json!({
        "role": {"a": {"members": ["a"], "manage": ["/b", "group:g"]}},
        "quota": {"b": {"on": ["/b", "group:g"], "nodes": 1}},
    }))?;
    for bytes in [
        Detector::Fixed.bytes(),
        Known::Lock.bytes(),
        Known::Election.bytes(),
    ] {
        leader.install(&mut root, bytes)?;
    }
    let detect = |text: Option<&str>| Operation::SetDetector {
        group: "g".to_owned(),
        choice: text.map(|text| PolicyConfig {
            digest: Detector::Fixed.digest(),
            configuration: text.to_owned(),
        }),
    };
    let (config, layout) = (MapConfig::default(), Layout::Ranges(1));
    let create = Operation::Map {
        group: "g".to_owned(),
        operation: MapOperation::Create { config, layout },
    };
    for step in [create, mount(Known::Lock), detect(Some(""))] {
        leader.call_ok(&mut root, step)?;
    }
    let mut team = open_as(&mut leader, 2, "a")?;
    leader.call_ok(&mut team, mount(Known::Election))?;
    leader.call_ok(&mut team, detect(None))?;
    match leader.call(&mut team, detect(Some("{}")))? {
        Err(Refusal::QuotaExceeded { .. }) => leader.call_ok(&mut team, detect(Some(""))),
        other => Err(format!("another detector gets {other:?}")),
    }
}

/// Neither its removal by another team nor the next upload takes a mount's previous plugin away.
pub(super) fn a_previous_plugin_outlasts_its_last_name() -> Result<(), String> {
    let role = json!({"members": ["a"], "manage": ["plugin:a"]});
    let (mut leader, mut root) = with_document(&json!({"role": {"a": role}}))?;
    leader.install(&mut root, Known::Election.bytes())?;
    let mut team = open_as(&mut leader, 2, "a")?;
    for step in installation(Known::Lock.bytes(), "a") {
        leader.call_ok(&mut team, step)?;
    }
    leader.call_ok(&mut root, mount(Known::Lock))?;
    leader.call_ok(&mut root, mount(Known::Election))?;
    let digest = Known::Lock.digest();
    leader.call_ok(&mut team, Operation::RemoveComponent { digest })?;
    leader.install(&mut root, Known::Counter.bytes())?;
    leader.call_ok(&mut root, mount(Known::Lock))?;
    leader.call_ok(&mut root, mount(Known::Election))?;
    leader.call_ok(&mut root, unmount())?;
    leader.install(&mut root, Known::Latch.bytes())?;
    match leader.state().component(digest) {
        Some(_) => Err("the component outlasts the mount".to_owned()),
        None => Ok(()),
    }
}
