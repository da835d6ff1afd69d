//! The kernel's operations as calls to the mount [`KERNEL`]. A protocol that lacks an operation carries
//! it in this form, and programs can still make such calls. The row of the operation has the call's name,
//! and the encoding of its arguments.

use crate::client::{KernelOperation, Operation, Request, request_bytes};
use crate::limits::REQUEST_BYTES_MAX;
use crate::reply::KernelRefusal;
use crate::session::KERNEL;

impl Operation {
    /// Returns a call of the recipe at `mount`, or the operation that a call to [`KERNEL`] names.
    #[must_use]
    pub fn call(mount: String, operation: String, payload: Vec<u8>) -> Self {
        if mount != KERNEL {
            return Self::Invoke {
                mount,
                operation,
                payload,
            };
        }
        let decoded = match KernelOperation::decode(&operation, &payload) {
            Some(Ok(decoded)) => decoded,
            Some(Err(_)) => KernelOperation::Malformed { operation, payload },
            None => KernelOperation::Unknown { operation, payload },
        };
        decoded.into()
    }

    /// Replaces an operation of the kernel by its call.
    pub(crate) fn encode_kernel_call(&mut self) {
        if let Self::Kernel(operation) = self {
            *self = Self::Invoke {
                mount: KERNEL.to_owned(),
                operation: operation.name().to_owned(),
                payload: operation.payload(),
            };
        }
    }
}

impl Request {
    /// Replaces a call to [`KERNEL`] by its operation.
    pub fn decode_kernel_call(&mut self) {
        use core::mem::take;
        let Operation::Invoke {
            mount,
            operation,
            payload,
        } = &mut self.operation
        else {
            return;
        };
        if mount != KERNEL {
            return;
        }
        let (operation, payload) = (take(operation), take(payload));
        let decoded = Operation::call(take(mount), operation.clone(), payload.clone());
        // Many small arguments grow when they are decoded. The server closes the stream of a request
        // that is too large, and its client would resend it for ever.
        self.operation = match request_bytes(&decoded, &self.guards) <= REQUEST_BYTES_MAX {
            true => decoded,
            false => KernelOperation::Malformed { operation, payload }.into(),
        };
    }
}

/// Returns the refusal of a [`KernelOperation::Malformed`].
#[must_use]
pub fn malformed_call(operation: &str, payload: &[u8]) -> KernelRefusal {
    match KernelOperation::decode(operation, payload) {
        Some(Err(refusal)) => refusal,
        // See `Request::decode_kernel_call`.
        Some(Ok(_)) => KernelRefusal::BadArguments {
            reason: "the arguments are too large: send fewer at a time".to_owned(),
        },
        None => KernelRefusal::UnknownOperation,
    }
}
