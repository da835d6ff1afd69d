//! The order of updates. One can arrive late, from a paused former owner or on an abandoned connection.

use std::collections::HashMap;

use anyhow::{Result, ensure};
use folkmoot_client::Zxid;

use crate::wire::{Hashes, Stamp};

/// The highest stamp of each range. Ids would not do, because a split or a merge replaces them.
#[derive(Default)]
pub(super) struct Stamps(HashMap<Hashes, Stamp>);

impl Stamps {
    /// Records a stamp, unless a range with some of these hashes has a higher one.
    pub(super) fn raise(&mut self, range: &Hashes, stamp: Stamp) -> Result<()> {
        let overlaps = |it: &Hashes| it.start() <= range.end() && range.start() <= it.end();
        let is_late = self.0.iter().any(|(it, at)| overlaps(it) && *at > stamp);
        ensure!(!is_late, "a later update has come first");
        self.0.insert(range.clone(), stamp);
        Ok(())
    }

    /// Records and returns the next stamp of the owner with this token.
    pub(super) fn next(&mut self, range: &Hashes, token: Zxid) -> Result<Stamp> {
        let stamp = (token, self.0.get(range).map_or(0, |last| last.1 + 1));
        self.raise(range, stamp)?;
        Ok(stamp)
    }
}
