//! Scenarios of a server that restarts without a leader (rule R77).

use folkmoot_core::execution::{Execution, ExecutionConfig, testbed};
use folkmoot_core::state::State;
use folkmoot_proto::client::{AttachRefused, ServerFrame};
use folkmoot_proto::entry::Entry;
use folkmoot_proto::limits::Limits;
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Term};
use folkmoot_replication::consensus::{
    Action, ConsensusEvent, RecoveredLog, Replay, bootstrap_entry,
};
use folkmoot_replication::log::EntryPlace;
use serde_json::json;

use super::access::with_document;
use super::consensus::{Machine, recovered};
use super::followers::{append, entry, heartbeat};
use super::leader::SERVER;
use super::readers::begin;
use crate::dice::Dice;
use crate::disk::CrashKind;
use crate::server::mark::SimMark;
use crate::world::bootstrap_with;

/// The last entry of the follower's log. All entries after the first have term 2.
const LAST: u64 = 6;
/// Each seed decides differently which writes a crash loses.
const SEEDS: u64 = 20;

/// A follower, with the file of its commit mark.
struct Follower {
    machine: Machine,
    replay: Replay,
    file: SimMark,
    /// The last entry that any run has delivered.
    highest: LogIndex,
}

fn log() -> RecoveredLog {
    RecoveredLog {
        last_index: LogIndex(LAST),
        recent: (recovered(false).recent.into_iter())
            .chain((3..=LAST).map(|index| entry(index, 2)))
            .collect(),
        ..recovered(false)
    }
}

impl Follower {
    /// Returns a follower whose leader has committed the entries up to 3.
    fn new(seed: u64) -> Result<Self, String> {
        let file = SimMark::new(Dice::new(seed, "mark"));
        let mut follower = Self::start(file, recovered(false), LogIndex::ZERO)?;
        let entries = (3..=LAST).map(|index| entry(index, 2)).collect();
        follower.machine.receive(2, append(2, (2, 2), 3, entries));
        follower.write_marks();
        Ok(follower)
    }

    fn start(mut file: SimMark, log: RecoveredLog, highest: LogIndex) -> Result<Self, String> {
        let mut machine = Machine::recover(log)?;
        let replay = machine.consensus.resume_from(file.start(Incarnation(1)));
        let mut follower = Self {
            machine,
            replay,
            file,
            highest,
        };
        follower.write_marks();
        Ok(follower)
    }

    fn restart(mut self, kind: CrashKind, log: RecoveredLog) -> Result<Self, String> {
        let highest = self.highest.max(self.delivered());
        self.file.crash(kind);
        Self::start(self.file, log, highest)
    }

    /// Receives a commit index from a leader whose log matches up to `verified`.
    fn commit(&mut self, verified: u64, commit: u64) {
        let message = append(2, (verified, 2), commit, Vec::new());
        self.machine.receive(2, message);
        self.write_marks();
    }

    fn write_marks(&mut self) {
        self.machine.settle();
        let is_mark = |action: &Action| matches!(action, Action::WriteMark { .. });
        while let Some(at) = self.machine.done.iter().position(is_mark) {
            if let Action::WriteMark { mark, sync } = self.machine.done.remove(at) {
                self.file.begin(mark, sync);
                self.file.finish();
            }
            self.machine.consensus.handle_marked(self.machine.now);
            self.machine.settle();
        }
    }

    fn lose_leader(&mut self) {
        for _ in 0..10 {
            self.machine.pass(1_000);
            self.write_marks();
        }
    }

    fn delivered(&self) -> LogIndex {
        let last = |action: &Action| match action {
            Action::ToExecution(ConsensusEvent::Committed { entries }) => {
                entries.last().map(|entry| entry.index)
            }
            _ => None,
        };
        let delivered = self.machine.done.iter().filter_map(last);
        delivered.max().unwrap_or_default()
    }

    /// Returns whether it reads without a leader. Fails if it would read an older state than before.
    fn reads(&self) -> Result<bool, String> {
        let index = self.delivered();
        let reads = !self.replay.needs_leader && index >= self.replay.up_to.index;
        match reads && index < self.highest {
            true => Err(format!("it reads at entry {index}, after {}", self.highest)),
            false => Ok(reads),
        }
    }

    fn must_read_at(&self, index: u64) -> Result<(), String> {
        match (self.reads()?, self.delivered()) {
            (true, delivered) if delivered == LogIndex(index) => Ok(()),
            other => Err(format!("it must read at entry {index}, but has {other:?}")),
        }
    }

    fn must_refuse(&self) -> Result<(), String> {
        match self.reads()? {
            true => Err(format!("it reads at entry {}", self.delivered())),
            false => Ok(()),
        }
    }
}

/// The entries after the mark are not committed, and do not keep the server from reading.
pub(super) fn a_killed_server_applies_its_entries_again() -> Result<(), String> {
    for seed in 0..SEEDS {
        let mut follower = Follower::new(seed)?;
        // The process ends before it writes the next mark.
        follower.machine.receive(2, heartbeat(2, 5, 2));
        for _ in 0..2 {
            follower = follower.restart(CrashKind::Process, log())?;
            follower.must_read_at(3)?;
        }
    }
    Ok(())
}

/// A power failure can undo marks. Further starts must not turn the old one into a proof.
pub(super) fn a_mark_from_before_a_power_failure_proves_too_little() -> Result<(), String> {
    for seed in 0..SEEDS {
        let mut follower = Follower::new(seed)?;
        follower.commit(LAST, 5);
        follower = follower.restart(CrashKind::Machine, log())?;
        follower.must_refuse()?;
        follower.commit(4, 4);
        follower = follower.restart(CrashKind::Process, log())?;
        follower.must_refuse()?;
        follower.commit(LAST, LAST);
        (follower.restart(CrashKind::Process, log())?).must_read_at(LAST)?;
    }
    Ok(())
}

pub(super) fn a_server_without_a_leader_seals_its_mark() -> Result<(), String> {
    for seed in 0..SEEDS {
        let mut follower = Follower::new(seed)?;
        follower.lose_leader();
        follower = follower.restart(CrashKind::Machine, log())?;
        follower.must_read_at(3)?;
        follower.lose_leader();
        follower.commit(LAST, 5);
        (follower.restart(CrashKind::Machine, log())?).must_refuse()?;
    }
    Ok(())
}

/// An earlier release counts its start, and applies entries without a mark.
pub(super) fn the_mark_of_an_earlier_run_proves_nothing() -> Result<(), String> {
    let mut follower = Follower::new(0)?;
    follower.file.start(Incarnation(1));
    (follower.restart(CrashKind::Process, log())?).must_refuse()
}

pub(super) fn a_server_that_has_lost_data_needs_a_leader() -> Result<(), String> {
    let damaged = RecoveredLog {
        damaged_up_to: Some(LogIndex(LAST + 1)),
        ..log()
    };
    let wiped = RecoveredLog {
        wiped: true,
        admitted: false,
        ..log()
    };
    // The loss of the last write looks like a torn tail, but the mark names its entry.
    let shortened = recovered(false);
    for log in [damaged, wiped, shortened] {
        let follower = Follower::new(0)?.restart(CrashKind::Process, log)?;
        follower.must_refuse()?;
        if follower.replay.up_to.index < LogIndex(3) {
            return Err(format!("a leader ends {:?} too early", follower.replay));
        }
    }
    // Recovery raises the term above that of the lost entries, which the server may have applied.
    let term = Term(9);
    let raised = RecoveredLog {
        damaged_up_to: Some(LogIndex(LAST + 1)),
        term,
        ..log()
    };
    let replay = Follower::new(0)?
        .restart(CrashKind::Machine, raised)?
        .replay;
    match replay.up_to.term == term {
        true => Ok(()),
        false => Err(format!("after a loss, {replay:?} ends too early")),
    }
}

/// The checkpoint can be from the term of the present leader, so that term proves nothing.
pub(super) fn a_reader_waits_for_the_replay() -> Result<(), String> {
    let document = json!({"role": {"team": {"members": ["team"], "read": ["/"]}}});
    let (mut leader, _) = with_document(&document)?;
    leader.testbed.depose();
    let bootstrap = bootstrap_with(3, Limits::default());
    let state = State::new(bootstrap.clone()).map_err(|error| error.to_string())?;
    let up_to = EntryPlace {
        term: Term(2),
        index: LogIndex(3),
    };
    let config = ExecutionConfig {
        replay: Replay {
            up_to,
            needs_leader: false,
        },
        ..testbed::config(SERVER)
    };
    let now = leader.testbed.now();
    *leader.execution() = Execution::new(config, state, now);
    leader.testbed.server(SERVER).lags = true;
    let committed = |entries: Vec<Entry>| ConsensusEvent::Committed { entries };
    let changed = |leader| ConsensusEvent::LeaderChanged {
        term: Term(2),
        leader,
    };
    for event in [
        committed(vec![bootstrap_entry(bootstrap), entry(2, 2)]),
        changed(Some(ServerId(2))),
        changed(None),
    ] {
        leader.execution().handle_consensus(now, event);
    }
    match begin(&mut leader, "client").1.as_slice() {
        [ServerFrame::AttachRefused(AttachRefused::NoLeader)] => {}
        other => return Err(format!("during the replay, a reader receives {other:?}")),
    }
    (leader.execution()).handle_consensus(now, committed(vec![entry(3, 2)]));
    match begin(&mut leader, "client").1.as_slice() {
        [ServerFrame::Attached { .. }] => Ok(()),
        other => Err(format!("after the replay, a reader receives {other:?}")),
    }
}
