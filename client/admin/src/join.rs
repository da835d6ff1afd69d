//! Join tokens (`docs/internals/design-consensus.md`).
//!
//! A token is a file with a client certificate that expires, and with the secret of a `deposit` at the
//! servers. `folkmoot join` makes a key, and gets its certificate with a `claim`.
//!
//! A token in the released form has the server's encrypted key instead, and a node has the secret.
//! `folkmoot join` reads and deletes that node, and continues only if its own deletion succeeds.

mod claim;
mod deposit;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use folkmoot_client::{
    Client, ClientConfig, NodeKind, ReadError, ReadRefusal, Refusal, Session, WriteError,
};
use folkmoot_io::text;
use folkmoot_proto::ServerId;
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::join::{Deposit, JoinRefused, LEVEL_OF_DEPOSITS, Marker, node_path};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::files::{self, PRIVATE, PUBLIC};
use crate::pki::{Authority, since_epoch};
use crate::retry::retry_transient;
use crate::servers::half_added;
use crate::status::Server;
use crate::{Admin, Code, Failure};

/// The time limit for closing a session at the end. After that, the session is left to expire.
const CLOSE_WITHIN: Duration = Duration::from_secs(2);
/// The beginning of the name of a token's node, which is a child of the root.
const SECRET_PREFIX: &str = folkmoot_proto::servers::JOIN_SECRET_PREFIX.split_at(1).1;
/// The number of nodes that one cleanup examines: more than a cluster can have servers.
const CLEANUP_NODES: u32 = 100;

/// The file with which a server joins a cluster.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct Token {
    pub server: ServerId,
    /// The expiry of `client_certificate`, in seconds since 1970. It only selects the error
    /// message: the servers check the certificate.
    expires: u64,
    endpoints: Vec<String>,
    client_certificate: String,
    client_key: String,
    /// The secret of the deposit, in Base64.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    secret: String,
    /// In the released form: the server's encrypted key, in Base64.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    sealed_key: String,
    /// The contents of the server's other files, by name.
    files: BTreeMap<String, String>,
}

impl Token {
    /// Creates the token of a server that was added. `keepers` are the endpoints that get its deposit.
    /// Without them, it has the released form.
    pub(crate) async fn issue(
        admin: &Admin<'_>,
        authority: &Authority,
        leader: &Server,
        server: ServerId,
        mut files: BTreeMap<String, String>,
        valid_for: Duration,
        keepers: Option<&[String]>,
    ) -> Result<Self, Failure> {
        let expires = since_epoch() + valid_for;
        let client = authority.join(server, expires)?;
        let issuer = match keepers {
            Some(_) => authority.delegate(server)?,
            None => None,
        };
        let is_issuer = issuer.is_some();
        let own = issuer.map_or_else(|| authority.server(server), Ok)?;
        let (secret, sealed_key) = seal(&own.key)
            .ok_or_else(|| Failure::configuration("cannot encrypt the key of the server"))?;
        let marker = Marker {
            expires: expires.as_secs(),
            key: Marker::UNCLAIMED,
        };
        let value = keepers.map_or_else(|| secret.clone(), |_| marker.to_bytes());
        in_session(admin.config.clone(), async |session| {
            delete_unused(session, leader).await?;
            let path = node_path(server);
            // A restored cluster can contain the node of a former cluster's server with this id.
            delete(session, &path).await?;
            let is_full =
                |error: &WriteError| matches!(error, WriteError::Refused(Refusal::DiskFull));
            let kind = NodeKind::PERSISTENT;
            let create = async || session.create(&path, value.clone(), kind).await;
            retry_transient(admin.config.connect_timeout, is_full, create).await?;
            Ok(())
        })
        .await?;
        let (secret, sealed_key) = if let Some(keepers) = keepers {
            let certificates = own.certificate;
            deposit::give(
                admin,
                keepers,
                Deposit {
                    server,
                    is_issuer,
                    certificates,
                    sealed_key,
                },
            )
            .await?;
            if !is_issuer {
                (admin.note)(format!(
                    "the authority permits no intermediate one, so this command has made the key of server {server}: \
                     the servers keep it encrypted and outside their logs until it joins"
                ));
            }
            (BASE64_STANDARD.encode(secret), String::new())
        } else {
            (admin.note)(format!(
                "warning: below feature level {LEVEL_OF_DEPOSITS}, the token and a log or a backup together yield the \
                 key of server {server}: delete each copy of the token after its use"
            ));
            files.insert("server.pem".to_owned(), own.certificate);
            (String::new(), BASE64_STANDARD.encode(sealed_key))
        };
        let others = leader.servers.iter().filter(|other| other.server != server);
        Ok(Self {
            server,
            expires: expires.as_secs(),
            endpoints: others.map(|other| other.client_address.clone()).collect(),
            client_certificate: client.certificate,
            client_key: client.key,
            secret,
            sealed_key,
            files,
        })
    }

    /// Writes the token to a new file, which only its owner can read.
    pub fn save(&self, file: &Path) -> Result<(), Failure> {
        let text = serde_json::to_string_pretty(self).map_err(Failure::configuration)?;
        files::write(file, text, PRIVATE).map_err(|failure| half_added(failure, self.server))
    }

    pub fn load(file: &Path) -> Result<Self, Failure> {
        let text = text::read(file).map_err(|error| Failure::file(file, &error))?;
        let token: Self = serde_json::from_str(&text).map_err(|error| {
            let line = text.lines().nth(error.line().saturating_sub(1));
            let (file, hint) = (file.display(), text::hint(line.unwrap_or_default()));
            Failure::configuration(format!("{file} is not a join token: {error}{hint}"))
        })?;
        Bootstrap::from_bytes(token.file("bootstrap.json")).map_err(Failure::configuration)?;
        for name in token.files.keys() {
            if Path::new(name).file_name() != Some(name.as_ref()) {
                return Err(Failure::configuration(format!("{name} is not a file name")));
            }
        }
        Ok(token)
    }

    fn file(&self, name: &str) -> &[u8] {
        self.files.get(name).map_or(&[], String::as_bytes)
    }

    /// Returns the configuration with which [`Token::join`] connects to the cluster.
    pub fn client_config(&self) -> ClientConfig {
        let (certificate, key) = (self.client_certificate.as_str(), self.client_key.as_str());
        ClientConfig::new(&self.endpoints, self.file("ca.pem"), certificate, key)
    }

    /// Exchanges the token for the directory of the new server.
    pub async fn join(&self, config: ClientConfig, directory: &Path) -> Result<(), Failure> {
        let secret = BASE64_STANDARD
            .decode(&self.secret)
            .map_err(|_| damaged())?;
        let joined = match secret.is_empty() {
            true => self.join_by_deletion(config, directory).await,
            false => self.join_by_claim(config, directory, secret).await,
        };
        match joined {
            Err(failure) if failure.code == Code::AccessDenied => {
                self.check_expiry()?;
                Err(self.used().and(failure.message).and_all(failure.details))
            }
            joined => joined,
        }
    }

    /// Uses a token in the released form.
    async fn join_by_deletion(
        &self,
        config: ClientConfig,
        directory: &Path,
    ) -> Result<(), Failure> {
        check_directory(directory)?;
        self.check_expiry()?;
        let partial = directory.join(format!("partial-{}", std::process::id()));
        let (is_new, timeout) = (!directory.exists(), config.connect_timeout);
        let joined = in_session(config, async |session| {
            if let Err(failure) = self.redeem(session, &partial, timeout).await {
                // Two servers with the same key would take each other's place.
                files::discard(&partial, is_new);
                return Err(failure);
            }
            files::move_files(&partial, directory).map_err(|error| {
                Failure::configuration(format!(
                    "cannot move the files in {} to {} ({error}), and the token is now used: move \
                     them yourself, and start the server with `folkmoot server`",
                    partial.display(),
                    directory.display()
                ))
            })
        });
        joined.await
    }

    /// Writes the server's files to `partial`, and then deletes the secret. In this order, a local
    /// error leaves the token valid.
    async fn redeem(
        &self,
        session: &Session,
        partial: &Path,
        timeout: Duration,
    ) -> Result<(), Failure> {
        let path = node_path(self.server);
        let secret = self.read_node(session, timeout).await?;
        let sealed = BASE64_STANDARD
            .decode(&self.sealed_key)
            .map_err(|_| damaged())?;
        let key = unseal(&secret, sealed).ok_or_else(damaged)?;
        files::create_directory(partial)?;
        for (name, content) in &self.files {
            files::write(&partial.join(name), content, PUBLIC)?;
        }
        files::write(&partial.join("server.key"), &key, PRIVATE)?;
        files::sync(partial).map_err(|error| Failure::file(partial, &error))?;
        match delete(session, &path).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(self.used()),
            Err(failure) => {
                Err(failure.and("The token may still be valid: run `folkmoot join` again"))
            }
        }
    }

    /// Returns the latest value of the token's node.
    async fn read_node(&self, session: &Session, timeout: Duration) -> Result<Vec<u8>, Failure> {
        let (path, latest) = (node_path(self.server), session.linearizable());
        let no_leader =
            |error: &ReadError| matches!(error, ReadError::Refused(ReadRefusal::NoLeader));
        let read = async || latest.get(&path).await;
        match retry_transient(timeout, no_leader, read).await {
            Err(ReadError::Refused(ReadRefusal::NoNode { .. })) => Err(self.used()),
            node => Ok(node?.data),
        }
    }

    fn used(&self) -> Failure {
        let server = self.server;
        let text = format!(
            "the join token of server {server} was already used, or the server was removed: unless \
             you used it yourself and have the server's directory, run `folkmoot cluster remove \
             {server}`, and add the server again"
        );
        Code::TokenUsed.because(text)
    }

    fn check_expiry(&self) -> Result<(), Failure> {
        if since_epoch().as_secs() < self.expires {
            return Ok(());
        }
        let server = self.server;
        let text = format!(
            "the join token of server {server} has expired by this machine's clock: unless the \
             server has joined, run `folkmoot cluster remove {server}`, and add the server again"
        );
        Err(Code::TokenExpired.because(text))
    }
}

/// Checks that `directory` is missing or empty. The root of a new file system counts as empty.
fn check_directory(directory: &Path) -> Result<(), Failure> {
    let (shown, config) = (directory.display(), directory.join("server.toml"));
    match files::entries(directory) {
        Ok(0) => Ok(()),
        Ok(_) if config.exists() => Err(Failure::configuration(format!(
            "{shown} exists already: start the server with `folkmoot server --config {}`",
            config.display()
        ))),
        Ok(_) => Err(Failure::configuration(format!(
            "{shown} is not empty: choose another directory with --directory"
        ))),
        Err(error) => Err(Failure::file(directory, &error)),
    }
}

/// Deletes the nodes of servers that were removed before they joined.
pub(crate) async fn clean_up(config: ClientConfig, leader: &Server) -> Result<(), Failure> {
    in_session(config, async |session| delete_unused(session, leader).await).await
}

async fn delete_unused(session: &Session, leader: &Server) -> Result<(), Failure> {
    let page = session
        .children_page("/", Some(SECRET_PREFIX), CLEANUP_NODES)
        .await?;
    let ids = page
        .names
        .iter()
        .filter_map(|name| name.strip_prefix(SECRET_PREFIX)?.parse::<u64>().ok());
    for server in ids.map(ServerId) {
        if leader.listed(server).is_some() {
            continue;
        }
        let path = node_path(server);
        // A node that is newer than the status can belong to a server that was added since.
        let stat = session.exists(&path).await?;
        if stat.is_some_and(|stat| stat.czxid <= leader.applied_zxid) {
            delete(session, &path).await?;
        }
    }
    Ok(())
}

/// Deletes a node, and returns whether it existed.
async fn delete(session: &Session, path: &str) -> Result<bool, Failure> {
    match session.delete(path, None).await {
        Ok(_) => Ok(true),
        Err(WriteError::Refused(Refusal::NoNode { .. })) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Runs `body` with a new session.
pub(crate) async fn in_session<T>(
    config: ClientConfig,
    body: impl AsyncFnOnce(&Session) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let client = Client::connect(config).await?;
    let session = client.open_session().await?;
    let result = body(&session).await;
    let _ = tokio::time::timeout(CLOSE_WITHIN, session.close()).await;
    client.close().await;
    result
}

fn damaged() -> Failure {
    Failure::configuration(JoinRefused::WrongSecret)
}

/// Encrypts `key` with a new secret. Returns the secret and the encrypted key.
fn seal(key: &str) -> Option<(Vec<u8>, Vec<u8>)> {
    let mut secret = vec![0_u8; CHACHA20_POLY1305.key_len()];
    SystemRandom::new().fill(&mut secret).ok()?;
    let (cipher, nonce) = cipher(&secret)?;
    let mut bytes = key.as_bytes().to_vec();
    cipher
        .seal_in_place_append_tag(nonce, Aad::empty(), &mut bytes)
        .ok()?;
    Some((secret, bytes))
}

fn unseal(secret: &[u8], mut bytes: Vec<u8>) -> Option<Vec<u8>> {
    let (cipher, nonce) = cipher(secret)?;
    let key = cipher.open_in_place(nonce, Aad::empty(), &mut bytes).ok()?;
    Some(key.to_vec())
}

fn cipher(secret: &[u8]) -> Option<(LessSafeKey, Nonce)> {
    let key = UnboundKey::new(&CHACHA20_POLY1305, secret).ok()?;
    // Each secret encrypts one message, so the nonce can be constant.
    let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
    Some((LessSafeKey::new(key), nonce))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_secret_decrypts_a_key() {
        let (secret, sealed) = seal("key").unwrap();
        let (other, _) = seal("key").unwrap();
        assert_eq!(unseal(&secret, sealed.clone()), Some(b"key".to_vec()));
        assert_eq!(unseal(&other, sealed.clone()), None);
        assert_eq!(unseal(b"", sealed.clone()), None);
    }
}
