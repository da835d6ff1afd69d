//! Connections to the other servers. Each server dials the others, and sends to a peer only while
//! that connection is open. It carries snapshots, and the peer's verdict on this server. `route`
//! chooses the connection for messages.
//!
//! When a connection is lost, consensus sends its messages again by itself. Execution is notified
//! that the ordered stream was lost, and requests resends (rule R2).

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use folkmoot_io::names::Names;
use folkmoot_proto::ServerId;
use folkmoot_proto::handshake::Version;
use folkmoot_proto::peer::PeerMessage;
use folkmoot_proto::servers::Servers;
use tokio::sync::Notify;

use super::attempts::{Attempts, Connected, DialError, PATIENT_TIMEOUT, QUICK_TIMEOUT};
use super::sender::Sender;
use super::{PeersContext, accept_streams, close, is_removed, peer_version, route};
use crate::config::Moved;
use crate::fatal::Task;
use crate::lock::lock;
use crate::peers::PeerEvent;
use crate::problems::ProblemKind;
use crate::transport;
use crate::transport::close::{Close, revoked_key, verdict};
use crate::transport::stream::Outgoing;

/// The pause between two attempts, at first and at most.
const DIAL_PAUSE_MIN: Duration = Duration::from_millis(20);
const DIAL_PAUSE_MAX: Duration = Duration::from_millis(500);
/// The different errors that the log reports until the next connection. Some contain a text of the peer.
const REPORTED_MAX: usize = 8;
/// Maximum bytes that wait for one stream to a peer: enough for the unacknowledged entries of
/// consensus, and for forwarded requests. Beyond it, the connection is closed, as if it had been
/// lost.
const WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The time between two look-ups of a peer's name, and the time after which one counts as failed.
const LOOK_UP_EVERY: Duration = Duration::from_secs(5);
const LOOK_UP_TIMEOUT: Duration = Duration::from_millis(900);

/// The connections to the other servers.
#[derive(Debug)]
pub(crate) struct Peers {
    endpoint: folkmoot_quic::Endpoint,
    context: PeersContext,
    names: Names,
    links: BTreeMap<ServerId, Dialled>,
    moved: Moved,
}

/// The addresses of a peer, the last reported one first. They are dialled in turn, because the log
/// and the peer itself can name different ones for a while.
type Addresses = Arc<Mutex<Vec<String>>>;

/// Maximum number of addresses of a peer.
const ADDRESSES_MAX: usize = 2;

/// A peer that this server dials.
#[derive(Debug)]
struct Dialled {
    addresses: Addresses,
    link: Arc<Link>,
    task: Task,
}

#[derive(Debug, Default)]
struct Link {
    ordered: Outgoing,
    priority: Outgoing,
    /// The number of the connection's version, or 0 without a connection.
    version: AtomicU32,
    connection: Mutex<Option<folkmoot_quic::Connection>>,
    /// The connection on which this server sends its messages: the dialled one, or that of the peer.
    carrier: Mutex<Option<folkmoot_quic::Connection>>,
    last_address: Mutex<Option<SocketAddr>>,
    /// The peer has connected to this server, so that dialling it is worth another attempt.
    is_back: Notify,
}

impl Peers {
    pub(crate) fn new(
        endpoint: folkmoot_quic::Endpoint,
        context: PeersContext,
        moved: Moved,
    ) -> Self {
        Self {
            endpoint,
            context,
            names: Names::default(),
            links: BTreeMap::new(),
            moved,
        }
    }

    /// Dials these servers, and no longer those that have left the cluster. Must be called within
    /// the runtime.
    pub(crate) fn follow(&mut self, servers: &Servers) {
        let links = self.links.keys().copied();
        for server in links
            .filter(|id| is_removed(servers, *id))
            .collect::<Vec<_>>()
        {
            self.hang_up(server);
        }
        for server in &servers.servers {
            let address = self.moved.address(server);
            self.dial(server.id, &address);
        }
    }

    /// Dials a server at this address from the next attempt on.
    pub(crate) fn dial(&mut self, server: ServerId, address: &str) {
        if server == self.context.own.server {
            return;
        }
        let address = address.to_owned();
        if let Some(known) = self.links.get(&server) {
            let mut addresses = lock(&known.addresses);
            addresses.retain(|known| *known != address);
            addresses.insert(0, address);
            return addresses.truncate(ADDRESSES_MAX);
        }
        let addresses = Addresses::new(Mutex::new(vec![address]));
        let link = Arc::new(Link::default());
        let dialler = Dialler {
            endpoint: self.endpoint.clone(),
            peer: server,
            addresses: addresses.clone(),
            names: self.names.clone(),
            link: link.clone(),
            context: self.context.clone(),
            quick_attempts: AtomicUsize::new(0),
        };
        let task = self.context.fatal.spawn(async move {
            tokio::select! {
                () = dialler.keep_connected() => {}
                () = dialler.keep_resolved() => {}
            }
        });
        let dialled = Dialled {
            addresses,
            link,
            task,
        };
        self.links.insert(server, dialled);
    }

    /// Dials a server that has connected from `source`, and has named its address. Servers dial from
    /// the port on which they listen, so the source serves while the name cannot be resolved.
    pub(crate) fn dial_back(&mut self, server: ServerId, address: &str, source: SocketAddr) {
        self.names.suggest(address, source);
        self.dial(server, address);
        if let Some(link) = self.link(server) {
            link.is_back.notify_waiters();
        }
    }

    /// Returns the peer that is connected at this address.
    pub(crate) fn at(&self, address: SocketAddr) -> Option<ServerId> {
        self.links.keys().copied().find(|server| {
            let connection = self.connection(*server);
            connection.is_some_and(|open| transport::canonical(open.remote_address()) == address)
        })
    }

    /// Does the same, even if that connection has ended.
    pub(crate) fn last_at(&self, address: SocketAddr) -> Option<ServerId> {
        let mut links = self.links.iter();
        let found = links.find(|(_, dialled)| *lock(&dialled.link.last_address) == Some(address));
        found.map(|(server, _)| *server)
    }

    /// Closes the connection to a peer whose process has ended, and dials again.
    pub(crate) fn reconnect(&self, server: ServerId) {
        if let Some(link) = self.link(server) {
            link.drop_connection(Close::Gone);
        }
    }

    /// Replaces all connections after a pause of this server in which its peers may have dropped them.
    ///
    /// QUIC would notice too late. It takes the acknowledgements that waited during the pause for a round
    /// trip of that length, and extends its timeouts to several times as much.
    pub(crate) fn resume_after_pause(&self, length: Duration) {
        if length < transport::PEER_PAUSE_MAX || self.links.is_empty() {
            return;
        }
        let millis = length.as_millis();
        tracing::warn!(
            millis,
            "this server was paused: connecting to its peers again"
        );
        for Dialled { link, .. } in self.links.values() {
            let carrier = lock(&link.carrier).take();
            if let Some(carrier) = carrier {
                close(&carrier, Close::Gone);
            }
            link.drop_connection(Close::Gone);
        }
    }

    /// Returns the round trip to each connected peer, as QUIC has measured it with the messages.
    pub(crate) fn round_trips(&self) -> impl Iterator<Item = (ServerId, Duration)> {
        self.links.iter().filter_map(|(peer, dialled)| {
            let carrier = lock(&dialled.link.carrier);
            Some((*peer, carrier.as_ref()?.rtt()))
        })
    }

    /// Sends a message to all peers that have this version or a later one.
    pub(crate) fn broadcast(&self, since: Version, message: &PeerMessage) {
        for server in self.links.keys() {
            if self.version(*server) >= Some(since) {
                self.send(*server, message);
            }
        }
    }

    /// Sends each connected peer the form of a report that it can read.
    pub(crate) fn report(&self, report: folkmoot_replication::health::Report, links: &[ServerId]) {
        for server in self.links.keys() {
            if let Some(message) = self
                .version(*server)
                .and_then(|it| report.to_message(it, links))
            {
                self.send(*server, &message);
            }
        }
    }

    fn hang_up(&mut self, server: ServerId) {
        if let Some(dialled) = self.links.remove(&server) {
            dialled.task.abort();
            dialled.link.drop_connection(Close::Gone);
        }
    }

    fn link(&self, to: ServerId) -> Option<&Link> {
        self.links.get(&to).map(|dialled| &*dialled.link)
    }

    /// Sends a message. It is lost if there is no connection.
    pub(crate) fn send(&self, to: ServerId, message: &PeerMessage) {
        let Some(link) = self.link(to) else {
            return;
        };
        let Some(version) = link.version() else {
            return;
        };
        let outgoing = match message.is_ordered(version) {
            true => &link.ordered,
            false => &link.priority,
        };
        match outgoing.push_frame(message, version) {
            Ok(waiting) if waiting <= WAITING_BYTES_MAX => {}
            Ok(_) => link.drop_connection(Close::Overloaded),
            Err(error) => tracing::error!(%to, %error, "cannot encode a message to a peer"),
        }
    }

    /// Returns the version of the protocol on the connection to a peer.
    pub(crate) fn version(&self, to: ServerId) -> Option<Version> {
        self.link(to)?.version()
    }

    /// Returns whether a connected peer has an earlier version of the protocol.
    pub(crate) fn has_any_before(&self, version: Version) -> bool {
        let mut versions = self.links.keys().filter_map(|server| self.version(*server));
        versions.any(|own| own < version)
    }

    /// Returns the connection to a peer, for a snapshot.
    pub(crate) fn connection(&self, to: ServerId) -> Option<folkmoot_quic::Connection> {
        lock(&self.link(to)?.connection).clone()
    }
}

impl Link {
    fn version(&self) -> Option<Version> {
        Version::from_number(self.version.load(Ordering::Relaxed))
    }

    fn set(&self, connection: Option<folkmoot_quic::Connection>) {
        self.ordered.clear();
        self.priority.clear();
        let version = connection.as_ref().and_then(peer_version);
        self.version
            .store(version.map_or(0, Version::number), Ordering::Relaxed);
        if let Some(open) = &connection {
            *lock(&self.last_address) = Some(transport::canonical(open.remote_address()));
        }
        *lock(&self.carrier) = None;
        *lock(&self.connection) = connection;
    }

    fn drop_connection(&self, reason: Close) {
        let connection = lock(&self.connection).take();
        if let Some(connection) = connection {
            close(&connection, reason);
        }
    }
}

/// The task that dials one peer.
struct Dialler {
    endpoint: folkmoot_quic::Endpoint,
    peer: ServerId,
    addresses: Addresses,
    names: Names,
    link: Arc<Link>,
    context: PeersContext,
    quick_attempts: AtomicUsize,
}

impl Dialler {
    /// Dials a peer, writes the messages to it, and dials again when the connection is lost.
    async fn keep_connected(&self) {
        let mut pause = DIAL_PAUSE_MIN;
        while !self.context.events.is_closed() {
            let connected = tokio::select! {
                biased;
                connected = self.dial_quickly(&mut pause) => connected,
                connected = self.dial_patiently() => connected,
            };
            let since = tokio::time::Instant::now();
            self.serve(connected).await;
            // A peer that refuses this server closes the connection only after the handshake.
            if since.elapsed() >= DIAL_PAUSE_MAX {
                pause = DIAL_PAUSE_MIN;
            }
            self.rest(&mut pause).await;
        }
    }

    /// Repeats short attempts until one succeeds, and reports each cause of a lasting failure once.
    async fn dial_quickly(&self, pause: &mut Duration) -> Connected {
        let peer = self.peer;
        let attempts = self.attempts(QUICK_TIMEOUT);
        let mut reported = BTreeSet::new();
        loop {
            let address = self.next_address();
            match attempts.connect(&address).await {
                Ok(connected) => return connected,
                Err(error) if *pause == DIAL_PAUSE_MAX && is_new(&mut reported, &error) => {
                    tracing::warn!(
                        %peer,
                        %address,
                        %error,
                        "cannot reach a peer: check that it runs, and that its address is correct"
                    );
                }
                Err(error) => tracing::debug!(%peer, %address, %error, "cannot reach a peer"),
            }
            self.rest(pause).await;
        }
    }

    /// Repeats long attempts beside the short ones. Behind a long queue, no short one would ever succeed.
    async fn dial_patiently(&self) -> Connected {
        let mut attempt = 0;
        loop {
            tokio::time::sleep(QUICK_TIMEOUT).await;
            let address = self.address(attempt);
            if let Ok(connected) = self.attempts(PATIENT_TIMEOUT).connect(&address).await {
                return connected;
            }
            attempt += 1;
        }
    }

    fn attempts(&self, timeout: Duration) -> Attempts<'_> {
        Attempts {
            endpoint: &self.endpoint,
            names: &self.names,
            context: &self.context,
            peer: self.peer,
            timeout,
            began: std::time::Instant::now(),
        }
    }

    async fn rest(&self, pause: &mut Duration) {
        let _ = tokio::time::timeout(*pause, self.link.is_back.notified()).await;
        *pause = (*pause * 2).min(DIAL_PAUSE_MAX);
    }

    /// Writes the messages to a peer until the connection is lost.
    async fn serve(&self, connected: Connected) {
        let (peer, link, context) = (self.peer, &self.link, &self.context);
        let Connected {
            connection,
            address,
            began,
            version,
            certificate,
            key,
            chain,
        } = connected;
        tracing::info!(%peer, %address, %key, "connected to a peer");
        link.set(Some(connection.clone()));
        // Messages that were sent without a connection are lost too.
        context.send_event(PeerEvent::StreamLost(peer)).await;
        if route::answers(peer, context.own.server, version) {
            let opened = (connection.clone(), began);
            let answers = accept_streams(opened, certificate, version, context.clone());
            context.fatal.spawn(answers);
        }
        let sender = Sender {
            peer,
            dialled: &connection,
            version,
            ordered: &link.ordered,
            priority: &link.priority,
            carrier: &link.carrier,
            context,
        };
        let reason = tokio::select! {
            biased;
            _ = connection.closed() => None,
            _ = context.keys.until_revoked(&chain) => None,
            result = sender.run() => result.err().map(|error| error.to_string()),
        };
        link.set(None);
        // The error of a stream contains only that the connection was lost, so log the
        // connection's own reason.
        let cause = connection.close_reason();
        context.keys.revoke(cause.as_ref().and_then(revoked_key));
        if let Some(reason) = cause.as_ref().and_then(|cause| verdict(cause, peer)) {
            context.fatal.ended(reason);
        }
        let cause = cause.map(|cause| cause.to_string());
        close(&connection, Close::Gone);
        if let Some(reason) = cause.or(reason) {
            tracing::info!(%peer, %reason, "lost the connection to a peer");
        }
        context.send_event(PeerEvent::StreamLost(peer)).await;
    }

    /// Looks the peer's name up from time to time. Operators thus learn of a failed name server
    /// before a restart depends on it.
    async fn keep_resolved(&self) {
        let (problems, subject) = (&self.context.problems, self.peer.to_string());
        loop {
            let name = self.address(0);
            let found = tokio::time::timeout(LOOK_UP_TIMEOUT, self.names.look_up(&name)).await;
            let slow = || {
                Err(format!(
                    "no answer within {} ms",
                    LOOK_UP_TIMEOUT.as_millis()
                ))
            };
            let found = found.map(|found| found.map_err(|error| error.to_string()));
            if let Err(reason) = found.unwrap_or_else(|_| slow()) {
                let message = format!(
                    "cannot resolve {name} ({reason}), so the last known address of server \
                     {subject} is used: check the name, and the name servers in /etc/resolv.conf"
                );
                if problems.begin(ProblemKind::NameServer, &subject, &message) {
                    tracing::warn!("{message}");
                }
            } else if problems.end(ProblemKind::NameServer, &subject) {
                tracing::info!(%name, "the name of a peer is resolved again");
            }
            tokio::time::sleep(LOOK_UP_EVERY).await;
        }
    }

    /// Returns the addresses in turn, also after a connection that has ended with a refusal.
    fn next_address(&self) -> String {
        self.address(self.quick_attempts.fetch_add(1, Ordering::Relaxed))
    }

    fn address(&self, attempt: usize) -> String {
        let known = lock(&self.addresses);
        let next = known.get(attempt % known.len().max(1));
        next.cloned().unwrap_or_default()
    }
}

/// Adds an error to those that were `reported`, and returns whether to report it.
fn is_new(reported: &mut BTreeSet<String>, error: &DialError) -> bool {
    reported.len() < REPORTED_MAX && reported.insert(error.to_string())
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use super::*;

    #[test]
    fn each_cause_is_reported_once() {
        let mut reported = BTreeSet::new();
        let causes = [ErrorKind::ConnectionRefused, ErrorKind::PermissionDenied].repeat(2);
        let failure = |kind: ErrorKind| DialError::Send(([127, 0, 0, 1], 1).into(), kind.into());
        let are_new = causes
            .into_iter()
            .map(|kind| is_new(&mut reported, &failure(kind)));
        assert_eq!(Vec::from_iter(are_new), [true, true, false, false]);
    }
}
