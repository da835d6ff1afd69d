//! The names that earlier releases used.
#![allow(non_upper_case_globals, reason = "the constants stand for variants")]

use crate::access::Usages;
use crate::group::{GroupConfig, MemberRecord, MemberSpec};
use crate::partition::{Layout, MapConfig, MoveReason, PartitionChange};
use crate::released::{Refusal, WatchEnd};
use crate::{Digest, ServerId, WallTime};

/// Deprecated: use [`ServerId`]. It is not a type alias, because `MemberId(1)`
/// would not compile with one.
#[doc(hidden)]
pub use crate::ServerId as MemberId;

/// Returns the name that a server's certificate of the first release has in place of `name`, or
/// `None` if `name` is not that of a server.
#[must_use]
pub fn former_server_name(name: &str) -> Option<String> {
    Some(format!("member{}", name.strip_prefix("server")?))
}

#[doc(hidden)]
impl Refusal {
    #[deprecated(note = "use `Refusal::OwnerSessionClosed`")]
    pub const OwnerNotOpen: Self = Self::OwnerSessionClosed;
    #[deprecated(note = "use `Refusal::DeadlineExceeded`")]
    pub const DeadlinePassed: Self = Self::DeadlineExceeded;

    #[deprecated(note = "the client's methods return the converted refusal")]
    #[must_use]
    pub fn of_native_write(self) -> Self {
        crate::reply::Refusal::from(self).for_native_write().into()
    }
}

#[doc(hidden)]
impl WatchEnd {
    #[deprecated(note = "use `WatchEnd::CancelledByClient`")]
    pub const Unwatched: Self = Self::CancelledByClient;
}

#[doc(hidden)]
impl MoveReason {
    #[deprecated(note = "use `MoveReason::Rejoin`")]
    pub const Return: Self = Self::Rejoin;
}

#[doc(hidden)]
impl MemberRecord {
    #[deprecated(note = "use `MemberRecord::update_state`")]
    pub fn tell(&mut self, why: &str, now: WallTime) {
        self.update_state(why, now);
    }
}

#[doc(hidden)]
impl GroupConfig {
    #[deprecated(note = "use `GroupConfig::from_node`")]
    #[must_use]
    pub fn of_node(value: &[u8]) -> Self {
        Self::from_node(value)
    }

    #[deprecated(note = "use `GroupConfig::validate`")]
    pub fn check(&self) -> Result<(), String> {
        self.validate().map_err(|error| error.to_string())
    }
}

#[doc(hidden)]
impl MemberSpec {
    #[deprecated(note = "use `MemberSpec::validate`")]
    pub fn check(&self) -> Result<(), String> {
        self.validate().map_err(|error| error.to_string())
    }
}

#[doc(hidden)]
impl MapConfig {
    #[deprecated(note = "use `MapConfig::validate`")]
    pub fn check(&self) -> Result<(), String> {
        self.validate().map_err(|error| error.to_string())
    }
}

#[doc(hidden)]
impl Layout {
    #[deprecated(note = "use `Layout::validate`")]
    pub fn check(&self) -> Result<(), String> {
        self.validate().map_err(|error| error.to_string())
    }
}

#[doc(hidden)]
impl PartitionChange {
    #[deprecated(note = "use `PartitionChange::validate`")]
    pub fn check(&self) -> Result<(), String> {
        self.validate().map_err(|error| error.to_string())
    }
}

#[doc(hidden)]
impl Digest {
    #[deprecated(note = "use `Digest::sha256`")]
    pub fn of(bytes: &[u8]) -> Self {
        Self::sha256(bytes)
    }
}

#[doc(hidden)]
impl Usages {
    #[deprecated(note = "use `Usages::new`")]
    pub fn of(server: ServerId) -> Self {
        Self::new(server)
    }
}
