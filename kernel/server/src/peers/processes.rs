//! The processes of peers, and those among them that run on a copy of a data directory (rule R52).
//!
//! A copy has the incarnation of its original, but has forgotten the votes and acknowledgements
//! since it was made. It shows in two ways: its count of starts does not exceed that of an earlier
//! process, or an earlier process is still running.

use std::collections::BTreeMap;

use folkmoot_proto::peer::PeerProcess;
use folkmoot_proto::{Incarnation, ServerId};
use tokio::time::Instant;

/// The number of processes that are remembered for each peer.
const REMEMBERED_MAX: usize = 16;

/// What a new stream shows about its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It is the peer's present process.
    Present,
    /// It has taken the place of an earlier process.
    Restarted,
    /// It was running before the present one, which therefore runs on a copy.
    Original,
    /// It runs on a copy.
    Copy,
    /// Its stream was delayed, and a later process has connected meanwhile.
    Outdated,
}

#[derive(Debug, Default)]
pub(super) struct Processes(BTreeMap<ServerId, Lineage>);

/// The processes on one data directory.
#[derive(Debug)]
struct Lineage {
    incarnation: Incarnation,
    /// In the order of their starts, each with the time of its first stream.
    processes: Vec<(PeerProcess, Instant)>,
    copies: Vec<PeerProcess>,
}

impl Processes {
    /// Judges a process that has opened a stream `now`, on a connection whose handshake `began`
    /// earlier. The process was running at some time after that.
    pub(super) fn observe(
        &mut self,
        (server, incarnation): (ServerId, Incarnation),
        process: PeerProcess,
        (began, now): (Instant, Instant),
    ) -> Verdict {
        let new = || Lineage {
            incarnation,
            processes: Vec::new(),
            copies: Vec::new(),
        };
        let lineage = self.0.entry(server).or_insert_with(new);
        if lineage.incarnation != incarnation {
            *lineage = new();
        }
        let verdict = lineage.judge(process, began, now);
        let count = lineage.processes.len();
        lineage
            .processes
            .drain(..count.saturating_sub(REMEMBERED_MAX));
        let count = lineage.copies.len();
        lineage.copies.drain(..count.saturating_sub(REMEMBERED_MAX));
        verdict
    }

    /// Records that the present process of a peer runs on a copy. Returns false if it is unknown.
    pub(super) fn refuse(&mut self, server: ServerId) -> bool {
        self.0.get_mut(&server).is_some_and(|lineage| {
            let present = lineage.processes.last().map(|(process, _)| *process);
            lineage.copies.extend(present);
            present.is_some()
        })
    }
}

impl Lineage {
    fn judge(&mut self, process: PeerProcess, began: Instant, now: Instant) -> Verdict {
        if self.copies.contains(&process) {
            return Verdict::Copy;
        }
        let Some(&(present, since)) = self.processes.last() else {
            self.processes.push((process, now));
            return Verdict::Present;
        };
        let place = self
            .processes
            .iter()
            .position(|(known, _)| *known == process);
        match place {
            _ if process == present => Verdict::Present,
            // A process that could not count its start reports 0.
            None if process.starts > present.starts || process.starts == 0 => {
                self.processes.push((process, now));
                Verdict::Restarted
            }
            _ if began <= since => Verdict::Outdated,
            Some(place) => {
                let later = self.processes.drain(place + 1..);
                self.copies.extend(later.map(|(process, _)| process));
                Verdict::Original
            }
            None => {
                self.copies.push(process);
                Verdict::Copy
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Verdict::*;
    use super::*;

    /// Judges streams, each of (starts, run, second at which its handshake began). They arrive at
    /// seconds 10, 20 and so on.
    fn verdicts<const N: usize>(streams: [(u64, u64, u64); N]) -> [Verdict; N] {
        let (mut processes, zero) = (Processes::default(), Instant::now());
        let mut now = zero;
        streams.map(|(starts, run, began)| {
            now += Duration::from_secs(10);
            let times = (zero + Duration::from_secs(began), now);
            processes.observe(
                (ServerId(2), Incarnation(7)),
                PeerProcess { starts, run },
                times,
            )
        })
    }

    #[test]
    fn r52_a_directory_that_was_rolled_back_is_a_copy() {
        let streams = [(1, 1, 9), (2, 2, 19), (2, 2, 29), (2, 3, 39), (2, 3, 49)];
        assert_eq!(verdicts(streams), [Present, Restarted, Present, Copy, Copy]);
    }

    #[test]
    fn r52_a_clone_is_refused_once_its_original_connects_again() {
        let streams = [(1, 1, 9), (2, 2, 19), (1, 1, 29), (2, 2, 39), (1, 1, 49)];
        assert_eq!(
            verdicts(streams),
            [Present, Restarted, Original, Copy, Present]
        );
    }

    #[test]
    fn r52_a_delayed_stream_of_an_ended_process_accuses_nobody() {
        let streams = [(1, 1, 9), (3, 3, 19), (1, 1, 9), (2, 2, 15), (3, 3, 49)];
        assert_eq!(
            verdicts(streams),
            [Present, Restarted, Outdated, Outdated, Present]
        );
    }
}
