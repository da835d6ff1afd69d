//! The settings that follow from whether a map's members hold data (rule R38).

use folkmoot_proto::partition::{MapConfig, MapData, MapRecord, MapSettings, OnLoss};
use folkmoot_proto::reply::Refusal;

use super::operations::bad;

/// The times for a member of a store to return, and to copy one partition, in milliseconds. A machine
/// restarts within the first, which is cheaper than a copy of all its data.
const STORE_OFFLINE_DELAY_MS: u64 = 300_000;
const STORE_PREPARE_TIMEOUT_MS: u64 = 300_000;

/// The times that one value of `holds_data` selects.
struct Times {
    offline_delay_ms: u64,
    prepare_timeout_ms: u64,
}

impl Times {
    fn new(holds_data: Option<bool>) -> Self {
        let released = MapConfig::default();
        let (offline_delay_ms, prepare_timeout_ms) = match holds_data {
            Some(true) => (STORE_OFFLINE_DELAY_MS, STORE_PREPARE_TIMEOUT_MS),
            Some(false) => (0, released.prepare_timeout_ms),
            None => (released.offline_delay_ms, released.prepare_timeout_ms),
        };
        Self {
            offline_delay_ms,
            prepare_timeout_ms,
        }
    }
}

/// Adds the settings that a request implies if it changes `holds_data`. It keeps those that the request
/// names, and the times that an operator has set in the `present` map.
///
/// Each instance of a service repeats its request at its start. That implies nothing, or it would undo
/// an operator's later changes.
pub(super) fn imply(settings: &mut MapSettings, present: Option<&MapRecord>, data: MapData) {
    let former = present.and_then(|it| it.data.holds_data);
    let Some(holds_data) = data.holds_data.filter(|it| Some(*it) != former) else {
        return;
    };
    let (before, after) = (Times::new(former), Times::new(Some(holds_data)));
    let config = present.map(|it| &it.config);
    if config.is_none_or(|it| it.offline_delay_ms == before.offline_delay_ms) {
        settings
            .offline_delay_ms
            .get_or_insert(after.offline_delay_ms);
    }
    if config.is_none_or(|it| it.prepare_timeout_ms == before.prepare_timeout_ms) {
        settings
            .prepare_timeout_ms
            .get_or_insert(after.prepare_timeout_ms);
    }
    settings.on_loss.get_or_insert(match holds_data {
        true => OnLoss::Wait,
        false => OnLoss::Continue,
    });
}

/// Checks the least number of replicas, if a request names one.
pub(super) fn check(requested: MapData, config: &MapConfig) -> Result<(), Refusal> {
    let replicas = config.replicas;
    match requested.min_replicas {
        Some(min) if !(1..=replicas).contains(&min) => Err(bad(format!(
            "the least number of ready replicas is {min}: choose one from 1 to the map's replicas, {replicas}"
        ))),
        _ => Ok(()),
    }
}
