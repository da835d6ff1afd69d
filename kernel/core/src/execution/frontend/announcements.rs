//! Requests that are no writes, and are logged before they begin (rule R57).

use folkmoot_proto::access::Credential;
use folkmoot_proto::intent::{Announcement, AnnouncementId, Intent};
use folkmoot_proto::peer::LeaderMessage;
use folkmoot_proto::{ServerId, SessionId};

use crate::execution::context::Context;

/// The announcements of this server.
#[derive(Clone, Debug, Default)]
pub(in crate::execution) struct Announcements {
    last: u64,
    /// The numbers of those that were applied, until the server takes them.
    pub(in crate::execution) applied: Vec<u64>,
}

impl Announcements {
    /// Asks the leader to log a request. Returns the number of the announcement, which can be lost.
    pub(super) fn send(
        &mut self,
        cx: &mut Context,
        leader: ServerId,
        (credential, session): (Credential, Option<SessionId>),
        intent: Intent,
    ) -> u64 {
        self.last += 1;
        let announcement = Announcement {
            id: own(cx, self.last),
            credential,
            session,
            intent,
        };
        cx.send_to_leader(leader, LeaderMessage::Announce(Box::new(announcement)));
        self.last
    }
}

/// Returns the id of an announcement of this process.
pub(super) fn own(cx: &Context, number: u64) -> AnnouncementId {
    AnnouncementId {
        server: cx.server(),
        run: cx.config.run,
        number,
    }
}
