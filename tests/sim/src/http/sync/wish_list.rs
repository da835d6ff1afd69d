//! The three steps of `docs/use/http-clients.md`: number the changes, send all wishes, and apply the response.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::client::WatchScope;
use folkmoot_proto::{RequestId, Zxid};
use folkmoot_relay::{Hold, Mark, Subject, Synced, WatchMark, Watched, Wish, Wishes};

use crate::runtime::Known;

/// The wishes and the watch of one session.
#[derive(Debug, Default)]
pub(crate) struct WishList {
    wishes: BTreeMap<u64, Wish>,
    watch: Option<Watched>,
    /// The wishes that have changed since the last request.
    changed: BTreeSet<u64>,
    last_id: u64,
    last_version: RequestId,
    answered: RequestId,
    seen: Zxid,
}

/// Returns the wish for a lock. `wait_ms` limits its wait.
pub(crate) fn lock(name: &str, wait_ms: Option<u64>) -> Subject {
    let argument = serde_json::json!({"name": name, "wait_ms": wait_ms});
    Subject::Hold(Hold {
        mount: Known::Lock.mount().to_owned(),
        operation: "acquire".to_owned(),
        argument: argument.to_string().into_bytes(),
        release: Some("release".to_owned()),
        release_with: serde_json::Map::new(),
        outcome: None,
        is_nested: false,
    })
}

impl WishList {
    /// Adds a wish, and returns its id.
    pub(crate) fn add(&mut self, subject: Subject) -> u64 {
        self.last_id += 1;
        let id = self.last_id;
        let wish = Wish {
            id,
            version: None,
            is_wanted: true,
            mark: Mark::default(),
            subject,
        };
        self.wishes.insert(id, wish);
        self.changed.insert(id);
        id
    }

    pub(crate) fn give_up(&mut self, id: u64) {
        if let Some(wish) = self.wishes.get_mut(&id).filter(|it| it.is_wanted) {
            wish.is_wanted = false;
            self.changed.insert(id);
        }
    }

    /// Replaces the watch by one of a subtree, with a snapshot.
    pub(crate) fn watch(&mut self, path: &str) {
        self.last_id += 1;
        self.watch = Some(Watched {
            id: self.last_id,
            path: path.to_owned(),
            scope: WatchScope::Recursive,
            with_data: true,
            with_snapshot: true,
            from: None,
            mark: WatchMark::New,
        });
    }

    pub(crate) fn get(&self, id: u64) -> Option<&Wish> {
        self.wishes.get(&id)
    }

    pub(crate) fn watch_id(&self) -> Option<u64> {
        self.watch.as_ref().map(|it| it.id)
    }

    pub(crate) fn is_behind(&self) -> bool {
        self.watch.as_ref().is_some_and(|it| it.mark.is_behind())
    }

    pub(crate) fn answered(&self) -> RequestId {
        self.answered
    }

    pub(crate) fn seen(&self) -> Zxid {
        self.seen
    }

    pub(crate) fn has_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    pub(crate) fn has_unanswered(&self) -> bool {
        self.last_version > self.answered
    }

    /// Gives the changed wishes their versions. Returns the wishes that have got one.
    pub(crate) fn number(&mut self) -> Vec<(u64, RequestId)> {
        let mut numbered = Vec::new();
        for id in std::mem::take(&mut self.changed) {
            let wish = self.wishes.get_mut(&id);
            if let Some(wish) = wish.filter(|it| it.version <= Some(self.answered)) {
                self.last_version = self.last_version.next();
                wish.version = Some(self.last_version);
                numbered.push((id, self.last_version));
            }
        }
        numbered
    }

    /// Returns the next request. Its server adds `clock_ms`.
    pub(crate) fn request(&self, wait_ms: Option<u64>) -> Wishes {
        Wishes {
            answered: self.answered,
            seen: Some(self.seen),
            wait_ms,
            clock_ms: 0,
            wishes: self.wishes.values().cloned().collect(),
            watches: self.watch.iter().cloned().collect(),
        }
    }

    /// Applies the response to the latest request.
    pub(crate) fn apply(&mut self, synced: &Synced) {
        self.answered = synced.answered;
        self.seen = synced.seen;
        for news in &synced.wishes {
            if news.is_forgotten {
                self.wishes.remove(&news.id);
            } else if let Some(wish) = self.wishes.get_mut(&news.id) {
                wish.mark = news.mark.clone();
                self.changed.extend(news.needs_version.then_some(news.id));
            }
        }
        for news in &synced.watches {
            if let Some(watch) = self.watch.as_mut().filter(|it| it.id == news.id) {
                watch.mark = news.mark.clone();
            }
            self.watch
                .take_if(|it| it.id == news.id && news.end.is_some());
        }
    }
}
