//! The consequences of a mount's new plugin for its holders, its callers and a later rollback.

use folkmoot_client::{BudgetUse, PathSample, PluginChanged, PluginInfo, TriedRollback};
use serde::Serialize;

use super::interface::Breaks;

/// The keys that a report has only if they apply.
#[derive(Serialize)]
pub(super) struct Consequences<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    ended_grants: Option<&'a PathSample>,
    #[serde(flatten)]
    breaks: Breaks,
    #[serde(skip_serializing_if = "Option::is_none")]
    rollback: Option<Rollback<'a>>,
    /// The reason why there is no way back.
    #[serde(skip_serializing_if = "Option::is_none")]
    obstacle: Option<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unchecked: Vec<Check>,
}

#[derive(Serialize)]
struct Rollback<'a> {
    #[serde(flatten)]
    tried: &'a TriedRollback,
    /// The factor by which the mount can grow until the rollback reaches a limit, if its cost grows alike.
    growth_factor: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Check {
    WayBack,
    EndedGrants,
}

impl<'a> Consequences<'a> {
    pub(super) fn new(from: &PluginInfo, to: &PluginInfo, result: &'a PluginChanged) -> Self {
        let mut unchecked = Vec::new();
        let is_judged = result.rollback.is_some() || result.obstacle.is_some();
        if to.state_version() > from.state_version() && !is_judged {
            unchecked.push(Check::WayBack);
        }
        if to.state_version() != from.state_version() && result.ended_grants.is_none() {
            unchecked.push(Check::EndedGrants);
        }
        Self {
            ended_grants: result.ended_grants.as_ref().filter(|it| !it.is_empty()),
            breaks: Breaks::between(&from.description, &to.description),
            rollback: result.rollback.as_ref().map(Rollback::new),
            obstacle: result.obstacle.as_deref(),
            unchecked,
        }
    }

    pub(super) fn lines(&self, may_end_grants: bool) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(grants) = self.ended_grants {
            let flag = if may_end_grants {
                ""
            } else {
                " (needs --end-grants)"
            };
            lines.push(format!("grants that end{flag}: {grants}"));
        }
        lines.extend(self.breaks.lines());
        lines.extend(self.rollback.iter().flat_map(Rollback::lines));
        lines.extend(self.obstacle.map(|it| format!("no way back: {it}")));
        if !self.unchecked.is_empty() {
            let checks = Vec::from_iter(self.unchecked.iter().map(|check| match check {
                Check::WayBack => "whether the conversion back works",
                Check::EndedGrants => "whether the migration ends grants",
            }));
            let cause = match self.unchecked.contains(&Check::EndedGrants) {
                true => ", because the leader has release 0.1.2 or earlier",
                false => "",
            };
            lines.push(format!("not checked{cause}: {}", checks.join(", and ")));
        }
        lines.iter().map(|line| format!("  {line}")).collect()
    }
}

impl<'a> Rollback<'a> {
    fn new(tried: &'a TriedRollback) -> Self {
        let tenths = tried
            .budget
            .iter()
            .filter_map(|it| it.limit.saturating_mul(10).checked_div(it.used));
        let tenths = u32::try_from(tenths.min().unwrap_or(u64::MAX)).unwrap_or(u32::MAX);
        Self {
            tried,
            growth_factor: f64::from(tenths) / 10.0,
        }
    }

    fn lines(&self) -> Vec<String> {
        let factor = match self.growth_factor < 10.0 {
            true => self.growth_factor,
            false => self.growth_factor.floor(),
        };
        let mut lines = vec![
            format!("budget of a rollback: {}", shares(&self.tried.budget)),
            format!("a rollback fits until the mount grows to about {factor} times its size"),
        ];
        for (title, paths) in [
            ("grants that a rollback would end", &self.tried.ended_grants),
            (
                "nodes that would differ after a rollback",
                &self.tried.other_nodes,
            ),
        ] {
            if !paths.is_empty() {
                lines.push(format!("{title}: {paths}"));
            }
        }
        lines
    }
}

/// Returns the used part of each limit.
pub(super) fn shares(budget: &[BudgetUse]) -> String {
    let parts = budget.iter().map(|it| {
        let percent = it.used.saturating_mul(100) / it.limit.max(1);
        format!("{percent} % of {}", it.measure)
    });
    Vec::from_iter(parts).join(", ")
}

#[cfg(test)]
mod tests {
    use folkmoot_client::{Digest, NodeChanges, Replaced, Zxid};
    use serde_json::json;

    use super::*;

    fn lines(from: u64, to: u64, result: &PluginChanged) -> Vec<String> {
        let [from, to] = [from, to].map(|version| PluginInfo {
            digest: Digest::sha256(b""),
            name: "stock".to_owned(),
            size: 1,
            description: json!({"state_version": version}).to_string(),
        });
        Consequences::new(&from, &to, result).lines(false)
    }

    fn result(ended_grants: Option<PathSample>) -> PluginChanged {
        let nodes = NodeChanges {
            created: 0,
            changed: 0,
            deleted: 0,
        };
        PluginChanged::new(Replaced::new(Zxid(1), nodes, Vec::new()), ended_grants)
    }

    #[test]
    fn the_tightest_limit_decides_how_far_a_mount_can_grow() {
        let budget = vec![
            BudgetUse::new("changes", 20_000, 32_768),
            BudgetUse::new("bytes", 1, 100),
            BudgetUse::new("milliseconds", 0, 2_000),
        ];
        let none = PathSample::default;
        let mut tried = result(Some(none()));
        tried.rollback = Some(TriedRollback::new(budget, none(), none()));
        let expected = [
            "  budget of a rollback: 61 % of changes, 1 % of bytes, 0 % of milliseconds",
            "  a rollback fits until the mount grows to about 1.6 times its size",
        ];
        assert_eq!(lines(1, 2, &tried), expected);
    }

    #[test]
    fn a_report_names_the_checks_that_an_earlier_leader_lacks() {
        let unchecked =
            "  not checked, because the leader has release 0.1.2 or earlier: whether the";
        let both =
            format!("{unchecked} conversion back works, and whether the migration ends grants");
        assert_eq!(lines(1, 2, &result(None)), [both]);
        assert_eq!(
            lines(2, 1, &result(None)),
            [format!("{unchecked} migration ends grants")]
        );
        assert!(lines(1, 1, &result(None)).is_empty());
    }
}
