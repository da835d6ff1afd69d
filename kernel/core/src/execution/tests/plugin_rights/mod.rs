//! A team's plugins, recordings and names concern no other team (rule R56).

mod inspection;
pub(super) mod names;
mod sessions;

use folkmoot_proto::access::Credential;

pub(super) use self::sessions::probe;
use super::clients::Client;
use super::cluster::{Cluster, server};

/// Two teams. `shop/web` may also call `/pay`.
const TEAMS: &str = r#"{"role": {
    "pay": {"members": ["pay/*"], "manage": ["/pay", "group:pay*", "plugin:pay.*"]},
    "shop": {"members": ["shop/*"], "manage": ["/shop", "group:shop*", "plugin:shop.*"]},
    "buyer": {"members": ["shop/web"], "call": ["/pay"]}}}"#;

/// Creates a cluster with the two teams, and a session of `root`.
fn two_teams() -> (Cluster, Client) {
    let (mut cluster, mut root) = Cluster::with_root(1);
    cluster.apply(&mut root, TEAMS);
    (cluster, root)
}

fn open(cluster: &mut Cluster, identity: &str) -> Client {
    cluster.open_with(server(1), Credential::named(identity))
}
