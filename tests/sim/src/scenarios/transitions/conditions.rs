//! The facts that a transition reads beside the assignment.

use folkmoot_core::partitions::transition::{Presence, Situation};
use folkmoot_proto::LogTime;
use folkmoot_proto::partition::{MapConfig, MemberIndex, OnLoss};

use self::Time::{Early, Late, Over};
use self::Trouble::{
    Avoided, Cordoned, Crowded, Draining, Failed, Flapping, Left, MayStop, Restarting,
};
use super::settings::{DELAY_MS, Settings, TIMEOUT_MS};
use super::state::{MEMBERS, NEW, State};

/// Each step finds all waits begun at this time.
pub(super) const BEGUN: LogTime = LogTime(1_000);
const RESTART_MS: u64 = 400;
const ALL: u8 = 0b111;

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
    /// The member has several catch-ups at a time.
    Crowded,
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

    /// Returns the conditions of a map that only an operator can help: the last owner has missed its deadline.
    pub(super) fn awaiting_operator(holder: Option<MemberIndex>) -> Self {
        let members = holder.map_or(0, |it| 1 << it.0);
        Self::CALM.with(Avoided, members).waiting()
    }

    pub(super) fn common(members: usize) -> Vec<Self> {
        let mut all = vec![
            Self::CALM,
            Self::at(Late),
            Self::at(Late).with(Flapping, ALL),
            Self::at(Late).with(Crowded, ALL),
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
            Cordoned, Failed, Avoided, Flapping, Draining, Left, MayStop, Restarting, Crowded,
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
        match settings.holds_data() && settings.records_states() {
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
            let offline_delay_ms = if has_left { 0 } else { config.offline_delay_ms };
            let delay_ms = restart_delay_ms.unwrap_or(offline_delay_ms);
            Presence {
                incarnation: facts.incarnation(),
                changed: state.changed(member),
                draining: has(Draining),
                has_left,
                cordoned: is_avoided || has(Cordoned),
                has_failed: is_avoided || has(Failed),
                is_avoided,
                flaps: has(Flapping),
                is_crowded: has(Crowded),
                is_silent: false,
                may_stop: has(MayStop),
                restart_delay_ms,
                offline_until: (!facts.lives).then_some(BEGUN.plus_millis(delay_ms)),
                fenced_until: state.is_fenced.then_some(now.plus_millis(1)),
            }
        };
        Situation {
            config,
            data: state.settings.data(),
            on_loss: self.on_loss(state.settings),
            feature_level: state.settings.level,
            zxid: NEW,
            now,
            members: MEMBERS.map(|it| (it, presence(it))).into(),
        }
    }
}
