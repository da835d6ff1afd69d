//! `folkmoot quota`: the use of space and activity, against their limits.

use clap::Subcommand;
use folkmoot_client::Session;
use folkmoot_client::access::{AccessControl, Gauge, Usages};

use crate::args::{Format, Global};
use crate::connect::{Interrupts, with_session};
use crate::failure::Failure;
use crate::ui::Output;

/// The width of a bar, in characters.
const BAR_WIDTH: usize = 10;

#[derive(Clone, Copy, Debug, Subcommand)]
pub(crate) enum Quota {
    /// List your quotas, your shares and the limits of your roles, or all with `read` on `cluster:access`.
    List,
}

pub(crate) async fn run(global: &Global, command: Quota, out: Output) -> Result<(), Failure> {
    let Quota::List = command;
    let read = async |session: &Session| Ok(AccessControl::new(session).usages().await?);
    let usages = with_session(global, Interrupts::End, read).await?;
    let rows = rows(&usages);
    match out.format == Format::Json || rows.is_empty() {
        true => out.print("no quotas apply to this identity", &usages),
        false => out.text_table(&["OF", "WHAT", "USED", "LIMIT", "FULL"], &rows),
    }
}

fn rows(usages: &Usages) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for (name, quota) in &usages.quotas {
        let of = format!("quota {name}");
        rows.push(row(&of, "nodes", quota.nodes, number));
        rows.push(row(&of, "bytes", quota.bytes, size));
        rows.push(row(&of, "mounts", quota.mounts, number));
        for role in usages.used_by.get(name).into_iter().flatten() {
            let user = format!("used by role {role}");
            rows.push(
                [of.as_str(), user.as_str(), "", "", ""]
                    .map(str::to_owned)
                    .to_vec(),
            );
        }
    }
    let watches = format!("watches on server {}", usages.server);
    for (name, role) in &usages.roles {
        let of = format!("role {name}");
        for (what, gauge) in [
            ("sessions", role.sessions),
            (watches.as_str(), role.watches),
            ("writes per second", role.writes_per_second),
        ] {
            rows.extend(gauge.map(|gauge| row(&of, what, gauge, number)));
        }
    }
    for (team, shares) in &usages.shares {
        let of = format!("share of {team}");
        for (resource, gauge) in shares {
            let (resource, place) = match resource.split_once(':') {
                Some((resource, place)) => (resource, format!(" at {place}")),
                None if Usages::SERVER_RESOURCES.contains(&resource.as_str()) => {
                    (resource.as_str(), format!(" on server {}", usages.server))
                }
                None => (resource.as_str(), String::new()),
            };
            let what = resource.replace('_', " ") + &place;
            let format = if resource.ends_with("bytes") {
                size
            } else {
                number
            };
            rows.push(row(&of, &what, *gauge, format));
        }
    }
    rows
}

fn row(
    of: &str,
    what: &str,
    Gauge { used, limit }: Gauge,
    format: fn(u64) -> String,
) -> Vec<String> {
    let bar = limit.map(|limit| bar(used, limit)).unwrap_or_default();
    let limit = limit.map_or_else(|| "none".to_owned(), format);
    vec![of.to_owned(), what.to_owned(), format(used), limit, bar]
}

/// Returns a bar with a percentage. Both are full only if nothing more fits.
fn bar(used: u64, limit: u64) -> String {
    let percent = used.saturating_mul(100).checked_div(limit).unwrap_or(100);
    let filled = percent.min(100) as usize * BAR_WIDTH / 100;
    let (filled, empty) = ("█".repeat(filled), "░".repeat(BAR_WIDTH - filled));
    format!("{filled}{empty} {percent} %")
}

fn number(number: u64) -> String {
    number.to_string()
}

fn size(bytes: u64) -> String {
    let mut units = [(30, "GiB"), (20, "MiB"), (10, "KiB")].into_iter();
    match units.find(|(bits, _)| bytes >> bits > 0) {
        Some((bits, unit)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << bits) as f64),
        None => format!("{bytes} B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_users_of_quotas_and_shares_have_rows() {
        let gauge = serde_json::json!({"used": 1024, "limit": 2048});
        let usages = serde_json::json!({
            "server": 1,
            "quotas": {"q": {"on": ["/q"], "nodes": gauge, "bytes": gauge, "mounts": gauge}},
            "roles": {},
            "used_by": {"q": ["pay"]},
            "shares": {"pay": {"result_bytes": gauge, "waits:/a_bytes": gauge}},
        });
        let rows = rows(&serde_json::from_value(usages).unwrap());
        assert_eq!(rows[5][1], "waits at /a_bytes");
        assert_eq!(rows[5][2], number(1024));
        assert_eq!(rows[3][..2], ["quota q", "used by role pay"]);
        assert_eq!(
            rows[4][..4],
            ["share of pay", "result bytes", "1.0 KiB", "2.0 KiB"]
        );
    }

    #[test]
    fn a_bar_is_full_only_at_its_limit() {
        assert_eq!(bar(0, 1000), "░░░░░░░░░░ 0 %");
        assert_eq!(bar(999, 1000), "█████████░ 99 %");
        assert_eq!(bar(2500, 1000), "██████████ 250 %");
        assert_eq!(bar(0, 0), "██████████ 100 %");
    }
}
