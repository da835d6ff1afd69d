//! The errors that keep a server from starting, and those that stop a running one.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use folkmoot_proto::bootstrap::BootstrapError;
use folkmoot_proto::{ClusterId, Digest, ServerId};
use folkmoot_quic::crypto::rustls::NoInitialCipherSuite;

/// The reason a server does not start. The data directory is unchanged, unless the message says
/// otherwise.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("cannot read the bootstrap file {}: {source}", path.display())]
    BootstrapUnreadable { path: PathBuf, source: io::Error },
    #[error("the bootstrap file {} is invalid: {source}", path.display())]
    Bootstrap {
        path: PathBuf,
        source: BootstrapError,
    },
    #[error(
        "the bootstrap file {} does not list server {server}: correct `id` in the configuration, \
         or use the bootstrap file of this server's cluster",
        path.display()
    )]
    UnknownServer { server: ServerId, path: PathBuf },
    /// The other servers and the clients use the address in the bootstrap file.
    #[error(
        "{what}.advertise is {configured}, but the bootstrap file has {bootstrapped} \
         for server {server}: correct the configuration"
    )]
    Advertised {
        /// `peer` or `client`.
        what: &'static str,
        server: ServerId,
        configured: String,
        bootstrapped: String,
    },
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error("cannot use {} as zookeeper.sasl.users: {reason}", path.display())]
    SaslUsers { path: PathBuf, reason: String },
    #[error(
        "the port of {what}.listen = {address} is already in use: \
         stop the process that uses it, or configure another port"
    )]
    PortTaken {
        /// The socket's section in the configuration, such as `peer`.
        what: &'static str,
        address: SocketAddr,
    },
    #[error("cannot listen on {what}.listen = {address}: {source}")]
    Listen {
        /// `peer` or `client`.
        what: &'static str,
        address: SocketAddr,
        source: io::Error,
    },
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    #[error("the data directory {} is in use by another process: stop it first", path.display())]
    DataDirInUse { path: PathBuf },
    #[error(
        "the data directory {} belongs to cluster {found}, not to {configured}: \
         configure another data directory, or the bootstrap file of cluster {found}",
        path.display()
    )]
    OtherCluster {
        path: PathBuf,
        /// The cluster of the data directory.
        found: ClusterId,
        /// The cluster of the bootstrap file.
        configured: ClusterId,
    },
    #[error(
        "the data directory {} belongs to server {found}, not to server {configured}: \
         configure another data directory, because each server needs its own",
        path.display()
    )]
    OtherServer {
        path: PathBuf,
        /// The server of the data directory.
        found: ServerId,
        configured: ServerId,
    },
    #[error(
        "the data directory {} has format {found}, but this version of the server supports formats up \
         to {supported}. Nothing was changed: start the version that ran here before, or a later one",
        path.display()
    )]
    LaterFormat {
        path: PathBuf,
        found: u64,
        supported: u32,
    },
    /// The log or the checkpoint has damage that the server must not repair by itself.
    #[error(
        "the data in {} is damaged: {reason}. Nothing was changed. If the cluster has a leader, run \
         `folkmoot rebuild --config server.toml`: this server receives the data from the others, \
         and then votes again. If there is no leader, leave the directory in place, and see \
         docs/operate/recovery.md",
        path.display()
    )]
    Damaged { path: PathBuf, reason: String },
    /// The disk has no space for the files that a start must write.
    #[error(
        "the disk of the data directory {} is full: free some space, then start the server again",
        path.display()
    )]
    DiskFull { path: PathBuf },
    #[error("cannot use the data directory {}: {reason}", path.display())]
    DataDir { path: PathBuf, reason: String },
    /// The file that marks a server as started cannot be written (rule R21).
    #[error(
        "cannot write {}: {source}. This file shows that the server has started before: \
         check the disk",
        path.display()
    )]
    Mark { path: PathBuf, source: io::Error },
    /// A file of the data directory belongs to another user, or has the wrong mode.
    #[error(
        "cannot read and write {}: {source}. The data is intact: run `chown -R {user} {}` and \
         `chmod -R u+rwX` for it",
        path.display(), directory.display()
    )]
    Permission {
        directory: PathBuf,
        path: PathBuf,
        /// The id of the server's user.
        user: u32,
        source: io::Error,
    },
    /// An earlier process on this data directory has stopped for a reason that lasts.
    #[error("{reason} (recorded in {})", path.display())]
    Refused { path: PathBuf, reason: String },
    /// The first start of a server of a restored cluster needs its state (rule R47).
    #[error(
        "this cluster begins with the restored state in {}, which cannot be loaded ({reason}): \
         copy that file from the output of `folkmoot restore`",
        path.display()
    )]
    Restored { path: PathBuf, reason: String },
    #[error("cannot start the {what} thread: {source}")]
    Thread {
        what: &'static str,
        source: io::Error,
    },
    #[error("cannot start the plugin host: {reason}")]
    PluginHost { reason: String },
}

impl StartError {
    pub(crate) fn unusable(path: &Path, reason: impl ToString) -> Self {
        let (path, reason) = (path.to_owned(), reason.to_string());
        Self::DataDir { path, reason }
    }

    pub(crate) fn damaged(path: &Path, reason: impl ToString) -> Self {
        let (path, reason) = (path.to_owned(), reason.to_string());
        Self::Damaged { path, reason }
    }

    /// Returns the error for a socket that cannot be bound.
    #[must_use]
    pub fn listening(what: &'static str, address: SocketAddr, source: io::Error) -> Self {
        match source.kind() {
            io::ErrorKind::AddrInUse => Self::PortTaken { what, address },
            _ => Self::Listen {
                what,
                address,
                source,
            },
        }
    }
}

/// The reason a running server stopped by itself. Find the cause before you start it again; after
/// [`RunError::Disk`], a working disk is enough.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The disk failed. Acknowledged writes are on the disks of a majority (rule R22).
    #[error(
        "the server stopped because its disk failed ({reason}): check the disk, then start it again"
    )]
    Disk { reason: String },
    /// A part of the log or the checkpoint has disappeared (rule R72).
    #[error(
        "the server stopped because {} was deleted, moved or overwritten: if it was moved, move it \
         back, and start the server. Otherwise, run `folkmoot rebuild --config server.toml`",
        path.display()
    )]
    DataGone { path: PathBuf },
    /// This server's state contradicts the log, or the states of the other servers (rules R3, R5,
    /// R27).
    #[error(
        "the server stopped because its state is wrong ({reason}): find the cause, such as faulty \
         memory, and then run `folkmoot rebuild --config server.toml`"
    )]
    WrongState { reason: String },
    /// The cluster uses a feature level that this release does not know (rule R5).
    #[error("the server stopped, and its data is intact: {reason}")]
    Outdated { reason: String },
    /// The servers were changed (rule R45).
    #[error(
        "this server was removed from the cluster: its data directory and its certificate are no \
         longer needed"
    )]
    Removed,
    /// The other servers refuse this one (rule R54).
    #[error("the server stopped because {}", CertificateError::Revoked { key: *key })]
    KeyRevoked { key: Digest },
    /// The server has joined again with another data directory (rule R46).
    #[error(
        "another data directory has taken the place of this one: delete this one, and start the \
         server again"
    )]
    Replaced,
    /// The data of a cluster's first server was lost after other servers had been added (rule R21).
    #[error(
        "server {server} belongs to the same cluster, but the data directory of this server is new: \
         its data was lost. Replace it with `folkmoot cluster replace`, or delete its data directory, \
         copy the file `bootstrap.json.servers` of another server beside its bootstrap file, and \
         start it again"
    )]
    DataLost { server: ServerId },
    /// The server has forgotten votes or acknowledgements (rule R52).
    #[error(
        "server {by} reports that this data directory is an old copy or a clone, so this server must \
         not vote: if it is a clone, delete it, and otherwise run `folkmoot rebuild --config \
         server.toml`. If the cluster has no leader, see docs/operate/recovery.md"
    )]
    Copied { by: ServerId },
    /// The server cannot hold the state, and would be killed if it continued (rule R51).
    #[error(
        "the server stopped because it lacks memory ({reason}): give it more, raise \
         memory.state_bytes_max if that is set, or delete nodes, and then start it again"
    )]
    Memory {
        reason: String,
        /// Whether a former state, which `folkmoot rebuild` drops, takes the room of a snapshot.
        has_former_state: bool,
    },
    /// A thread was still running when the time for stopping had passed.
    #[error(
        "the server did not stop in time, probably because a write to its disk hangs: check the disk"
    )]
    Stuck,
    /// An endpoint no longer accepts connections, although the server did not close it.
    #[error("the server stopped because its socket for {what} failed: see the log for the cause")]
    Socket {
        /// `peers` or `clients`.
        what: &'static str,
    },
    /// A thread panicked; the panic message is in the log.
    #[error(
        "the server stopped because its {thread} thread panicked: this is a bug, please report it"
    )]
    Panicked { thread: &'static str },
    /// A thread ended, and no other thread had reported a reason.
    #[error(
        "the server stopped because its {thread} thread ended: this is a bug, please report it"
    )]
    Ended { thread: &'static str },
}

impl RunError {
    /// Returns whether the message names `folkmoot rebuild` as a remedy.
    #[must_use]
    pub const fn advises_rebuild(&self) -> bool {
        match self {
            Self::DataGone { .. } | Self::WrongState { .. } | Self::Copied { .. } => true,
            Self::Memory {
                has_former_state, ..
            } => *has_former_state,
            Self::Disk { .. }
            | Self::Outdated { .. }
            | Self::Removed
            | Self::KeyRevoked { .. }
            | Self::Replaced
            | Self::DataLost { .. }
            | Self::Stuck
            | Self::Socket { .. }
            | Self::Panicked { .. }
            | Self::Ended { .. } => false,
        }
    }
}

/// The reason certificates or keys are rejected.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// A PEM file cannot be read, or does not contain the expected item.
    #[error("cannot read {what} from {}: {reason}", path.display())]
    Unreadable {
        /// The expected item.
        what: &'static str,
        path: PathBuf,
        reason: String,
    },
    /// A new certificate cannot be stored.
    #[error("cannot write {}: {reason}", path.display())]
    Unwritable { path: PathBuf, reason: String },
    #[error("{} does not contain the certificate of an authority: {reason}", path.display())]
    Authority { path: PathBuf, reason: String },
    #[error(
        "the outside authority in {} is also in tls.ca, where it can admit servers and issue any \
         identity: remove it from there",
        path.display()
    )]
    NotOutside { path: PathBuf },
    /// The certificate was not signed by the authority, or is not valid at present.
    #[error("the cluster's authority does not accept the certificate {}: {reason}", path.display())]
    NotTrusted { path: PathBuf, reason: String },
    #[error("the certificate {} does not belong to server {server}: it lacks the name {name}", path.display())]
    NotThisServer {
        path: PathBuf,
        server: ServerId,
        /// The missing name.
        name: String,
    },
    #[error("the key {} does not belong to the certificate: {reason}", path.display())]
    Key { path: PathBuf, reason: String },
    #[error(
        "the key {key} is revoked: issue a new one with `folkmoot certificate ID --out DIR`, and \
         replace the server's certificate and key by those files"
    )]
    Revoked { key: Digest },
}

/// The reason an endpoint cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum EndpointError {
    /// The TLS configuration lacks the cipher that QUIC needs for its first packets.
    #[error("cannot use the TLS configuration for QUIC: {0}")]
    Tls(#[from] NoInitialCipherSuite),
    #[error("cannot use the socket: {0}")]
    Socket(#[from] io::Error),
}
