//! Moves a connection to a renewed certificate, once the authority of its own is removed (rule R81).

use std::time::Duration;

use folkmoot_proto::client::ControlReply;
use folkmoot_proto::handshake::Version;

use super::{Client, ClientsContext, ClientsEvent, ConnectionId};
use crate::tls::authorities::Port;

/// The time after which the client is asked again. The end of an unfitness also ends its search.
const ASK_EVERY: Duration = Duration::from_secs(10);

/// Records the client's chain for as long as this runs. It never returns.
///
/// A client reads its files only for a new connection, so the server cannot tell whether a restart would
/// lock it out. It therefore asks the client to find a better connection. One that has a renewed
/// certificate moves with its sessions, and any other one stays.
pub(super) async fn follow(client: &Client, id: ConnectionId, context: &ClientsContext) {
    let Some(chain) = client.handle.chain() else {
        return std::future::pending().await;
    };
    let trust = &context.services.trust;
    let mut connected = trust.connect(Port::Client, &chain, client.identity(), client.address());
    drop(chain);
    if client.version < Version::V5 {
        return std::future::pending().await;
    }
    loop {
        connected.until_distrusted().await;
        let leave = ControlReply::Unfit { is_present: true };
        context.send(ClientsEvent::Reply(Some(id), leave)).await;
        tokio::time::sleep(ASK_EVERY).await;
    }
}
