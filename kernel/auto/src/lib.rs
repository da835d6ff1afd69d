//! The decisions of servers with `[auto]`, which find, create and replace their cluster (rule R61).
//!
//! A server asks all others, calls [`next`] with their answers, and takes the [`Step`]. A real server
//! and the simulator do the same writes in the same order, and either can crash between any two.

mod founding;
mod messages;
mod rollout;
mod step;
mod writes;

pub use founding::{BACKUPS, Founding, LATER_CLUSTERS, Source, first_zxid};
pub use messages::{
    Answer, Description, Empty, Former, Leaving, Lineage, Record, Survived, Traces, Vacancy, Volume,
};
pub use rollout::{Hazard, Rollout, Sighting, check_rollout};
pub use step::{Instructions, Own, Step, next, reason_to_stop};
pub use writes::Write;
