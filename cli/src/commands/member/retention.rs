//! `folkmoot member retention`: how long a group keeps the members that are gone.

use clap::Args;
use folkmoot_client::{Group, GroupConfig, Session};
use folkmoot_io::units::{self, Unit};
use folkmoot_proto::limits::RETENTION_MS_MAX;
use serde::Serialize;

use crate::failure::{Code, Failure};
use crate::ui::Output;

#[derive(Debug, Args)]
pub(crate) struct Retention {
    /// Name of the group.
    group: String,
    /// New retention: up to 168h, or `forever`. It creates the group if necessary. [new groups: 1h]
    #[arg(value_name = "SECONDS", value_parser = config)]
    retention: Option<GroupConfig>,
}

#[derive(Serialize)]
struct Document<'a> {
    group: &'a str,
    #[serde(flatten)]
    config: GroupConfig,
}

fn config(text: &str) -> Result<GroupConfig, String> {
    let mut config = GroupConfig::default();
    config.retention_ms = None;
    if text != "forever" {
        let time = units::parse_duration(text, Unit::Seconds);
        let time = time.map_err(|error| format!("{error}, or `forever`"))?;
        let millis = u64::try_from(time.as_millis()).ok();
        let millis = millis.filter(|millis| *millis <= RETENTION_MS_MAX);
        config.retention_ms = Some(millis.ok_or("expected up to 168h, or `forever`")?);
    }
    Ok(config)
}

pub(super) async fn run(
    session: &Session,
    Retention { group, retention }: &Retention,
    out: Output,
) -> Result<(), Failure> {
    let text = |config: GroupConfig| match config.retention_ms {
        Some(millis) => {
            let seconds = millis as f64 / 1000.0;
            format!("{group} removes members that are gone {seconds} s after their offline delay")
        }
        None => format!("{group} keeps members that are gone until `folkmoot member remove`"),
    };
    let handle = Group::new(session, group);
    if let Some(config) = *retention {
        let zxid = handle.configure(config).await?;
        return out.print_at(&text(config), zxid, Document { group, config });
    }
    let Some(config) = handle.config().await? else {
        return Err(Code::NoNode.because(format!("the group {group} does not exist")));
    };
    out.print(&text(config), &Document { group, config })
}
