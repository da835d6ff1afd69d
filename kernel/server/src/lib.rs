//! The server process around the state machines of `folkmoot-core`, which do no I/O themselves. It
//! passes them input from sockets, disk and clocks, and carries out their actions.
//!
//! There are three main threads (rule R7). *Network* runs a single-threaded tokio runtime with the
//! QUIC endpoints and consensus, *execution* runs execution and plugins, and *log* writes and
//! syncs. Checkpoints, snapshots, compilation and policies have their own threads. Every thread
//! runs the same loop: take all queued events, read the clock, make one step, and send the results
//! together.

mod archive;
mod backup;
mod buffers;
mod checkpoint;
mod clock;
pub mod config;
mod data;
mod data_dir;
mod error;
mod execution;
mod fatal;
mod host;
mod incoming;
mod log;
mod network;
mod plugins;
mod policies;
mod private_file;
mod problems;
mod rescue;
mod restored;
mod server;
mod servers_file;
mod snapshots;
mod state_access;
mod threads;
pub mod tls;
mod transport;
mod zookeeper;

pub use archive::{
    Archives, Place, PlaceError, Restored, Target, first_zxid, last_restore, record_restore,
};
pub use backup::{BackupError, BackupFile, BackupWriter, Progress, load_backup, load_backup_from};
pub use config::{ConfigError, ServerConfig};
pub use data_dir::set_data_aside;
pub use error::{RunError, StartError};
pub use folkmoot_host::Compiler;
pub use problems::{ProblemKind, Problems};
pub use rescue::{Rescued, rescue};
pub use restored::restored_path;
pub use server::{CheckpointPolicy, Server, ServerOptions};
pub use servers_file::servers_path;
pub use transport::EndpointError;
