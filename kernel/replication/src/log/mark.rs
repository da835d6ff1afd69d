//! The commit mark: a small file beside the log, which names a committed entry. The server has
//! applied no later one (rule R77).
//!
//! The file is overwritten in place, usually without a sync. It is therefore exact only until the
//! host boots again. After that it can be an earlier version, whose entry is still committed.
//!
//! ```text
//! 0 hash   8 term   16 index   24 boot id [16]   40 sealed (0 or 1)
//! ```
//!
//! Numbers are little-endian, and have 8 bytes. The hash is XXH3-64 over the rest and the
//! [`MarkOwner`]. Any other content counts as no mark, so a new layout needs no migration.

use folkmoot_proto::{Incarnation, LogIndex, Term};
use xxhash_rust::xxh3::xxh3_64;

use crate::mutation::{self, Mutation};

/// The place of an entry. Of two committed entries, the later one has the greater place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryPlace {
    pub term: Term,
    pub index: LogIndex,
}

/// The identity of one boot of the host, and thus of its page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BootId(pub u128);

/// The run of a server that writes a mark. A mark proves nothing about another run or directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MarkOwner {
    pub incarnation: Incarnation,
    /// The number of the start (rule R52). Releases that keep no mark count their starts too.
    pub start: u64,
    /// A number that differs between the file and a copy of it.
    pub file: u128,
}

/// A mark to be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitMark {
    pub place: EntryPlace,
    /// Set if the mark stays exact after a boot, because the next one will be synced.
    pub is_sealed: bool,
}

/// The mark that the previous run has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveredMark {
    pub place: EntryPlace,
    /// Set if no later mark can have been lost.
    pub is_exact: bool,
}

impl CommitMark {
    /// The length of the file.
    pub const BYTES: u64 = 48;

    /// Returns the content of the file.
    #[must_use]
    pub fn encode(&self, owner: MarkOwner, boot: BootId) -> Vec<u8> {
        let fields = [
            &self.place.term.0.to_le_bytes()[..],
            &self.place.index.0.to_le_bytes(),
            &boot.0.to_le_bytes(),
            &u64::from(self.is_sealed).to_le_bytes(),
        ];
        let fields = fields.concat();
        [&hash(&fields, owner)[..], &fields].concat()
    }
}

impl RecoveredMark {
    /// Decodes the file during `boot`. Returns none if it is damaged, or has another owner.
    #[must_use]
    pub fn decode(bytes: &[u8], owner: MarkOwner, boot: BootId) -> Option<Self> {
        let (stored, fields) = bytes.split_first_chunk()?;
        if *stored != hash(fields, owner) {
            return None;
        }
        let (term, rest) = fields.split_first_chunk()?;
        let (index, rest) = rest.split_first_chunk()?;
        let (written_in, sealed) = rest.split_first_chunk()?;
        let is_sealed = sealed == 1_u64.to_le_bytes();
        let is_same_boot = BootId(u128::from_le_bytes(*written_in)) == boot;
        Some(Self {
            place: EntryPlace {
                term: Term(u64::from_le_bytes(*term)),
                index: LogIndex(u64::from_le_bytes(*index)),
            },
            is_exact: is_sealed || is_same_boot || mutation::is_on(Mutation::MarkOutlastsBoot),
        })
    }
}

fn hash(fields: &[u8], owner: MarkOwner) -> [u8; 8] {
    let start = match mutation::is_on(Mutation::MarkOfAnyRun) {
        true => 0,
        false => owner.start,
    };
    let parts = [
        fields,
        &owner.incarnation.0.to_le_bytes(),
        &start.to_le_bytes(),
        &owner.file.to_le_bytes(),
    ];
    xxh3_64(&parts.concat()).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWNER: MarkOwner = MarkOwner {
        incarnation: Incarnation(1),
        start: 2,
        file: 3,
    };
    const PLACE: EntryPlace = EntryPlace {
        term: Term(4),
        index: LogIndex(5),
    };

    fn encoded(is_sealed: bool) -> Vec<u8> {
        let place = PLACE;
        CommitMark { place, is_sealed }.encode(OWNER, BootId(1))
    }

    #[test]
    fn r77_only_a_sealed_mark_is_exact_after_a_boot() {
        for (is_sealed, boot, is_exact) in [(false, 1, true), (false, 2, false), (true, 2, true)] {
            let place = PLACE;
            assert_eq!(
                RecoveredMark::decode(&encoded(is_sealed), OWNER, BootId(boot)),
                Some(RecoveredMark { place, is_exact })
            );
        }
    }

    #[test]
    fn r77_a_damaged_or_foreign_mark_is_none() {
        let bytes = encoded(true);
        assert_eq!(bytes.len() as u64, CommitMark::BYTES);
        let decode = |bytes: &[u8], owner| RecoveredMark::decode(bytes, owner, BootId(1));
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert_eq!(decode(&flipped, OWNER), None);
            assert_eq!(decode(&bytes[..at], OWNER), None);
        }
        let incarnation = Incarnation(9);
        for other in [
            MarkOwner {
                incarnation,
                ..OWNER
            },
            MarkOwner { start: 9, ..OWNER },
            MarkOwner { file: 9, ..OWNER },
        ] {
            assert_eq!(decode(&bytes, other), None);
        }
    }
}
