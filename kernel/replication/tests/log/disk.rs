//! An in-memory disk with the worst behaviour that the interface to the disk permits.

use std::collections::BTreeMap;
use std::rc::Rc;

use folkmoot_replication::log::{
    DiskError, DiskOp, DiskOpKind, LogFile, LogReader, OpId, SegmentNumber,
};

const SECTOR_BYTES: usize = 512;
const BLOCK_BYTES: usize = 4096;

/// The bytes of a file on stable storage, and those that a reader sees. They share memory as long
/// as they are known to be equal.
#[derive(Clone, Debug, Default)]
struct Inode {
    stable: Rc<Vec<u8>>,
    seen: Rc<Vec<u8>>,
}

/// The files, and the operations that were submitted and not completed.
#[derive(Clone, Debug, Default)]
pub(crate) struct ModelDisk {
    inodes: BTreeMap<usize, Inode>,
    inodes_made: usize,
    stable: BTreeMap<LogFile, usize>,
    seen: BTreeMap<LogFile, usize>,
    open: Vec<DiskOp>,
    /// Completed writes: file, offset and size.
    pub(crate) written: Vec<(LogFile, usize, usize)>,
    /// The number of segments whose files were reused for other segments.
    pub(crate) recycled: usize,
    /// Unreadable blocks, by segment and offset.
    unreadable: Vec<(SegmentNumber, usize)>,
    /// Whether there is no space for another file.
    pub(crate) is_full: bool,
}

/// The effect of a crash on data that is not on stable storage.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fate {
    /// The machine loses power. Bit n determines whether the unsynced sector n of each file was
    /// written; the pattern repeats after 64 sectors. The lowest bit also determines whether the
    /// changes of the directory were.
    Power(u64),
    /// The process ends. A reader sees all data, and only a later power failure can lose it.
    Process,
}

impl ModelDisk {
    pub(crate) fn submit(&mut self, op: DiskOp) {
        self.open.push(op);
    }

    /// Returns the ids of the open operations.
    pub(crate) fn open(&self) -> Vec<OpId> {
        self.open.iter().map(|op| op.id).collect()
    }

    /// Completes an open operation.
    pub(crate) fn complete(&mut self, id: OpId) -> Result<(), DiskError> {
        let place = self.open.iter().position(|op| op.id == id).unwrap();
        let op = self.open.remove(place);
        if self.is_full && matches!(op.kind, DiskOpKind::CreateZeroed { .. }) {
            return Err(DiskError::Full);
        }
        self.see(&op.kind);
        match &op.kind {
            DiskOpKind::Write { file, offset, data } => {
                let inode = self.inodes.get_mut(&self.seen[file]).unwrap();
                let start = usize::try_from(*offset).unwrap();
                Rc::make_mut(&mut inode.stable)[start..start + data.len()].copy_from_slice(data);
                self.written.push((*file, start, data.len()));
                if inode.stable == inode.seen {
                    inode.stable = inode.seen.clone();
                }
            }
            DiskOpKind::CreateZeroed { file, .. } => {
                let inode = self.inodes.get_mut(&self.seen[file]).unwrap();
                inode.stable = inode.seen.clone();
                self.stable = self.seen.clone();
            }
            DiskOpKind::Rename { from, .. } => {
                self.recycled += usize::from(*from != LogFile::Copy);
                self.stable = self.seen.clone();
            }
            DiskOpKind::Remove { .. } => self.stable = self.seen.clone(),
        }
        Ok(())
    }

    /// Returns the disk after a crash.
    pub(crate) fn crashed(&self, fate: Fate) -> Self {
        let mut disk = self.clone();
        for op in std::mem::take(&mut disk.open) {
            disk.see(&op.kind);
        }
        if let Fate::Power(sectors) = fate {
            if sectors & 1 == 1 {
                disk.stable = disk.seen;
            }
            disk.seen = disk.stable.clone();
            for inode in disk.inodes.values_mut() {
                inode.lose(sectors);
            }
        }
        let (seen, stable) = (&disk.seen, &disk.stable);
        disk.inodes
            .retain(|inode, _| seen.values().chain(stable.values()).any(|n| n == inode));
        disk
    }

    /// Returns the disk with a damaged segment.
    pub(crate) fn damaged(
        &self,
        segment: SegmentNumber,
        damage: impl FnOnce(&mut Vec<u8>),
    ) -> Self {
        let mut disk = self.clone();
        let inode = disk
            .inodes
            .get_mut(&self.seen[&LogFile::Segment(segment)])
            .unwrap();
        damage(Rc::make_mut(&mut inode.seen));
        inode.stable = inode.seen.clone();
        disk
    }

    /// Returns the disk with an unreadable block.
    pub(crate) fn unreadable(&self, segment: SegmentNumber, offset: usize) -> Self {
        let mut disk = self.clone();
        disk.unreadable.push((segment, offset));
        disk
    }

    /// Updates what a reader sees when an operation begins.
    fn see(&mut self, kind: &DiskOpKind) {
        match kind {
            DiskOpKind::CreateZeroed { file, bytes } => {
                self.inodes_made += 1;
                self.seen.insert(*file, self.inodes_made);
                let inode = Inode {
                    stable: Rc::default(),
                    seen: Rc::new(vec![0; usize::try_from(*bytes).unwrap()]),
                };
                self.inodes.insert(self.inodes_made, inode);
            }
            DiskOpKind::Write { file, offset, data } => {
                let start = usize::try_from(*offset).unwrap();
                let inode = self.inodes.get_mut(&self.seen[file]).unwrap();
                Rc::make_mut(&mut inode.seen)[start..start + data.len()].copy_from_slice(data);
            }
            DiskOpKind::Rename { from, to } => {
                let inode = self.seen.remove(from).unwrap();
                self.seen.insert(*to, inode);
            }
            DiskOpKind::Remove { file } => {
                self.seen.remove(file).unwrap();
            }
        }
    }
}

impl Inode {
    /// Keeps or loses each sector that is not on stable storage, according to its bit.
    fn lose(&mut self, sectors: u64) {
        if Rc::ptr_eq(&self.stable, &self.seen) {
            return;
        }
        let (stable, seen) = (Rc::make_mut(&mut self.stable), &self.seen);
        if stable.len() < seen.len() {
            stable.resize(seen.len() >> (sectors >> 1 & 1), 0);
        }
        let pairs = stable
            .chunks_mut(SECTOR_BYTES)
            .zip(seen.chunks(SECTOR_BYTES));
        for (number, (stable, seen)) in pairs.enumerate() {
            if sectors >> (number % 64) & 1 == 1 {
                stable.copy_from_slice(seen);
            }
        }
        self.seen = self.stable.clone();
    }
}

impl LogReader for ModelDisk {
    fn segments(&self) -> Result<Vec<(SegmentNumber, u64)>, DiskError> {
        let segments = self.seen.iter().filter_map(|(file, inode)| match file {
            LogFile::Segment(number) => Some((*number, self.inodes[inode].seen.len() as u64)),
            LogFile::Copy => None,
        });
        Ok(segments.collect())
    }

    fn read(
        &self,
        segment: SegmentNumber,
        offset: u64,
        bytes: usize,
    ) -> Result<Vec<u8>, DiskError> {
        let file = LogFile::Segment(segment);
        let inode = *self.seen.get(&file).ok_or(DiskError::Missing { file })?;
        let start = usize::try_from(offset).unwrap();
        let end = start + bytes;
        let is_lost = |(in_segment, block): &(SegmentNumber, usize)| {
            *in_segment == segment && *block < end && start < block + BLOCK_BYTES
        };
        if self.unreadable.iter().any(is_lost) {
            return Err(DiskError::Unreadable { file });
        }
        let content = &self.inodes[&inode].seen;
        let read = content.get(start..end).ok_or(DiskError::Short {
            file,
            end: end as u64,
        })?;
        Ok(read.to_vec())
    }
}
