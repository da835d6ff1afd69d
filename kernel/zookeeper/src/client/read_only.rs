//! Read-only sessions, which a server offers while it has no leader.
//!
//! The cluster has no record of a read-only session. The session reads this server's applied state,
//! and ends when the server finds a leader. Rule R44 does not apply: the handshake marks the
//! connection as read-only, so the client must not rely on its session.

use folkmoot_proto::Tick;

use super::{ATTACH_MS, Client, Phase};
use crate::lease::Lease;
use crate::records::{Hello, Local, Purpose, Request};
use crate::{Shared, errors};

/// The ids of new read-only sessions begin here. Those of the cluster are zxids, and stay below.
const FIRST_ID: u64 = 0x7f << 56;

impl Client {
    /// Begins a read-only session. A client that has a session keeps its id and password, to resume
    /// it later. Neither can be checked, so the client gets none of that session's rights.
    pub(super) fn attach_read_only(&mut self, now: Tick, mut hello: Hello, cx: &mut Shared) {
        if hello.is_new {
            hello.session = FIRST_ID | (self.id.0 & u64::from(u32::MAX));
        }
        self.is_read_only = true;
        self.lease.begin(Lease::kernel_timeout_ms(hello.timeout_ms));
        self.phase = Phase::Attaching(hello, now.plus_millis(ATTACH_MS));
        // The reply shows whether the client has seen a later state.
        self.find_root(cx);
    }

    /// Returns when a silent client is disconnected. No expiry in the cluster would do that.
    pub(super) fn read_only_deadline(&self) -> Tick {
        self.heard.plus_millis(u64::from(self.lease.timeout_ms()))
    }
}

/// Replaces a request that needs the leader by its answer.
pub(super) fn restrict(request: Request) -> Request {
    let refused = Request::Local(Local::Fails(errors::NOT_READ_ONLY));
    match request {
        Request::Write(_) | Request::Call(_) | Request::Local(Local::PendingCalls { .. }) => {
            refused
        }
        Request::Reads(reads) if reads.purpose == Purpose::Sync => refused,
        Request::Close => Request::Local(Local::Close),
        Request::Reads(_) | Request::Local(_) => request,
    }
}
