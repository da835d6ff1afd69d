//! The server process around the state machines of `folkmoot-core`, which do no I/O themselves. It
//! passes them input from sockets, disk and clocks, and carries out their actions.
//!
//! There are three main threads (rule R7). *Network* runs a single-threaded tokio runtime with the
//! QUIC endpoints and consensus, *execution* runs execution and plugins, and *log* writes and
//! syncs. Checkpoints, snapshots, compilation and policies have their own threads. Every thread
//! runs the same loop: take all queued events, read the clock, make one step, and send the results
//! together.

mod audit;
mod backups;
pub mod config;
mod data;
mod error;
mod execution;
mod fatal;
mod host;
mod listeners;
mod metrics;
mod network;
mod peers;
mod problems;
mod server;
mod snapshots;
mod threads;
pub mod tls;
mod transport;

pub use audit::{AuditFlaw, AuditReader, AuditVerdict, FlawKind, ProvedLog, ZxidRange};
pub use backups::archive::{
    Archives, Place, PlaceError, Restored, Target, first_zxid, last_restore, record_restore,
};
pub use backups::file::{
    BackupError, BackupFile, BackupWriter, Progress, load_backup, load_backup_from,
};
pub use backups::rescue::{Rescued, rescue};
pub use backups::restored::restored_path;
pub use config::{ConfigError, ServerConfig};
pub use data::directory::{set_data_aside, write_durably};
pub use data::servers_file::servers_path;
pub use error::{RunError, StartError};
pub use folkmoot_host::Compiler;
pub use listeners::quic::{Admitted, Entrance, NotAdmitted, Presented, Report};
pub use metrics::{Check, Metrics};
pub use problems::{ProblemKind, Problems};
pub use server::{CheckpointPolicy, Server, ServerOptions};
pub use tls::http::HttpCertificates;
pub use transport::EndpointError;
