//! The facts that a transition reads beside the assignment.

use folkmoot_core::partitions::transition::{Presence, Situation};
use folkmoot_core::state::FEATURE_LEVEL;
use folkmoot_proto::LogTime;
use folkmoot_proto::partition::{MapConfig, MapData, MemberIndex, OnLoss};

use self::Time::{Early, Late, Over};
use self::Trouble::{Avoided, Cordoned, Draining, Failed, Flapping, Left, MayStop, Restarting};
use super::state::{MEMBERS, NEW, State};

/// Each step finds all waits begun at this time.
pub(super) const BEGUN: LogTime = LogTime(1_000);
pub(super) const TIMEOUT_MS: u64 = 100;
const DELAY_MS: u64 = 200;
const RESTART_MS: u64 = 400;
const ALL: u8 = 0b111;

/// The settings that are part of a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Settings {
    pub(super) replicas: u32,
    pub(super) readiness: bool,
    /// Whether the feature level is above 3.
    pub(super) records_states: bool,
}

impl Settings {
    pub(super) fn new(replicas: u32) -> Self {
        Self {
            replicas,
            readiness: true,
            records_states: true,
        }
    }

    pub(super) fn without_readiness(self) -> Self {
        Self {
            readiness: false,
            ..self
        }
    }

    pub(super) fn without_states(self) -> Self {
        Self {
            records_states: false,
            ..self
        }
    }

    pub(super) fn config(self) -> MapConfig {
        MapConfig {
            replicas: self.replicas,
            readiness: self.readiness,
            prepare_timeout_ms: TIMEOUT_MS,
            revoke_timeout_ms: TIMEOUT_MS,
            offline_delay_ms: DELAY_MS,
            ..MapConfig::default()
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Time {
    Early,
    /// The deadlines of moves have passed.
    Late,
    /// Offline delays have passed too. Only an announced restart lasts longer.
    Over,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    Cordoned,
    /// The member has failed, but no healthy one could take its place.
    Failed,
    Avoided,
    Flapping,
    Draining,
    /// The member has left its group, if it is absent.
    Left,
    MayStop,
    Restarting,
}

/// Times, health, permits and the setting for losses. They are not part of a state, so they can change
/// between any two steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Conditions {
    pub(super) time: Time,
    /// A trouble, and one bit for each member that has it.
    trouble: Option<(Trouble, u8)>,
    on_loss: OnLoss,
}

impl Conditions {
    pub(super) const CALM: Self = Self::at(Early);
    /// The conditions under which a partition waits for no member.
    pub(super) const HOPELESS: Self = Self::at(Over).with(Avoided, ALL);

    const fn at(time: Time) -> Self {
        Self {
            time,
            trouble: None,
            on_loss: OnLoss::Continue,
        }
    }

    const fn with(self, trouble: Trouble, members: u8) -> Self {
        Self {
            trouble: Some((trouble, members)),
            ..self
        }
    }

    fn waiting(self) -> Self {
        Self {
            on_loss: OnLoss::Wait,
            ..self
        }
    }

    pub(super) fn common(members: usize) -> Vec<Self> {
        let mut all = vec![
            Self::CALM,
            Self::at(Late),
            Self::at(Late).with(Flapping, ALL),
            Self::at(Over),
            Self::at(Over).with(Draining, ALL).waiting(),
            Self::at(Over).with(Left, ALL).waiting(),
            Self::HOPELESS,
            Self::HOPELESS.waiting(),
        ];
        for one in (0..members).map(|it| 1 << it) {
            all.extend([
                Self::at(Over).with(Avoided, one),
                Self::CALM.with(MayStop, ALL ^ one),
            ]);
        }
        all
    }

    /// Returns each trouble of each single member, before and after all times.
    pub(super) fn rare(members: usize) -> Vec<Self> {
        let mut all = vec![Self::CALM.waiting(), Self::CALM.with(Cordoned, ALL)];
        for trouble in [
            Cordoned, Failed, Avoided, Flapping, Draining, Left, MayStop, Restarting,
        ] {
            for member in 0..members {
                all.extend([Early, Over].map(|time| Self::at(time).with(trouble, 1 << member)));
            }
        }
        all
    }

    pub(super) fn has(self, member: MemberIndex, trouble: Trouble) -> bool {
        matches!(self.trouble, Some((it, members)) if it == trouble && members >> member.0 & 1 == 1)
    }

    /// Returns the setting for losses, as far as the kernel accepts it.
    pub(super) fn on_loss(self, settings: Settings) -> OnLoss {
        match settings.readiness && settings.records_states {
            true => self.on_loss,
            false => OnLoss::Continue,
        }
    }

    pub(super) fn situation<'a>(self, state: &State, config: &'a MapConfig) -> Situation<'a> {
        let now = BEGUN.plus_millis(match self.time {
            Early => 0,
            Late => TIMEOUT_MS,
            Over => DELAY_MS + TIMEOUT_MS,
        });
        let presence = |member: MemberIndex| {
            let has = |trouble| self.has(member, trouble);
            let facts = state.member(member);
            let (is_avoided, has_left) = (has(Avoided) || has(Flapping), has(Left) && !facts.lives);
            let restart_delay_ms = has(Restarting).then_some(RESTART_MS);
            let delay_ms = restart_delay_ms.unwrap_or(if has_left { 0 } else { DELAY_MS });
            Presence {
                incarnation: facts.incarnation(),
                changed: BEGUN,
                draining: has(Draining),
                has_left,
                cordoned: is_avoided || has(Cordoned),
                has_failed: is_avoided || has(Failed),
                is_avoided,
                flaps: has(Flapping),
                is_crowded: false,
                may_stop: has(MayStop),
                restart_delay_ms,
                offline_until: (!facts.lives).then_some(BEGUN.plus_millis(delay_ms)),
                fenced_until: state.is_fenced.then_some(now.plus_millis(1)),
            }
        };
        Situation {
            config,
            data: MapData::default(),
            on_loss: self.on_loss(state.settings),
            feature_level: if state.settings.records_states {
                FEATURE_LEVEL
            } else {
                3
            },
            zxid: NEW,
            now,
            members: MEMBERS.map(|it| (it, presence(it))).into(),
        }
    }
}
