//! A client's reads, writes and transactions on the registers.

use std::sync::atomic::Ordering;

use folkmoot_client::{Compare, FoundNode, Refusal, Session, Step, Subtree, Txn, WriteError, Zxid};
use folkmoot_sim::{Act, Dice};

use super::{Phase, REGISTERS, ROOT, TWINS, Worker, register, value};
use crate::snapshots::{Seen, Snapshot};

/// A register, and the position of an operation in its history.
type Place = (usize, usize);

impl Worker {
    pub(super) async fn use_registers(&self, local: &Session, dice: &mut Dice) {
        let session = &local.linearizable();
        while self.continues(session, Phase::OnlyWatch) {
            let number = usize::try_from(dice.below(TWINS[0] as u64)).expect("a small number");
            match dice.below(20) {
                0..3 => self.set(session, number, None).await,
                3..6 => self.put(session, number).await,
                6..10 => {
                    self.read(session, number).await;
                }
                10..13 => {
                    if let Some(read) = self.read(session, number).await {
                        self.set(session, number, Some(read)).await;
                    }
                }
                13..15 => self.read_and_swap(session, &[number], dice).await,
                15..18 => self.read_and_swap(session, &TWINS, dice).await,
                18 => self.read_all(session, self.begin_reads(0..REGISTERS)).await,
                // A local read can be old, and so is in no history. It must not be torn either.
                _ => self.read_all(local, Vec::new()).await,
            }
            tokio::time::sleep(self.load.pause).await;
        }
    }

    /// Records the beginning of an operation on a register, and returns its position.
    fn begin(&self, number: usize, act: Act) -> usize {
        let mut record = self.shared.record();
        let now = record.now();
        record.registers.asked(number, act, now)
    }

    fn begin_reads(&self, numbers: impl IntoIterator<Item = usize>) -> Vec<Place> {
        let begin = |number| (number, self.begin(number, Act::Read(0)));
        numbers.into_iter().map(begin).collect()
    }

    /// Returns the first of `count` consecutive values that nobody has written.
    fn new_values(&self, count: usize) -> u64 {
        self.shared.value.fetch_add(count as u64, Ordering::Relaxed) + 1
    }

    /// Returns the value of a register, and its version.
    async fn read(&self, session: &Session, number: usize) -> Option<(u64, u64)> {
        let place = self.begin(number, Act::Read(0));
        let node = self.noted(session.get(&register(number)).await).ok()?;
        let value = value(&node.data);
        let mut record = self.shared.record();
        let now = record.replied();
        record
            .registers
            .answered(number, place, Act::Read(value), now);
        self.replied();
        Some((value, node.stat.version))
    }

    /// Reads all registers and their padding, as a subtree.
    async fn read_all(&self, session: &Session, places: Vec<Place>) {
        let registers = Subtree::children(ROOT).prefix("register-");
        if let Ok(read) = self.noted(session.get_tree(registers).await) {
            let snapshot = snapshot(read.zxid, 0..REGISTERS, |path| read.get(path));
            self.found(&places, snapshot);
        }
    }

    /// Records the nodes that a request has returned, which are the results of the reads at `places`.
    fn found(&self, places: &[Place], snapshot: Snapshot) {
        let mut record = self.shared.record();
        let now = record.replied();
        for &(number, place) in places {
            let read = Act::Read(snapshot.registers[&number].value);
            record.registers.answered(number, place, read, now);
        }
        record.found(snapshot);
        self.replied();
    }

    /// Writes a new value. With the result of a read, this is a compare-and-set.
    async fn set(&self, session: &Session, number: usize, read: Option<(u64, u64)>) {
        let (from, expected) = read.unzip();
        let to = self.new_values(1);
        let act = from.map_or(Act::Write(to), |from| Act::Swap { from, to });
        let place = self.begin(number, act);
        let path = register(number);
        match (session.set(&path, to.to_string(), expected).await, expected) {
            (Ok(set), _) => self.written((number, place), to, set.version, set.zxid),
            (Err(WriteError::Refused(Refusal::BadVersion { actual, .. })), Some(expected)) => {
                let mut record = self.shared.record();
                record.conflicted(number, place, expected, actual);
                self.replied();
            }
            (Err(error), _) => self.failed(error),
        }
    }

    async fn put(&self, session: &Session, number: usize) {
        let to = self.new_values(1);
        let place = self.begin(number, Act::Write(to));
        if let Ok(put) = self.noted(session.put(&register(number), to.to_string()).await) {
            self.written((number, place), to, put.version, put.zxid);
        }
    }

    fn written(&self, (number, place): Place, value: u64, version: u64, zxid: Zxid) {
        let mut record = self.shared.record();
        let now = record.replied();
        let data = value.to_string().into_bytes();
        record.changed(register(number), version, (zxid, data));
        record.registers.done(number, place, now);
        self.replied();
    }

    /// Reads registers, and replaces all their values in one transaction unless one has changed. In that
    /// case, it tries once more with the values that the transaction has returned.
    async fn read_and_swap(&self, session: &Session, numbers: &[usize], dice: &mut Dice) {
        let places = self.begin_reads(numbers.iter().copied());
        let paths = Vec::from_iter(numbers.iter().copied().map(register));
        let Ok(read) = self.noted(session.get_many(paths).await) else {
            return;
        };
        let read = snapshot(read.zxid, numbers.iter().copied(), |path| read.get(path));
        self.found(&places, read.clone());
        if let Some(present) = self.swap(session, &read, dice).await {
            self.swap(session, &present, dice).await;
        }
    }

    /// Replaces the values of a snapshot. Returns the present ones if they are others.
    async fn swap(&self, session: &Session, read: &Snapshot, dice: &mut Dice) -> Option<Snapshot> {
        let first_value = self.new_values(read.registers.len());
        let mut txn = Txn::new();
        let mut places = Vec::new();
        for (to, (&number, seen)) in (first_value..).zip(&read.registers) {
            let path = &register(number);
            let from = seen.value;
            txn = txn
                .when(match dice.below(3) {
                    0 => Compare::mzxid(path, seen.mzxid),
                    1 => Compare::version(path, seen.version),
                    _ => Compare::value(path, from.to_string()),
                })
                .then(Step::put(path, to.to_string()))
                .then(Step::get(path))
                .otherwise(Step::get(path));
            places.push((number, self.begin(number, Act::Swap { from, to })));
        }
        let done = self.noted(session.txn(txn).await).ok()?;
        let numbers = read.registers.keys().copied();
        let present = snapshot(done.zxid, numbers, |path| done.node(path));
        if !done.succeeded {
            self.shared.record().comparison_failed(read, &present);
            self.found(&places, present.clone());
            return Some(present);
        }
        for (to, place) in (first_value..).zip(places) {
            let version = read.registers[&place.0].version + 1;
            self.written(place, to, version, done.zxid);
        }
        self.shared.record().found(present);
        None
    }
}

/// Returns these registers, as a reply has them.
fn snapshot<'a>(
    zxid: Zxid,
    numbers: impl IntoIterator<Item = usize>,
    find: impl Fn(&str) -> Option<&'a FoundNode>,
) -> Snapshot {
    let seen = |number| {
        let node = find(&register(number)).expect("nobody deletes a register");
        let seen = Seen {
            value: value(&node.data),
            version: node.stat.version,
            mzxid: node.stat.mzxid,
        };
        (number, seen)
    };
    let registers = numbers.into_iter().map(seen).collect();
    Snapshot { zxid, registers }
}
