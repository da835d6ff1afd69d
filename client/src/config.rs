//! The configuration of a client: endpoints, certificates and timeouts.

use std::path::{Path, PathBuf};
use std::time::Duration;

use folkmoot_io::text;
use folkmoot_proto::access::BearerToken;

use crate::error::ConfigError;
use crate::origins;

/// The default time limit for replies. It is longer than a leader change, a server's restart and
/// the default session timeout, so that requests fail only in an outage.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// The servers to connect to, the certificates to use, and the timeouts.
///
/// ```
/// use std::time::Duration;
/// use folkmoot_client::ClientConfig;
///
/// # let (ca, certificate, key) = (Vec::new(), Vec::new(), Vec::new());
/// let config = ClientConfig::new(["10.0.0.1:7201", "10.0.0.2:7201"], ca, certificate, key)
///     .session_timeout(Duration::from_secs(6));
/// assert_eq!(config.endpoints.len(), 2);
/// ```
#[derive(Clone)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct ClientConfig {
    /// Addresses of servers, as `HOST:PORT`. One reachable server is enough, because it reports the
    /// others.
    pub endpoints: Vec<String>,
    /// The CA certificate of the cluster, in PEM.
    pub ca: Vec<u8>,
    /// The certificate of this client, in PEM.
    pub certificate: Vec<u8>,
    /// The private key of this client, in PEM; or a bearer token, which needs no certificate. `Debug`
    /// does not show it.
    pub key: Vec<u8>,
    /// The time without a heartbeat after which the cluster may expire a session. The default is
    /// 10 s. By default, clusters accept 1 s to 300 s.
    pub session_timeout: Duration,
    /// The time limit for opening a session, including a reconnect if one is necessary. The default
    /// is 10 s. An attempt to connect to a server ends 2 s after its name is resolved. A server also
    /// has this long to answer a change of servers or certificates.
    ///
    /// If many clients of a process connect at once, an attempt first waits for its turn. For a
    /// client's first connection, that wait is at least 4 s shorter than this limit.
    pub connect_timeout: Duration,
    /// The time limit for the reply to a request. The default is 30 s. A write that exceeds it
    /// fails with an unknown outcome, because it may still take effect.
    ///
    /// `None` sets no limit: a request then waits for as long as its session lives, which is
    /// forever while no server can be reached.
    ///
    /// For a call that waits in the cluster, such as `acquire` on a held lock, the limit only
    /// applies until the cluster has confirmed that the call waits.
    pub request_timeout: Option<Duration>,
    /// Whether to connect to servers that are not in `endpoints` but that the cluster reports. The
    /// default is true. Disable it to measure a single server.
    pub learn_servers: bool,
}

impl std::fmt::Debug for ClientConfig {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("ClientConfig")
            .field("endpoints", &self.endpoints)
            .field("session_timeout", &self.session_timeout)
            .field("connect_timeout", &self.connect_timeout)
            .field("request_timeout", &self.request_timeout)
            .field("learn_servers", &self.learn_servers)
            .finish_non_exhaustive()
    }
}

impl ClientConfig {
    /// Creates a configuration with the default timeouts.
    #[must_use]
    pub fn new<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        ca: impl Into<Vec<u8>>,
        certificate: impl Into<Vec<u8>>,
        key: impl Into<Vec<u8>>,
    ) -> Self {
        Self {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            ca: ca.into(),
            certificate: certificate.into(),
            key: key.into(),
            session_timeout: SESSION_TIMEOUT,
            connect_timeout: Duration::from_secs(10),
            request_timeout: Some(REQUEST_TIMEOUT),
            learn_servers: true,
        }
    }

    /// Creates the configuration of [`Client::over_pipes`](crate::Client::over_pipes), which needs
    /// no servers and no certificates.
    #[doc(hidden)]
    #[must_use]
    pub fn for_pipes(connect_timeout: Duration, request_timeout: Duration) -> Self {
        Self {
            endpoints: Vec::new(),
            ca: Vec::new(),
            certificate: Vec::new(),
            key: Vec::new(),
            session_timeout: SESSION_TIMEOUT,
            connect_timeout,
            request_timeout: Some(request_timeout),
            learn_servers: false,
        }
    }

    /// Creates a configuration with a bearer token in place of a certificate.
    #[must_use]
    pub fn with_token<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        ca: impl Into<Vec<u8>>,
        token: &str,
    ) -> Self {
        Self::new(endpoints, ca, Vec::new(), token)
    }

    /// Creates a configuration from PEM files.
    ///
    /// A client reads them again for each new connection, so that it uses renewed certificates. While
    /// they are missing, incomplete or do not belong together, it keeps the former ones.
    ///
    /// # Errors
    ///
    /// A file cannot be read.
    pub fn from_files<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        ca: &Path,
        certificate: &Path,
        key: &Path,
    ) -> Result<Self, ConfigError> {
        Ok(Self::new(
            endpoints,
            read_renewable(ca)?,
            read_renewable(certificate)?,
            read_renewable(key)?,
        ))
    }

    /// Creates the configuration that the `folkmoot` command line would use.
    ///
    /// It reads `FOLKMOOT_ENDPOINTS`, `FOLKMOOT_CA`, `FOLKMOOT_CERTIFICATE` and `FOLKMOOT_KEY`.
    /// Variables that are empty or not set are taken from the context file that `FOLKMOOT_CONTEXT`
    /// names, or else from [`default_context`], which `folkmoot dev` writes. `FOLKMOOT_TOKEN` can hold
    /// a bearer token in place of the certificate and the key. Files are read again as
    /// [`ClientConfig::from_files`] describes.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let config = folkmoot_client::ClientConfig::from_environment()?;
    /// let client = folkmoot_client::Client::connect(config).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// No cluster is configured, or a file cannot be read.
    pub fn from_environment() -> Result<Self, ConfigError> {
        ContextChoice {
            endpoints: std::env::var("FOLKMOOT_ENDPOINTS")
                .map(|list| split_endpoints(&list))
                .unwrap_or_default(),
            context: variable("FOLKMOOT_CONTEXT"),
            ca: variable("FOLKMOOT_CA"),
            certificate: variable("FOLKMOOT_CERTIFICATE"),
            key: variable("FOLKMOOT_KEY"),
        }
        .resolve()
    }

    /// Sets the session timeout.
    #[must_use]
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.session_timeout = timeout;
        self
    }

    /// Sets the time limit for the reply to a request.
    #[must_use]
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.request_timeout = Some(timeout);
        self
    }
}

/// Explicit settings for a connection. Those that are missing are read from a context file.
///
/// ```no_run
/// # fn example() -> Result<(), folkmoot_client::ConfigError> {
/// use folkmoot_client::{ContextChoice, split_endpoints};
/// let config = ContextChoice {
///     endpoints: split_endpoints("10.0.0.1:7201,10.0.0.2:7201"),
///     ..ContextChoice::default()
/// }
/// .resolve()?;
/// println!("{:?}", config.endpoints);
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct ContextChoice {
    /// Addresses of servers, as `HOST:PORT`. If empty, those of the context file are used.
    pub endpoints: Vec<String>,
    /// The context file to use instead of [`default_context`].
    pub context: Option<PathBuf>,
    /// The path of the CA certificate.
    pub ca: Option<PathBuf>,
    /// The path of the client's certificate.
    pub certificate: Option<PathBuf>,
    /// The path of the client's private key, or of its bearer token.
    pub key: Option<PathBuf>,
}

impl ContextChoice {
    /// Creates the configuration. It reads the context file only if a setting is missing. Without
    /// a certificate and a key, a bearer token in `FOLKMOOT_TOKEN` comes before those of the file.
    ///
    /// # Errors
    ///
    /// No cluster is configured, or a file cannot be read.
    pub fn resolve(self) -> Result<ClientConfig, ConfigError> {
        let token = variable("FOLKMOOT_TOKEN").filter(|_| self.certificate.is_none());
        let (key, has_token) = match (&self.key, token) {
            (Some(file), _) => {
                let key = read_renewable(file)?;
                let has_token = is_token(&key);
                (Some(key), has_token)
            }
            (None, Some(token)) => (Some(token.into_os_string().into_encoded_bytes()), true),
            (None, None) => (None, false),
        };
        let is_complete = !self.endpoints.is_empty()
            && self.ca.is_some()
            && (has_token || (self.certificate.is_some() && key.is_some()));
        let context = if is_complete {
            None
        } else {
            Some(Context::load(self.context.as_deref())?)
        };
        let from_context = |explicit: Option<PathBuf>, field: fn(&Context) -> &PathBuf| {
            explicit
                .or_else(|| context.as_ref().map(|context| field(context).clone()))
                .unwrap_or_default()
        };
        let endpoints = match &context {
            Some(context) if self.endpoints.is_empty() => context.endpoints.clone(),
            _ => self.endpoints,
        };
        let ca = read_renewable(&from_context(self.ca, |context| &context.ca))?;
        let key = match key {
            Some(key) => key,
            None => read_renewable(&from_context(None, |context| &context.key))?,
        };
        let certificate = from_context(self.certificate, |context| &context.certificate);
        let certificate = match has_token || is_token(&key) || certificate.as_os_str().is_empty() {
            true => Vec::new(),
            false => read_renewable(&certificate)?,
        };
        Ok(ClientConfig::new(endpoints, ca, certificate, key))
    }
}

/// A context file, which describes how to connect to one cluster. Its paths are relative to the
/// file.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Context {
    /// Addresses of servers, as `HOST:PORT`.
    pub endpoints: Vec<String>,
    /// The path of the CA certificate.
    pub ca: PathBuf,
    /// The path of the client's certificate. It is empty for a bearer token.
    #[serde(default)]
    pub certificate: PathBuf,
    /// The path of the client's private key, or of its bearer token.
    pub key: PathBuf,
}

impl Context {
    /// Reads the context file at `path`, or else [`default_context`].
    ///
    /// # Errors
    ///
    /// The file does not exist or is not a valid context file.
    pub fn load(path: Option<&Path>) -> Result<Self, ConfigError> {
        let default = default_context();
        let Some(file) = path.or(default.as_deref()) else {
            return Err(ConfigError::NoContext {
                default: "a context file".to_owned(),
            });
        };
        if path.is_none() && !file.exists() {
            return Err(ConfigError::NoContext {
                default: file.display().to_string(),
            });
        }
        let bytes = read(file)?;
        let refuse = |reason: String| ConfigError::Context {
            path: file.display().to_string(),
            reason,
        };
        let text = text::decode(&bytes).map_err(|error| refuse(error.to_string()))?;
        let context: Self = toml::from_str(&text).map_err(|error| {
            // A missing key has no place in the file.
            let span = error.span().filter(|span| span.end > 0);
            refuse(text::error_at(
                &text,
                span.map(|span| span.start),
                error.message(),
            ))
        })?;
        let directory = file.parent().unwrap_or(Path::new("."));
        Ok(Self {
            endpoints: split_endpoints(&context.endpoints.join(",")),
            ca: directory.join(context.ca),
            certificate: match context.certificate.as_os_str().is_empty() {
                true => context.certificate,
                false => directory.join(context.certificate),
            },
            key: directory.join(context.key),
        })
    }
}

/// Returns the path of the user's context file, `$XDG_CONFIG_HOME/folkmoot/context.toml` or
/// `$HOME/.config/folkmoot/context.toml`. Returns `None` if neither variable is set.
#[must_use]
pub fn default_context() -> Option<PathBuf> {
    let directory =
        variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")))?;
    Some(directory.join("folkmoot").join("context.toml"))
}

/// Returns the path in an environment variable. An empty variable counts as not set.
fn variable(name: &str) -> Option<PathBuf> {
    let value = std::env::var_os(name).filter(|value| !value.is_empty());
    value.map(PathBuf::from)
}

/// Splits a comma-separated list of endpoints, such as the value of `FOLKMOOT_ENDPOINTS`.
#[must_use]
pub fn split_endpoints(list: &str) -> Vec<String> {
    let trimmed = list.split(',').map(str::trim);
    trimmed
        .filter(|endpoint| !endpoint.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Returns whether the content of [`ClientConfig::key`] is meant as a bearer token.
pub(crate) fn is_token(key: &[u8]) -> bool {
    text::decode(key).is_ok_and(|text| text.trim_start().starts_with(BearerToken::PREFIX))
}

fn read_renewable(path: &Path) -> Result<Vec<u8>, ConfigError> {
    read(path).inspect(|content| origins::record(path, content))
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, ConfigError> {
    folkmoot_io::input::read(path).map_err(|error| ConfigError::File {
        path: path.display().to_string(),
        reason: error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_key_of_a_context_is_refused() {
        let directory =
            std::env::temp_dir().join(format!("folkmoot-context-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let file = directory.join("context.toml");
        let good = "endpoints = [\"a:1\"]\nca = \"ca.pem\"\ncertificate = \"c\"\nkey = \"k\"\n";
        std::fs::write(&file, good).unwrap();
        let context = Context::load(Some(&file)).unwrap();
        assert_eq!(context.ca, directory.join("ca.pem"));
        std::fs::write(&file, format!("{good}colour = 1\n")).unwrap();
        let error = Context::load(Some(&file)).unwrap_err();
        assert!(
            matches!(&error, ConfigError::Context { reason, .. } if reason.contains("line 5 (colour)")),
            "{error}"
        );
        std::fs::remove_dir_all(&directory).unwrap();
    }

    /// Without a limit, requests would wait forever while no server can be reached.
    #[test]
    fn requests_have_a_time_limit_by_default() {
        let config = ClientConfig::new(["a:1"], "", "", "");
        assert_eq!(config.request_timeout, Some(Duration::from_secs(30)));
    }

    #[test]
    fn endpoints_are_split_at_commas() {
        assert_eq!(split_endpoints("a:1, b:2,,"), ["a:1", "b:2"]);
    }
}
