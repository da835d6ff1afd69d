//! A team gives a component its own names and takes only those away (rule R56). A component goes
//! with its last name, and never while it is mounted (rule R31). It is abandoned instead if only
//! others have mounted it (rule R55), or if it is the previous plugin of their mount (rule R71).

use folkmoot_proto::access::Right;
use folkmoot_proto::batch::Txn;
use folkmoot_proto::client::{KernelOperation, Operation, Request};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::plugin_history::PluginUser;
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::session::RemoveName;
use folkmoot_proto::{Digest, SessionId, Zxid};

use crate::oracle::Oracle;
use crate::seen::Event;
use crate::violation::{Violation, violation};

/// Returns the names of a component that a session does not manage, if it is installed.
pub(crate) fn foreign(oracle: &Oracle, session: SessionId, digest: Digest) -> Option<Vec<String>> {
    let (rules, credential) = (oracle.documents.now(), oracle.credential(session));
    let mut names = oracle.components.names(digest)?.to_vec();
    names.retain(|name| {
        !rules.permits(
            &credential.identity,
            Right::Manage,
            &format!("plugin:{name}"),
        )
    });
    Some(names)
}

/// Checks `txn`, which answers `request` and is about to be applied.
pub(crate) fn check(
    oracle: &Oracle,
    zxid: Zxid,
    txn: &Txn,
    request: &Request,
) -> Result<Option<Event>, Violation> {
    let Some(origin) = &txn.origin else {
        return Ok(None);
    };
    let is_mounted = |digest| oracle.mounted.values().any(|of| of == digest);
    let abandoned = |digest: &Digest| {
        let digits = digest.to_string();
        format!("abandoned-{digits:.12}")
    };
    let may_abandon = |digest: &Digest| {
        let (rules, credential) = (oracle.documents.now(), oracle.credential(origin.session));
        let manages = |target: &str| rules.permits(&credential.identity, Right::Manage, target);
        let mut mounts = oracle.mounted.iter();
        !manages(&format!("plugin:{}", abandoned(digest)))
            && !mounts.any(|(path, of)| of == digest && manages(path))
    };
    let is_way_back = |digest: &Digest| {
        let (rules, credential) = (oracle.documents.now(), oracle.credential(origin.session));
        oracle.mounts.iter().any(|(id, path)| {
            let record = oracle.tree.now(&PluginUser::Mount(*id).previous_path());
            record.is_some_and(|node| node.data.starts_with(digest.to_string().as_bytes()))
                && !rules.permits(&credential.identity, Right::Manage, path)
        })
    };
    let kernel = match &request.operation {
        Operation::Kernel(operation) => Some(&**operation),
        _ => None,
    };
    // The component of a removal, and the names that must be left of it.
    let removal = match (&request.operation, kernel) {
        (Operation::RemoveComponent { digest }, _) => {
            Some((digest, foreign(oracle, origin.session, *digest)))
        }
        (_, Some(KernelOperation::RemoveName(RemoveName { digest, name }))) => {
            let names = oracle
                .components
                .names(*digest)
                .filter(|names| names.contains(name));
            let others = |names: &[String]| {
                Vec::from_iter(names.iter().filter(|other| *other != name).cloned())
            };
            Some((digest, names.map(others)))
        }
        _ => None,
    };
    let (digest, expected) = match (&request.operation, &origin.reply, removal) {
        (Operation::Install { digest, name }, Ok(Outcome::Installed), _) => {
            let names = oracle.components.names(*digest);
            let is_new = |names: &[String]| !names.contains(name);
            let expected = names.map(|names| match oracle.documents.version() {
                1.. if names == [abandoned(digest)] => vec![name.clone()],
                1.. if is_new(names) => [names, std::slice::from_ref(name)].concat(),
                _ => names.to_vec(),
            });
            (digest, expected)
        }
        (_, Ok(_), Some((digest, Some(left)))) if left.is_empty() && is_mounted(digest) => {
            (digest, may_abandon(digest).then(|| vec![abandoned(digest)]))
        }
        (_, Ok(_), Some((digest, Some(left))))
            if left.is_empty() && is_way_back(digest) && may_abandon(digest) =>
        {
            (digest, Some(vec![abandoned(digest)]))
        }
        (_, Ok(_), Some((digest, left))) => (digest, left),
        (_, Err(Refusal::ComponentInUse { .. }), Some((digest, left))) => {
            let is_true = left.is_some_and(|left| left.is_empty()) && is_mounted(digest);
            let names = oracle.components.names(*digest).filter(|_| is_true);
            (digest, names.map(<[String]>::to_vec))
        }
        _ => return Ok(None),
    };
    let before = oracle.components.names(*digest).unwrap_or_default();
    let after = txn.effects.iter().find_map(|effect| match effect {
        Effect::NameComponent { names, .. } => Some(names.as_slice()),
        Effect::RemoveComponent { .. } => Some(&[][..]),
        _ => None,
    });
    let after = after.unwrap_or(before);
    if expected.as_deref() != Some(after) {
        return Err(violation!(
            "component_names",
            "zxid {zxid}: {request:?} of {:?} has {txn:?}, but the names were {before:?}",
            oracle.credential(origin.session)
        ));
    }
    Ok(match after.first() {
        Some(first) if before.first() != Some(first) => Some(Event::ComponentInherited),
        _ => (after.len() > before.len()).then_some(Event::ComponentShared),
    })
}
