//! The deposits of join tokens, with which this server certifies the keys of new servers.
//!
//! They are in one private file, of which no log, checkpoint, snapshot or backup has a copy. Each is
//! encrypted with a secret that only its token has.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};
use std::{fs, io};

use folkmoot_core::access::Permitted;
use folkmoot_core::access::joins::Joins;
use folkmoot_proto::Zxid;
use folkmoot_proto::handshake::{SERVER_NAME, server_name};
use folkmoot_proto::join::{Certify, Deposit, JoinRefused, JoinReply, JoinRequest};
use rcgen::{
    CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, KeyUsagePurpose,
    SubjectPublicKeyInfo, date_time_ymd,
};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use crate::lock::lock;
use crate::private_file::{PARTIAL, PrivateFile, sync_parent};
use crate::views::ExecutionView;

/// The name of the file in the data directory.
const FILE: &str = "join-deposits";
/// The time between two looks for deposits to erase.
const LOOK_EVERY: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
struct Kept {
    /// In seconds since 1970. A server without a leader erases the deposit by this time.
    expires: u64,
    /// The creation of its marker.
    created: Zxid,
    deposit: Deposit,
}

impl Kept {
    /// A later node at the same path does not count: it would make a used token valid again.
    fn has_marker(&self, joins: &Joins) -> bool {
        let marker = joins.marker(self.deposit.server);
        marker.is_some_and(|(_, created)| created == self.created)
    }
}

/// At most one deposit for each server of the cluster.
#[derive(Debug, Default)]
pub(super) struct Deposits {
    file: PathBuf,
    /// Locked while the file is written.
    kept: Mutex<Vec<Kept>>,
    added: tokio::sync::Notify,
}

impl Deposits {
    /// Reads the deposits in a data directory. A damaged file is erased, since other servers have copies.
    pub(super) fn load(data: &Path) -> Self {
        let file = data.join(FILE);
        let _ = fs::remove_file(file.with_added_extension(PARTIAL));
        let read = fs::read(&file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        let kept = Mutex::new(read.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, "erasing the unreadable deposits of join tokens");
                let _ = fs::remove_file(&file);
            }
            Vec::new()
        }));
        Self {
            file,
            kept,
            ..Self::default()
        }
    }

    /// Answers a request, on the applied state. Blocks.
    pub(super) fn serve(
        &self,
        request: Permitted<JoinRequest>,
        view: &ExecutionView,
    ) -> Result<JoinReply, JoinRefused> {
        let (mut kept, gate) = (lock(&self.kept), view.gate());
        match request.into_inner() {
            JoinRequest::Deposit(deposit) => {
                let marker = gate.joins().marker(deposit.server);
                let (marker, created) = marker.ok_or(JoinRefused::NotApplied)?;
                let mut next = kept.clone();
                next.retain(|other| other.deposit.server != deposit.server);
                next.push(Kept {
                    expires: marker.expires,
                    created,
                    deposit,
                });
                self.store(&next).map_err(failed)?;
                *kept = next;
                self.added.notify_one();
                Ok(JoinReply::Deposited)
            }
            JoinRequest::Certify(request) => {
                gate.joins().check_claim(&request)?;
                let own = kept.iter().find(|one| one.deposit.server == request.server);
                let own = own.filter(|one| one.has_marker(gate.joins()));
                certify(&own.ok_or(JoinRefused::NoDeposit)?.deposit, &request)
            }
        }
    }

    /// Erases each deposit once its token is used or has expired, or its server was removed.
    pub(super) async fn erase_spent(self: Arc<Self>, view: Arc<ExecutionView>) {
        loop {
            if self.kept.try_lock().is_ok_and(|kept| kept.is_empty()) {
                self.added.notified().await;
            }
            if self.kept.try_lock().is_ok_and(|kept| !kept.is_empty()) {
                let (deposits, view) = (self.clone(), view.clone());
                if let Ok(Err(error)) =
                    tokio::task::spawn_blocking(move || deposits.erase(&view)).await
                {
                    tracing::warn!(%error, "cannot erase the deposit of a join token");
                }
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    fn erase(&self, view: &ExecutionView) -> io::Result<()> {
        let mut kept = lock(&self.kept);
        // After a start, the state can be older than a marker. The gate is never older than the status.
        let (applied, gate) = (view.status().applied_zxid, view.gate());
        let now = SystemTime::UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .as_secs();
        let mut next = kept.clone();
        next.retain(|one| {
            now < one.expires && (applied < one.created || one.has_marker(gate.joins()))
        });
        if next.len() < kept.len() {
            self.store(&next)?;
            *kept = next;
        }
        Ok(())
    }

    fn store(&self, kept: &[Kept]) -> io::Result<()> {
        if !kept.is_empty() {
            return PrivateFile::replace(&self.file, &serde_json::to_vec(kept)?);
        }
        match fs::remove_file(&self.file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => sync_parent(&self.file),
        }
    }
}

fn certify(deposit: &Deposit, request: &Certify) -> Result<JoinReply, JoinRefused> {
    let key =
        unseal(&request.secret, deposit.sealed_key.clone()).ok_or(JoinRefused::WrongSecret)?;
    let (own, sealed_key) = match deposit.is_issuer {
        true => (
            sign(deposit, &key, &request.public_key).map_err(failed)?,
            None,
        ),
        // The log has only the hash of the public key, so nobody but its owner can send this request.
        false => (String::new(), Some(deposit.sealed_key.clone())),
    };
    let certificates = own + &deposit.certificates;
    Ok(JoinReply::Certified {
        certificates,
        sealed_key,
    })
}

fn unseal(secret: &[u8], mut sealed: Vec<u8>) -> Option<String> {
    let cipher = LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, secret).ok()?);
    let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
    let key = cipher
        .open_in_place(nonce, Aad::empty(), &mut sealed)
        .ok()?;
    String::from_utf8(key.to_vec()).ok()
}

/// Returns a certificate like those of `folkmoot init`, in PEM. The client chooses nothing but its key.
fn sign(deposit: &Deposit, key: &str, public_key: &[u8]) -> Result<String, rcgen::Error> {
    let issuer = Issuer::from_ca_cert_pem(&deposit.certificates, KeyPair::from_pem(key)?)?;
    let server = deposit.server;
    let mut params = CertificateParams::new([SERVER_NAME.to_owned(), server_name(server)])?;
    params
        .distinguished_name
        .push(DnType::CommonName, format!("server {server}"));
    params.not_before = date_time_ymd(2024, 1, 1);
    params.not_after = date_time_ymd(2124, 1, 1);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    params.use_authority_key_identifier_extension = true;
    let public_key = SubjectPublicKeyInfo::from_der(public_key)?;
    Ok(params.signed_by(&public_key, &issuer)?.pem())
}

fn failed(error: impl std::fmt::Display) -> JoinRefused {
    let reason = error.to_string();
    JoinRefused::Failed { reason }
}
