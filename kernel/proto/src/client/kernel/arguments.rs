//! The encodings of an operation's arguments as the payload of a call.

use crate::reply::KernelRefusal;

fn bad_arguments(error: impl ToString) -> KernelRefusal {
    // The error can repeat a text of any length.
    let reason = error.to_string().chars().take(200).collect();
    KernelRefusal::BadArguments { reason }
}

/// One value in JSON.
pub(super) mod json {
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    use super::{KernelRefusal, bad_arguments};

    pub(crate) fn encode(arguments: &impl Serialize) -> Vec<u8> {
        // Texts and numbers always have an encoding.
        serde_json::to_vec(arguments).unwrap_or_default()
    }

    pub(crate) fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T, KernelRefusal> {
        serde_json::from_slice(payload).map_err(bad_arguments)
    }
}

/// One value in the compact encoding.
pub(super) mod compact {
    use super::{KernelRefusal, bad_arguments};
    use crate::codec::Compact;

    pub(crate) fn encode(arguments: &impl Compact) -> Vec<u8> {
        arguments.to_compact()
    }

    pub(crate) fn decode<T: Compact>(payload: &[u8]) -> Result<T, KernelRefusal> {
        T::from_compact(payload).map_err(bad_arguments)
    }
}

/// Values in the compact encoding, one after the other and without their number.
pub(super) mod items {
    use super::{KernelRefusal, bad_arguments};
    use crate::codec::Compact;
    use crate::import::decode_items;

    pub(crate) fn encode(items: &[impl Compact]) -> Vec<u8> {
        let mut payload = Vec::new();
        items.iter().for_each(|item| item.encode(&mut payload));
        payload
    }

    pub(crate) fn decode<T: Compact>(payload: &[u8]) -> Result<Vec<T>, KernelRefusal> {
        decode_items(payload).map_err(bad_arguments)
    }
}

/// Bytes that only the execution decodes.
pub(super) mod verbatim {
    use super::KernelRefusal;

    pub(crate) fn encode(payload: &[u8]) -> Vec<u8> {
        payload.to_vec()
    }

    pub(crate) fn decode(payload: &[u8]) -> Result<Vec<u8>, KernelRefusal> {
        Ok(payload.to_vec())
    }
}
