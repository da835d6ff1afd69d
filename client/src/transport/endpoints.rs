//! Checks the configured addresses of servers.

use crate::error::ConfigError;

/// Refuses a list that has only URLs, whose names no resolver would find. One URL among addresses is merely
/// an unreachable server.
pub(super) fn check_not_only_urls(endpoints: &[String]) -> Result<(), ConfigError> {
    match endpoints.first() {
        Some(first) if endpoints.iter().all(|it| it.contains("://")) => {
            let endpoint = first.clone();
            Err(ConfigError::BadEndpoint { endpoint })
        }
        _ => Ok(()),
    }
}

pub(super) fn check_endpoint(endpoint: &str) -> Result<(), ConfigError> {
    let bad = || ConfigError::BadEndpoint {
        endpoint: endpoint.to_owned(),
    };
    let (host, port) = endpoint.rsplit_once(':').ok_or_else(bad)?;
    if host.is_empty() || port.parse::<u16>().is_err() {
        return Err(bad());
    }
    Ok(())
}
