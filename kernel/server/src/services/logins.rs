//! Failed logins, on their way to execution, which limits the rate of their lines (rule R57).
//!
//! Anybody can cause them. So they wait here within a limit, and take one place in execution's queue.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};

use folkmoot_proto::access::Credential;
use folkmoot_proto::intent::{Intent, Refused, UNPROVED};
use folkmoot_quic::{ConnectionError, TransportErrorCode};

use super::{Services, ToExecution};
use crate::lock::lock;

/// The failures of one kind that wait. The last one counts those that it has replaced.
const WAITING_MAX: usize = 16;
/// The alerts with which either side refuses the other's certificate (RFC 8446 §6).
const REFUSING_ALERTS: RangeInclusive<u8> = 40..=51;

/// A way to prove an identity. Each is an operation of its own, and so has its own rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Login {
    Tls,
    Token,
    Sasl,
}

impl Login {
    const fn operation(self) -> &'static str {
        match self {
            Self::Tls => "login-tls",
            Self::Token => "login-token",
            Self::Sasl => "login-sasl",
        }
    }
}

type Refusal = (Credential, Intent, Refused);

/// The failed logins that execution has not taken yet. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct FailedLogins {
    has_audit_log: bool,
    waiting: Arc<Mutex<BTreeMap<Login, Vec<Refusal>>>>,
}

impl FailedLogins {
    pub(crate) fn new(has_audit_log: bool) -> Self {
        Self {
            has_audit_log,
            waiting: Arc::default(),
        }
    }

    pub(crate) fn take(&self) -> Vec<Refusal> {
        let waiting = std::mem::take(&mut *lock(&self.waiting));
        waiting.into_values().flatten().collect()
    }
}

impl Services {
    /// Audits a handshake over TCP if it has failed for a certificate. Probes that leave, or use
    /// another protocol, would take the lines of real failures.
    pub(crate) fn audit_tls(&self, from: SocketAddr, error: &io::Error) {
        use rustls::Error::{AlertReceived, General, InvalidCertificate, NoCertificatesPresented};
        let cause = error
            .get_ref()
            .and_then(|it| it.downcast_ref::<rustls::Error>());
        let is_login = match cause {
            // Java and Go withhold a certificate from an authority that the server does not name.
            Some(NoCertificatesPresented | InvalidCertificate(_) | General(_)) => true,
            Some(AlertReceived(alert)) => REFUSING_ALERTS.contains(&u8::from(*alert)),
            _ => false,
        };
        if is_login {
            self.audit_login(Login::Tls, from, error);
        }
    }

    /// Does the same as [`Services::audit_tls`] for QUIC.
    pub(crate) fn audit_quic(&self, from: SocketAddr, error: &ConnectionError) {
        let (code, reason) = match error {
            ConnectionError::TransportError(own) => (own.code, own.reason.as_str()),
            // A stranger must not choose the text of a line.
            ConnectionError::ConnectionClosed(close) => (
                close.error_code,
                "the client has refused the server's certificate",
            ),
            _ => return,
        };
        if REFUSING_ALERTS
            .map(TransportErrorCode::crypto)
            .any(|it| it == code)
        {
            self.audit_login(Login::Tls, from, &reason);
        }
    }

    /// Audits that a client has failed to prove an identity. The reason must contain no secret.
    pub(crate) fn audit_login(&self, login: Login, from: SocketAddr, reason: &impl ToString) {
        // With a document, each server announces its refusals for the audit logs of the others.
        if !self.logins.has_audit_log && self.view.gate().access().is_none() {
            return;
        }
        let mut credential = Credential::named(UNPROVED);
        credential.address = Some(crate::transport::canonical(from).to_string());
        let (mut intent, mut refused) = (Intent::default(), Refused::denied(reason));
        intent.set(login.operation(), "", []);
        let mut all = lock(&self.logins.waiting);
        let is_first = all.is_empty();
        let waiting = all.entry(login).or_default();
        if waiting.len() == WAITING_MAX {
            refused.unlogged = waiting.pop().map_or(0, |(_, _, last)| last.unlogged + 1);
        }
        waiting.push((credential, intent, refused));
        drop(all);
        if is_first {
            self.queue.send(vec![ToExecution::FailedLogins]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r57_a_stranger_chooses_no_text_of_a_line() {
        let (services, _inbox) = Services::idle();
        services.publish_document("{}");
        for error_code in [TransportErrorCode::NO_ERROR, TransportErrorCode::crypto(48)] {
            let close = ConnectionError::ConnectionClosed(folkmoot_quic::ConnectionClose {
                error_code,
                frame_type: None,
                reason: "chosen".into(),
            });
            services.audit_quic(([127, 0, 0, 1], 1).into(), &close);
        }
        let taken = services.logins.take();
        assert_eq!(taken.len(), 1);
        assert!(!taken[0].2.reason.contains("chosen"));
    }

    #[test]
    fn r57_a_flood_of_failed_logins_is_counted_while_execution_stalls() {
        let (services, _inbox) = Services::idle();
        let fail = |login| services.audit_login(login, ([127, 0, 0, 1], 1).into(), &"no");
        fail(Login::Token);
        assert!(services.logins.take().is_empty());
        services.publish_document("{}");
        (0..1000).for_each(|_| fail(Login::Token));
        fail(Login::Sasl);
        let taken = services.logins.take();
        let counted: u64 = taken.iter().map(|(_, _, it)| it.unlogged + 1).sum();
        assert_eq!((taken.len(), counted), (WAITING_MAX + 1, 1001));
    }
}
