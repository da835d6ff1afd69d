//! The HTTP API of real servers.

mod abandoned;
mod balancer;
mod calls;
mod inspect;
mod leaderless;
mod listener;
mod nodes;
mod sessions;
mod shares;
mod subtrees;
mod support;
mod sync;
mod targets;
mod transactions;
mod watches;
