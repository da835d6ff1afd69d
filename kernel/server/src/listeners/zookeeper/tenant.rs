//! The team to which a connection is charged (rule R55). A login with SASL or a new document can change it.

use std::sync::Arc;

use folkmoot_core::access::control::Gate;
use folkmoot_core::execution::StreamId;
use folkmoot_io::urgency::Urgency;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{HELLO_TIMEOUT, OUTSTANDING_MAX, READ_BYTES, Shared};
use crate::buffers::{Account, Buffers};
use crate::services::QueueShare;
use crate::shares::{BeyondShare, ConnectionPermits};

/// The position of the session's id in the first bytes of a connection.
const SESSION_ID: std::ops::Range<usize> = 20..28;

pub(super) struct Tenant {
    connection_permits: ConnectionPermits,
    account: Arc<Account>,
    urgency: Urgency,
    since: Instant,
    gates: watch::Receiver<Gate>,
    /// The identity with which the client has connected, and the one whose team is charged.
    first: Option<String>,
    charged: Option<String>,
    pub(super) team_queue: Option<QueueShare>,
}

impl Tenant {
    pub(super) fn new(
        shared: &Shared,
        connection_permits: ConnectionPermits,
        account: Arc<Account>,
        hello: &[u8],
    ) -> Self {
        let urgency = match hello.get(SESSION_ID) {
            Some(id) if id == [0; 8] => Urgency::New,
            _ => Urgency::Resuming,
        };
        Self {
            connection_permits,
            account,
            urgency,
            since: Instant::now(),
            gates: shared.services.view.gates(),
            first: None,
            charged: None,
            team_queue: None,
        }
    }

    /// Returns the size of the unanswered requests beyond which no further ones are read. Those of a team
    /// count among the buffers, so its writers slow down before they would be evicted.
    pub(super) fn outstanding_bytes_max(&self, buffers: &Buffers) -> usize {
        match self.team_queue.is_some() && buffers.bytes() > buffers.bytes_max() / 4 {
            true => READ_BYTES.1,
            false => OUTSTANDING_MAX.1,
        }
    }

    /// Charges the connection to the team of its present identity.
    pub(super) fn follow(&mut self, shared: &Shared, id: StreamId) -> Result<(), BeyondShare> {
        let is_outdated = self.gates.has_changed().unwrap_or_default();
        let identity = match shared.state().gateway.identity(id) {
            Some(identity) if is_outdated || self.charged.as_deref() != Some(identity) => {
                identity.to_owned()
            }
            _ => return Ok(()),
        };
        let is_first = *self.first.get_or_insert_with(|| identity.clone()) == identity;
        let can_log_in =
            is_first && shared.config.sasl.is_some() && self.since.elapsed() < HELLO_TIMEOUT;
        let is_admitted = self.charged.as_ref() == Some(&identity);
        let gate = self.gates.borrow_and_update().clone();
        let team = gate
            .access()
            .and_then(|access| access.identity_team(&identity));
        // A new share closes nothing, and a client without a team has no share.
        if is_admitted || team.is_none() {
            self.connection_permits.transfer(team.as_ref());
            self.account.transfer(team.as_ref());
            self.team_queue = team.map(|team| shared.services.queue.team_queue(team));
            self.charged = Some(identity);
            return Ok(());
        }
        let assign = |team| {
            shared
                .handshakes
                .assign(team, self.urgency, &self.connection_permits, &self.account)
        };
        match team.clone().map(assign).transpose() {
            Ok(team_queue) => (self.team_queue, self.charged) = (team_queue, Some(identity)),
            // The client can still turn out to belong to another team.
            Err(_) if can_log_in => {
                self.team_queue = team.map(|team| shared.services.queue.team_queue(team))
            }
            Err(refusal) => return Err(refusal),
        }
        Ok(())
    }
}
