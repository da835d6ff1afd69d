//! The archives of a cluster that has gone back in time, or exists twice (rule R80).

use std::fmt::Debug;
use std::ops::RangeInclusive;

use folkmoot_core::archive::{Proof, Tail, group};
use folkmoot_core::state::Position;
use folkmoot_proto::batch::{Batch, Txn};
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::{LogIndex, LogTime, Term, WallTime, Zxid};

const TERM: Term = Term(2);

/// Returns an entry whose zxid and log time are its index. Two histories differ only in wall time.
fn entry(history: u64, index: u64) -> Entry {
    let batch = Batch {
        term: TERM,
        base_zxid: Zxid(index - 1),
        first_zxid: Zxid(index),
        log_time: LogTime(index),
        wall_time: WallTime(history),
        txns: vec![Txn::default()],
    };
    Entry {
        index: LogIndex(index),
        term: TERM,
        last_zxid: Zxid(index),
        kind: EntryKind::Batch,
        payload: batch.encode().into(),
    }
}

fn tail(history: u64, indexes: RangeInclusive<u64>) -> Tail {
    let mut tail = Tail::new(None);
    tail.prepend(&Vec::from_iter(indexes.map(|index| entry(history, index))));
    tail
}

fn expect<T: Debug + PartialEq>(case: &str, found: &T, expected: &T) -> Result<(), String> {
    match found == expected {
        true => Ok(()),
        false => Err(format!("{case}: {found:?} instead of {expected:?}")),
    }
}

pub(super) fn only_a_contradiction_proves_another_history() -> Result<(), String> {
    let archive = tail(1, 8..=9);
    let check = |case, entries: &[Entry], reached, commit: Option<u64>, proof| {
        let found = archive.disprove(entries, LogIndex(reached), commit.map(LogIndex));
        expect(case, &found, &proof)
    };
    let differs = |index| Some(Proof::Entry(LogIndex(index)));
    check(
        "another entry",
        &[entry(1, 8), entry(2, 9)],
        9,
        None,
        differs(9),
    )?;
    let early = Entry {
        term: Term(3),
        ..entry(1, 3)
    };
    check("a later term", &[early], 3, None, differs(3))?;
    let beyond = Proof::BeyondLeader {
        archived: LogIndex(9),
        committed: LogIndex(8),
    };
    check("a shorter log", &[], 3, Some(8), Some(beyond))?;
    check("a server that lags", &[entry(1, 3)], 3, Some(9), None)?;
    check("no leader", &[], 3, None, None)?;
    check("entries since the start", &[], 9, Some(3), None)?;
    check("a gap", &[entry(1, 20)], 20, Some(20), None)
}

pub(super) fn a_state_behind_its_archive_has_another_history() -> Result<(), String> {
    let archive = tail(1, 8..=9);
    let proof = Some(Proof::State(LogIndex(20)));
    for (index, term, zxid, log_time, expected) in [
        (20, 2, 9, 9, None),
        (8, 1, 8, 8, None),
        (20, 1, 20, 20, proof),
        (20, 2, 8, 20, proof),
        (20, 2, 20, 8, proof),
    ] {
        let state = Position {
            index: LogIndex(index),
            term: Term(term),
            zxid: Zxid(zxid),
            log_time: LogTime(log_time),
        };
        expect(
            &format!("{state:?}"),
            &archive.disprove_state(state),
            &expected,
        )?;
    }
    Ok(())
}

pub(super) fn archives_that_contradict_each_other_are_kept_apart() -> Result<(), String> {
    let archives = [tail(1, 1..=9), tail(2, 1..=6), tail(1, 1..=3)];
    let relation = |longer: usize, shorter: usize| {
        let longer = &archives[longer];
        archives[shorter].relation(longer, longer.entries())
    };
    let histories = group(archives.len(), relation);
    expect("three archives", &histories, &vec![vec![0, 2], vec![1]])
}
