//! Scenarios of configurations that are checked against their plugins' schemas (rules R31 and R55).

use folkmoot_proto::Digest;
use folkmoot_proto::client::{NotAdmitted, Operation, ServerFrame};
use folkmoot_proto::partition::{Layout, MapConfig, MapOperation, PolicyConfig};
use folkmoot_proto::reply::Refusal;
use serde_json::json;

use super::access::{open_as, with_document};
use super::leader::Leader;
use crate::runtime::{AGAINST_SCHEMA, WITH_SCHEMA};

fn choice(component: &str, configuration: &str) -> PolicyConfig {
    PolicyConfig {
        digest: Digest::sha256(component.as_bytes()),
        configuration: configuration.to_owned(),
    }
}

fn set_detector(group: &str, configuration: &str) -> Operation {
    Operation::SetDetector {
        group: group.to_owned(),
        choice: Some(choice("failure-detector", configuration)),
    }
}

/// The client does not ask the plugin first.
pub(super) fn a_configuration_must_match_its_schema() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    for component in WITH_SCHEMA {
        leader.install(&mut client, component.as_bytes())?;
    }
    let operations = |configuration| {
        let config = MapConfig {
            policy: Some(choice("rebalancer", configuration)),
            ..MapConfig::default()
        };
        let map = |operation| Operation::Map {
            group: "shop".to_owned(),
            operation,
        };
        [
            set_detector("shop", configuration),
            map(MapOperation::Create {
                config: config.clone(),
                layout: Layout::Ranges(1),
            }),
            map(MapOperation::Configure { config }),
        ]
    };
    for (wrong, right) in operations(AGAINST_SCHEMA).into_iter().zip(operations("{}")) {
        match leader.call(&mut client, wrong)? {
            Err(Refusal::Rejected { code, .. }) if code == "bad-configuration" => {}
            other => return Err(format!("a wrong configuration gets {other:?}")),
        }
        leader.call_ok(&mut client, right)?;
    }
    Ok(())
}

/// Another session buys a team no further check. An unchanged configuration and other teams do not wait.
pub(super) fn a_team_pays_for_the_checks_of_its_schemas() -> Result<(), String> {
    let role = |team: &str| json!({"members": [team], "manage": [format!("group:{team}")]});
    let document = json!({"role": {"shop": role("shop"), "pay": role("pay")}});
    let (mut leader, mut root) = with_document(&document)?;
    leader.install(&mut root, b"failure-detector")?;
    let mut first = open_as(&mut leader, 2, "shop")?;
    let mut second = open_as(&mut leader, 3, "shop")?;
    let mut other = open_as(&mut leader, 4, "pay")?;
    leader.call_ok(&mut first, set_detector("shop", "[]"))?;
    leader.call_ok(&mut first, set_detector("shop", "{}"))?;
    leader.pass(10)?;
    leader.call_ok(&mut second, set_detector("shop", "{}"))?;
    let id = leader.ask(&mut second, set_detector("shop", "[]"));
    leader.run()?;
    let reason = NotAdmitted::Overloaded;
    if !leader
        .frames(second.stream)
        .contains(&ServerFrame::NotAdmitted { id, reason })
    {
        return Err("the team's next check does not wait".to_owned());
    }
    leader.call_ok(&mut other, set_detector("pay", "{}"))
}
