//! The names that earlier releases used. `CHANGELOG.md` lists those that Rust cannot alias.
#![allow(non_upper_case_globals, reason = "the constants stand for variants")]

use std::time::Duration;

use folkmoot_client_core::FullMap;
use folkmoot_proto::partition::PartitionRecord;

use crate::{
    CancelOutcome, GrantError, GrantGuard, Group, Lock, MapChanges, MapError, MapView, MultiResult,
    NoResponse, PartitionId, PartitionMap, PolicyConfig, Session, SessionState, SetResult,
    StateChanges, TreeOutcome, WriteError, Zxid,
};

#[doc(hidden)]
pub use folkmoot_proto::MemberId;

// Not type aliases, because `use MemberChange::Add` would not compile with one.
#[doc(hidden)]
pub use crate::{
    ChangeRefused as MembersRefused, ListedServer as MemberStatus, ServerChange as MemberChange,
};

#[doc(hidden)]
#[deprecated(note = "use `CancelOutcome`")]
pub type Cancelled = CancelOutcome;

#[doc(hidden)]
#[deprecated(note = "use `GrantError`")]
pub type LockError = GrantError;

#[doc(hidden)]
#[deprecated(note = "use `GrantGuard`")]
pub type LockGuard = GrantGuard;

#[doc(hidden)]
#[deprecated(note = "use `MultiResult`")]
pub type MultiDone = MultiResult;

#[doc(hidden)]
#[deprecated(note = "use `PolicyConfig`")]
pub type PolicyChoice = PolicyConfig;

#[doc(hidden)]
#[deprecated(note = "use `SessionState`")]
pub type Standing = SessionState;

#[doc(hidden)]
#[deprecated(note = "use `StateChanges`")]
pub type StandingChanges = StateChanges;

#[doc(hidden)]
#[deprecated(note = "use `TreeOutcome`")]
pub type SubOutcome = TreeOutcome;

#[doc(hidden)]
#[deprecated(note = "use `NoResponse`")]
pub type Unanswered = NoResponse;

#[doc(hidden)]
#[deprecated(note = "use `SetResult`")]
pub type Written = SetResult;

#[doc(hidden)]
impl CancelOutcome {
    #[deprecated(note = "use `CancelOutcome::Cancelled`")]
    pub const InTime: Self = Self::Cancelled;
}

#[doc(hidden)]
impl MapError {
    #[deprecated(note = "use `MapError::RuntimeStopped`")]
    pub const TaskGone: Self = Self::RuntimeStopped;
}

#[doc(hidden)]
impl NoResponse {
    #[deprecated(note = "use `NoResponse::RuntimeStopped`")]
    pub const TaskGone: Self = Self::RuntimeStopped;
}

#[doc(hidden)]
impl Group {
    #[deprecated(note = "use `Group::remove_member`")]
    pub async fn forget(&self, id: &str) -> Result<Zxid, WriteError> {
        self.remove_member(id).await
    }
}

#[doc(hidden)]
impl Lock {
    #[deprecated(note = "use `Lock::try_acquire_for`")]
    pub async fn acquire_within(
        &self,
        patience: Duration,
    ) -> Result<Option<GrantGuard>, GrantError> {
        self.try_acquire_for(patience).await
    }
}

#[doc(hidden)]
impl PartitionMap {
    #[deprecated(note = "use `PartitionMap::watch`")]
    pub async fn follow(&self) -> Result<MapChanges, MapError> {
        self.watch().await
    }
}

#[doc(hidden)]
impl Session {
    #[deprecated(note = "use `Session::set_detector`")]
    pub async fn choose_detector(
        &self,
        group: &str,
        choice: Option<PolicyConfig>,
    ) -> Result<Zxid, WriteError> {
        self.set_detector(group, choice).await
    }

    #[deprecated(note = "use `Session::check_policy`")]
    pub async fn try_policy(&self, choice: PolicyConfig) -> Result<(), WriteError> {
        self.check_policy(choice).await
    }

    #[deprecated(note = "use `Session::state`")]
    pub fn standing(&self) -> SessionState {
        self.state()
    }

    #[deprecated(note = "use `Session::state_changes`")]
    pub fn standing_changes(&self) -> StateChanges {
        self.state_changes()
    }
}

#[doc(hidden)]
impl MapView {
    #[deprecated(note = "use `MapView::with_partitions`")]
    pub fn of_some<'a>(
        full: &FullMap,
        partitions: impl Iterator<Item = (&'a PartitionId, &'a PartitionRecord)>,
    ) -> Option<Self> {
        Self::with_partitions(full, partitions)
    }
}
