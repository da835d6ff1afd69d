//! The bootstrap file, and its agreement with the configuration.

use bytes::Bytes;
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::servers::{ServerRecord, Servers};

use crate::config::ServerConfig;
use crate::data::servers_file;
use crate::error::StartError;

/// Returns the bytes and the content of the bootstrap file.
pub(crate) fn read_file(config: &ServerConfig) -> Result<(Vec<u8>, Bootstrap), StartError> {
    let path = &config.bootstrap;
    let bytes = config
        .read_bootstrap()
        .map_err(|source| StartError::BootstrapUnreadable {
            path: path.clone(),
            source,
        })?;
    let bootstrap = Bootstrap::from_bytes(&bytes);
    let bootstrap = bootstrap.and_then(|file| file.supported_level().map(|_| file));
    let bootstrap = bootstrap.map_err(|source| StartError::Bootstrap {
        path: path.clone(),
        source,
    })?;
    Ok((bytes, bootstrap))
}

/// Reads the bootstrap file, and checks that the configuration agrees with it. Returns its bytes
/// and its content.
pub(crate) fn read(config: &ServerConfig) -> Result<(Bytes, Bootstrap), StartError> {
    let path = &config.bootstrap;
    let (bytes, bootstrap) = read_file(config)?;
    let servers = servers_file::read(path).unwrap_or_else(|| Servers::from_bootstrap(&bootstrap));
    for server in config
        .moved
        .servers()
        .filter(|id| servers.get(*id).is_none())
    {
        tracing::warn!(%server, "[moved] in server.toml names an unknown server: check its id");
    }
    let is_founder = bootstrap.voters().contains(&config.id);
    match servers.get(config.id) {
        Some(own) => check_advertised(config, own)?,
        None if is_founder => {}
        None => {
            return Err(StartError::UnknownServer {
                server: config.id,
                path: path.clone(),
            });
        }
    }
    Ok((bytes.into(), bootstrap))
}

/// Checks the advertised addresses. Peers and clients use those that the cluster knows (rule R45),
/// so a different one in the configuration would be misleading. It is an error at the first start;
/// later, an operator may have changed the cluster's address meanwhile.
fn check_advertised(config: &ServerConfig, own: &ServerRecord) -> Result<(), StartError> {
    for (what, configured, bootstrapped) in [
        ("peer", &config.peer.advertise, &own.peer_address),
        ("client", &config.client.advertise, &own.client_address),
    ] {
        if configured != bootstrapped && config.data.exists() {
            let (server, known) = (config.id, bootstrapped);
            tracing::warn!(
                %server, %configured, %known,
                "the cluster knows another address of this server for {what}s: unless it was changed \
                 already, run `folkmoot cluster move`. If there is no leader because the servers have \
                 all moved, first list their new peer addresses under [moved] in each server.toml"
            );
        } else if configured != bootstrapped {
            return Err(StartError::Advertised {
                what,
                server: config.id,
                configured: configured.clone(),
                bootstrapped: bootstrapped.clone(),
            });
        }
    }
    Ok(())
}
