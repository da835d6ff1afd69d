//! The kernel's operations as calls to the mount [`KERNEL`]. Protocols 1 to 3 have only this form, and
//! programs can still make such calls. Arguments are JSON, and those of imports are items in the
//! compact encoding.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::client::{KernelOperation, Operation, Request, request_bytes};
use crate::codec::Compact;
use crate::handshake::Version;
use crate::import::decode_items;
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
        let invalid = match decode(&operation, &payload) {
            Ok(decoded) => return decoded.into(),
            Err(KernelRefusal::UnknownOperation) => KernelOperation::Unknown { operation, payload },
            Err(_) => KernelOperation::Malformed { operation, payload },
        };
        invalid.into()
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

impl KernelOperation {
    /// Returns the first version of the protocol that has this variant.
    pub(super) const fn first_version(&self) -> Version {
        match self {
            Self::SetOnLoss(_) | Self::AcceptLoss(_) => Version::V5,
            Self::ReplacePlugin(_) | Self::EnsureMap(_) | Self::AmendCluster(_) => Version::V5,
            Self::TransferSubtree(_) => Version::V5,
            _ => Version::V4,
        }
    }

    /// Returns the name of the call, which the audit log shows too.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Revoke(_) => "revoke",
            Self::Expire(_) => "expire",
            Self::RemoveName(_) => "remove-name",
            Self::SkipEvent(_) => "skip-event",
            Self::ReplacePlugin(_) => "replace-plugin",
            Self::EnsureMap(_) => "ensure-map",
            Self::AmendCluster(_) => "amend-cluster",
            Self::SetAccess { .. } => "set-access",
            Self::AddPartitions(_) => "add-partitions",
            Self::DropPartitions(_) => "drop-partitions",
            Self::DeclinePartitions(_) => "decline-partitions",
            Self::CordonMember(_) => "cordon-member",
            Self::LimitRanges(_) => "limit-ranges",
            Self::SetOnLoss(_) => "set-on-loss",
            Self::AcceptLoss(_) => "accept-loss",
            Self::SplitRange(_) => "split-range",
            Self::MergeRanges(_) => "merge-ranges",
            Self::RemoveGroup(_) => "remove-group",
            Self::ConfigureGroup(_) => "configure-group",
            Self::ImportAdvance(_) => "import-advance",
            Self::ImportCopy(_) => "import-copy",
            Self::ImportRemove(_) => "import-remove",
            Self::ImportCompare(_) => "import-compare",
            Self::ImportApply(_) => "import-apply",
            Self::TransferSubtree(_) => "transfer-subtree",
            Self::Unknown { operation, .. } | Self::Malformed { operation, .. } => operation,
        }
    }

    pub(crate) fn payload(&self) -> Vec<u8> {
        match self {
            Self::Revoke(arguments) => json(arguments),
            Self::Expire(arguments) => json(arguments),
            Self::RemoveName(arguments) => json(arguments),
            Self::SkipEvent(arguments) => json(arguments),
            Self::ReplacePlugin(arguments) => json(arguments),
            Self::EnsureMap(arguments) => json(arguments),
            Self::AmendCluster(arguments) => json(arguments),
            Self::AddPartitions(arguments) => json(arguments),
            Self::DropPartitions(arguments) => json(arguments),
            Self::DeclinePartitions(arguments) => json(arguments),
            Self::LimitRanges(arguments) => json(arguments),
            Self::SetOnLoss(arguments) => json(arguments),
            Self::AcceptLoss(arguments) => json(arguments),
            Self::SplitRange(arguments) => json(arguments),
            Self::MergeRanges(arguments) => json(arguments),
            Self::RemoveGroup(arguments) => json(arguments),
            Self::CordonMember(arguments) => json(arguments),
            Self::ConfigureGroup(arguments) => json(arguments),
            Self::ImportAdvance(zxid) => zxid.to_compact(),
            Self::ImportCopy(nodes) | Self::ImportCompare(nodes) => items(nodes),
            Self::ImportRemove(paths) => items(paths),
            Self::ImportApply(call) => call.to_compact(),
            Self::TransferSubtree(arguments) => json(arguments),
            Self::SetAccess { json: payload }
            | Self::Unknown { payload, .. }
            | Self::Malformed { payload, .. } => payload.clone(),
        }
    }
}

/// Returns the refusal of a [`KernelOperation::Malformed`].
#[must_use]
pub fn malformed_call(operation: &str, payload: &[u8]) -> KernelRefusal {
    let error = decode(operation, payload).err();
    error.unwrap_or_else(|| bad_arguments("the arguments are too large: send fewer at a time"))
}

fn decode(operation: &str, payload: &[u8]) -> Result<KernelOperation, KernelRefusal> {
    use KernelOperation as Decoded;
    let decoded = match operation {
        "revoke" => Decoded::Revoke(arguments(payload)?),
        "expire" => Decoded::Expire(arguments(payload)?),
        "remove-name" => Decoded::RemoveName(arguments(payload)?),
        "skip-event" => Decoded::SkipEvent(arguments(payload)?),
        "replace-plugin" => Decoded::ReplacePlugin(arguments(payload)?),
        "ensure-map" => Decoded::EnsureMap(arguments(payload)?),
        "amend-cluster" => Decoded::AmendCluster(arguments(payload)?),
        "set-access" => Decoded::SetAccess {
            json: payload.to_vec(),
        },
        "add-partitions" => Decoded::AddPartitions(arguments(payload)?),
        "drop-partitions" => Decoded::DropPartitions(arguments(payload)?),
        "decline-partitions" => Decoded::DeclinePartitions(arguments(payload)?),
        "cordon-member" => Decoded::CordonMember(arguments(payload)?),
        "limit-ranges" => Decoded::LimitRanges(arguments(payload)?),
        "set-on-loss" => Decoded::SetOnLoss(arguments(payload)?),
        "accept-loss" => Decoded::AcceptLoss(arguments(payload)?),
        "split-range" => Decoded::SplitRange(arguments(payload)?),
        "merge-ranges" => Decoded::MergeRanges(arguments(payload)?),
        "remove-group" => Decoded::RemoveGroup(arguments(payload)?),
        "configure-group" => Decoded::ConfigureGroup(arguments(payload)?),
        "import-advance" => {
            Decoded::ImportAdvance(Compact::from_compact(payload).map_err(bad_arguments)?)
        }
        "import-apply" => {
            Decoded::ImportApply(Compact::from_compact(payload).map_err(bad_arguments)?)
        }
        "transfer-subtree" => Decoded::TransferSubtree(arguments(payload)?),
        "import-copy" => Decoded::ImportCopy(decode_items(payload).map_err(bad_arguments)?),
        "import-remove" => Decoded::ImportRemove(decode_items(payload).map_err(bad_arguments)?),
        "import-compare" => Decoded::ImportCompare(decode_items(payload).map_err(bad_arguments)?),
        _ => return Err(KernelRefusal::UnknownOperation),
    };
    Ok(decoded)
}

fn arguments<T: DeserializeOwned>(payload: &[u8]) -> Result<T, KernelRefusal> {
    serde_json::from_slice(payload).map_err(bad_arguments)
}

fn bad_arguments(error: impl ToString) -> KernelRefusal {
    // The error can repeat a text of any length.
    let reason = error.to_string().chars().take(200).collect();
    KernelRefusal::BadArguments { reason }
}

fn json(arguments: &impl Serialize) -> Vec<u8> {
    // Texts and numbers always have an encoding.
    serde_json::to_vec(arguments).unwrap_or_default()
}

fn items(items: &[impl Compact]) -> Vec<u8> {
    let mut payload = Vec::new();
    items.iter().for_each(|item| item.encode(&mut payload));
    payload
}
