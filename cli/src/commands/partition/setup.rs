//! The request of `folkmoot partition create` and `configure`.

use std::time::Duration;

use folkmoot_client::{MapConfig, OnLoss, PartitionMap, PolicyConfig, RangeLimits, Session, Zxid};
use folkmoot_proto::partition::{DeclareMap, EnsureMap, Ensured, MapData};

use super::args::{LossAction, Options};
use super::chosen;
use crate::failure::{Code, Failure};
use crate::ui::note;

/// Returns the request for the options, and the configuration that it leads to.
pub(super) async fn request(
    session: &Session,
    group: &str,
    (before, on_loss): (&MapConfig, OnLoss),
    options: Options,
) -> Result<(DeclareMap, MapConfig), Failure> {
    let millis = |time: Duration| (time.as_secs_f64() * 1000.0).round() as u64;
    let mut call = EnsureMap::new(group);
    let new = &mut call.settings;
    new.replicas = options.replicas;
    new.readiness = options.readiness;
    new.offline_delay_ms = options.offline_delay.map(millis);
    new.prepare_timeout_ms = options.prepare_timeout.map(millis);
    new.revoke_timeout_ms = options.revoke_timeout.map(millis);
    new.min_residence_ms = options.min_residence.map(millis);
    new.moves_in_flight_max = options.max_moves;
    new.member_moves_in_flight_max = options.max_moves_per_member;
    new.balance_per_minute = options.balance_per_minute;
    new.recovery_per_minute = options.recovery_per_minute;
    new.approval_percent = options.approval_percent;
    new.min_partitions = options.min_partitions;
    new.max_partitions = options.max_partitions;
    new.fixed_ranges = options.fixed_ranges;
    new.on_loss = options.on_loss.map(|given| match given {
        LossAction::Continue => OnLoss::Continue,
        LossAction::Wait => OnLoss::Wait,
    });
    if options.policy.policy.is_some() || options.policy.policy_config.is_some() {
        let policy = chosen(session, before.policy.clone(), options.policy).await?;
        call.policy = Some(policy.unwrap_or_else(PolicyConfig::kernel));
    }
    let config = call.config(before);
    let mut data = MapData::default();
    (data.holds_data, data.min_replicas) = (options.holds_data, options.min_replicas);
    // `--holds-data` can replace the present action, so the kernel checks that case.
    let kept = data.holds_data.is_none().then_some(on_loss);
    if call.settings.on_loss.or(kept) == Some(OnLoss::Wait) && !config.readiness {
        return Err(Failure::configuration(
            "--on-loss wait needs reports of readiness: use --readiness true, or --on-loss continue",
        ));
    }
    if let Some(choice) = &config.policy
        && config.policy != before.policy
    {
        session.check_policy(choice.clone()).await?;
    }
    Ok((DeclareMap { map: call, data }, config))
}

/// Returns whether the map has changed. A leader of release 0.1.1 or earlier gets the configuration and the
/// limits in separate requests, and cannot wait for lost data.
pub(super) async fn send(
    map: &PartitionMap,
    DeclareMap { map: call, data }: DeclareMap,
    config: MapConfig,
    [limits_before, limits]: [Option<RangeLimits>; 2],
) -> Result<(Zxid, bool), Failure> {
    let waits = call.settings.on_loss == Some(OnLoss::Wait);
    let sent = map.send_declaration(call.clone(), data).await;
    match sent.map_err(Failure::from) {
        Err(failure) if failure.code == Code::UpgradeNeeded && !data.is_unset() => {
            return Err(Code::UpgradeNeeded.because(
                "nothing was changed, because --holds-data and --min-replicas need this release on all \
                 servers: upgrade or start those that `folkmoot cluster status` names, or omit these options",
            ));
        }
        Err(failure) if failure.code == Code::UpgradeNeeded && !waits => {}
        sent => return sent.map(|(zxid, ensured)| (zxid, ensured == Ensured::Changed)),
    }
    let Some(layout) = call.layout else {
        // The first plan of a new policy needs the limits. An invalid configuration must not change them.
        if limits != limits_before && config.validate().is_ok() {
            map.limit_ranges(limits).await?;
        }
        return Ok((map.configure(config).await?, true));
    };
    let zxid = map.create(config, layout).await?;
    if limits.is_some() {
        let text = format!(
            "created the map, but setting its limits failed: use `folkmoot partition configure {}`",
            call.group
        );
        map.limit_ranges(limits).await.inspect_err(|_| note(text))?;
    }
    Ok((zxid, true))
}
