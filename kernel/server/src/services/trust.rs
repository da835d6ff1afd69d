//! The authorities that this server's ports trust, and the certificates of its connected clients
//! (rule R81).
//!
//! Only a handshake checks a chain, so a connection outlasts the removal of its authority. Its client
//! notices that at the next restart.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use folkmoot_proto::Digest;
use folkmoot_proto::trust::PortTrust;
use rustls::pki_types::CertificateDer;
use tokio::sync::watch;

use crate::lock::lock;
use crate::tls::authorities::{Authorities, Port};

/// The clients that the problem names.
const NAMED_MAX: usize = 16;

pub(crate) type ByPort = BTreeMap<Port, Authorities>;

/// A port, with the hash of a chain. All connections with the same chain share one verdict.
type Key = (Port, Digest);

/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trust(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    running: ByPort,
    chains: BTreeMap<Key, Chain>,
    /// The running authorities and those of the next start, by which the chains have been judged.
    judged_by: [ByPort; 2],
    /// The issuers of the chains at the last review, so that a report need not visit all chains.
    issuers: BTreeMap<Port, BTreeSet<Digest>>,
    /// The authorities that the other servers refuse, so that their clients need this server.
    only_here: BTreeSet<(String, Digest)>,
    connections: u64,
}

#[derive(Debug)]
struct Chain {
    certificates: Arc<[CertificateDer<'static>]>,
    /// The time of its first handshake. A later expiry is its owner's problem, and forbids no stop.
    accepted_at: SystemTime,
    /// The identity and the address of each connection, by its number.
    clients: BTreeMap<u64, (String, SocketAddr)>,
    issuer: Option<Digest>,
    /// `None` until it has been judged.
    survives_restart: Option<bool>,
    /// Whether the port refuses the chain already.
    is_distrusted: watch::Sender<bool>,
}

/// The record of a connection's certificates, which ends when this is dropped.
#[derive(Debug)]
pub struct ConnectedClient {
    trust: Trust,
    key: Key,
    number: u64,
    is_distrusted: watch::Receiver<bool>,
}

/// The result of checking one chain.
struct Verdict {
    issuer: Option<Digest>,
    is_trusted: bool,
    survives_restart: bool,
}

impl Trust {
    /// Records the authorities of `[tls]`, before new connections use them.
    pub(crate) fn set_cluster(&self, authorities: &Authorities) {
        let running = &mut lock(&self.0).running;
        running.insert(Port::Peer, authorities.without_external());
        running.insert(Port::Client, authorities.clone());
    }

    /// Does the same for `[zookeeper.tls]`.
    pub(crate) fn set_gateway(&self, authorities: &Authorities) {
        let running = &mut lock(&self.0).running;
        running.insert(Port::ZooKeeper, authorities.clone());
    }

    /// Records the authorities that no other server trusts, each with the name of its port.
    pub(crate) fn set_only_here(&self, authorities: BTreeSet<(String, Digest)>) {
        lock(&self.0).only_here = authorities;
    }

    /// Records a connection whose handshake has verified a chain. That is empty if the port asks for none.
    pub(crate) fn connect(
        &self,
        port: Port,
        chain: &[CertificateDer<'static>],
        identity: &str,
        from: SocketAddr,
    ) -> ConnectedClient {
        let bytes = Vec::from_iter(chain.iter().flat_map(|it| it.iter().copied()));
        let key = (port, Digest::sha256(&bytes));
        let mut state = lock(&self.0);
        state.connections += 1;
        let number = state.connections;
        let known = state.chains.entry(key).or_insert_with(|| Chain {
            certificates: chain.into(),
            accepted_at: SystemTime::now(),
            clients: BTreeMap::new(),
            issuer: None,
            survives_restart: None,
            is_distrusted: watch::Sender::new(false),
        });
        known.clients.insert(number, (identity.to_owned(), from));
        ConnectedClient {
            trust: self.clone(),
            key,
            number,
            is_distrusted: known.is_distrusted.subscribe(),
        }
    }

    pub(crate) fn report(&self) -> Vec<PortTrust> {
        let state = lock(&self.0);
        let describe = |(port, authorities): (&Port, &Authorities)| {
            let mut trust = PortTrust::default();
            trust.port = port.name().to_owned();
            trust.authorities = Vec::from_iter(BTreeSet::from_iter(authorities.names().cloned()));
            trust.issuers = Vec::from_iter(state.issuers.get(port).into_iter().flatten().copied());
            trust
        };
        state.running.iter().map(describe).collect()
    }

    /// Checks the chains that are new, or all after a change of authorities. `next` has those of the next
    /// start, as far as they are known. Returns the problem, if a restart would lock out a client.
    pub(crate) fn review(&self, next: &ByPort) -> Option<String> {
        let mut state = lock(&self.0);
        let running = state.running.clone();
        let by = [running.clone(), next.clone()];
        let has_changed = state.judged_by != by;
        state.judged_by = by;
        let chains = state.chains.iter();
        let due = chains.filter(|(_, chain)| has_changed || chain.survives_restart.is_none());
        let due = due.map(|(key, chain)| (*key, chain.certificates.clone(), chain.accepted_at));
        let due = Vec::from_iter(due);
        // New connections must not wait while the signatures are verified.
        drop(state);
        let mut verdicts = Vec::new();
        for (key, certificates, accepted_at) in due {
            let (port, _) = key;
            if let Some(running) = running.get(&port) {
                let next = next.get(&port).unwrap_or(running);
                verdicts.push((
                    key,
                    judge(port, [running, next], &certificates, accepted_at),
                ));
            }
        }
        let mut state = lock(&self.0);
        for (key, verdict) in verdicts {
            if let Some(chain) = state.chains.get_mut(&key) {
                chain.issuer = verdict.issuer.or(chain.issuer);
                chain.survives_restart = Some(verdict.survives_restart);
                chain.is_distrusted.send_replace(!verdict.is_trusted);
            }
        }
        let mut issuers: BTreeMap<Port, BTreeSet<Digest>> = BTreeMap::new();
        for ((port, _), chain) in &state.chains {
            issuers.entry(*port).or_default().extend(chain.issuer);
        }
        state.issuers = issuers;
        state.lock_out()
    }
}

fn judge(
    port: Port,
    [running, next]: [&Authorities; 2],
    chain: &[CertificateDer<'static>],
    at: SystemTime,
) -> Verdict {
    let issuer = running.issuer(port, chain, at);
    let is_trusted = issuer.is_some() || !running.asks_for_certificate();
    let survives_restart = match next == running {
        true => is_trusted,
        false => !next.asks_for_certificate() || next.issuer(port, chain, at).is_some(),
    };
    Verdict {
        issuer,
        is_trusted,
        survives_restart,
    }
}

impl State {
    fn lock_out(&self) -> Option<String> {
        let refused = self.chains.iter().filter(|((port, _), chain)| {
            let is_only_here = |issuer| self.only_here.contains(&(port.name().to_owned(), issuer));
            chain.survives_restart == Some(false) || chain.issuer.is_some_and(is_only_here)
        });
        let clients = refused.flat_map(|(_, chain)| chain.clients.values());
        // A client of HTTP has several connections.
        let clients = BTreeSet::from_iter(clients.map(|(identity, from)| (identity, from.ip())));
        if clients.is_empty() {
            return None;
        }
        let named = clients.iter().take(NAMED_MAX);
        let mut named =
            Vec::from_iter(named.map(|(identity, host)| format!("{identity} at {host}")));
        if clients.len() > NAMED_MAX {
            named.push(format!("and {} more", clients.len() - NAMED_MAX));
        }
        Some(format!(
            "a restart would lock out connected clients, because this server's files or all other \
             servers lack the CA of their certificates ({}): restart them with new certificates, or \
             trust that CA again",
            named.join(", ")
        ))
    }
}

impl ConnectedClient {
    /// Waits for a review after which the port refuses the chain of this connection.
    pub(crate) async fn until_distrusted(&mut self) {
        // The sender lives as long as this connection's record.
        let _ = self.is_distrusted.wait_for(|is| *is).await;
    }
}

impl Drop for ConnectedClient {
    fn drop(&mut self) {
        let chains = &mut lock(&self.trust.0).chains;
        if let Some(chain) = chains.get_mut(&self.key) {
            chain.clients.remove(&self.number);
            if chain.clients.is_empty() {
                chains.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};

    use super::*;

    struct Ca(CertificateDer<'static>, Issuer<'static, KeyPair>);

    impl Ca {
        /// All have the same name, as those of `folkmoot init` do.
        fn new() -> Self {
            let key = KeyPair::generate().unwrap();
            let mut params = CertificateParams::default();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            let certificate = params.self_signed(&key).unwrap().der().clone();
            Self(certificate, Issuer::new(params, key))
        }

        fn issue(&self, uri: &str) -> [CertificateDer<'static>; 1] {
            self.issue_until(uri, 4000)
        }

        fn issue_until(&self, uri: &str, year: i32) -> [CertificateDer<'static>; 1] {
            let mut params = CertificateParams::default();
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            params.subject_alt_names = vec![SanType::URI(uri.try_into().unwrap())];
            let signed = params.signed_by(&KeyPair::generate().unwrap(), &self.1);
            [signed.unwrap().der().clone()]
        }
    }

    fn authorities(all: &[(&Ca, Option<&str>)]) -> Authorities {
        let mut authorities = Authorities::default();
        for (ca, prefix) in all {
            let certificates = std::slice::from_ref(&ca.0);
            let file = "ca.pem".as_ref();
            authorities.add(file, certificates, *prefix).unwrap();
        }
        authorities
    }

    fn host() -> SocketAddr {
        "127.0.0.1:1".parse().unwrap()
    }

    #[test]
    fn r81_a_client_of_a_removed_authority_is_named_until_it_leaves() {
        let [old, new] = [Ca::new(), Ca::new()];
        let trust = Trust::default();
        trust.set_cluster(&authorities(&[(&old, None), (&new, None)]));
        let connect = |ca: &Ca, name: &str| {
            let chain = ca.issue(&format!("{}{name}", folkmoot_io::certificate::OWN_SCHEME));
            trust.connect(Port::Client, &chain, name, host())
        };
        let forgotten = connect(&old, "forgotten");
        let renewed = connect(&new, "renewed");
        assert_eq!(trust.review(&ByPort::new()), None);

        trust.set_cluster(&authorities(&[(&new, None)]));
        let problem = trust.review(&ByPort::new()).unwrap();
        assert!(problem.contains("(forgotten at 127.0.0.1)"), "{problem}");
        assert!(*forgotten.is_distrusted.borrow());
        assert!(!*renewed.is_distrusted.borrow());
        let clients = trust.report().remove(1);
        assert_eq!([clients.authorities.len(), clients.issuers.len()], [1, 2]);

        drop(forgotten);
        assert_eq!(trust.review(&ByPort::new()), None);
        assert_eq!(trust.report()[1].issuers.len(), 1);
    }

    #[test]
    fn r81_an_expired_certificate_forbids_no_stop() {
        let ca = Ca::new();
        let trust = Trust::default();
        trust.set_cluster(&authorities(&[(&ca, None)]));
        let uri = format!("{}late", folkmoot_io::certificate::OWN_SCHEME);
        let _client = trust.connect(Port::Client, &ca.issue_until(&uri, 2020), "late", host());
        assert_eq!(trust.review(&ByPort::new()), None);
    }

    #[test]
    fn r81_the_files_of_the_next_start_decide() {
        let [own, external] = [Ca::new(), Ca::new()];
        let with = |prefix| authorities(&[(&own, None), (&external, Some(prefix))]);
        let trust = Trust::default();
        trust.set_cluster(&with("spiffe://a/pay"));
        let chain = external.issue("spiffe://a/pay/api");
        let client = trust.connect(Port::Client, &chain, "api", host());
        for (next, locks_out) in [
            (with("spiffe://a"), false),
            (with("spiffe://a/shop"), true),
            (authorities(&[(&external, None)]), true),
            (with("spiffe://a/pay"), false),
        ] {
            let problem = trust.review(&ByPort::from([(Port::Client, next)]));
            assert_eq!(problem.is_some(), locks_out);
            // A new connection would only be accepted again.
            assert!(!*client.is_distrusted.borrow());
        }
    }

    #[test]
    fn r81_a_gateway_that_begins_to_ask_for_certificates_locks_out_clients_without_one() {
        let trust = Trust::default();
        trust.set_gateway(&Authorities::default());
        let _client = trust.connect(Port::ZooKeeper, &[], "zookeeper", host());
        assert_eq!(trust.review(&ByPort::new()), None);
        let next = ByPort::from([(Port::ZooKeeper, authorities(&[(&Ca::new(), None)]))]);
        assert!(trust.review(&next).is_some());
    }
}
