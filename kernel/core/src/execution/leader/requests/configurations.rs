//! Checks the configuration in a request against its plugin's schema, before it is applied (rule R31).

use folkmoot_proto::client::{KernelOperation, Operation};
use folkmoot_proto::partition::MapOperation;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{Digest, ErrorKind};

use crate::mutation::{self, Mutation};
use crate::plugin::PluginRuntime;
use crate::state::{Mount, View};
use crate::transaction::{TransactionBuilder, detectors, previous};

/// The keys that take as long as a step of a check.
const KEYS_PER_CHECK_STEP: usize = 4;
/// The bytes of JSON that take as long to parse as a key.
const BYTES_PER_KEY: usize = 4;

/// Returns the plugin and the configuration that an operation applies or tries.
fn chosen<'a>(view: &'a impl View, operation: &'a Operation) -> Option<(Digest, &'a [u8])> {
    let policy = match operation {
        Operation::Mount { digest, config, .. } | Operation::CheckMount { digest, config, .. } => {
            return Some((*digest, config.as_slice()));
        }
        Operation::Kernel(call) if let Some(call) = call.ensured_map() => call.policy.as_ref()?,
        Operation::Kernel(operation) => {
            let (mount, replacement) = match &**operation {
                KernelOperation::ReplacePlugin(call) => (&call.mount, &call.replacement),
                KernelOperation::ChangePlugin(call) => (&call.mount, &call.replacement),
                _ => return None,
            };
            let config = match &replacement.config {
                Some(config) => config.as_bytes(),
                None => view.mount_at(mount)?.config.as_slice(),
            };
            return Some((replacement.digest, config));
        }
        Operation::CheckPolicy { choice } => choice,
        Operation::SetDetector { choice, .. } => choice.as_ref()?,
        Operation::Map {
            operation: MapOperation::Create { config, .. } | MapOperation::Configure { config },
            ..
        } => config.policy.as_ref()?,
        Operation::Map {
            operation: MapOperation::Plan { policy },
            ..
        } => policy.as_ref()?,
        _ => return None,
    };
    Some((policy.digest, policy.configuration.as_bytes()))
}

/// Returns the plugin, its description and the configuration, if these need a check. An empty configuration
/// stands for the plugin's defaults.
pub(super) fn to_check<'a>(
    view: &'a impl View,
    operation: &'a Operation,
) -> Option<(Digest, &'a str, &'a [u8])> {
    let (digest, config) = chosen(view, operation).filter(|(_, config)| !config.is_empty())?;
    let description = view.component(digest)?.description.as_str();
    let marked: Marked = serde_json::from_str(description).ok()?;
    (marked.checks_configuration && !is_unchanged(view, operation)).then_some((
        digest,
        description,
        config,
    ))
}

/// The field [`CHECKS_CONFIGURATION`](crate::plugin::CHECKS_CONFIGURATION). The others are skipped, because a
/// paused request reads it too, without paying.
#[derive(serde::Deserialize)]
struct Marked {
    checks_configuration: bool,
}

/// Returns whether an operation repeats the present plugin and configuration. The leader of an earlier
/// release can have applied a wrong one, which must not block the other settings of a map.
fn is_unchanged(view: &impl View, operation: &Operation) -> bool {
    match operation {
        Operation::Mount {
            path,
            digest,
            config,
        } => view
            .mount_at(path)
            .is_some_and(|it| it.digest == *digest && it.config == *config),
        Operation::SetDetector {
            group,
            choice: Some(choice),
        } => detectors::choice(view, group).is_ok_and(|present| present.as_ref() == Some(choice)),
        Operation::Map {
            group,
            operation: MapOperation::Create { config, .. } | MapOperation::Configure { config },
        } => view
            .map_of(group)
            .is_some_and(|(_, it)| it.config.policy == config.policy),
        Operation::Kernel(call) if let Some(call) = call.ensured_map() => view
            .map_of(&call.group)
            .is_some_and(|(_, it)| it.config.policy == call.policy),
        // A rollback repeats the previous ones. Its check would wait for those of trials (rule R83).
        Operation::Kernel(call) if let KernelOperation::ChangePlugin(call) = &**call => {
            let digest = call.replacement.digest;
            let config = call.replacement.config.as_deref().map(str::as_bytes);
            let is_present =
                |it: &Mount| it.digest == digest && config.is_none_or(|new| it.config == new);
            view.mount_at(&call.mount).is_some_and(is_present)
                || previous::restores(view, &call.mount, digest, config)
        }
        _ => false,
    }
}

/// The request pays for the check as for keys that it touches (rule R55).
pub(super) fn check(
    builder: &TransactionBuilder,
    operation: &Operation,
    plugins: &dyn PluginRuntime,
) -> Result<(), Refusal> {
    let Some((digest, description, config)) = to_check(builder.view(), operation) else {
        return Ok(());
    };
    let checked = plugins.check_configuration(digest, description, config);
    if !mutation::is_on(Mutation::SchemaChecksFree) {
        let bytes = description.len() + config.len();
        builder.charge(checked.steps * KEYS_PER_CHECK_STEP + bytes / BYTES_PER_KEY);
    }
    match checked.mistake {
        Some(message) if !mutation::is_on(Mutation::SchemaIgnored) => Err(Refusal::Rejected {
            code: ErrorKind::BadConfiguration.code().to_owned(),
            message,
            details: Vec::new(),
        }),
        _ => Ok(()),
    }
}
