//! Suggests a path after the one in the arguments was refused.

use clap::ArgMatches;
use folkmoot_proto::NodePath;
use folkmoot_proto::reply::STANDARD_MOUNTS;

use crate::components::standard::mount_of;
use crate::failure::{Code, Failure};

/// The standard mounts whose names have holders.
const HELD_MOUNTS: [&str; 3] = ["/locks", "/elections", "/semaphores"];

/// The path in the arguments of a command.
#[derive(Debug)]
pub(crate) struct TypedPath {
    text: String,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Node,
    /// A node or a mount that the command removes or replaces. A guess could destroy much more than
    /// was meant: `/app/` can be `/app/$NAME` with an empty variable.
    Exact,
    /// The beginning of a sequential node's path, which can end with a slash.
    Prefix,
    /// An existing mount.
    Mount,
    /// `MOUNT/NAME`.
    Name,
    MountOrName,
}

impl TypedPath {
    /// Finds the path by the id of its argument, so that new commands are covered too.
    pub(crate) fn find(mut matches: &ArgMatches) -> Option<Self> {
        let mut command = Vec::new();
        while let Some((name, inner)) = matches.subcommand() {
            command.push(name);
            matches = inner;
        }
        let value = |id| matches.try_get_one::<String>(id).ok().flatten().cloned();
        let text = ["path", "mount", "lock"].into_iter().find_map(value)?;
        let kind = match command.as_slice() {
            ["lock" | "revoke"] => Kind::Name,
            ["delete"] | ["mount", "remove" | "upgrade" | "skip"] => Kind::Exact,
            ["mount", "show"] => Kind::MountOrName,
            ["mount", verb] if *verb != "add" => Kind::Mount,
            ["call" | "hold" | "plugin", ..] => Kind::Mount,
            ["create"] if matches.get_flag("sequential") => Kind::Prefix,
            _ => Kind::Node,
        };
        Some(Self { text, kind })
    }

    /// Adds a suggestion to a failure that a mistake in the path can have caused.
    pub(crate) fn explain(&self, failure: Failure) -> Failure {
        match failure.code {
            Code::UnknownMount if self.is_lock_outside_mounts() => {
                let lock = format!("/locks{}", self.text);
                failure.and(format!(
                    "a lock is MOUNT/NAME, and its name can have slashes: did you mean {lock:?}?"
                ))
            }
            Code::BadPath | Code::BadName | Code::UnknownMount => {
                failure.and_all(advice(&self.text, self.kind))
            }
            _ => failure,
        }
    }

    /// Returns whether this is a lock as in etcd or ZooKeeper, where any path can be one.
    fn is_lock_outside_mounts(&self) -> bool {
        let has_other_advice = advice(&self.text, self.kind).is_some();
        self.kind == Kind::Name && mount_of(&self.text).is_none() && !has_other_advice
    }
}

/// Returns the failure for a lock that lacks its mount or its name.
pub(crate) fn incomplete_lock(lock: &str) -> Failure {
    let text = format!("{lock:?} is not of the form MOUNT/NAME");
    Failure::configuration(text).and_all(advice(lock, Kind::Name))
}

fn advice(typed: &str, kind: Kind) -> Option<String> {
    let names: Vec<_> = typed
        .split('/')
        .filter(|name| !matches!(*name, "" | "."))
        .collect();
    let path = format!("/{}", names.join("/"));
    NodePath::check(&path).ok()?;
    let mount = mount_of(&path).filter(|mount| kind != Kind::Name || HELD_MOUNTS.contains(mount));
    let meant = match (kind, names.as_slice()) {
        (Kind::Name, []) => return Some("add a name, as in \"/locks/NAME\"".to_owned()),
        (_, []) => return None,
        (Kind::Exact, _) if path.strip_prefix('/') != Some(typed) => return None,
        (Kind::Name, [_]) if mount.is_some() || typed.ends_with('/') => {
            let example = format!("{path}/NAME");
            return Some(format!("add a name, as in {example:?}"));
        }
        (Kind::Name, [name]) => format!("/locks/{name}"),
        // The first component can be a mount, or belong to the name.
        (Kind::Name | Kind::MountOrName, [_, ..]) if mount.is_none() && !typed.starts_with('/') => {
            let lock = format!("/locks{path}");
            return Some(format!("did you mean {lock:?} or {path:?}?"));
        }
        (Kind::Mount, [first, ..]) => {
            let of_recipe = STANDARD_MOUNTS.iter().find(|(recipe, _)| recipe == first);
            mount
                .or(of_recipe.map(|(_, mount)| *mount))
                .map_or(path, str::to_owned)
        }
        (Kind::Prefix, [_, ..]) if typed.ends_with('/') => path + "/",
        _ => path,
    };
    if typed.strip_suffix('/') == Some(&meant) {
        return Some(format!("remove the last slash: {meant:?}"));
    }
    (meant != typed).then(|| format!("did you mean {meant:?}?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suggestion_is_valid_and_differs_from_the_typed_path() {
        for (typed, kind) in [
            ("/", Kind::Node),
            ("/a", Kind::Node),
            ("", Kind::Mount),
            ("a/../b", Kind::Node),
            ("a\u{1b}", Kind::Name),
            ("/jobs/", Kind::Prefix),
            ("/locks", Kind::Mount),
            ("/team/locks/a", Kind::Name),
            ("/stock", Kind::MountOrName),
        ] {
            assert_eq!(advice(typed, kind), None, "{typed:?}");
        }
    }
}
