//! The changes of the capabilities that an operator has allowed a mount (rule R84).

use std::collections::BTreeSet;

use folkmoot_proto::access::Right;
use folkmoot_proto::capability::{
    CAPABILITIES, Capability, MOUNT_CAPABILITIES_MAX, MountCapabilities,
};
use folkmoot_proto::replacement::ChangePlugin;
use folkmoot_proto::reply::{KernelRefusal, Refusal};
use folkmoot_proto::{MountId, SessionId};

use super::revocations::check_level;
use super::tree::{check_count, put};
use super::{TransactionBuilder, previous};
use crate::access::capabilities::check_read;
use crate::access::rights_of;
use crate::mutation::{self, Mutation};
use crate::state::{LEVEL_OF_CAPABILITIES, Mount, View, kernel_nodes};

/// The capabilities that a request adds and removes, as texts. A mount keeps all others.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Amendment<'a> {
    allow: &'a [String],
    withdraw: &'a [String],
}

impl<'a> From<&'a ChangePlugin> for Amendment<'a> {
    fn from(call: &'a ChangePlugin) -> Self {
        Self {
            allow: &call.allow,
            withdraw: &call.withdraw,
        }
    }
}

/// Records the capabilities of a mount that is about to become `next`, and its present ones as the
/// previous ones.
pub(crate) fn amend(
    builder: &mut TransactionBuilder,
    operator: SessionId,
    next: &Mount,
    amendment: Amendment<'_>,
) -> Result<(), Refusal> {
    let added = parse(amendment.allow)?;
    let withdrawn = parse(amendment.withdraw)?;
    if let Some(both) = added.intersection(&withdrawn).next() {
        return Err(bad_arguments(format!(
            "{both} is both allowed and withdrawn: name it only once"
        )));
    }
    let view = builder.view();
    if !added.is_empty() {
        check_level(view, LEVEL_OF_CAPABILITIES)?;
    }
    let node = kernel_nodes::capabilities(next.id);
    let present = node.read(view)?.unwrap_or_default();
    let mut amended = present.clone();
    amended.allowed = &(&present.allowed | &added) - &withdrawn;
    check_number(amended.allowed.len())?;

    let reads_more = added.iter().any(|it| it.target().is_some());
    // A lost permission must not block the way back. Each call checks it anyway.
    let is_rollback = amended.allowed == present.previous && restores_plugin(view, next);
    let has_team = has_team(view, &next.path);
    if reads_more && !is_rollback {
        check_permissions(view, operator, &next.path, &added)?;
        if present.for_team && !has_team {
            check_all_renewed(&amended.allowed, &added)?;
        }
        amended.for_team = has_team;
    }
    // The new plugin can be the team's, so it must not read more once the team is gone.
    amended.for_team |= has_team && changes_plugin(view, next);
    if amended == present && !changes_plugin(view, next) {
        return Ok(());
    }
    amended.previous = present.allowed;
    store(builder, next.id, &amended)
}

/// Returns whether this transaction has changed the record of a mount's capabilities.
pub(crate) fn have_changed(builder: &TransactionBuilder, mount: MountId) -> bool {
    let node = builder.view().node(&MountCapabilities::path(mount));
    node.is_some_and(|node| node.stat.mzxid == builder.stamp().zxid)
}

/// Deletes the record of a mount that is removed.
pub(crate) fn forget(builder: &mut TransactionBuilder, mount: MountId) -> Result<(), Refusal> {
    kernel_nodes::capabilities(mount).remove(builder)
}

fn parse(texts: &[String]) -> Result<BTreeSet<Capability>, Refusal> {
    check_number(texts.len())?;
    let parsed = texts.iter().map(|text| Capability::parse(text));
    parsed
        .map(|it| it.map_err(|error| bad_arguments(error.to_string())))
        .collect()
}

fn check_number(count: usize) -> Result<(), Refusal> {
    check_count("capabilities of a mount", count, MOUNT_CAPABILITIES_MAX)
}

fn bad_arguments(reason: String) -> Refusal {
    KernelRefusal::BadArguments { reason }.into()
}

/// Checks that the operator and the mount's team may read what the recipe should.
fn check_permissions(
    view: &impl View,
    operator: SessionId,
    mount: &str,
    added: &BTreeSet<Capability>,
) -> Result<(), Refusal> {
    if mutation::is_on(Mutation::AllowBeyondTeam) {
        return Ok(());
    }
    for target in added.iter().filter_map(Capability::target) {
        rights_of(view, operator).check(Right::Read, target)?;
        check_read(view, mount, target, false)?;
    }
    Ok(())
}

/// Checks that a mount which has lost its team keeps only the paths and groups that are allowed again.
fn check_all_renewed(
    allowed: &BTreeSet<Capability>,
    added: &BTreeSet<Capability>,
) -> Result<(), Refusal> {
    match allowed.difference(added).find(|it| it.target().is_some()) {
        None => Ok(()),
        Some(old) => Err(bad_arguments(format!(
            "the mount has lost its team: also allow {old} again, or withdraw it"
        ))),
    }
}

fn has_team(view: &impl View, mount: &str) -> bool {
    view.access()
        .is_some_and(|access| access.mount_team(mount).is_some())
}

/// Returns whether an existing mount gets another component or configuration.
fn changes_plugin(view: &impl View, next: &Mount) -> bool {
    view.mount(next.id)
        .is_some_and(|present| present.digest != next.digest || present.config != next.config)
}

/// Returns whether a mount returns to its previous component and configuration.
fn restores_plugin(view: &impl View, next: &Mount) -> bool {
    changes_plugin(view, next)
        && previous::restores(view, &next.path, next.digest, Some(&next.config))
}

/// Writes the record. A mount that needs none has none.
fn store(
    builder: &mut TransactionBuilder,
    mount: MountId,
    record: &MountCapabilities,
) -> Result<(), Refusal> {
    if record.allowed.is_empty() && record.previous.is_empty() {
        return forget(builder, mount);
    }
    if builder.view().node(CAPABILITIES).is_none() {
        put(builder, CAPABILITIES, Vec::new(), None)?;
    }
    kernel_nodes::capabilities(mount).write(builder, record)
}
