//! TLS for the clients of HTTPS and of the ZooKeeper gateway, whose libraries are not ours.

use std::sync::Arc;

use folkmoot_io::verifier::{native_provider, provider};
use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::server::ClientHello;

/// The settings of a listener whose clients can offer any key exchange.
///
/// Some versions of rustls choose P-384 whenever both sides permit it. That is several times as slow as X25519, and costs
/// most clients a further round trip. But some clients have nothing else, so only these get settings with it.
#[derive(Clone, Debug)]
pub struct ForeignTls {
    fast: Arc<ServerConfig>,
    complete: Arc<ServerConfig>,
}

impl ForeignTls {
    /// Creates the settings with a function that builds them for one choice of key exchanges.
    pub(crate) fn new<E>(
        build: impl Fn(Arc<CryptoProvider>) -> Result<ServerConfig, E>,
    ) -> Result<Self, E> {
        Ok(Self {
            fast: Arc::new(build(native_provider().into())?),
            complete: Arc::new(build(provider().into())?),
        })
    }

    /// Returns the settings for the client that has sent this first message.
    pub(crate) fn for_client(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        let offered = hello.named_groups().unwrap_or_default();
        let mut fast = self.fast.crypto_provider().kx_groups.iter();
        match fast.any(|group| offered.contains(&group.name())) {
            true => self.fast.clone(),
            false => self.complete.clone(),
        }
    }
}
