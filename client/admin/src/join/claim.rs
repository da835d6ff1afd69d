//! The steps with which a new server gets a certificate for its own key.
//!
//! Each step is durable before the next begins, so the command can be repeated after any failure:
//! store a key, claim the marker for it, store the certificate, delete the marker, move the files.

use std::fs::{self, File, TryLockError};
use std::path::Path;
use std::time::Duration;

use folkmoot_client::{ClientConfig, Session};
use folkmoot_proto::Digest;
use folkmoot_proto::join::{Certify, Marker, node_path};
use rcgen::{KeyPair, PublicKeyData as _};

use super::{Token, check_directory, damaged, delete, deposit, in_session, unseal};
use crate::files::{self, PRIVATE, PUBLIC};
use crate::pki::new_key;
use crate::{Code, Failure};

/// The file with the key that claims the marker.
const CLAIM_KEY: &str = "claim.key";

impl Token {
    pub(super) async fn join_by_claim(
        &self,
        config: ClientConfig,
        directory: &Path,
        secret: Vec<u8>,
    ) -> Result<(), Failure> {
        // Another token must not continue with these files.
        let hash = Digest::sha256(self.client_key.as_bytes()).to_string();
        let partial = directory.join(format!("partial-{hash:.12}"));
        let certified = partial.with_extension("certified");
        if !partial.exists() && !certified.exists() {
            check_directory(directory)?;
        }
        let is_new = !directory.exists();
        files::create_directory(directory)?;
        let failed = |error| Failure::file(directory, &error);
        let lock = File::open(directory).map_err(failed)?;
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            let text = format!(
                "another `folkmoot join` uses {}: wait for it",
                directory.display()
            );
            return Err(Failure::configuration(text));
        }
        if !certified.exists() {
            let fetched = self.fetch_certificate(&config, &partial, secret).await;
            // A key stays for as long as it can have the claim.
            if fetched.is_err() && !partial.join(CLAIM_KEY).exists() {
                files::discard(&partial, is_new);
            }
            fetched?;
            fs::rename(&partial, &certified).map_err(failed)?;
            files::sync(directory).map_err(failed)?;
        }
        self.spend(config).await?;
        let _ = fs::remove_file(certified.join(CLAIM_KEY));
        files::move_files(&certified, directory).map_err(failed)
    }

    /// Writes all files of the server to `partial`.
    async fn fetch_certificate(
        &self,
        config: &ClientConfig,
        partial: &Path,
        secret: Vec<u8>,
    ) -> Result<(), Failure> {
        self.check_expiry()?;
        files::create_directory(partial)?;
        for (name, content) in &self.files {
            rewrite(&partial.join(name), content, PUBLIC)?;
        }
        let claim =
            async |session: &Session| self.claim(session, partial, config.connect_timeout).await;
        let own = in_session(config.clone(), claim).await?;
        let request = Certify {
            server: self.server,
            public_key: own.subject_public_key_info(),
            secret: secret.clone(),
        };
        let (certificates, sealed_key) = deposit::certify(config, request).await?;
        let key = match sealed_key {
            Some(sealed) => unseal(&secret, sealed).ok_or_else(damaged)?,
            None => own.serialize_pem().into_bytes(),
        };
        rewrite(&partial.join("server.key"), key, PRIVATE)?;
        rewrite(&partial.join("server.pem"), certificates, PUBLIC)?;
        files::sync(partial).map_err(|error| Failure::file(partial, &error))
    }

    /// Returns the key in `partial`, once it has the claim.
    async fn claim(
        &self,
        session: &Session,
        partial: &Path,
        timeout: Duration,
    ) -> Result<KeyPair, Failure> {
        let read = async || -> Result<_, Failure> {
            Marker::from_bytes(&self.read_node(session, timeout).await?).ok_or_else(damaged)
        };
        let mut marker = read().await?;
        let own = stored_key(partial)?;
        let key = Digest::sha256(&own.subject_public_key_info());
        if marker.key == Marker::UNCLAIMED {
            let claim = Marker { key, ..marker }.to_bytes();
            let Err(error) = session.set(&node_path(self.server), claim, Some(0)).await else {
                return Ok(own);
            };
            // The request of an earlier run can have won, with the same key.
            marker = read().await?;
            if marker.key == Marker::UNCLAIMED {
                return Err(error.into());
            }
        }
        if marker.key != key {
            let _ = fs::remove_file(partial.join(CLAIM_KEY));
            return Err(self.used());
        }
        Ok(own)
    }

    /// Deletes the marker. The servers then refuse the token, and erase their deposits.
    async fn spend(&self, config: ClientConfig) -> Result<(), Failure> {
        let path = node_path(self.server);
        match in_session(config, async |session| delete(session, &path).await).await {
            // A denial follows the deletion by an earlier run.
            Err(failure) if failure.code != Code::AccessDenied && self.check_expiry().is_ok() => {
                Err(failure.and("The server has its certificate: run `folkmoot join` again, with the same directory"))
            }
            _ => Ok(()),
        }
    }
}

/// Returns the key of an earlier run, or else a new one. It is durable afterwards.
fn stored_key(partial: &Path) -> Result<KeyPair, Failure> {
    let file = partial.join(CLAIM_KEY);
    let failed = |error| Failure::file(&file, &error);
    if !file.try_exists().map_err(failed)? {
        let key = new_key().map_err(Failure::configuration)?;
        let new = file.with_extension("new");
        rewrite(&new, key.serialize_pem(), PRIVATE)?;
        fs::rename(&new, &file).map_err(failed)?;
    }
    files::sync(partial).map_err(failed)?;
    files::sync(&partial.join("..")).map_err(failed)?;
    // The parent of a directory that existed before need not be readable.
    let _ = files::sync(&partial.join("../.."));
    KeyPair::from_pem(&fs::read_to_string(&file).map_err(failed)?)
        .map_err(|error| Failure::configuration(format!("{}: {error}", file.display())))
}

/// Writes a file that an earlier run can have begun.
fn rewrite(path: &Path, content: impl AsRef<[u8]>, mode: u32) -> Result<(), Failure> {
    let _ = fs::remove_file(path);
    files::write(path, content, mode)
}
