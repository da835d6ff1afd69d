//! The primitives with which teams share a server (rule R55).
//!
//! - A [`FairQueue`] decides whose work is next.
//! - A [`TokenBucket`] limits a rate. [`TokenBuckets`] has one for each key.
//! - A [`Pool`] limits how much one team holds at a time.

mod fair_queue;
mod pool;
mod token_bucket;

pub use self::fair_queue::{FairQueue, FairSet, Items};
pub use self::pool::{Pool, queue_share, share, soft_share};
pub use self::token_bucket::{TokenBucket, TokenBuckets};
