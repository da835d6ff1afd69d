//! Scenarios of the request that creates or configures a map (rule R68).

use folkmoot_core::state::View as _;
use folkmoot_proto::Digest;
use folkmoot_proto::client::{KernelOperation, Operation};
use folkmoot_proto::partition::{
    EnsureMap, Ensured, Layout, OnLoss, PolicyConfig, on_loss_path, range_limits_path,
};
use folkmoot_proto::plugin_history::PluginUser;
use folkmoot_proto::reply::{Outcome, Refusal, Reply};

use super::leader::Leader;
use crate::runtime::AGAINST_SCHEMA;

fn ensure(ranges: u32, change: impl FnOnce(&mut EnsureMap)) -> Operation {
    let mut call = EnsureMap::new("g");
    call.layout = Some(Layout::Ranges(ranges));
    change(&mut call);
    KernelOperation::from(call).into()
}

fn policy(configuration: &str) -> PolicyConfig {
    PolicyConfig {
        digest: Digest::sha256(b"rebalancer"),
        configuration: configuration.to_owned(),
    }
}

fn expect(reply: Reply, expected: &Ensured) -> Result<(), String> {
    match reply {
        Ok(Outcome::Invoked(json))
            if serde_json::from_slice::<Ensured>(&json).is_ok_and(|it| it == *expected) =>
        {
            Ok(())
        }
        other => Err(format!("the reply is {other:?} instead of {expected:?}")),
    }
}

pub(super) fn a_starting_service_keeps_the_changes_of_operators() -> Result<(), String> {
    let mut leader = Leader::new()?;
    leader.raise_feature_level()?;
    let mut client = leader.open(1)?;
    leader.install(&mut client, b"rebalancer")?;
    let start = |ranges| ensure(ranges, |it| it.settings.replicas = Some(2));
    let tune = ensure(2, |it| {
        it.settings.offline_delay_ms = Some(7);
        it.settings.on_loss = Some(OnLoss::Wait);
        it.policy = Some(policy("{}"));
    });
    let overtaken = ensure(2, |it| {
        (it.if_policy, it.policy) = (Some(PolicyConfig::kernel()), Some(policy("")));
    });
    for (operation, expected) in [
        (start(2), Ensured::Changed),
        (tune.clone(), Ensured::Changed),
        (start(3), Ensured::Unchanged),
        (overtaken, Ensured::OtherPolicy(policy("{}"))),
        (tune, Ensured::Unchanged),
    ] {
        expect(leader.call(&mut client, operation)?, &expected)?;
    }
    if leader
        .state()
        .node(&PluginUser::Map("g").previous_path())
        .is_none()
    {
        return Err("the previous policy is not recorded".to_owned());
    }
    let wrong = ensure(2, |it| it.policy = Some(policy(AGAINST_SCHEMA)));
    match leader.call(&mut client, wrong)? {
        Err(Refusal::Rejected { code, .. }) if code == "bad-configuration" => Ok(()),
        other => Err(format!("a wrong configuration gets {other:?}")),
    }
}

/// The larger map is created in steps.
pub(super) fn a_map_gets_all_of_its_settings_or_none() -> Result<(), String> {
    for ranges in [2, 2100] {
        let mut leader = Leader::new()?;
        leader.raise_feature_level()?;
        let mut client = leader.open(1)?;
        for (min, expected) in [
            (0, None),
            (1, Some(Ensured::Changed)),
            (1, Some(Ensured::Unchanged)),
        ] {
            let operation = ensure(ranges, |it| {
                it.settings.on_loss = Some(OnLoss::Wait);
                (it.settings.min_partitions, it.settings.max_partitions) = (Some(min), Some(4000));
            });
            let reply = leader.call(&mut client, operation)?;
            let state = leader.state();
            let parts = [
                state.map_of("g").is_some(),
                state.node(&on_loss_path("g")).is_some(),
                state.node(&range_limits_path("g")).is_some(),
            ];
            if parts != [expected.is_some(); 3] {
                return Err(format!("after {reply:?}, these parts exist: {parts:?}"));
            }
            if let Some(expected) = expected {
                expect(reply, &expected)?;
            }
        }
    }
    Ok(())
}
