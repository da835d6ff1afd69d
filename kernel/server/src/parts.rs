//! The input of the functions that create the threads.

use crate::config::ServerConfig;
use crate::data::Data;
use crate::fatal::Fatal;
use crate::options::ServerOptions;
use crate::tls::Identity;

/// The configuration and the files from which the threads are created.
pub(crate) struct Parts {
    pub(crate) config: ServerConfig,
    pub(crate) options: ServerOptions,
    pub(crate) identity: Identity,
    pub(crate) data: Data,
    pub(crate) fatal: Fatal,
}
