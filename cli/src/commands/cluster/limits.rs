//! `folkmoot cluster raise-limit`.

use std::collections::BTreeMap;

use folkmoot_io::units::{self, Unit};
use folkmoot_proto::cluster::Amendment;

use super::admin;
use crate::args::Global;
use crate::failure::Failure;
use crate::ui::{Output, note};

pub(super) async fn raise(
    global: &Global,
    name: &str,
    value: &str,
    out: Output,
) -> Result<(), Failure> {
    let value = parse(name, value)?;
    let amendment = Amendment::RaiseLimit {
        name: name.to_owned(),
        value,
    };
    admin(global)?.amend(amendment).await?;
    if name == "session_timeout_max_ms" {
        note(format!(
            "Make a backup before clients use longer timeouts. To restore backups that end before \
             now, pass --former-session-timeout {value}ms."
        ));
    }
    let text = format!("The limit {name} is now {value}.");
    out.print(&text, &BTreeMap::from([(name, value)]))
}

/// Parses a value in the unit that the limit's name has.
fn parse(name: &str, value: &str) -> Result<u64, Failure> {
    if name.ends_with("_ms") {
        units::parse_count(value, Unit::Millis).map_err(Failure::configuration)
    } else if name.contains("_bytes") {
        units::parse_size(value).map_err(Failure::configuration)
    } else {
        let text = format!("{name} cannot be {value:?}: give a whole number");
        value.parse().map_err(|_| Failure::configuration(text))
    }
}
