//! The leader's notes on a map: planned moves that have not begun, and partitions that members decline.

use std::collections::BTreeMap;

use folkmoot_client::{
    MapConfig, MapView, OnLoss, PartitionId, PartitionMap, ReadError, ReadRefusal, Session,
};
use folkmoot_core::state::kernel_nodes::{self, KernelNode};
use folkmoot_proto::partition::{Declined, Waiting};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::picture::spans;
use super::waits;
use crate::failure::Failure;

#[derive(Default, Serialize)]
pub(super) struct Backlog {
    waiting: Vec<Waiting>,
    pub(super) declined: Vec<Declined>,
    pub(super) on_loss: OnLoss,
}

async fn read<T: DeserializeOwned>(
    session: &Session,
    note: KernelNode<Vec<T>>,
) -> Result<Vec<T>, Failure> {
    match session.get(note.path()).await {
        // The notes only inform operators, and a later release can have another format.
        Ok(node) => Ok(note.decode(&node.data).unwrap_or_default()),
        Err(ReadError::Refused(ReadRefusal::NoNode { .. })) => Ok(Vec::new()),
        Err(error) => Err(error.into()),
    }
}

impl Backlog {
    pub(super) async fn read(session: &Session, group: &str) -> Result<Self, Failure> {
        Ok(Self {
            waiting: read(session, kernel_nodes::waiting(group)).await?,
            declined: read(session, kernel_nodes::declined(group)).await?,
            on_loss: PartitionMap::new(session, group).on_loss().await?,
        })
    }

    /// Describes why moves do not begin. The note lags by a second, and earlier releases write none, so
    /// without it the limits are derived from the map.
    pub(super) fn waits(&self, view: &MapView) -> Vec<String> {
        match self.waiting.is_empty() {
            true => Vec::from_iter(waits::reached_limit(view)),
            false => self
                .waiting
                .iter()
                .map(|it| describe(it, &view.config))
                .collect(),
        }
    }

    /// Keeps only what a partition without an owner can wait for.
    pub(super) fn for_recovery(mut self) -> Self {
        self.waiting
            .retain(|it| it.class == "recovery" || it.reason == "unplaced");
        self
    }

    pub(super) fn notes(&self, view: &MapView) -> Vec<String> {
        let mut declined = BTreeMap::<(&str, bool), Vec<PartitionId>>::new();
        for entry in &self.declined {
            declined
                .entry((&entry.member, entry.failed))
                .or_default()
                .push(entry.partition);
        }
        let declined = declined
            .into_iter()
            .map(|((member, failed), mut partitions)| {
                partitions.sort();
                describe_declined(member, failed, &spans(&partitions))
            });
        declined.chain(self.waits(view)).collect()
    }
}

fn describe_declined(member: &str, failed: bool, partitions: &str) -> String {
    let cause = match failed {
        true => format!("has failed at partitions {partitions}"),
        // The leader records a follower whose withdrawal it has refused in the same way (rule R89).
        false => {
            format!("has either given back partitions {partitions} or not answered their owners")
        }
    };
    format!("{member} {cause}, and does not get them for a while")
}

fn describe(waiting: &Waiting, config: &MapConfig) -> String {
    let Waiting {
        class,
        reason,
        detail,
        partitions,
    } = waiting;
    let cause = match (reason.as_str(), class.as_str()) {
        ("unplaced", _) => {
            let words = if detail.is_empty() {
                "it gives no reason"
            } else {
                detail
            };
            return format!(
                "partitions for which the policy finds no place: {partitions} ({words})"
            );
        }
        ("dropped-proposal", _) => {
            return format!("dropped proposals of the policy's last plan: {partitions} ({detail})");
        }
        ("max-moves-per-member", "catch-up") => {
            return format!(
                "catch-ups that wait for a free place, most of them at {detail} (--max-moves-per-member, \
                 --max-moves): {partitions}"
            );
        }
        ("withdrawn", _) => {
            return format!(
                "catch-ups that wait, most of them because owners have withdrawn {detail}, which did not \
                 answer: {partitions}; it is tried again within 15 s, or when you restart it"
            );
        }
        ("max-moves", _) => format!(
            "for one of {} places (--max-moves)",
            config.moves_in_flight_max
        ),
        ("max-moves-per-member", _) => format!(
            "for members that have {} moves in progress, such as {detail} (--max-moves-per-member)",
            config.member_moves_in_flight_max
        ),
        ("budget", "recovery") => {
            format!(
                "for the budget of {} a minute (--recovery-per-minute)",
                config.recovery_per_minute
            )
        }
        ("budget", _) => {
            format!(
                "for the budget of {} a minute (--balance-per-minute)",
                config.balance_per_minute
            )
        }
        ("residence", _) => format!(
            "until their partitions have stayed for {} s (--min-residence)",
            config.min_residence_ms as f64 / 1000.0
        ),
        ("permit", _) => "for a permit to stop".to_owned(),
        ("room", _) => format!("for room on members such as {detail}"),
        ("room-cycle", _) => format!(
            "for each other to make room on {}",
            detail.replace(',', ", ")
        ),
        ("slow-copies", _) => {
            format!(
                "because copies to or from {detail} have timed out or were withdrawn, and run fewer at a time"
            )
        }
        (later, _) => format!("for {later}"),
    };
    let advice = match reason.as_str() {
        "permit" => "; finish the restart, or let the permit of `member safe-to-stop` expire",
        "room" => "; if no partition leaves that member, raise its capacity or add a member",
        "room-cycle" => "; raise a capacity, add a member, or use `partition move` for one of them",
        "slow-copies" => "; lower --max-moves-per-member, or raise --prepare-timeout",
        _ => "",
    };
    format!("moves for {class} that wait {cause}: {partitions}{advice}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_has_not_failed_can_also_be_a_silent_follower() {
        assert_eq!(
            describe_declined("w1", false, "2-3"),
            "w1 has either given back partitions 2-3 or not answered their owners, and does not get them for a while"
        );
        assert_eq!(
            describe_declined("w1", true, "2-3"),
            "w1 has failed at partitions 2-3, and does not get them for a while"
        );
    }

    #[test]
    fn each_wait_names_its_limit_and_its_option() {
        let config = MapConfig {
            moves_in_flight_max: 11,
            member_moves_in_flight_max: 12,
            recovery_per_minute: 13,
            balance_per_minute: 14,
            min_residence_ms: 1_500,
            ..MapConfig::default()
        };
        for (class, reason, detail, end) in [
            ("repair", "max-moves", "", "11 places (--max-moves): 3"),
            (
                "drain",
                "max-moves-per-member",
                "w1",
                "12 moves in progress, such as w1 (--max-moves-per-member): 3",
            ),
            (
                "recovery",
                "budget",
                "",
                "13 a minute (--recovery-per-minute): 3",
            ),
            (
                "balance",
                "budget",
                "",
                "14 a minute (--balance-per-minute): 3",
            ),
            (
                "catch-up",
                "max-moves-per-member",
                "w1",
                "most of them at w1 (--max-moves-per-member, --max-moves): 3",
            ),
            (
                "catch-up",
                "withdrawn",
                "w1",
                "w1, which did not answer: 3; it is tried again within 15 s, or when you restart it",
            ),
            ("balance", "residence", "", "1.5 s (--min-residence): 3"),
            ("drain", "permit", "", "`member safe-to-stop` expire"),
            ("drain", "room", "a", "its capacity or add a member"),
            ("drain", "room-cycle", "a,b", "for one of them"),
            ("drain", "slow-copies", "a", "raise --prepare-timeout"),
            ("", "dropped-proposal", "why", "last plan: 3 (why)"),
            ("drain", "new", "", "moves for drain that wait for new: 3"),
            ("", "unplaced", "no GPU", "no place: 3 (no GPU)"),
            ("", "unplaced", "", "no place: 3 (it gives no reason)"),
        ] {
            let [class, reason, detail] = [class, reason, detail].map(str::to_owned);
            let waiting = Waiting {
                class,
                reason,
                detail,
                partitions: 3,
            };
            let text = describe(&waiting, &config);
            assert!(text.ends_with(end), "{text}");
        }
    }
}
