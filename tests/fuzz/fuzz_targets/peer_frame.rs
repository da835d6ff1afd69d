//! A server must survive any bytes that a peer sends.
#![no_main]

use folkmoot_proto::frame::Frame;
use folkmoot_proto::handshake::Version;
use folkmoot_proto::peer::{PeerHello, PeerMessage, SnapshotFrame};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    for version in [Version::OLDEST, Version::NEWEST] {
        let _ = PeerHello::from_payload(data, version);
        let _ = PeerMessage::from_payload(data, version);
        let _ = SnapshotFrame::from_payload(data, version);
    }
});
