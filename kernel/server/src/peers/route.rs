//! The choice of the connection on which a server sends its messages to a peer.
//!
//! Two servers dial each other. Since version 5, the one with the higher id answers on the
//! connection of the other, so that the messages of each direction carry QUIC's acknowledgements
//! for the opposite one.

use std::net::SocketAddr;

use folkmoot_proto::ServerId;
use folkmoot_proto::handshake::Version;

/// The remote address and the version of an open connection.
pub(super) type Remote = (SocketAddr, Option<Version>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Dialled,
    Accepted,
}

/// Returns whether `sender` may send on a connection that `receiver` has dialled.
pub(super) fn answers(sender: ServerId, receiver: ServerId, version: Version) -> bool {
    version >= Version::V5 && sender > receiver
}

/// Returns the route of a server that [`answers`], or none while the peer has not connected.
///
/// A connection from another address can be that of a clone, or of a replaced server. Its refusals
/// would not be attributed to the peer either. Queued messages have the dialled one's version.
pub(super) fn choose(dialled: Remote, accepted: Option<Remote>) -> Option<Route> {
    accepted.map(|accepted| match accepted == dialled {
        true => Route::Accepted,
        false => Route::Dialled,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_of_two_servers_answers_since_version_5() {
        let (low, high) = (ServerId(1), ServerId(2));
        let answering = |from, to| Version::ALL.map(|version| answers(from, to, version));
        assert_eq!(
            answering(high, low),
            [false, false, false, false, true, true]
        );
        assert_eq!(answering(low, high), [false; 6]);
    }

    #[test]
    fn only_a_connection_with_the_dialled_address_and_version_is_shared() {
        let remote = |port, version| (SocketAddr::from(([127, 0, 0, 1], port)), Some(version));
        for (accepted, route) in [
            (None, None),
            (Some(remote(1, Version::V5)), Some(Route::Accepted)),
            (Some(remote(1, Version::V4)), Some(Route::Dialled)),
            (Some(remote(2, Version::V5)), Some(Route::Dialled)),
            (Some(remote(2, Version::V4)), Some(Route::Dialled)),
        ] {
            let chosen = choose(remote(1, Version::V5), accepted);
            assert_eq!(chosen, route, "{accepted:?}");
        }
    }
}
