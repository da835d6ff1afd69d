//! Encodes the samples in each version, and in each frame that can carry them.

use std::any::type_name;
use std::fmt::Debug;

use folkmoot_proto::frame::{Frame, from_bytes};
use folkmoot_proto::handshake::Version;
use folkmoot_proto::released::{v1, v3};

use super::*;

/// A sample in one version.
pub(super) struct Sent {
    pub(super) version: Version,
    /// The name of the frame's type.
    pub(super) frame: &'static str,
    /// The `Debug` text of the sample.
    pub(super) sample: String,
    /// The `Debug` text of the value that the bytes encode, before a receiver converts it.
    pub(super) encoded: String,
    /// The bytes, and the frame that this release decodes. `None` if the frame only repeats a sample on
    /// another path.
    pub(super) golden_line: Option<String>,
}

#[derive(Default)]
pub(super) struct Samples(pub(super) Vec<Sent>);

impl Samples {
    pub(super) fn extend<T: Sample>(&mut self, frames: impl IntoIterator<Item = T>) {
        for frame in frames {
            self.0.extend(Version::ALL.map(|it| send(&frame, it)));
            frame.add_other_paths(self);
        }
    }

    fn repeat(&mut self, frame: &impl Sample) {
        self.0.extend(Version::ALL.map(|version| Sent {
            golden_line: None,
            ..send(frame, version)
        }));
    }

    fn repeat_to_frontend(&mut self, message: FrontendMessage) {
        self.repeat(&PeerMessage::Execution(ExecutionMessage::ToFrontend(
            message,
        )));
    }
}

fn send<T: Sample>(frame: &T, version: Version) -> Sent {
    let payload = frame.to_payload(version).expect("encodes");
    let decoded = T::from_payload(&payload, version).expect("decodes");
    if version == Version::NEWEST {
        assert_eq!(decoded, *frame);
    }
    Sent {
        version,
        frame: declarations::last_segment(type_name::<T>()),
        sample: format!("{frame:?}"),
        encoded: T::encoded(&payload, version),
        golden_line: Some(samples::line(&format!("{decoded:?}"), &payload)),
    }
}

pub(super) trait Sample: Frame + Debug + PartialEq {
    /// Returns [`Sent::encoded`].
    fn encoded(payload: &[u8], version: Version) -> String;

    /// Repeats the request or the refusal of this frame in the other frames that can carry it.
    fn add_other_paths(&self, _: &mut Samples) {}
}

/// Implements [`Sample`]. A row has the type, each former type with its last version, and the other paths.
/// The oldest former type comes first.
macro_rules! samples {
    ($($type:ty $(, $former:ty: ..=$last:ident)* $(=> $paths:ident)?;)*) => {$(
        impl Sample for $type {
            fn encoded(payload: &[u8], _version: Version) -> String {
                $(if _version <= Version::$last {
                    return format!("{:?}", from_bytes::<$former>(payload).unwrap());
                })*
                format!("{:?}", from_bytes::<Self>(payload).unwrap())
            }

            $(fn add_other_paths(&self, samples: &mut Samples) {
                $paths(self, samples);
            })?
        }
    )*};
}

samples! {
    ControlRequest, v1::ControlRequest: ..=V1;
    ControlReply, v1::ControlReply: ..=V1;
    ClientFrame => add_forwarded_request;
    ServerFrame, v3::ServerFrame: ..=V3 => add_other_answers;
    PeerHello, v1::PeerHello: ..=V1;
    PeerMessage, v1::PeerMessage: ..=V1;
    PeerProcess;
    SnapshotFrame;
}

/// The types that several frames carry, with these frames. A test compares this with the declarations, so
/// that the two functions below repeat each sample on each path.
pub(super) const PATHS: [(&str, &[&str]); 7] = [
    (
        "Request",
        &["ClientFrame::Request", "LeaderMessage::Requests"],
    ),
    (
        "Outcome",
        &["ServerFrame::Completion", "ServerFrame::Reply"],
    ),
    (
        "Refusal",
        &["ServerFrame::Completion", "ServerFrame::Reply"],
    ),
    (
        "ReadOutcome",
        &["FrontendMessage::Recording", "ServerFrame::ReadReply"],
    ),
    (
        "ReadRefusal",
        &["FrontendMessage::Recording", "ServerFrame::ReadReply"],
    ),
    (
        "NotAdmitted",
        &["FrontendMessage::NotAdmitted", "ServerFrame::NotAdmitted"],
    ),
    (
        "AttachRefused",
        &[
            "FrontendMessage::AttachRefused",
            "FrontendMessage::OpenRefused",
            "ServerFrame::AttachRefused",
        ],
    ),
];

fn add_forwarded_request(frame: &ClientFrame, samples: &mut Samples) {
    if let ClientFrame::Request(request) = frame {
        samples.repeat(&crate::released::forwarded(request.clone()));
    }
}

fn add_other_answers(frame: &ServerFrame, samples: &mut Samples) {
    match frame.clone() {
        ServerFrame::Reply { id, zxid, reply } => samples.repeat(&ServerFrame::Completion {
            ticket: Ticket(1),
            id,
            zxid,
            reply,
        }),
        ServerFrame::ReadReply { result, .. } => {
            samples.repeat_to_frontend(FrontendMessage::Recording(Box::new((READER, result))));
        }
        ServerFrame::NotAdmitted { id, reason } => {
            samples.repeat_to_frontend(FrontendMessage::NotAdmitted {
                session: SESSION,
                epoch: EPOCH,
                id,
                reason,
            });
        }
        ServerFrame::AttachRefused(reason) => {
            samples.repeat_to_frontend(FrontendMessage::OpenRefused {
                secret: HASH,
                reason: reason.clone(),
            });
            samples.repeat_to_frontend(FrontendMessage::AttachRefused {
                session: SESSION,
                secret: HASH,
                reason,
                applied: LogIndex(1),
            });
        }
        _ => {}
    }
}
