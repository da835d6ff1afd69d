//! The links on which other tests, `chaos` and `compare` rely. A busy machine can only delay a packet,
//! so these tests set no upper limit for a time.

use std::net::UdpSocket;
use std::time::{Duration, Instant};

use folkmoot_e2e::PATIENCE;
use folkmoot_e2e::links::{Links, Uplink};
use folkmoot_e2e::network::{Host, Network};
use folkmoot_test_needs::Need;

use crate::support::{in_namespaces, linked};

const HOSTS: [Host; 2] = [Host(1), Host(2)];
/// With the headers of UDP and IP, a packet has 1,250 bytes, and takes 10 ms at 1 Mbit/s.
const DATAGRAM: [u8; 1222] = [0; 1222];
const PACKET_BYTES: u64 = 1250;

/// Returns a socket on each of the two hosts. The first sends to the second.
fn sockets() -> [UdpSocket; 2] {
    let bind = |host: Host| Network::on(host, || UdpSocket::bind((host.address(), 0)).unwrap());
    let [sender, receiver] = HOSTS.map(bind);
    sender.connect(receiver.local_addr().unwrap()).unwrap();
    receiver.set_read_timeout(Some(PATIENCE)).unwrap();
    [sender, receiver]
}

/// Sends 60 datagrams at the same time. Returns the number that arrive, and the time until the last one.
fn burst(links: &Links, uplink: Uplink) -> (u32, Duration) {
    let [sender, receiver] = sockets();
    // Otherwise, the last marks of the burst before can still take room in the queue.
    links.shape(HOSTS[0], Uplink::default());
    sender.send(b"begin").unwrap();
    receiver.recv(&mut [0; 10]).unwrap();
    links.shape(HOSTS[0], uplink);
    let began = Instant::now();
    for _ in 0..60 {
        sender.send(&DATAGRAM).unwrap();
    }
    let mut arrived = (0, Duration::ZERO);
    let mut buffer = DATAGRAM;
    // A short datagram marks the end. The link keeps the order, but can lose a mark too.
    let receiving = std::thread::spawn(move || {
        while receiver.recv(&mut buffer).unwrap() == DATAGRAM.len() {
            arrived = (arrived.0 + 1, began.elapsed());
        }
        (arrived, receiver)
    });
    let has_ended = || {
        sender.send(b"end").unwrap();
        receiving.is_finished().then_some(())
    };
    folkmoot_e2e::wait_until("the end of the burst", has_ended, String::new);
    receiving.join().unwrap().0
}

#[test]
fn a_link_has_a_delay_a_rate_a_queue_and_loss() {
    let name = "links::a_link_has_a_delay_a_rate_a_queue_and_loss";
    in_namespaces(name, &[Need::Links], || {
        let links = linked(&HOSTS);
        let millis = Duration::from_millis;

        let distant = Uplink::with_round_trip(millis(200));
        links.shape_all(distant);
        let (count, time) = burst(&links, distant);
        assert!(count == 60 && time >= millis(100), "{count} in {time:?}");
        assert!(links.delivered_bytes() >= 60 * PACKET_BYTES);

        let (count, _) = burst(&links, distant.losing(50));
        assert!((1..60).contains(&count), "{count}");

        let (count, time) = burst(&links, distant.limited_to(1, millis(1000)));
        assert!(count == 60 && time >= millis(700), "{count} in {time:?}");

        let (count, _) = burst(&links, distant.limited_to(1, millis(50)));
        assert!((6..60).contains(&count), "{count}");

        links.shape_all(Uplink::default().losing(100));
        links.remove().unwrap();
        let [sender, receiver] = sockets();
        sender.send(b"bridge").unwrap();
        assert_eq!(receiver.recv(&mut [0; 10]).unwrap(), 6);
    });
}
