//! Scenarios of a server's log on a disk.

use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::peer::{AppendConflict, ConsensusMessage};
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Term};
use folkmoot_replication::consensus::{Action, PersistId, bootstrap_entry};
use folkmoot_replication::log::{
    DiskError, DiskOp, DiskOpKind, Log, LogConfig, LogFile, LogOrigin, LogReader, LogRecord, OpId,
    RecoverError, Recovered, SegmentNumber,
};

use super::consensus::Machine;
use super::followers::{entry, snapshot};
use crate::disk::{CrashKind, SimDisk};
use crate::server::CLUSTER;
use crate::world::bootstrap;

/// A log in which each entry was durable before the next one was written.
struct Written {
    disk: SimDisk,
    /// The position of each entry, from entry 1.
    places: Vec<(LogFile, u64)>,
}

impl Written {
    fn new(entries: u64) -> Result<Self, String> {
        Self::in_term(Term(1), entries)
    }

    fn in_term(term: Term, entries: u64) -> Result<Self, String> {
        let (mut log, _) = Log::create(config(), LogOrigin::Bootstrap);
        let mut written = Self {
            disk: SimDisk::new(7, 1),
            places: Vec::new(),
        };
        written.settle(&mut log)?;
        for index in 1..=entries {
            log.append(PersistId(index), records(term, LogIndex(index)));
            let place = written.settle(&mut log)?;
            written.places.extend(place);
        }
        Ok(written)
    }

    /// Executes the log's operations, and returns the position of the last write.
    fn settle(&mut self, log: &mut Log) -> Result<Option<(LogFile, u64)>, String> {
        let mut place = None;
        while let Some(op) = log.poll_op() {
            if let DiskOpKind::Write { file, offset, .. } = &op.kind {
                place = Some((*file, *offset));
            }
            let id = op.id;
            self.disk.begin(op);
            let result = self.disk.finish(id);
            log.handle_done(id, result)
                .map_err(|failed| failed.to_string())?;
        }
        Ok(place)
    }

    fn recover(&self, checkpoint: Option<&StateMeta>) -> Result<Recovered, RecoverError> {
        Log::recover(&config(), &self.disk, checkpoint, None)
    }
}

fn config() -> LogConfig {
    LogConfig {
        cluster: CLUSTER,
        server: ServerId(1),
        incarnation: Incarnation(1),
        segment_bytes: 64 * 1024,
        recent_bytes_max: 64 * 1024,
    }
}

/// Returns the records that are written with an entry. The first entry brings the term, too.
fn records(term: Term, index: LogIndex) -> Vec<LogRecord> {
    if index == LogIndex(1) {
        let hard_state = LogRecord::HardState {
            term,
            vote: Some(ServerId(1)),
        };
        return vec![hard_state, LogRecord::Entry(bootstrap_entry(bootstrap(3)))];
    }
    vec![LogRecord::Entry(entry(index.0, term.0))]
}

/// Damage before the durable mark is lost data, which costs the server its vote. Damage to the last
/// write is a torn tail, which was never acknowledged (rule R23).
pub(super) fn lost_data_is_distinguished_from_a_torn_tail() -> Result<(), String> {
    for (damaged, lost) in [(3, Some(LogIndex(5))), (5, None)] {
        let mut written = Written::new(5)?;
        let Some((file, offset)) = written.places.get(damaged - 1).copied() else {
            return Err(format!(
                "only {} entries were written",
                written.places.len()
            ));
        };
        if !written.disk.flip(file, offset as usize, 0) {
            return Err(format!("{file} does not exist"));
        }
        let state = written
            .recover(None)
            .map_err(|error| error.to_string())?
            .state;
        if state.damaged_up_to != lost {
            return Err(format!(
                "entry {damaged} of 5 is damaged, but the log reports damage up to {:?}",
                state.damaged_up_to
            ));
        }
    }
    Ok(())
}

/// A loss raises the term, which deposes the leader that counts on the lost data. The next leader
/// is not deposed, however often the server starts before it is repaired (rule R23).
pub(super) fn a_loss_raises_the_term_once() -> Result<(), String> {
    let mut written = Written::new(5)?;
    let third = written.places.get(2).copied();
    let (file, offset) = third.ok_or("entry 3 was not written")?;
    written.disk.flip(file, offset as usize, 0);
    for start in 1..=3 {
        let recovered = written.recover(None).map_err(|error| error.to_string())?;
        let (mut log, state) = (recovered.log, recovered.state);
        if state.damaged_up_to.is_none() || state.term != Term(2) {
            return Err(format!(
                "start {start}: damaged up to {:?}, term {} after term 1",
                state.damaged_up_to, state.term
            ));
        }
        written.settle(&mut log)?;
    }
    Ok(())
}

/// The servers of a truncated entry do not return with a restart (rule R45).
pub(super) fn truncated_servers_are_not_recovered() -> Result<(), String> {
    let mut written = Written::new(2)?;
    let recovered = written.recover(None).map_err(|error| error.to_string())?;
    let mut log = recovered.log;
    let servers = LogRecord::Entry(Entry {
        kind: EntryKind::Servers,
        ..entry(3, 1)
    });
    let truncation = LogRecord::Truncate { last: LogIndex(2) };
    written.settle(&mut log)?;
    log.append(PersistId(1), vec![servers, truncation]);
    written.settle(&mut log)?;
    let recovered = written.recover(None).map_err(|error| error.to_string())?;
    match recovered.state.servers.as_slice() {
        [] => Ok(()),
        entries => Err(format!("the log still has {entries:?}")),
    }
}

/// The files of two logs, as a crash can leave them that undoes a rename: the first segment belongs
/// to one log, the others belong to another.
struct Mixed {
    first: SimDisk,
    others: SimDisk,
}

impl LogReader for Mixed {
    fn segments(&self) -> Result<Vec<(SegmentNumber, u64)>, DiskError> {
        self.others.segments()
    }

    fn read(
        &self,
        segment: SegmentNumber,
        offset: u64,
        bytes: usize,
    ) -> Result<Vec<u8>, DiskError> {
        match segment {
            SegmentNumber(1) => self.first.read(segment, offset, bytes),
            _ => self.others.read(segment, offset, bytes),
        }
    }
}

/// A segment can have the right number and still belong to another log (rule R23).
pub(super) fn a_segment_continues_its_own_log() -> Result<(), String> {
    let mixed = Mixed {
        first: Written::in_term(Term(1), 20)?.disk,
        others: Written::in_term(Term(2), 20)?.disk,
    };
    let recovered = Log::recover(&config(), &mixed, None, None);
    let state = recovered.map_err(|error| error.to_string())?.state;
    match (state.last_index, state.damaged_up_to) {
        (last, Some(_)) if last < LogIndex(20) => Ok(()),
        (last, damaged) => Err(format!(
            "the log has {last} entries of two logs, and reports damage up to {damaged:?}"
        )),
    }
}

/// A server does not start if its checkpoint is ahead of its log and no record names a snapshot:
/// the two do not belong together (rule R25).
pub(super) fn a_checkpoint_ahead_of_its_log_is_refused() -> Result<(), String> {
    let written = Written::new(5)?;
    let at = |index| StateMeta {
        index,
        term: Term(1),
        ..snapshot()
    };
    if let Err(error) = written.recover(Some(&at(LogIndex(5)))) {
        return Err(format!(
            "it is refused with a checkpoint of its last entry: {error}"
        ));
    }
    match written.recover(Some(&at(LogIndex(6)))) {
        Err(RecoverError::CheckpointAhead { .. }) => Ok(()),
        Err(error) => Err(format!("it is refused for another reason: {error}")),
        Ok(_) => Err("it starts with a checkpoint of an entry that it does not have".to_owned()),
    }
}

/// A process is killed during a write, and the next one finds the entry in the page cache. It may
/// acknowledge the entry, which must then survive a power failure (rule R22).
pub(super) fn a_recovered_entry_survives_a_power_failure() -> Result<(), String> {
    let mut written = Written::new(1)?;
    let start = |written: &mut Written| {
        let mut recovered = written.recover(None).map_err(|error| error.to_string())?;
        written.settle(&mut recovered.log)?;
        Ok::<_, String>((recovered.log, recovered.state.last_index))
    };
    // The disk decides what each crash leaves.
    for round in 1..=40 {
        let (mut log, last) = start(&mut written)?;
        log.append(PersistId(round), records(Term(1), last.next()));
        while let Some(op) = log.poll_op() {
            written.disk.begin(op);
        }
        written.disk.crash(CrashKind::Process);
        let (_, found) = start(&mut written)?;
        written.disk.crash(CrashKind::Machine);
        let (_, kept) = start(&mut written)?;
        if kept < found {
            return Err(format!("entry {found} was recovered, and is lost"));
        }
    }
    Ok(())
}

/// The first segment is removed, and the checkpoint covers the whole log. A follower lacks only the
/// last entries, which are still on disk.
pub(super) fn a_restarted_leader_sends_covered_entries() -> Result<(), String> {
    const LAST: u64 = 40;
    let mut written = Written::new(LAST)?;
    let file = LogFile::Segment(SegmentNumber(1));
    let id = OpId(1);
    let kind = DiskOpKind::Remove { file };
    written.disk.begin(DiskOp { id, kind });
    written.disk.finish(id).map_err(|error| error.to_string())?;
    let checkpoint = StateMeta {
        index: LogIndex(LAST),
        term: Term(1),
        ..snapshot()
    };
    let recovered = written.recover(Some(&checkpoint));
    let mut log = recovered.map_err(|error| error.to_string())?.state;
    log.admitted = true;
    let mut leader = Machine::recover(log)?.win()?;
    let lacks = LogIndex(LAST - 10);
    let conflict = ConsensusMessage::AppendReply {
        term: Term(2),
        round: 1,
        result: Err(AppendConflict {
            prev_index: LogIndex(LAST),
            term: None,
            first_index: lacks,
        }),
        is_voting: true,
        is_committed: Some(false),
    };
    leader.done.clear();
    leader.receive(3, conflict);
    let reads = |action: &Action| matches!(action, Action::ReadLog(read) if read.from == lacks);
    match leader.done.iter().any(reads) {
        true => Ok(()),
        false => Err(format!("the leader reads no entries: {:?}", leader.done)),
    }
}
