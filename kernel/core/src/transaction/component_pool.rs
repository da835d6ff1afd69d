//! The room for components, and the share that each team has of it (rule R55).
//!
//! A team holds its uploads at their full size, and the components of which it manages a name. If it
//! removes the last name of a component that only others use, that component is *abandoned*.

use std::collections::BTreeSet;

use folkmoot_proto::access::{Right, Target};
use folkmoot_proto::limits::{COMPONENTS_MAX, SESSION_UPLOADS_MAX, UPLOADS_MAX};
use folkmoot_proto::plugin_history::PluginUser;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{Digest, SessionId};

use super::shares::Demand;
use super::tree::{check_count, check_limit};
use super::{TransactionBuilder, detectors, installations, previous};
use crate::access::rights_of;
use crate::state::kernel_nodes::BadNode;
use crate::state::{Component, LEVEL_OF_REMOVALS, View};

/// The beginning of an abandoned component's name. Twelve digits of its digest follow.
const ABANDONED: &str = "abandoned-";
/// The limit of abandoned components. One transaction can remove them all, because an upload that
/// is still refused would undo the removal of only some.
const ABANDONED_MAX: usize = COMPONENTS_MAX / 4;

/// Checks that there is room for a whole component, when its upload begins.
pub(super) fn check_room(view: &impl View, session: SessionId, size: u32) -> Result<(), Refusal> {
    let (limits, uploads) = (view.limits(), view.uploads());
    let of_session = view.uploads_of_session(session).len();
    check_count("uploads of a session", of_session + 1, SESSION_UPLOADS_MAX)?;
    check_count("uploads of all sessions", uploads.len() + 1, UPLOADS_MAX)?;
    let (count, bytes) = totals(view);
    check_limit("components", count + 1, COMPONENTS_MAX as u64)?;
    check_limit(
        "bytes of a component",
        size.into(),
        limits.component_bytes_max.into(),
    )?;
    check_limit(
        "bytes of all components",
        bytes + u64::from(size),
        limits.components_bytes_max,
    )?;
    let demand = Demand::one("uploads", uploads.len() as u64, UPLOADS_MAX as u64);
    demand.check_session(view, session, |is_own| {
        uploads.iter().filter(|(_, it)| is_own(it.session)).count()
    })?;
    check_shares(view, session, (count, bytes), size)
}

/// Checks that a team can hold an installed component too. Its name keeps the component when the
/// others have removed theirs.
pub(super) fn check_first_name(
    view: &impl View,
    session: SessionId,
    size: u32,
) -> Result<(), Refusal> {
    let (count, bytes) = totals(view);
    check_shares(
        view,
        session,
        (count - 1, bytes.saturating_sub(size.into())),
        size,
    )
}

/// Returns the number and the bytes of all components and uploads.
pub(crate) fn totals(view: &impl View) -> (u64, u64) {
    let uploads = view.uploads();
    let promised = uploads
        .iter()
        .map(|(_, it)| u64::from(it.size - it.received));
    let bytes = view.counters().component_bytes + promised.sum::<u64>();
    ((view.components().len() + uploads.len()) as u64, bytes)
}

fn check_shares(
    view: &impl View,
    session: SessionId,
    (count, bytes): (u64, u64),
    size: u32,
) -> Result<(), Refusal> {
    let rights = rights_of(view, session);
    let manages = |name: &str| rights.has(Right::Manage, Target::Plugin(name));
    let sizes = |is_own: &mut dyn FnMut(SessionId) -> bool| {
        let (mut uploads, mut components) = (view.uploads(), view.components());
        uploads.retain(|(_, it)| is_own(it.session));
        components.retain(|(_, it)| it.names().any(manages));
        let uploads = uploads.iter().map(|(_, it)| it.size as usize);
        Vec::from_iter(uploads.chain(components.iter().map(|(_, it)| it.size as usize)))
    };
    let demand = Demand::one("components", count, COMPONENTS_MAX as u64);
    demand.check_session(view, session, |is_own| sizes(is_own).len())?;
    let demand = Demand {
        measure: "bytes of components",
        limit: view.limits().components_bytes_max,
        total: bytes,
        more: size.into(),
    };
    demand.check_session(view, session, |is_own| sizes(is_own).iter().sum())
}

/// Removes a component that has lost its last name, unless it is in use (rule R31). A use by others
/// alone must not bind the session's team, so the component is abandoned then. So is the previous plugin of
/// another team, if there is room (rule R71).
pub(super) fn release(
    builder: &mut TransactionBuilder,
    session: SessionId,
    digest: Digest,
) -> Result<(), Refusal> {
    let view = builder.view();
    // A detector with a bad value can be a user, which must not lose its component (rule R76).
    let users: Vec<_> = users(view, |used| used == digest)
        .into_iter()
        .collect::<Result<_, _>>()?;
    let rights = rights_of(view, session);
    let may_abandon = view.feature_level() >= LEVEL_OF_REMOVALS
        && !rights.has(Right::Manage, Target::Plugin(&abandoned_name(digest)));
    let is_foreign = |user: &User| !rights.has(Right::Manage, user.target());
    let Some((_, first)) = users.first() else {
        let is_needed = may_abandon && former_users(view, digest).iter().any(is_foreign);
        return match is_needed && abandon(builder, digest)? {
            true => Ok(()),
            false => installations::set_names(builder, digest, Vec::new()),
        };
    };
    let is_only_foreign = may_abandon && users.iter().all(|(_, user)| is_foreign(user));
    match is_only_foreign && abandon(builder, digest)? {
        true => Ok(()),
        false => Err(Refusal::ComponentInUse {
            by: first.describe(),
        }),
    }
}

/// Abandons a component, and returns whether there is room for it.
fn abandon(builder: &mut TransactionBuilder, digest: Digest) -> Result<bool, Refusal> {
    installations::set_names(builder, digest, vec![abandoned_name(digest)])?;
    if !abandoned_fit(builder.view()) {
        sweep(builder)?;
    }
    Ok(abandoned_fit(builder.view()))
}

/// Abandoned components count for no team, so together they get only a quarter of the room.
fn abandoned_fit(view: &impl View) -> bool {
    let mut all = view.components();
    all.retain(|(digest, it)| is_abandoned(*digest, it));
    let bytes: u64 = all.iter().map(|(_, it)| u64::from(it.size)).sum();
    all.len() <= ABANDONED_MAX && bytes <= view.limits().components_bytes_max / 4
}

/// Removes abandoned components that are neither in use nor needed for a rollback.
pub(super) fn sweep(builder: &mut TransactionBuilder) -> Result<(), Refusal> {
    let all = builder.view().components().into_iter();
    let abandoned = all.filter(|(digest, it)| is_abandoned(*digest, it));
    let mut unused: BTreeSet<Digest> = abandoned.map(|(digest, _)| digest).collect();
    if !unused.is_empty() {
        for user in users(builder.view(), |used| unused.contains(&used)) {
            // A detector with a bad value can use any of them. They stay, and the request goes on.
            let Ok((used, _)) = user else {
                return Ok(());
            };
            unused.remove(&used);
        }
        for (needed, _) in previous::components(builder.view()) {
            unused.remove(&needed);
        }
    }
    let mut swept = unused.into_iter().take(ABANDONED_MAX);
    swept.try_for_each(|digest| installations::set_names(builder, digest, Vec::new()))
}

pub(super) fn is_abandoned(digest: Digest, component: &Component) -> bool {
    component.name.starts_with(ABANDONED)
        && component.aliases.is_empty()
        && component.name == abandoned_name(digest)
}

fn abandoned_name(digest: Digest) -> String {
    let digits = digest.to_string();
    format!("{ABANDONED}{digits:.12}")
}

/// The user of a component, with its path or its group.
enum User {
    Mount(String),
    Map(String),
    Detector(String),
}

impl User {
    fn target(&self) -> Target<'_> {
        match self {
            Self::Mount(path) => Target::Path(path),
            Self::Map(group) => Target::Group(group),
            Self::Detector(group) => detectors::target(group),
        }
    }

    fn describe(&self) -> String {
        match self {
            Self::Mount(path) => format!("the mount at {path}"),
            Self::Map(group) => format!("the partition map of {group}"),
            Self::Detector(group) if group.is_empty() => "the default failure detector".to_owned(),
            Self::Detector(group) => format!("the failure detector of {group}"),
        }
    }
}

/// Returns a user of the component, as text for a message. A detector with a bad value runs none.
pub(crate) fn user_of(view: &impl View, digest: Digest) -> Option<String> {
    let users = users(view, |used| used == digest);
    users
        .into_iter()
        .flatten()
        .next()
        .map(|(_, user)| user.describe())
}

/// Returns the users whose previous plugin is this component.
fn former_users(view: &impl View, digest: Digest) -> Vec<User> {
    let records = previous::components(view).into_iter();
    let records = records.filter(|(other, _)| *other == digest);
    Vec::from_iter(
        records.filter_map(|(_, name)| match PluginUser::from_node(&name)? {
            PluginUser::Mount(id) => Some(User::Mount(view.mount(id)?.path.clone())),
            PluginUser::Map(group) => Some(User::Map(group.to_owned())),
            PluginUser::Detector(group) => Some(User::Detector(group.to_owned())),
            _ => None,
        }),
    )
}

fn users(
    view: &impl View,
    wanted: impl Fn(Digest) -> bool,
) -> Vec<Result<(Digest, User), BadNode>> {
    let mounts = view.mounts().into_iter().filter(|it| wanted(it.digest));
    let mounts = mounts.map(|mount| (mount.digest, User::Mount(mount.path.clone())));
    let maps = view.maps().into_iter().filter_map(|map| {
        let map = view.map(map)?;
        let digest = map.config.policy.as_ref()?.digest;
        wanted(digest).then(|| (digest, User::Map(map.group.clone())))
    });
    let detectors = detectors::chosen(view)
        .into_iter()
        .filter_map(
            |(group, _)| match detectors::choice(view, &group).transpose()? {
                Ok(choice) => {
                    wanted(choice.digest).then_some(Ok((choice.digest, User::Detector(group))))
                }
                Err(bad) => Some(Err(bad)),
            },
        );
    mounts.chain(maps).map(Ok).chain(detectors).collect()
}
