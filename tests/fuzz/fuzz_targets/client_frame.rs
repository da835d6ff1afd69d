//! A server must survive any bytes that a client sends.
#![no_main]

use bytes::BytesMut;
use folkmoot_proto::client::{ClientFrame, ControlRequest};
use folkmoot_proto::frame::{self, Frame};
use folkmoot_proto::handshake::Version;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let mut buffer = BytesMut::from(data);
    while let Ok(Some(payload)) = frame::split(&mut buffer) {
        for version in [Version::OLDEST, Version::NEWEST] {
            let _ = ClientFrame::from_payload(&payload, version);
            let _ = ControlRequest::from_payload(&payload, version);
        }
    }
});
