//! The conversion of a mount that is too large for one migration, as `docs/extend/plugins.md` shows it.

use folkmoot_sdk::prelude::*;

/// Returns the stock of an item, and converts its node if that has the former layout.
pub fn stock(cx: &mut Context, item: &str) -> Result<u64, Rejection> {
    let (old, new) = (format!("json-{item}"), format!("u64-{item}"));
    if let Some(count) = cx.tree().read_json::<u64>(&old)? {
        cx.tree_mut().write_u64(&new, count)?;
        cx.tree_mut().delete(&old)?;
    }
    Ok(cx.tree().read_u64(&new)?)
}
