//! The holders of locks and partitions, and the checks that they follow each other.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use folkmoot_client::Zxid;
use folkmoot_sim::{Act, History, Moment};

use crate::record::Violations;

/// The names of partitions begin with this. All other resources are locks.
pub(crate) const PARTITION: &str = "partition-";

/// For each resource, its holders by fencing token.
#[derive(Debug, Default)]
pub(crate) struct Holders {
    resources: BTreeMap<String, BTreeMap<Zxid, Held>>,
    violations: Violations,
}

/// The time for which a client relied on a resource.
#[derive(Debug)]
struct Held {
    /// The name of the holder, unless that is a thread of this process.
    process: Option<String>,
    /// When the client had received the grant.
    from: Moment,
    /// Just before the client library last confirmed that the resource was still held.
    until: Option<Moment>,
}

impl Holders {
    /// Records that a thread of this process relied on a lock.
    pub(crate) fn held(&mut self, lock: &str, token: Zxid, from: Moment, until: Moment) {
        let held = Held {
            process: None,
            from,
            until: Some(until),
        };
        let holders = self.resources.entry(lock.to_owned()).or_default();
        if holders.insert(token, held).is_some() {
            self.granted_twice(lock, token);
        }
    }

    /// Records that a process has reported a token. It can report that of a partition many times.
    pub(crate) fn seen(&mut self, process: &str, resource: &str, token: Zxid, at: Moment) {
        let holders = self.resources.entry(resource.to_owned()).or_default();
        match holders.get(&token) {
            None => {
                let held = Held {
                    process: Some(process.to_owned()),
                    from: at,
                    until: None,
                };
                holders.insert(token, held);
            }
            Some(held) if held.is_by(process) && resource.starts_with(PARTITION) => {}
            Some(_) => self.granted_twice(resource, token),
        }
    }

    /// Records that a process still relied on a token that it has reported, in its answer to a question
    /// that was sent at `asked`.
    pub(crate) fn confirmed(&mut self, resource: &str, token: Zxid, asked: Moment) {
        let holders = self.resources.get_mut(resource);
        let held = holders.and_then(|holders| holders.get_mut(&token));
        let held = held.expect("a token that was seen");
        held.until = held.until.max(Some(asked));
    }

    fn granted_twice(&mut self, resource: &str, token: Zxid) {
        self.violations
            .push(format!("{resource}: the token {token} was granted twice"));
    }

    /// Returns whether a later holder of a resource has been seen.
    pub(crate) fn has_successor(&self, resource: &str, token: Zxid) -> bool {
        let holders = self.resources.get(resource);
        holders.is_some_and(|holders| holders.range((Excluded(token), Unbounded)).next().is_some())
    }

    /// Returns the number of grants of locks, and that of partitions.
    pub(crate) fn grants(&self) -> (usize, usize) {
        let count = |of_partitions: bool| {
            let resources = self.resources.iter();
            let chosen = resources.filter(|(name, _)| name.starts_with(PARTITION) == of_partitions);
            chosen.map(|(_, holders)| holders.len()).sum()
        };
        (count(false), count(true))
    }

    /// A client holds a resource for exactly as long as it relies on it, also if its session expires.
    pub(crate) fn history(&self) -> History {
        let mut history = History::new(self.resources.len());
        for (resource, holders) in self.resources.values().enumerate() {
            for (&Zxid(token), held) in holders {
                // A paused process can report a grant long after its end. Only a later confirmation
                // shows that it held the resource at `from`.
                let Some(until) = held.until.filter(|until| *until >= held.from) else {
                    continue;
                };
                for (act, at) in [
                    (Act::Acquire(token), held.from),
                    (Act::Release(token), until),
                ] {
                    let place = history.asked(resource, act, at);
                    history.done(resource, place, at);
                }
            }
        }
        history
    }

    /// Checks that each token has one holder, and that no process has confirmed a token after a
    /// higher one was seen. Unlike the history, this includes the holders that have confirmed nothing.
    pub(crate) fn check(&self) -> Violations {
        let mut violations = self.violations.clone();
        for (resource, holders) in &self.resources {
            // The higher token that was seen first.
            let mut successor: Option<(Moment, Zxid)> = None;
            for (&token, held) in holders.iter().rev() {
                if let (Some(process), Some(asked)) = (&held.process, held.until)
                    && let Some((seen, next)) = successor
                    && seen < asked
                {
                    violations.push(format!(
                        "{resource}: {process} relied on token {token} at {asked} s, although token \
                         {next} was seen at {seen} s"
                    ));
                }
                successor = successor.into_iter().chain([(held.from, token)]).min();
            }
        }
        violations
    }

    /// Returns a grant that forbids a write at `zxid` by the holder of `token`.
    pub(crate) fn fence(&self, resource: &str, token: Zxid, zxid: Zxid) -> Option<Zxid> {
        let holders = self.resources.get(resource)?;
        let (next, last) = holders
            .range((Excluded(token), Excluded(zxid)))
            .next_back()?;
        // An adapter writes with the guard of the partition's last assignment. The partition can have
        // returned to it since the command was sent.
        let writer = holders.get(&token).and_then(|held| held.process.as_ref());
        let has_returned =
            resource.starts_with(PARTITION) && writer.is_some_and(|writer| last.is_by(writer));
        (!has_returned).then_some(*next)
    }
}

impl Held {
    fn is_by(&self, process: &str) -> bool {
        self.process.as_deref() == Some(process)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARD: &str = "partition-0";

    #[test]
    fn a_confirmation_after_a_later_holder_is_found() {
        for resource in ["0", SHARD] {
            let mut holders = Holders::default();
            holders.seen("java-1", resource, Zxid(5), Moment(10));
            holders.seen("go-1", resource, Zxid(8), Moment(30));
            holders.seen("go-1", "1", Zxid(9), Moment(15));
            // The answer comes after the successor, but the question was sent before it.
            holders.confirmed(resource, Zxid(5), Moment(29));
            assert_eq!(holders.check(), [""; 0]);
            holders.confirmed(resource, Zxid(5), Moment(31));
            let [found] = holders.check().try_into().unwrap();
            assert!(found.contains("java-1 relied on token 5"), "{found}");
        }
    }

    #[test]
    fn a_thread_and_a_process_exclude_each_other() {
        let mut holders = Holders::default();
        holders.held("0", Zxid(3), Moment(1), Moment(20));
        holders.seen("go-1", "0", Zxid(5), Moment(21));
        holders.confirmed("0", Zxid(5), Moment(22));
        assert!(holders.history().check().is_ok());
        holders.held("0", Zxid(4), Moment(20), Moment(22));
        assert!(holders.history().check().is_err());
    }

    #[test]
    fn a_lower_token_can_be_reported_late_but_not_confirmed() {
        let mut holders = Holders::default();
        holders.seen("go-1", SHARD, Zxid(8), Moment(10));
        holders.confirmed(SHARD, Zxid(8), Moment(11));
        holders.seen("java-1", SHARD, Zxid(5), Moment(20));
        assert_eq!(holders.check(), [""; 0]);
        assert!(holders.history().check().is_ok());
        holders.confirmed(SHARD, Zxid(5), Moment(21));
        assert_eq!(holders.check().len(), 1);
        assert!(holders.history().check().is_err());
    }

    #[test]
    fn a_token_has_one_holder() {
        let mut holders = Holders::default();
        holders.seen("go-1", SHARD, Zxid(5), Moment(1));
        holders.seen("go-1", SHARD, Zxid(5), Moment(2));
        holders.seen("go-1", "0", Zxid(5), Moment(3));
        assert_eq!(holders.check(), [""; 0]);
        holders.seen("java-1", SHARD, Zxid(5), Moment(4));
        holders.seen("go-1", "0", Zxid(5), Moment(5));
        assert_eq!(holders.check().len(), 2);
    }

    #[test]
    fn a_former_holder_may_write_only_when_its_partition_has_returned() {
        for (resource, after_return) in [("0", Some(Zxid(12))), (SHARD, None)] {
            let mut holders = Holders::default();
            for (process, token) in [("go-1", 5), ("java-1", 8), ("go-1", 12), ("go-2", 15)] {
                holders.seen(process, resource, Zxid(token), Moment(token));
            }
            let fences = [7, 9, 13, 16].map(|zxid| holders.fence(resource, Zxid(5), Zxid(zxid)));
            assert_eq!(fences, [None, Some(Zxid(8)), after_return, Some(Zxid(15))]);
        }
    }
}
