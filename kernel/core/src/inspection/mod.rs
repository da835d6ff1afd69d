//! The inspection of plugins on live traffic. None of it is replicated, or has any effect.
//!
//! - `shadow` and `policy_shadow`: a candidate that runs beside a recipe or a policy.
//! - `recorder`: the calls of a mount, for a client that records them. `recording`: their format.
//! - `outside`: the part of a recording that the mount's capabilities add.
//! - [`replay()`]: the same calls with another component, without a cluster.
//! - `done`: the result and the effects of a call, which all of them compare.
//! - `migration`: the nodes for a candidate of another state version. `parts`: the fields that differ.
//! - `logs`: the last lines of each plugin.
//! - `inspector`: the owner of a recording or a shadow.

mod done;
mod inspector;
mod logs;
mod migration;
mod outside;
mod parts;
mod policy_shadow;
mod recorder;
mod recording;
mod replay;
mod shadow;

pub(crate) use self::done::Done;
pub use self::logs::{LogOwners, PluginLogs};
pub use self::parts::mark_difference;
pub(crate) use self::recorder::Recorder;
pub use self::recording::BadRecording;
pub use self::replay::{Compiled, replay};
pub(crate) use self::shadow::Shadow;
