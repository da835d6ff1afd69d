//! What partitions wait for, and the options that limit each wait.

use std::collections::{BTreeMap, BTreeSet};
use std::time::UNIX_EPOCH;

use folkmoot_admin::inspect::awaited::AwaitedData;
use folkmoot_client::{MapView, MemberInfo, MemberState, MovePhase, MoveReason, PartitionView};

/// The reason why a partition does not take its next step.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wait<'a> {
    /// These members have not reported that their replicas are ready.
    Ready(Vec<&'a str>),
    /// The same, without a move.
    CatchUp(Vec<&'a str>),
    /// The owner has not released the partition.
    Release(&'a str),
    /// A process that was taken over may still act as the owner.
    Lease(&'a str),
    /// The owner has gone, and so have all other members with a replica.
    Return(&'a str),
}

impl<'a> Wait<'a> {
    /// `absent` are the members whose partitions may wait for them.
    pub(super) fn find(partition: &'a PartitionView, absent: &BTreeSet<&str>) -> Option<Self> {
        let owner = partition.owner.as_ref();
        let Some(movement) = &partition.movement else {
            let replicas = partition.replicas.iter().map(|it| it.member.as_str());
            let mut former = owner
                .map(|it| it.member.as_str())
                .into_iter()
                .chain(replicas);
            let awaited = former.find(|member| absent.contains(member));
            return awaited
                .filter(|_| partition.live_owner().is_none())
                .map(Self::Return);
        };
        if movement.is_catch_up() {
            let late = partition.replicas.iter().filter(|it| it.lives && !it.ready);
            let late = Vec::from_iter(late.map(|it| it.member.as_str()));
            return match late.is_empty() {
                true => owner
                    .filter(|it| !it.lives)
                    .map(|it| Self::Lease(&it.member)),
                false => Some(Self::CatchUp(late)),
            };
        }
        let is_ready = |id: &&str| {
            let mut replicas = partition.replicas.iter();
            replicas.any(|replica| replica.member == *id && replica.ready && replica.lives)
        };
        let target = movement.target.iter().map(String::as_str);
        let unready: Vec<_> = target.filter(|id| !is_ready(id)).collect();
        if movement.phase == MovePhase::Preparing && !unready.is_empty() {
            return Some(Self::Ready(unready));
        }
        owner.map(|owner| match owner.lives {
            true => Self::Release(&owner.member),
            false => Self::Lease(&owner.member),
        })
    }

    /// Describes the wait, after the words "waits for".
    pub(super) fn text(&self) -> String {
        match self {
            Self::Ready(members) | Self::CatchUp(members) => {
                format!("{} to report a ready replica", members.join(" and "))
            }
            Self::Release(owner) => format!("{owner} to release it"),
            Self::Lease(owner) => format!("the end of the lease of {owner}'s former process"),
            Self::Return(owner) => format!("the return of {owner}"),
        }
    }

    /// Describes what ends a wait of this kind.
    pub(super) fn limit(&self, view: &MapView) -> String {
        let (config, group) = (&view.config, &view.group);
        let seconds = |millis: u64| millis as f64 / 1000.0;
        match self {
            // Without reports, the members that are sick would count as ready.
            Self::Ready(_) if has_ready_replica(view) => format!(
                "a move waits up to {} s for reports of readiness (--prepare-timeout)",
                seconds(config.prepare_timeout_ms)
            ),
            Self::Ready(_) => format!(
                "a move waits up to {} s for reports of readiness (--prepare-timeout); if the \
                 members send none, run `folkmoot partition configure {group} --readiness false`",
                seconds(config.prepare_timeout_ms)
            ),
            Self::CatchUp(_) => format!(
                "a replica that does not catch up within {} s (--prepare-timeout) stays until its \
                 replacement is ready",
                seconds(config.prepare_timeout_ms)
            ),
            Self::Release(_) => format!(
                "an owner that does not release a partition loses it after {} s (--revoke-timeout), \
                 once its lease has ended",
                seconds(config.revoke_timeout_ms)
            ),
            Self::Lease(_) => {
                "a member that was taken over has a lease for one session timeout".to_owned()
            }
            Self::Return(_) => format!(
                "partitions wait up to {} s for an absent member (--offline-delay), unless it has \
                 announced a restart",
                seconds(config.offline_delay_ms)
            ),
        }
    }
}

fn has_ready_replica(view: &MapView) -> bool {
    let mut replicas = view.partitions.iter().flat_map(|it| &it.replicas);
    replicas.any(|replica| replica.ready && replica.lives)
}

/// Returns the members for which partitions may still wait. Only servers have the clock that decides it,
/// so this is an estimate by the wall clock. A map without data waits for none.
pub(super) fn absent<'a>(
    view: &MapView,
    members: &'a [MemberInfo],
    holds_data: Option<bool>,
) -> BTreeSet<&'a str> {
    if holds_data == Some(false) {
        return BTreeSet::new();
    }
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
    let is_absent = |MemberInfo { record, .. }: &&MemberInfo| {
        let delay_ms = record
            .restart_delay_ms
            .unwrap_or(view.config.offline_delay_ms);
        let until = u128::from(record.since.0) + u128::from(delay_ms);
        record.state == MemberState::Gone && record.why != "left" && now <= until
    };
    let absent = members.iter().filter(is_absent);
    absent.map(|member| member.id.as_str()).collect()
}

/// Describes the members that get no partitions, because of their failures or an operator's word.
pub(super) fn avoided(members: &[MemberInfo]) -> Vec<String> {
    let note = |member: &MemberInfo| {
        if member.record.why == "cordoned" {
            let id = &member.id;
            return Some(format!(
                "{id} is cordoned: it gets no new partitions until `folkmoot member uncordon`"
            ));
        }
        let failure = match member.record.why.strip_prefix("avoided-")? {
            "not-ready" => "did not get ready in time",
            "no-release" => "did not release a partition in time",
            "failed" => "has reported a failure",
            "flapping" => "keeps restarting",
            later => later,
        };
        Some(format!(
            "{} {failure}: it gets no new partitions, and is tried again later",
            member.id
        ))
    };
    members.iter().filter_map(note).collect()
}

/// Returns whether a partition waits for its newest data. That wait replaces any [`Wait`].
fn awaits_data(partition: &PartitionView, awaited: &[AwaitedData]) -> bool {
    awaited
        .iter()
        .any(|it| it.partitions.binary_search(&partition.partition).is_ok())
}

/// Describes each kind of wait in a map once.
pub(super) fn notes(
    view: &MapView,
    absent: &BTreeSet<&str>,
    awaited: &[AwaitedData],
) -> Vec<String> {
    let waits = view
        .partitions
        .iter()
        .filter(|it| !awaits_data(it, awaited))
        .filter_map(|it| Wait::find(it, absent));
    let mut waits: Vec<Wait<'_>> = waits.collect();
    waits.sort();
    waits.dedup_by_key(|wait| std::mem::discriminant(wait));
    waits.iter().map(|wait| wait.limit(view)).collect()
}

/// Describes the limit of moves in progress that the map has reached, as it applies to moves for balance.
pub(super) fn reached_limit(view: &MapView) -> Option<String> {
    let (mut moves, mut of_members) = (0, BTreeMap::<&str, u32>::new());
    for partition in view.partitions.iter().filter(|it| !it.is_dropping()) {
        let movement = partition.movement.as_ref();
        let Some(movement) = movement.filter(|it| it.reason != MoveReason::Rejoin) else {
            continue;
        };
        moves += 1;
        // Neither a queued replica nor an owner that is gone uses a limit.
        let unready = partition.replicas.iter().filter(|it| it.lives && !it.ready);
        let members: BTreeSet<&String> = (unready.map(|replica| &replica.member))
            .chain(partition.live_owner().map(|owner| &owner.member))
            .chain(movement.target.first())
            .collect();
        for member in members {
            *of_members.entry(member).or_default() += 1;
        }
    }
    if moves >= view.config.moves_in_flight_max {
        return Some(format!(
            "further moves wait until one of {moves} has ended, unless they are more urgent (--max-moves)"
        ));
    }
    let most = view.config.member_moves_in_flight_max;
    let (member, moves) = of_members.into_iter().find(|(_, moves)| *moves >= most)?;
    Some(format!(
        "further moves of {member} wait until one of its {moves} has ended (--max-moves-per-member)"
    ))
}
