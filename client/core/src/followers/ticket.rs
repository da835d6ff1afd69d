//! The admission of a copy: its replica must be among the owner's followers before it begins (rule R89).
//!
//! The follower's map can be newer than the owner's. An owner that served it at once would leave it out of
//! the next writes, which the copy lacks too.

use std::fmt;
use std::str::FromStr;

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::Zxid;

use super::{Follower, Followers};

/// The name of one preparation under one owner. Its text is `TOKEN.MOVE.INCARNATION` in all clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CopyTicket {
    /// The token of the source.
    pub token: Zxid,
    /// The id of the preparation's move.
    pub movement: Zxid,
    /// The incarnation of the member that prepares.
    pub incarnation: Zxid,
}

/// An owner's decision about a request for a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Admission {
    /// Each write from now on reaches this follower, so the owner may read the data for it.
    Admitted(Follower),
    /// The owner's map may be older than the follower's. Decide again after the next change.
    Unlisted,
    /// The ticket names a former ownership, so that no wait helps.
    Outdated,
}

impl CopyTicket {
    /// The longest wait for [`Admission::Admitted`], in milliseconds.
    pub const WAIT_MS: u64 = 5_000;

    /// Decides about a request with this ticket. `followers` is `None` unless the partition is owned.
    #[must_use]
    pub fn admit(&self, followers: Option<&Followers>) -> Admission {
        let Some(followers) = followers else {
            return Admission::Unlisted;
        };
        if followers.token > self.token {
            return Admission::Outdated;
        }
        let is_named = |it: &&Follower| {
            (followers.token, it.preparation, it.incarnation)
                == (self.token, Some(self.movement), self.incarnation)
        };
        match followers.list.iter().find(is_named) {
            Some(follower) => Admission::Admitted(follower.clone()),
            None if mutation::is_on(Mutation::CopyBeforeListed) => Admission::Admitted(Follower {
                member: String::new(),
                address: String::new(),
                incarnation: self.incarnation,
                preparation: Some(self.movement),
            }),
            None => Admission::Unlisted,
        }
    }
}

impl fmt::Display for CopyTicket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.token, self.movement, self.incarnation)
    }
}

/// The error for a text that is no [`CopyTicket`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the text is not a ticket")]
#[non_exhaustive]
pub struct BadTicket;

impl FromStr for CopyTicket {
    type Err = BadTicket;

    fn from_str(text: &str) -> Result<Self, BadTicket> {
        let mut numbers = text.split('.').map(|it| it.parse().ok().map(Zxid));
        let mut next = || numbers.next().flatten().ok_or(BadTicket);
        let ticket = Self {
            token: next()?,
            movement: next()?,
            incarnation: next()?,
        };
        numbers.next().is_none().then_some(ticket).ok_or(BadTicket)
    }
}
