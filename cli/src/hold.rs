//! The hold of the feature level, which keeps a rollback possible.

use std::num::NonZeroU32;

use folkmoot_core::state::{FEATURE_LEVEL, State, View as _};

use crate::failure::Failure;

/// Reads the hold of the feature level. It is a variable, because the former release would refuse
/// an unknown key or option after a rollback.
pub(crate) fn feature_level_max() -> Result<Option<NonZeroU32>, Failure> {
    let value = std::env::var_os("FOLKMOOT_FEATURE_LEVEL_MAX").unwrap_or_default();
    match value.to_string_lossy().trim() {
        "" => Ok(None),
        text => text.parse().map(Some).map_err(|_| {
            Failure::configuration(format!(
                "FOLKMOOT_FEATURE_LEVEL_MAX is {text:?}: set it to the `feature_level` that \
                 `folkmoot cluster status --output json` shows, or remove it"
            ))
        }),
    }
}

/// Returns the level at which a new cluster begins. A hold cannot lower the level of its data.
pub(crate) fn first_level(former: Option<&State>) -> Result<u32, Failure> {
    let held = feature_level_max()?.map_or(FEATURE_LEVEL, NonZeroU32::get);
    Ok(held.clamp(former.map_or(0, State::feature_level), FEATURE_LEVEL))
}
