//! Finds the watches that a change concerns.

use core::ops::Bound;
use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::client::WatchScope;
use folkmoot_proto::split_last;

use super::WatcherKey;
use crate::state::{common_prefix, is_within};

/// The watches by path. Finding those that a change concerns takes at most one lookup for each
/// component of its path, regardless of the number of watches.
#[derive(Debug, Default)]
pub(super) struct Scopes {
    by_path: BTreeMap<String, BTreeSet<(WatchScope, WatcherKey)>>,
}

impl Scopes {
    pub(super) fn insert(&mut self, path: &str, scope: WatchScope, watcher: WatcherKey) {
        let watchers = self.by_path.entry(path.to_owned()).or_default();
        watchers.insert((scope, watcher));
    }

    pub(super) fn remove(&mut self, path: &str, scope: WatchScope, watcher: WatcherKey) {
        if let Some(watchers) = self.by_path.get_mut(path) {
            watchers.remove(&(scope, watcher));
            if watchers.is_empty() {
                self.by_path.remove(path);
            }
        }
    }

    /// Calls `visit` for each watch that a change at `path` concerns.
    pub(super) fn visit(&self, path: &str, mut visit: impl FnMut(WatcherKey)) {
        if self.by_path.is_empty() {
            return;
        }
        let mut end = Bound::Included(path);
        while let Some((watched, watchers)) =
            (self.by_path.range::<str, _>((Bound::Unbounded, end))).next_back()
        {
            // A watched ancestor that sorts before this path is a prefix of it too. The search thus
            // skips the levels of a deep path that nobody watches.
            let common = common_prefix(watched.as_bytes(), path.as_bytes());
            if common < watched.len() {
                end = Bound::Included(path.split_at(path.floor_char_boundary(common)).0);
                continue;
            }
            for &(scope, watcher) in watchers {
                if concerns(scope, watched, path) {
                    visit(watcher);
                }
            }
            end = Bound::Excluded(watched);
        }
    }
}

/// Returns whether a watch with this scope at `watched` reports a change at `changed`.
pub(super) fn concerns(scope: WatchScope, watched: &str, changed: &str) -> bool {
    let is_child = || split_last(changed).is_some_and(|(parent, _)| parent == watched);
    match scope {
        WatchScope::Node => watched == changed,
        WatchScope::Children => watched == changed || is_child(),
        WatchScope::Recursive => is_within(changed, watched),
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::WatchId;

    use super::*;
    use crate::execution::StreamId;

    #[test]
    fn a_change_finds_exactly_the_watches_that_it_concerns() {
        let paths = "/ /a /a- /a/b /a/b-/c /a/b/c /a/b/c/d/e /a/bc /ab /b /ä /ä/x /ö";
        let paths: Vec<&str> = paths.split(' ').collect();
        let kinds = [
            WatchScope::Node,
            WatchScope::Children,
            WatchScope::Recursive,
        ];
        for chosen in (0..1_u32 << paths.len()).step_by(7) {
            let watched = (0..).zip(&paths).filter(|(bit, _)| chosen >> bit & 1 == 1);
            let watches = watched.flat_map(|(_, path)| kinds.map(|scope| (*path, scope)));
            let keys = (0..).map(|id| (StreamId(1), WatchId(id)));
            let watches: Vec<_> = watches.zip(keys).collect();
            let mut scopes = Scopes::default();
            for ((path, scope), key) in &watches {
                scopes.insert(path, *scope, *key);
            }
            for changed in &paths {
                let mut found = Vec::new();
                scopes.visit(changed, |key| found.push(key));
                found.sort();
                let all = watches.iter();
                let expected = all.filter(|((path, scope), _)| concerns(*scope, path, changed));
                let expected: Vec<_> = expected.map(|(_, key)| *key).collect();
                assert_eq!(found, expected, "{changed} with {chosen:b}");
            }
        }
    }
}
