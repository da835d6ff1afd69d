//! The server process around the state machines of `folkmoot-replication` and `folkmoot-core`, which
//! do no I/O themselves. It passes them input from sockets, disk and clocks, and carries out their
//! actions.
//!
//! There are four main threads (rule R7). *Network* runs consensus and the connections between
//! servers, *clients* runs those of clients, *execution* runs execution and plugins, and *log* writes
//! and syncs. A large machine has several threads for clients. Checkpoints, snapshots, compilation and
//! policies have their own threads. Every thread runs the same loop: take all queued events, read the
//! clock, make one step, and send the results together.
//!
//! The modules import in one direction, in the order of `xtask/tests/conventions.rs`. `server` and
//! `threads` start everything, and `services` and the modules below it hold what the threads share.

mod audit;
mod backups;
mod buffers;
mod clock;
pub mod config;
mod data;
mod error;
mod execution;
mod fatal;
mod host;
mod listeners;
mod lock;
mod metrics;
mod network;
mod options;
mod parts;
mod peers;
mod private_file;
mod problems;
mod restart;
mod server;
mod services;
mod shares;
mod snapshots;
mod store;
mod threads;
pub mod tls;
mod transport;
mod views;

pub use audit::{
    AuditFlaw, AuditPoint, AuditReader, AuditVerdict, AuditedDocument, FlawKind, ProvedLog,
    UnknownDocument, ZxidRange,
};
pub use backups::archive::{
    Archives, Restored, Target, first_zxid, last_restore, record_restore, zxid_of_time,
};
pub use backups::download::download_backup;
pub use backups::file::{BackupError, BackupFile, BackupWriter, load_backup, load_backup_from};
pub use config::{ConfigError, ServerConfig};
pub use data::directory::{set_data_aside, write_durably};
pub use data::rescue::{Rescued, rescue};
pub use data::restored::restored_path;
pub use data::servers_file::servers_path;
pub use error::{EndpointError, RunError, StartError};
pub use folkmoot_core::state::chronicle::{FormerHolder, GrantEnd, MoveStep, Step};
pub use folkmoot_host::Compiler;
pub use host::free_memory;
pub use listeners::handshakes::Handshakes;
pub use listeners::quic::{Admitted, Entrance, NotAdmitted, Presented, Report};
pub use metrics::{Check, Metrics};
pub use options::{CheckpointPolicy, ConfigSource, ServerOptions};
pub use problems::{ProblemKind, Problems};
pub use server::Server;
pub use services::Login;
pub use services::trust::ConnectedClient;
pub use shares::{BeyondShare, ConnectionPermits, PoolPermit, SharedPool, TeamSemaphores};
pub use store::{Progress, Store, StoreError};
pub use tls::foreign::ForeignTls;
pub use tls::http::HttpCertificates;
pub use transport::server_tls::{ServerStream, ServerTls};
pub use views::Election;
