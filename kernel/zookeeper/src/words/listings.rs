//! The answers that list connections, watches and ephemeral nodes.

use core::fmt::{self, Write as _};
use std::collections::BTreeMap;
use std::net::SocketAddr;

use folkmoot_core::execution::StreamId;
use folkmoot_core::state::is_within;
use folkmoot_proto::Tick;
use folkmoot_proto::zookeeper::{CALL_RESULTS, ROOT};

use super::metrics::Latency;
use super::{Connection, Report};
use crate::records::{client_path, operations};

/// Returns the path that clients use, if a listing may contain it. The name of a call's result is
/// the right to delete it.
fn listed(path: &str) -> Option<&str> {
    let is_secret = path != CALL_RESULTS && is_within(path, CALL_RESULTS);
    // A watch can have any text as its path, and could forge lines.
    let is_plain = !path.contains(char::is_control);
    (is_within(path, ROOT) && is_plain && !is_secret).then(|| client_path(path))
}

/// Returns an address of IPv4 as such, also if a socket for IPv6 has accepted it.
fn address(client: &Connection<'_>) -> SocketAddr {
    SocketAddr::new(client.address.ip().to_canonical(), client.address.port())
}

impl Report<'_> {
    pub(super) fn write_connections(&self, is_full: bool, text: &mut String) -> fmt::Result {
        let now = self.facts.now;
        let wall = |at: Tick| now.wall.0.saturating_sub(now.tick.millis_since(at));
        for client in self.connections() {
            let counts = &client.traffic.counts;
            write!(
                text,
                " /{}[1](queued={},recved={},sent={}",
                address(&client),
                client.outstanding,
                counts.received,
                counts.sent
            )?;
            if let Some(session) = client.session.filter(|_| is_full) {
                let (replied, operation, zxid) = match counts.last_reply {
                    Some((at, kind, zxid)) => (wall(at), operations::abbreviation(kind), zxid),
                    None => (0, "NA", u64::MAX),
                };
                let Latency { min, max, .. } = Latency::new(&counts.latency);
                let average = counts.latency.sum.checked_div(counts.latency.count);
                write!(
                    text,
                    ",sid={:#x},lop={operation},est={},to={},lcxid={:#x},lzxid={zxid:#x},\
                     lresp={replied},llat={},minlat={min},avglat={},maxlat={max}",
                    session.0,
                    wall(client.traffic.established),
                    client.timeout_ms,
                    counts.last_xid,
                    counts.latency.last / 1000,
                    average.unwrap_or(0) / 1000,
                )?;
            }
            writeln!(text, ")")?;
        }
        writeln!(text)
    }

    /// Returns the id of a client's session, or 0 for a read-only one.
    fn session_of(&self, client: StreamId) -> u64 {
        let client = self.gateway.clients.get(&client);
        let session = client.and_then(|client| client.session());
        session.map_or(0, |(session, _)| session.0)
    }

    /// Returns each watched path with the id of a session, in the order of the paths.
    fn watches(&self) -> impl Iterator<Item = (&str, u64)> {
        let watches = self.gateway.shared.watches.all();
        watches.filter_map(|(path, client)| Some((listed(path)?, self.session_of(client))))
    }

    pub(super) fn write_watches_by_path(&self, text: &mut String) -> fmt::Result {
        let mut last = None;
        for (path, session) in self.watches() {
            if last.replace(path) != Some(path) {
                writeln!(text, "{path}")?;
            }
            writeln!(text, "\t{session:#x}")?;
        }
        writeln!(text)
    }

    pub(super) fn write_watches_by_session(&self, text: &mut String) -> fmt::Result {
        let mut sessions: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (path, session) in self.watches() {
            sessions.entry(session).or_default().push(path);
        }
        for (session, paths) in sessions {
            writeln!(text, "{session:#x}\n\t{}", paths.join("\n\t"))?;
        }
        writeln!(text)
    }

    pub(super) fn write_dump(&self, text: &mut String) -> fmt::Result {
        let sessions = &self.facts.details.sessions;
        writeln!(text, "SessionTracker dump:")?;
        writeln!(text, "Global Sessions({}):", sessions.len())?;
        let mut owners = Vec::new();
        for session in sessions {
            writeln!(text, "{:#x}\t{}ms", session.id.0, session.timeout_ms)?;
            let paths = session.ephemerals.iter();
            let paths: Vec<_> = paths.filter_map(|path| listed(path)).collect();
            owners.extend((!paths.is_empty()).then_some((session.id, paths)));
        }
        writeln!(text, "ephemeral nodes dump:")?;
        writeln!(text, "Sessions with Ephemerals ({}):", owners.len())?;
        for (session, paths) in owners {
            writeln!(text, "{:#x}:\n\t{}", session.0, paths.join("\n\t"))?;
        }
        writeln!(text, "Connections dump:")?;
        for client in self.connections() {
            let (address, session) = (address(&client), client.session.unwrap_or_default());
            writeln!(text, "\tip: /{address} sessionId: {:#x}", session.0)?;
        }
        Ok(())
    }
}
