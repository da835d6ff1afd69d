//! A client's copy of a subtree. It must equal the committed state at its zxid.

use std::collections::BTreeMap;

use folkmoot_proto::client::{Change, ChangeKind, SnapshotNode, Stat, WatchEnd, WatchScope};
use folkmoot_proto::{WatchId, Zxid};
use folkmoot_relay::WatchNews;

use crate::client::watcher::Watcher;
use crate::ctx::Ctx;
use crate::oracle::Oracle;
use crate::seen::Event;
use crate::violation::{Checked, violation};

/// The values and the versions of nodes, as the news of a watch describes them.
#[derive(Debug, Default)]
pub(crate) struct Nodes(BTreeMap<String, (Vec<u8>, u64)>);

impl Nodes {
    pub(crate) fn apply(&mut self, news: &WatchNews) {
        if let Some(part) = &news.snapshot {
            if part.is_first {
                self.0.clear();
            }
            for node in &part.nodes {
                let value = (node.data.clone(), node.stat.version);
                self.0.insert(node.path.clone(), value);
            }
            self.change(&part.changes);
        }
        for (_, changes) in &news.transactions {
            self.change(changes);
        }
    }

    fn change(&mut self, changes: &[Change]) {
        for change in changes {
            let value = (change.data.clone(), change.version);
            match change.kind {
                ChangeKind::Deleted => self.0.remove(&change.path),
                _ => self.0.insert(change.path.clone(), value),
            };
        }
    }

    /// Returns the nodes, ordered by their paths. Their stats have only the versions.
    pub(crate) fn all(&self) -> Vec<SnapshotNode> {
        let nodes = self.0.iter().map(|(path, (data, version))| SnapshotNode {
            path: path.clone(),
            data: data.clone(),
            stat: Stat {
                version: *version,
                ..Stat::default()
            },
        });
        nodes.collect()
    }
}

#[derive(Debug)]
pub(super) struct Cache {
    watcher: Watcher,
    nodes: Nodes,
    /// The newest zxid that any client had seen when the watch was new.
    floor: Zxid,
}

impl Cache {
    pub(super) fn new(path: &str, floor: Zxid) -> Self {
        Self {
            watcher: Watcher::new((path.to_owned(), WatchScope::Recursive), None, true),
            nodes: Nodes::default(),
            floor,
        }
    }

    pub(super) fn apply(&mut self, ctx: &mut Ctx, news: &WatchNews) -> Checked {
        let id = WatchId(news.id);
        self.nodes.apply(news);
        for (zxid, changes) in &news.transactions {
            ctx.checks
                .watch_received(id, &self.watcher, *zxid, changes)?;
            ctx.seen.count(Event::SyncEvents);
            self.watcher.position = Some(*zxid);
        }
        match news.end {
            // `frame_sent` has compared a denial with the documents of its server.
            None | Some(WatchEnd::AccessDenied) => {}
            Some(WatchEnd::TooMany) if has_limited_watches(&ctx.checks.oracle) => {}
            _ => return Err(violation!("http_protocol", "a watch ends: {news:?}")),
        }
        let Some(at) = news.mark.position() else {
            self.watcher.position = None;
            return Ok(());
        };
        let ends_snapshot = news.snapshot.as_ref().is_some_and(|part| part.is_last);
        let lacks_snapshot = self.watcher.position.is_none() && !ends_snapshot;
        if lacks_snapshot || at < self.floor {
            return Err(violation!("watches", "{self:?} gets {news:?}"));
        }
        if ends_snapshot {
            ctx.seen.count(Event::SyncSnapshot);
        } else {
            ctx.checks.watch_complete(id, &self.watcher, at)?;
        }
        if ends_snapshot || !news.transactions.is_empty() {
            ctx.checks
                .watch_snapshot(id, &self.watcher, at, &self.nodes.all())?;
        }
        self.watcher.position = Some(at);
        self.floor = at;
        Ok(())
    }
}

/// Returns whether any access document so far has limited the watches of a role.
fn has_limited_watches(oracle: &Oracle) -> bool {
    let all = oracle.documents.between(Zxid::ZERO, oracle.zxid);
    let documents = all.filter_map(|rules| rules.0);
    let mut roles = documents.flat_map(|document| document.role.values());
    roles.any(|role| role.watches.is_some())
}
