//! Reports servers of another cluster that connect with a certificate of this cluster's authority.
//! After a restore, they show that the former cluster still runs, and that clients can reach both.

use std::net::SocketAddr;
use std::time::Duration;

use folkmoot_proto::peer::PeerHello;
use tokio::sync::watch;

use crate::problems::{ProblemKind, Problems};

/// The time without a contact after which the problem ends. A running server dials more often.
const QUIET: Duration = Duration::from_secs(15);

/// The last contact from another cluster, as the message of its problem. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct Strangers(watch::Sender<Option<String>>);

impl Strangers {
    /// Records the hello of a server of another cluster.
    pub(super) fn observe(&self, hello: &PeerHello, source: SocketAddr) {
        let (server, cluster) = (hello.from, hello.cluster);
        self.0.send_replace(Some(format!(
            "server {server} of another cluster, {cluster}, connects from {source}, so clients \
             can reach both clusters, and a lock can have two holders: stop all servers of the \
             cluster that was replaced"
        )));
    }

    /// Keeps the problem present while contacts continue. Never returns.
    pub(super) async fn report(self, problems: Problems) {
        let mut contacts = self.0.subscribe();
        loop {
            let message = contacts.borrow_and_update().clone();
            problems.update(ProblemKind::OtherCluster, message);
            while tokio::time::timeout(QUIET, contacts.changed())
                .await
                .is_err()
            {
                problems.update(ProblemKind::OtherCluster, None);
            }
        }
    }
}
