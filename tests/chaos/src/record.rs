//! What the clients have done and seen, and the checks of it.
//!
//! All times are read from one clock, because threads of this process run or drive all clients.

use std::collections::BTreeMap;
use std::time::Instant;

use folkmoot_client::{Change, Zxid};
use folkmoot_sim::{Act, History, Moment};

use crate::clients::{TWINS, register, value};
use crate::counter::{self, Addition};
use crate::holders::Holders;
use crate::snapshots::Snapshot;

/// Violations of the guarantees, one sentence each.
pub(crate) type Violations = Vec<String>;

#[derive(Debug)]
pub(crate) struct Record {
    began: Instant,
    /// The reads, writes and compare-and-sets of registers.
    pub(crate) registers: History,
    conflicts: Vec<Conflict>,
    /// The number of transactions whose comparisons have failed.
    failed_comparisons: usize,
    snapshots: Vec<Snapshot>,
    additions: Vec<Addition>,
    pub(crate) holders: Holders,
    /// The changes that watches have reported, by path and version.
    changes: BTreeMap<(String, u64), (Zxid, Vec<u8>)>,
    /// The times of all replies to requests that succeeded.
    replies: Vec<Moment>,
    violations: Violations,
}

/// A compare-and-set that was refused, because the register had another version.
#[derive(Clone, Copy, Debug)]
struct Conflict {
    register: usize,
    /// Its position in the register's history.
    place: usize,
    actual: u64,
    received: Moment,
}

/// The last change that one watch has reported for each path.
#[derive(Clone, Debug, Default)]
pub(crate) struct Watched {
    pub(crate) versions: BTreeMap<String, u64>,
    zxid: Zxid,
}

impl Watched {
    /// Begins with these versions, as of a zxid.
    pub(crate) fn from_versions(zxid: Zxid, versions: BTreeMap<String, u64>) -> Self {
        Self { versions, zxid }
    }
}

impl Record {
    pub(crate) fn new(registers: usize) -> Self {
        Self {
            began: Instant::now(),
            registers: History::new(registers),
            conflicts: Vec::new(),
            failed_comparisons: 0,
            snapshots: Vec::new(),
            additions: Vec::new(),
            holders: Holders::default(),
            changes: BTreeMap::new(),
            replies: Vec::new(),
            violations: Vec::new(),
        }
    }

    pub(crate) fn now(&self) -> Moment {
        Moment(u64::try_from(self.began.elapsed().as_micros()).expect("a short run"))
    }

    /// Records a reply to a request that succeeded. Returns its time.
    pub(crate) fn replied(&mut self) -> Moment {
        let now = self.now();
        self.replies.push(now);
        now
    }

    /// Returns the number of requests that succeeded.
    pub(crate) fn replies(&self) -> usize {
        self.replies.len()
    }

    /// Returns the longest time without a reply between two moments.
    pub(crate) fn longest_pause(&self, from: Moment, to: Moment) -> u64 {
        let between = |at: &&Moment| (from..to).contains(at);
        let times = self.replies.iter().filter(between).copied();
        let mut last = from;
        let mut longest = 0;
        for time in times.chain([to]) {
            longest = longest.max(time.micros_since(last));
            last = time;
        }
        longest
    }

    /// Records that a compare-and-set was refused, because it found the version `actual`.
    pub(crate) fn conflicted(&mut self, register: usize, place: usize, expected: u64, actual: u64) {
        if actual <= expected {
            self.violations.push(format!(
                "register {register}: a write was refused at version {actual}, after a read of \
                 version {expected}"
            ));
        }
        let received = self.replied();
        self.conflicts.push(Conflict {
            register,
            place,
            actual,
            received,
        });
    }

    /// Records that a transaction has found `present` instead of the values that it has compared.
    pub(crate) fn comparison_failed(&mut self, compared: &Snapshot, present: &Snapshot) {
        self.failed_comparisons += 1;
        if compared.registers == present.registers {
            self.violations
                .push(format!("a comparison has failed in spite of {present:?}"));
        }
    }

    /// Records the registers that one request has returned.
    pub(crate) fn found(&mut self, snapshot: Snapshot) {
        for (&number, seen) in &snapshot.registers {
            // Version 0 is no write of a client.
            if seen.version > 0 {
                let data = seen.value.to_string().into_bytes();
                self.changed(register(number), seen.version, (seen.mzxid, data));
            }
        }
        self.snapshots.push(snapshot);
    }

    /// Records an addition to the counter that was sent at `sent`.
    pub(crate) fn added(&mut self, sent: Moment, sum: Option<i64>) {
        let added = sum.map(|sum| (self.replied(), sum));
        self.additions.push(Addition { sent, added });
    }

    /// Records a transaction that a watch has reported, and checks that none is missing, repeated
    /// or different from what others have seen.
    pub(crate) fn reported(&mut self, watch: &mut Watched, zxid: Zxid, changes: Vec<Change>) {
        if zxid <= watch.zxid {
            self.violations.push(format!(
                "a watch reported transaction {zxid} after {}",
                watch.zxid
            ));
        }
        watch.zxid = zxid;
        for Change {
            path,
            data,
            version,
            ..
        } in changes
        {
            let last = watch.versions.insert(path.clone(), version);
            if last.is_some_and(|last| version != last + 1) {
                self.violations.push(format!(
                    "a watch reported version {version} of {path} after version {last:?}"
                ));
            }
            self.changed(path, version, (zxid, data));
        }
    }

    /// Records the zxid and the value of a node's version, as a watch or the reply to a write has
    /// reported them. All reports must agree.
    pub(crate) fn changed(&mut self, path: String, version: u64, change: (Zxid, Vec<u8>)) {
        let known = self
            .changes
            .entry((path.clone(), version))
            .or_insert_with(|| change.clone());
        if *known != change {
            self.violations.push(format!(
                "version {version} of {path} was reported as {known:?} and as {change:?}"
            ));
        }
    }

    /// Records the values of all registers after the last write.
    pub(crate) fn read_finally(&mut self, values: &[u64]) {
        for (register, value) in values.iter().enumerate() {
            let now = self.now();
            let read = self.registers.asked(register, Act::Read(*value), now);
            self.registers.done(register, read, now);
        }
    }

    /// Returns the number of operations of each kind.
    pub(crate) fn summary(&self) -> String {
        let registers: usize = self.registers.registers.iter().map(Vec::len).sum();
        let (locks, partitions) = self.holders.grants();
        let seconds = self.replies.last().copied().unwrap_or_default().0 / 1_000_000;
        format!(
            "{} replies in {seconds} s ({} per second): {registers} operations on registers with {} \
             conflicts and {} failed comparisons, {} snapshots, {} additions, {locks} grants of locks, \
             {partitions} of partitions, {} changes",
            self.replies.len(),
            self.replies.len() as u64 / seconds.max(1),
            self.conflicts.len(),
            self.failed_comparisons,
            self.snapshots.len(),
            self.additions.len(),
            self.changes.len()
        )
    }

    /// Checks everything, when all clients have finished. `counter` is the final value.
    pub(crate) fn check(&self, counter: i64) -> Violations {
        let mut violations = self.violations.clone();
        for (name, history) in [
            ("registers", self.register_history()),
            ("counter", counter::history(&self.additions, counter)),
            ("locks", self.holders.history()),
        ] {
            if let Err(violation) = history.check() {
                violations.push(format!("{name}: {}", violation.facts));
            }
        }
        violations.extend(self.holders.check());
        violations.extend(self.writes_without_lock());
        violations.extend(self.repeated_writes());
        violations.extend(self.snapshots.iter().filter_map(|one| self.tear(one)));
        violations
    }

    /// Returns the violation if no moment had all values of a snapshot.
    pub(crate) fn tear(&self, snapshot: &Snapshot) -> Option<String> {
        snapshot.tear(|number, version| {
            let (zxid, _) = self.changes.get(&(register(number), version))?;
            Some(*zxid)
        })
    }

    /// Returns a read of all registers whose second twin is of another such read, to test the checker.
    pub(crate) fn torn_read(&self) -> Option<Snapshot> {
        let is_whole = |one: &&Snapshot| one.registers.len() == self.registers.registers.len();
        let mut reads = self.snapshots.iter().filter(is_whole);
        let mut torn = reads.next()?.clone();
        let [_, other] = reads.find(|one| one.twins() != torn.twins())?.twins()?;
        torn.registers.insert(TWINS[1], other);
        Some(torn)
    }

    /// A conflict counts as a read of the version that it has found. Its outcome stays unknown if no
    /// reply and no watch has reported the value of that version.
    fn register_history(&self) -> History {
        let registers = self.registers.registers.clone();
        let mut history = History { registers };
        for conflict in &self.conflicts {
            let version = (register(conflict.register), conflict.actual);
            if let Some((_, data)) = self.changes.get(&version) {
                let read = Act::Read(value(data));
                history.answered(conflict.register, conflict.place, read, conflict.received);
            }
        }
        history
    }

    /// Returns the history of the registers with one wrong read near its middle, to test the checker.
    /// That read returns a value that was overwritten before the read began.
    pub(crate) fn with_stale_read(&self) -> Option<History> {
        let mut history = self.register_history();
        let operations = history.registers.first_mut()?;
        let write_before = |at: Moment| {
            operations.iter().rev().find_map(|one| match one.act {
                Act::Write(value) if one.answered? < at => Some((value, one.asked)),
                _ => None,
            })
        };
        let mut later = operations.iter().enumerate().skip(operations.len() / 2);
        let (place, read) =
            later.find(|(_, one)| matches!(one.act, Act::Read(_)) && one.answered.is_some())?;
        let (_, overwritten) = write_before(read.asked)?;
        let (stale, _) = write_before(overwritten)?;
        operations[place].act = Act::Read(stale);
        Some(history)
    }

    /// The value of a guarded node is the token of the lock or partition with which it was written. No
    /// later grant of this resource can be older than the write.
    fn writes_without_lock(&self) -> Violations {
        let mut violations = Vec::new();
        for ((path, _), (zxid, value)) in &self.changes {
            let Some((_, resource)) = path.split_once(GUARDED) else {
                continue;
            };
            let token = std::str::from_utf8(value)
                .ok()
                .and_then(|of| of.parse().ok());
            let token = Zxid(token.expect("a token"));
            let resource = resource.trim_start_matches('-');
            if let Some(next) = self.holders.fence(resource, token, *zxid) {
                violations.push(format!(
                    "{path} was written at zxid {zxid} with token {token}, after token {next} was \
                     granted"
                ));
            }
        }
        violations
    }

    /// Each value is written to one register, once.
    fn repeated_writes(&self) -> Violations {
        let mut violations = Vec::new();
        let mut written = BTreeMap::new();
        for ((path, version), (_, value)) in &self.changes {
            if !path.contains(GUARDED)
                && let Some(former) = written.insert(value, (path, version))
            {
                violations.push(format!(
                    "one write had two effects: {former:?} and {:?}",
                    (path, version)
                ));
            }
        }
        violations
    }
}

/// The names of nodes that are written only with a lock or a partition contain this.
pub(crate) const GUARDED: &str = "guarded";

#[cfg(test)]
mod tests {
    use folkmoot_client::ChangeKind;

    use super::*;
    use crate::clients::guarded;
    use crate::processes::partition_name;

    fn act(record: &mut Record, act: Act, sent: u64, received: u64) {
        let place = record.registers.asked(0, act, Moment(sent));
        record.registers.done(0, place, Moment(received));
    }

    fn change(path: &str, version: u64, value: &str) -> Vec<Change> {
        vec![Change {
            path: path.to_owned(),
            kind: ChangeKind::Set,
            data: value.as_bytes().to_vec(),
            version,
        }]
    }

    #[test]
    fn a_lock_has_one_holder_at_a_time() {
        let mut record = Record::new(0);
        record.holders.held("a", Zxid(1), Moment(10), Moment(20));
        record.holders.held("b", Zxid(2), Moment(15), Moment(20));
        record.holders.held("a", Zxid(3), Moment(20), Moment(30));
        assert_eq!(record.check(0), [""; 0]);
        record.holders.held("a", Zxid(4), Moment(29), Moment(40));
        let [found] = record.check(0).try_into().unwrap();
        assert!(found.starts_with("locks: "), "{found}");
        assert!(found.contains("no linearizable order"), "{found}");
    }

    #[test]
    fn the_tokens_of_a_lock_grow() {
        let mut record = Record::new(0);
        record.holders.held("a", Zxid(2), Moment(10), Moment(20));
        record.holders.held("a", Zxid(1), Moment(30), Moment(40));
        assert_eq!(record.check(0).len(), 1);
    }

    #[test]
    fn a_planted_stale_read_is_found_at_each_place() {
        for planted in 0..=50 {
            let mut record = Record::new(1);
            for value in 1..=50 {
                let (at, read) = (10 * value, value - u64::from(value == planted));
                act(&mut record, Act::Write(value), at, at + 2);
                // Some reads overlap later writes, and others overlap nothing.
                act(&mut record, Act::Read(read), at + 3, at + 4 + value % 7 * 4);
            }
            assert_eq!(record.check(0).len(), usize::from(planted > 0), "{planted}");
        }
    }

    #[test]
    fn only_one_compare_and_set_replaces_a_value() {
        let mut record = Record::new(1);
        act(&mut record, Act::Swap { from: 0, to: 1 }, 1, 5);
        act(&mut record, Act::Swap { from: 1, to: 2 }, 1, 5);
        assert_eq!(record.check(0), [""; 0]);
        act(&mut record, Act::Swap { from: 1, to: 3 }, 1, 5);
        assert_eq!(record.check(0).len(), 1);
    }

    #[test]
    fn a_conflict_finds_the_current_version() {
        for (actual, violations) in [(0, 1), (1, 1), (2, 0)] {
            let mut record = Record::new(1);
            for value in [1, 2] {
                act(&mut record, Act::Write(value), 2 * value, 2 * value + 1);
                record.changed(register(0), value, (Zxid(value), value.to_string().into()));
            }
            let swap = Act::Swap { from: 0, to: 3 };
            let place = record.registers.asked(0, swap, Moment(6));
            record.conflicted(0, place, 0, actual);
            record.conflicts[0].received = Moment(7);
            assert_eq!(record.check(0).len(), violations, "{actual}");
        }
    }

    #[test]
    fn watches_report_each_change_once() {
        let mut record = Record::new(0);
        let mut watch = Watched::default();
        record.reported(&mut watch, Zxid(1), change("/a", 1, "1"));
        record.reported(&mut watch, Zxid(2), change("/b", 1, "2"));
        record.reported(&mut watch, Zxid(3), change("/a", 2, "3"));
        assert_eq!(record.check(0), [""; 0]);
        let mut gap = watch.clone();
        record.reported(&mut gap, Zxid(5), change("/a", 4, "4"));
        assert_eq!(record.check(0).len(), 1);
        record.reported(&mut watch.clone(), Zxid(3), change("/b", 2, "5"));
        assert_eq!(record.check(0).len(), 2);
        // Another watch has seen version 4 with another value.
        let mut other = Watched::default();
        record.reported(&mut other, Zxid(5), change("/a", 4, "6"));
        assert_eq!(record.check(0).len(), 3);
    }

    #[test]
    fn a_write_with_a_lost_lock_is_found() {
        let mut record = Record::new(0);
        record.holders.held("0", Zxid(5), Moment(1), Moment(2));
        record.holders.held("0", Zxid(8), Moment(3), Moment(4));
        for (version, zxid, token) in [(1, 6, "5"), (2, 7, "5"), (3, 10, "8")] {
            let change = (Zxid(zxid), token.as_bytes().to_vec());
            record.changed("/guarded-0".to_owned(), version, change);
        }
        assert_eq!(record.check(0), [""; 0]);
        let late = (Zxid(9), b"5".to_vec());
        record.changed("/guarded-0".to_owned(), 4, late);
        assert_eq!(record.check(0).len(), 1);
    }

    #[test]
    fn a_former_owner_of_a_partition_neither_writes_nor_confirms() {
        let (mut record, partition) = (Record::new(0), partition_name(0));
        record
            .holders
            .seen("java-1", &partition, Zxid(5), Moment(1));
        record.holders.seen("go-1", &partition, Zxid(8), Moment(3));
        record.changed(guarded(&partition), 1, (Zxid(7), b"5".to_vec()));
        assert_eq!(record.check(0), [""; 0]);
        record.changed(guarded(&partition), 2, (Zxid(9), b"5".to_vec()));
        assert_eq!(record.check(0).len(), 1);
        record.holders.confirmed(&partition, Zxid(5), Moment(4));
        assert_eq!(record.check(0).len(), 2);
    }

    #[test]
    fn a_repeated_write_is_found() {
        let mut record = Record::new(0);
        record.changed("/a".to_owned(), 1, (Zxid(1), b"1".to_vec()));
        record.changed("/a".to_owned(), 2, (Zxid(2), b"2".to_vec()));
        assert_eq!(record.check(0), [""; 0]);
        record.changed("/a".to_owned(), 3, (Zxid(3), b"1".to_vec()));
        assert_eq!(record.check(0).len(), 1);
    }
}
