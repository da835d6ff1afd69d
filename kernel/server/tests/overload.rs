//! More new connections than a server has time for.

use folkmoot_io::urgency::Urgency;
use folkmoot_proto::handshake::{Protocol, SERVER_NAME};
use quinn::{ConnectionError, ConnectionId, TransportErrorCode};

use crate::support::client::{client_config, endpoint, within};
use crate::support::cluster::Cluster;

#[tokio::test]
async fn a_crowd_of_new_clients_is_refused_in_part_and_an_established_one_continues() {
    let mut cluster = Cluster::new(1);
    cluster.configs[0].client.threads = std::num::NonZeroU8::new(1);
    cluster.start_all();
    let client = cluster.connect(0).await;
    let mut session = client.session().await;

    let (ca, identity) = (cluster.authority.pem(), cluster.authority.client());
    let crowd = endpoint(&ca, &identity, Protocol::Client);
    let names = Protocol::Client.names(folkmoot_proto::handshake::Version::NEWEST);
    let config = client_config(&ca, &identity, names);
    // Their first packets leave together, when this task waits.
    let connecting = (0..500_u64).map(|number| {
        let id = ConnectionId::new(&[Urgency::New.mark(), &number.to_be_bytes()].concat());
        let mut config = config.clone();
        config.initial_dst_cid_provider(std::sync::Arc::new(move || id));
        let connecting = crowd.connect_with(config, cluster.client_address(0), SERVER_NAME);
        tokio::spawn(connecting.unwrap())
    });
    let connecting: Vec<_> = connecting.collect();
    session.create("/during", b"1").await;
    let (mut connected, mut refused) = (0, 0);
    for attempt in connecting {
        match within(attempt).await.unwrap() {
            Ok(_) => connected += 1,
            Err(ConnectionError::ConnectionClosed(close))
                if close.error_code == TransportErrorCode::CONNECTION_REFUSED =>
            {
                refused += 1
            }
            Err(error) => panic!("{error}"),
        }
    }
    assert!(connected > 0 && refused > 0, "{connected} and {refused}");
    session.create("/after", b"1").await;
}
