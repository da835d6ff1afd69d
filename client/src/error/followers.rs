//! The errors of an owner's calls about its followers.

use folkmoot_proto::ErrorKind;
use folkmoot_proto::partition::PartitionId;

use super::WriteError;

/// The reason an owner must not acknowledge a write, skip a follower, or serve a copy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FollowerError {
    /// The member does not own the partition with this token, or its lease has expired.
    #[error(
        "this member does not own partition {partition} with that token: send the request to the present owner"
    )]
    NotOwner {
        /// The partition.
        partition: PartitionId,
    },
    /// Fewer replicas are ready and answer than the map's `min_replicas`.
    #[error(
        "partition {partition} has too few ready replicas that answer: wait for a follower, or add a member"
    )]
    TooFewReplicas {
        /// The partition.
        partition: PartitionId,
    },
    /// The text is not the [ticket of a preparation](crate::Preparation::ticket).
    #[error("the text is not a ticket: send the ticket of the preparation unchanged")]
    BadTicket,
    /// The ticket's preparation is not among the followers. It has ended, or this member's map lags.
    #[error(
        "the followers of partition {partition} lack the preparation of this ticket: prepare the replica again"
    )]
    NotListed {
        /// The partition.
        partition: PartitionId,
    },
    /// The cluster has refused a withdrawal, or has not answered. You can repeat it.
    #[error(transparent)]
    Withdrawal(#[from] WriteError),
}

impl FollowerError {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NotOwner { .. } => ErrorKind::NotOwner,
            Self::TooFewReplicas { .. } => ErrorKind::TooFewReplicas,
            Self::BadTicket => ErrorKind::BadArguments,
            Self::NotListed { .. } => ErrorKind::NoAnswer,
            Self::Withdrawal(error) => error.kind(),
        }
    }

    /// Returns whether the same call can succeed later.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.kind().is_retryable()
    }
}
