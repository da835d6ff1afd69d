//! The rule by which the certificates of servers and clients, and tokens, count as expiring.

use std::time::{Duration, SystemTime};

use rustls::pki_types::CertificateDer;

/// The end of a certificate or token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Expiry {
    pub(crate) at: SystemTime,
    /// [`Duration::MAX`] if the beginning is unknown.
    pub(crate) lifetime: Duration,
}

impl Expiry {
    pub(crate) fn new(begins: Option<SystemTime>, at: SystemTime) -> Self {
        let lifetime = begins.and_then(|begins| at.duration_since(begins).ok());
        Self {
            at,
            lifetime: lifetime.unwrap_or(Duration::MAX),
        }
    }

    pub(crate) fn read(certificate: &CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let valid = parsed.validity();
        let [begins, at] = [valid.not_before, valid.not_after].map(|time| {
            let seconds = u64::try_from(time.timestamp()).unwrap_or(0);
            SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
        });
        Some(Self::new(begins, at?))
    }

    /// Reads the certificate of an owner, and then those of its issuers.
    pub(crate) fn read_chain(chain: &[CertificateDer<'_>]) -> Vec<Self> {
        let mut all = Vec::from_iter(chain.iter().filter_map(Self::read));
        if let Some((own, issuers)) = all.split_first_mut() {
            for issuer in issuers {
                *issuer = issuer.above(*own);
            }
        }
        all
    }

    /// Returns the expiry of an issuer. Its notice is at least that of the owner's certificate,
    /// by whose lifetime the renewals are planned.
    pub(crate) fn above(self, own: Self) -> Self {
        Self {
            lifetime: self.lifetime.max(own.lifetime),
            ..self
        }
    }

    /// Returns whether the last quarter of the lifetime has begun, and less than `notice_max` is left.
    /// SPIRE renews with half of the lifetime left, and cert-manager with a third.
    pub(crate) fn is_near(&self, now: SystemTime, notice_max: Duration) -> bool {
        self.at < now + notice_max.min(self.lifetime / 4)
    }
}
