//! The moves of a plan: when each may begin, and the transactions that carry them out.
//!
//! - `urgency`: whether the members that a plan chooses make a move, and of which class.
//! - `targets`: the planned moves that have not begun, and what each waits for.
//! - `catch_ups`: the outdated replicas that wait for their turn to copy.
//! - `traffic`: the moves and the copies in progress in one map.
//! - `slots` and `capacity`: the limit on the moves of all maps, and the capacities of members.
//! - `run`: a controller's turn, and the transaction that examines partitions and begins moves.
//! - `agenda`: the partitions that must be examined, now or later.
//! - `revokes`: the time for which an owner that does not release a partition may still serve it.
//! - `outcomes` and `stalls`: the moves that have failed, and those that take too long to find an owner.

pub(super) mod agenda;
pub(super) mod capacity;
pub(super) mod catch_ups;
pub(super) mod outcomes;
pub(super) mod revokes;
pub(super) mod run;
pub(super) mod slots;
pub(super) mod stalls;
pub(super) mod targets;
pub(super) mod traffic;
pub(super) mod urgency;
