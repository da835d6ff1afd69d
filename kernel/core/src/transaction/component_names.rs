//! The names of components (rule R56). A component is public and stored once, but each of its names
//! belongs to those who manage that name. Without an access document, it keeps its first name.

use folkmoot_proto::access::{Right, Target};
use folkmoot_proto::limits::SHORT_NAME_BYTES_MAX;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{Digest, SessionId};

use super::tree::{check_count, check_limit};
use super::{TransactionBuilder, component_pool, installations};
use crate::access::rights_of;
use crate::mutation::{self, Mutation};
use crate::state::{Component, View, kernel_nodes};

/// The names that a team can give to one component, so that there is room for those of others.
const OWN_NAMES_MAX: usize = 8;

pub(super) fn check(view: &impl View, name: &str) -> Result<(), Refusal> {
    let what = "bytes of a component's name";
    check_count(what, name.len(), SHORT_NAME_BYTES_MAX)?;
    // On a terminal, such a name could look like that of another team.
    if view.access().is_some() && name.contains(char::is_control) {
        let reason = "its name has a control character: choose another name".to_owned();
        return Err(Refusal::ComponentRefused { reason });
    }
    Ok(())
}

/// Checks that the node of a component can have these names.
pub(super) fn check_node(
    view: &impl View,
    (name, aliases): (&str, &[String]),
    size: u32,
    description: &str,
) -> Result<(), Refusal> {
    let bytes = kernel_nodes::component_bytes(name, aliases, size, description);
    let value_max = u64::from(view.limits().value_bytes_max);
    check_limit("bytes of a component's node", bytes as u64, value_max)
}

/// Installs a component once more, under one of its names or a further one.
pub(super) fn add(
    builder: &mut TransactionBuilder,
    session: SessionId,
    digest: Digest,
    name: String,
) -> Result<(), Refusal> {
    add_if_new(builder, session, digest, name.clone())?;
    installations::record(builder, digest, name)
}

fn add_if_new(
    builder: &mut TransactionBuilder,
    session: SessionId,
    digest: Digest,
    name: String,
) -> Result<(), Refusal> {
    let view = builder.view();
    let is_new = |component: &&Component| component.names().all(|known| known != name);
    let component = view.component(digest).filter(|_| view.access().is_some());
    let Some(component) = component.filter(is_new) else {
        return Ok(());
    };
    let rights = rights_of(view, session);
    let manages = |name: &&str| rights.has(Right::Manage, Target::Plugin(name));
    // Only a grant on all names includes the empty one. The names of teams would count against it.
    if !manages(&"") {
        let own = component.names().filter(manages).count();
        check_count("own names of a component", own + 1, OWN_NAMES_MAX)?;
        if own == 0 {
            component_pool::check_first_name(view, session, component.size)?;
        }
    }
    if component_pool::is_abandoned(digest, component) {
        check_node(view, (&name, &[]), component.size, &component.description)?;
        let names = vec![name];
        return installations::set_names(builder, digest, names);
    }
    let mut names = component.aliases.clone();
    names.push(name);
    let Component {
        size, description, ..
    } = component;
    check_node(view, (&component.name, &names), *size, description)?;
    names.insert(0, component.name.clone());
    installations::set_names(builder, digest, names)
}

/// Returns the names of a component that a session does not manage.
pub(super) fn foreign(view: &impl View, session: SessionId, component: &Component) -> Vec<String> {
    if mutation::is_on(Mutation::RemoveForeignNames) {
        return Vec::new();
    }
    let rights = rights_of(view, session);
    let names = component.names();
    let foreign = names.filter(|name| !rights.has(Right::Manage, Target::Plugin(name)));
    foreign.map(str::to_owned).collect()
}
