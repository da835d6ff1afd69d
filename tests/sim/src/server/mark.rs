//! The file of the commit mark (rule R77). A power failure leaves any version since its last sync.

use folkmoot_proto::Incarnation;
use folkmoot_replication::log::{BootId, CommitMark, MarkOwner, RecoveredMark};

use crate::dice::Dice;
use crate::disk::CrashKind;

#[derive(Debug)]
pub(crate) struct SimMark {
    dice: Dice,
    /// The contents since the last sync. A reader sees the last one.
    versions: Vec<Vec<u8>>,
    /// The write in progress, and whether it syncs.
    open: Option<(Vec<u8>, bool)>,
    owner: MarkOwner,
    boot: BootId,
}

impl SimMark {
    pub(crate) fn new(dice: Dice) -> Self {
        Self {
            dice,
            versions: vec![Vec::new()],
            open: None,
            owner: MarkOwner {
                incarnation: Incarnation(0),
                start: 0,
                file: 0,
            },
            boot: BootId(0),
        }
    }

    /// Counts a start on this data directory, and returns the mark of the previous one.
    pub(crate) fn start(&mut self, incarnation: Incarnation) -> Option<RecoveredMark> {
        self.owner.incarnation = incarnation;
        let found = RecoveredMark::decode(self.versions.last()?, self.owner, self.boot);
        self.owner.start += 1;
        found
    }

    /// Begins a write. Returns its duration in microseconds, if it does not sync.
    pub(crate) fn begin(&mut self, mark: CommitMark, sync: bool) -> u64 {
        assert!(self.open.is_none(), "two marks are written at a time");
        self.open = Some((mark.encode(self.owner, self.boot), sync));
        self.dice.delay(5)
    }

    pub(crate) fn finish(&mut self) {
        let (bytes, sync) = self.open.take().expect("a write is in progress");
        if sync {
            self.versions.clear();
        }
        self.versions.push(bytes);
    }

    pub(crate) fn crash(&mut self, kind: CrashKind) {
        let open = self.open.take().filter(|_| self.dice.chance(500));
        self.versions.extend(open.map(|(bytes, _)| bytes));
        if kind == CrashKind::Machine {
            let count = self.versions.len();
            let any = self.dice.below(count as u64) as usize;
            let kept = self.dice.pick(&[0, any, count - 1]).copied();
            self.versions = vec![self.versions.swap_remove(kept.unwrap_or(any))];
            self.boot.0 += 1;
        }
    }
}
