//! Frames: a length and a payload, which is encoded with rkyv and validated before it is read.
//!
//! The payload depends on the version of the connection. [`Frame`] converts it from and to the
//! current types.
//!
//! The length of the payload is a little-endian `u32`. If it exceeds [`FRAME_BYTES_MAX`], or if the
//! payload does not validate, the receiver closes the connection.

use bytes::{Buf, Bytes, BytesMut};
use rkyv::api::high::{HighDeserializer, HighSerializer, HighValidator};
use rkyv::bytecheck::CheckBytes;
use rkyv::rancor;
use rkyv::ser::allocator::ArenaHandle;
use rkyv::util::AlignedVec;

use crate::handshake::Version;
use crate::limits::FRAME_BYTES_MAX;
use crate::released::v1;
use crate::released::v3::{self, Extended};
use crate::{client, peer};

/// The number of bytes before the payload, which contain its length.
pub const LENGTH_BYTES: usize = 4;

/// The memory that is reserved for encoding a frame, so that most need only one allocation.
const USUAL_BYTES: usize = 512;

/// The reason why a frame is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("a frame of {bytes} bytes exceeds the limit of {FRAME_BYTES_MAX} bytes")]
    TooLong { bytes: usize },
    #[error("the payload of the frame is invalid: {reason}")]
    Invalid { reason: String },
}

/// A type of frame.
pub trait Frame: Sized {
    /// Encodes the frame for a connection of this version.
    ///
    /// # Errors
    ///
    /// The frame exceeds a limit of the serializer.
    fn to_payload(&self, version: Version) -> Result<AlignedVec, FrameError>;

    /// Validates and decodes a frame from a connection of this version.
    ///
    /// # Errors
    ///
    /// The bytes do not validate.
    fn from_payload(payload: &[u8], version: Version) -> Result<Self, FrameError>;
}

/// A type of frame that is the same in all supported versions. It can be encoded before its
/// connection is known.
pub trait Unchanged:
    Sized
    + rkyv::Archive<
        Archived: for<'a> CheckBytes<HighValidator<'a, rancor::Error>>
                      + rkyv::Deserialize<Self, HighDeserializer<rancor::Error>>,
    > + for<'a> rkyv::Serialize<HighSerializer<AlignedVec, ArenaHandle<'a>, rancor::Error>>
{
}

impl Unchanged for peer::PeerProcess {}
impl Unchanged for peer::SnapshotFrame {}

impl<T: Unchanged> Frame for T {
    fn to_payload(&self, _: Version) -> Result<AlignedVec, FrameError> {
        to_bytes(self)
    }

    fn from_payload(payload: &[u8], _: Version) -> Result<Self, FrameError> {
        from_bytes(payload)
    }
}

/// Implements [`Frame`] for types that version 1 encodes differently.
macro_rules! changed_since_v1 {
    ($($module:ident::$name:ident),* $(,)?) => {
        $(impl Frame for $module::$name {
            fn to_payload(&self, version: Version) -> Result<AlignedVec, FrameError> {
                match version {
                    Version::V1 => to_bytes(&v1::$name::from(self.clone())),
                    _ => to_bytes(self),
                }
            }

            fn from_payload(payload: &[u8], version: Version) -> Result<Self, FrameError> {
                match version {
                    Version::V1 => from_bytes::<v1::$name>(payload).map(Into::into),
                    _ => from_bytes(payload),
                }
            }
        })*
    };
}

changed_since_v1!(
    client::ControlRequest,
    client::ControlReply,
    peer::PeerHello,
);

impl Frame for client::ServerFrame {
    fn to_payload(&self, version: Version) -> Result<AlignedVec, FrameError> {
        let frame = self.to_former(version);
        match version < Version::V4 {
            true => to_bytes(&v3::ServerFrame::from(frame.into_owned())),
            false => to_bytes(&*frame),
        }
    }

    fn from_payload(payload: &[u8], version: Version) -> Result<Self, FrameError> {
        match version < Version::V4 {
            true => from_bytes::<v3::ServerFrame>(payload).map(Into::into),
            false => from_bytes(payload),
        }
    }
}

impl Frame for client::ClientFrame {
    fn to_payload(&self, version: Version) -> Result<AlignedVec, FrameError> {
        to_bytes(&*self.to_former(version))
    }

    fn from_payload(payload: &[u8], _: Version) -> Result<Self, FrameError> {
        from_bytes(payload).map(Self::into_present)
    }
}

impl Frame for peer::PeerMessage {
    fn to_payload(&self, version: Version) -> Result<AlignedVec, FrameError> {
        let message = self.to_former(version);
        match version {
            Version::V1 => to_bytes(&v1::PeerMessage::from(message.into_owned())),
            _ => to_bytes(&*message),
        }
    }

    fn from_payload(payload: &[u8], version: Version) -> Result<Self, FrameError> {
        let message = match version {
            Version::V1 => from_bytes::<v1::PeerMessage>(payload).map(Into::into),
            _ => from_bytes(payload),
        };
        message.map(Self::into_present)
    }
}

/// Appends `value` to `out` as a frame for a connection of this version.
///
/// # Errors
///
/// The frame would exceed the limit; `out` is unchanged.
pub fn encode(value: &impl Frame, version: Version, out: &mut Vec<u8>) -> Result<(), FrameError> {
    let payload = value.to_payload(version)?;
    if payload.len() > FRAME_BYTES_MAX {
        return Err(FrameError::TooLong {
            bytes: payload.len(),
        });
    }
    let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
    out.reserve(LENGTH_BYTES + payload.len());
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&payload);
    Ok(())
}

/// Appends `value` to `out` as a frame for connections of any version.
///
/// # Errors
///
/// The frame would exceed the limit; `out` is unchanged.
pub fn encode_for_all(value: &impl Unchanged, out: &mut Vec<u8>) -> Result<(), FrameError> {
    encode(value, Version::NEWEST, out)
}

/// Removes the first frame from `buffer` and returns its payload, or `None` if the frame is
/// incomplete.
///
/// # Errors
///
/// The frame exceeds the limit.
pub fn split(buffer: &mut BytesMut) -> Result<Option<Bytes>, FrameError> {
    let Some(length) = buffer.first_chunk::<LENGTH_BYTES>() else {
        return Ok(None);
    };
    let length = u32::from_le_bytes(*length) as usize;
    if length > FRAME_BYTES_MAX {
        return Err(FrameError::TooLong { bytes: length });
    }
    if buffer.len() < LENGTH_BYTES + length {
        return Ok(None);
    }
    buffer.advance(LENGTH_BYTES);
    Ok(Some(buffer.split_to(length).freeze()))
}

/// Encodes a value with rkyv, without a length.
///
/// # Errors
///
/// The value exceeds a limit of the serializer.
pub fn to_bytes<T>(value: &T) -> Result<AlignedVec, FrameError>
where
    T: for<'a> rkyv::Serialize<HighSerializer<AlignedVec, ArenaHandle<'a>, rancor::Error>>,
{
    let out = AlignedVec::with_capacity(USUAL_BYTES);
    rkyv::api::high::to_bytes_in::<_, rancor::Error>(value, out).map_err(|error| {
        FrameError::Invalid {
            reason: error.to_string(),
        }
    })
}

/// Validates and decodes a value from rkyv bytes.
///
/// Slices of a stream are not aligned. They are copied to aligned memory first, which takes 2–3 ns
/// for a small frame.
///
/// # Errors
///
/// The bytes do not validate.
pub fn from_bytes<T>(payload: &[u8]) -> Result<T, FrameError>
where
    T: rkyv::Archive,
    T::Archived: for<'a> rkyv::bytecheck::CheckBytes<HighValidator<'a, rancor::Error>>
        + rkyv::Deserialize<T, HighDeserializer<rancor::Error>>,
{
    let mut aligned = AlignedVec::<16>::with_capacity(payload.len());
    aligned.extend_from_slice(payload);
    rkyv::from_bytes::<T, rancor::Error>(&aligned).map_err(|error| FrameError::Invalid {
        reason: error.to_string(),
    })
}
