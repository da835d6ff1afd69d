//! Encodes every message as a frame and decodes it again, as between processes. This finds messages
//! that are too long for a frame or do not survive the encoding.

use std::collections::BTreeSet;
use std::fmt::Debug;

use bytes::BytesMut;
use folkmoot_proto::Zxid;
use folkmoot_proto::client::ServerFrame;
use folkmoot_proto::codec::Compact as _;
use folkmoot_proto::frame::{self, Frame};
use folkmoot_proto::handshake::Version;
use folkmoot_proto::partition::{FullBody, MapData, MapUpdate, PartitionId};

/// The number of characters of a value that a panic shows.
const SHOWN_CHARS: usize = 400;

/// Returns `value` as the receiver decodes it from a connection of this version.
///
/// # Panics
///
/// If the value does not arrive unchanged: the kernel created something that cannot be sent.
pub(crate) fn round_trip<T: Debug + PartialEq + Frame>(value: &T, version: Version) -> T {
    let decoded = carry(value, version);
    let arrives = decoded == *value
        || version != Version::NEWEST
            && lacks_only_options(
                &with_former_variants(&format!("{value:?}")),
                &format!("{decoded:?}"),
            );
    assert!(
        arrives,
        "{} was sent, but arrived as {}",
        shown(value),
        shown(&decoded)
    );
    decoded
}

/// Returns the size of a value on a connection of this version.
pub(crate) fn frame_bytes(value: &impl Frame, version: Version) -> usize {
    let mut bytes = Vec::new();
    frame::encode(value, version, &mut bytes).expect("the value has made a round trip");
    bytes.len()
}

/// Returns a full map as it arrives in the oldest version, and adds its records to `sent`.
///
/// # Panics
///
/// If it has the states or the ages of its replicas, or the settings for data, or lacks anything else.
pub(crate) fn map_without_states(
    mut update: MapUpdate,
    sent: &mut BTreeSet<(PartitionId, Zxid)>,
) -> ServerFrame {
    let arrived = carry(&ServerFrame::Map(update.clone()), Version::OLDEST);
    let (mut full, removed) = update.decode::<FullBody>().expect("a full map");
    if let Some(map) = &mut full.map {
        map.data = MapData::default();
    }
    for (partition, record) in &mut full.partitions {
        record.assignment.forget_states();
        sent.insert((*partition, record.changed));
    }
    update.body = full.to_compact();
    if let Some(removed) = removed {
        removed.encode(&mut update.body);
    }
    assert_eq!(arrived, ServerFrame::Map(update));
    arrived
}

/// Replaces the frame and the two refusals of reads that an older version cannot tell from others.
fn with_former_variants(sent: &str) -> String {
    sent.replace("result: Err(InternalError)", "result: Err(TooManyViews)")
        .replace("result: Err(BehindWatch)", "result: Err(NoLeader)")
        .replace("FollowMap {", "WatchMap {")
}

/// Returns whether two values, as text, differ only in options that have arrived as `None`. These are
/// the fields that an older version lacks.
fn lacks_only_options(mut sent: &str, mut arrived: &str) -> bool {
    loop {
        let same = sent.bytes().zip(arrived.bytes());
        let same = same.take_while(|(sent, arrived)| sent == arrived).count();
        (sent, arrived) = (&sent[same..], &arrived[same..]);
        if sent.is_empty() && arrived.is_empty() {
            return true;
        }
        let (Some(some), Some(rest)) = (sent.strip_prefix("Some("), arrived.strip_prefix("None"))
        else {
            return false;
        };
        let mut depth = 1;
        let end = some.find(|next| {
            depth += i32::from(next == '(') - i32::from(next == ')');
            depth == 0
        });
        let Some(end) = end else {
            return false;
        };
        (sent, arrived) = (&some[end + 1..], rest);
    }
}

fn carry<T: Debug + Frame>(value: &T, version: Version) -> T {
    let mut bytes = Vec::new();
    let decoded = frame::encode(value, version, &mut bytes)
        .and_then(|()| frame::split(&mut BytesMut::from(&bytes[..])))
        .and_then(|payload| {
            let payload = payload.as_deref();
            payload
                .map(|payload| T::from_payload(payload, version))
                .transpose()
        });
    match decoded {
        Ok(Some(decoded)) => decoded,
        other => panic!("{} cannot be sent: {other:?}", shown(value)),
    }
}

fn shown(value: &impl Debug) -> String {
    format!("{value:?}").chars().take(SHOWN_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::client::{Operation, Request};
    use folkmoot_proto::limits::FRAME_BYTES_MAX;
    use folkmoot_proto::peer::{ExecutionMessage, LeaderMessage, PeerMessage};
    use folkmoot_proto::{ConnEpoch, RequestId, SessionId};

    use super::*;

    fn requests(name_bytes: usize) -> PeerMessage {
        let request = Request {
            id: RequestId(1),
            acked_up_to: RequestId(0),
            guards: Vec::new(),
            operation: Operation::Unmount {
                path: "x".repeat(name_bytes),
            },
        };
        PeerMessage::Execution(ExecutionMessage::ToLeader(LeaderMessage::Requests {
            session: SessionId(7),
            epoch: ConnEpoch(1),
            requests: vec![request],
        }))
    }

    #[test]
    fn a_message_that_fits_a_frame_arrives_unchanged() {
        let message = requests(100);
        for version in [Version::OLDEST, Version::NEWEST] {
            assert_eq!(round_trip(&message, version), message);
        }
    }

    #[test]
    fn only_missing_options_may_differ_in_an_older_version() {
        let sent = "Reply { term: 1, applied: Some(Index(7)), more: None }";
        let arrived = "Reply { term: 1, applied: None, more: None }";
        assert!(lacks_only_options(sent, arrived));
        assert!(!lacks_only_options(arrived, sent));
        assert!(!lacks_only_options(sent, &arrived.replace('1', "2")));
        assert!(!lacks_only_options(sent, "Reply { term: 1, applied: None"));
    }

    #[test]
    #[should_panic(expected = "TooLong")]
    fn a_message_too_long_for_a_frame_is_found() {
        round_trip(&requests(FRAME_BYTES_MAX), Version::NEWEST);
    }
}
