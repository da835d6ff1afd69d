//! Requests that are no writes, and are logged before they begin (rule R57).

use folkmoot_proto::access::Credential;
use folkmoot_proto::intent::{Announcement, AnnouncementId, Intent, Refused};
use folkmoot_proto::peer::LeaderMessage;
use folkmoot_proto::{ServerId, SessionId};

use super::refusals::Refusals;
use crate::execution::context::Context;

/// The announcements of this server.
#[derive(Clone, Debug, Default)]
pub(in crate::execution::frontend) struct Announcements {
    last: u64,
    /// The numbers of those that were applied, until the server takes them.
    applied: Vec<u64>,
    refusals: Refusals,
}

impl Announcements {
    /// Asks the leader to log a request. Returns the number of the announcement, which can be lost.
    pub(in crate::execution::frontend) fn send(
        &mut self,
        cx: &mut Context,
        leader: ServerId,
        client: (Credential, Option<SessionId>),
        intent: Intent,
    ) -> u64 {
        let announcement = self.numbered(cx, client, intent);
        cx.send_to_leader(leader, LeaderMessage::Announce(Box::new(announcement)));
        self.last
    }

    /// Logs a refused request, within the rate of its team.
    pub(in crate::execution::frontend) fn refuse(
        &mut self,
        cx: &mut Context,
        leader: Option<ServerId>,
        client: (Credential, Option<SessionId>),
        (intent, refused): (Intent, Refused),
    ) {
        let request = self.numbered(cx, client, intent);
        self.refusals.add(cx, leader, request, refused);
    }

    /// Handles an applied announcement of this server that no read waits for.
    pub(in crate::execution::frontend) fn confirm(&mut self, number: u64) {
        if !self.refusals.confirm(number) {
            self.applied.push(number);
        }
    }

    pub(in crate::execution::frontend) fn take_applied(&mut self) -> Vec<u64> {
        core::mem::take(&mut self.applied)
    }

    pub(in crate::execution::frontend) fn send_due_refusals(
        &mut self,
        cx: &mut Context,
        leader: Option<ServerId>,
    ) {
        self.refusals.send_due(cx, leader);
    }

    pub(in crate::execution::frontend) fn has_waiting_refusals(&self) -> bool {
        self.refusals.is_waiting()
    }

    fn numbered(
        &mut self,
        cx: &Context,
        (credential, session): (Credential, Option<SessionId>),
        intent: Intent,
    ) -> Announcement {
        self.last += 1;
        Announcement {
            id: own(cx, self.last),
            credential,
            session,
            intent,
        }
    }
}

/// Returns the id of an announcement of this process.
pub(in crate::execution::frontend) fn own(cx: &Context, number: u64) -> AnnouncementId {
    AnnouncementId {
        server: cx.server(),
        run: cx.config.run,
        number,
    }
}
