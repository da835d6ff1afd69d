//! How urgently a client needs a new connection. A busy server must know that before it spends time on
//! the handshake, so the first packet carries a mark: at the beginning of QUIC's connection id, or as a
//! further name of a protocol over TCP.
//!
//! Nothing proves a mark. It decides only the order of handshakes.

/// The answer over TCP of a server that has no time or no room for a connection: the fatal alert
/// `internal_error` (RFC 8446 §6). QUIC has the error `CONNECTION_REFUSED` for this.
pub const BUSY_ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 80];

/// The kinds of connections, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// A request without a session, such as that for the status.
    Operator,
    /// A session expires unless it gets a connection.
    Resuming,
    /// Clients of earlier releases send no mark.
    Unknown,
    New,
}

impl Urgency {
    pub const ALL: [Self; 4] = [Self::Operator, Self::Resuming, Self::Unknown, Self::New];

    #[must_use]
    pub const fn mark(self) -> &'static [u8] {
        match self {
            Self::Operator => b"folk/o",
            Self::Resuming => b"folk/r",
            Self::Unknown => b"folk/u",
            Self::New => b"folk/n",
        }
    }

    /// Returns the urgency with whose mark one of these begins.
    pub fn find<'a>(candidates: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let marked = |bytes: &[u8]| {
            Self::ALL
                .into_iter()
                .find(|one| bytes.starts_with(one.mark()))
        };
        let mut candidates = candidates.into_iter();
        candidates.find_map(marked).unwrap_or(Self::Unknown)
    }

    /// Returns the label in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Operator => "operator",
            Self::Resuming => "resuming",
            Self::Unknown => "unknown",
            Self::New => "new",
        }
    }
}
