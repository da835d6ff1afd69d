//! The registers that one read or one transaction has returned, and the check that they are not torn.

use std::collections::BTreeMap;

use folkmoot_client::Zxid;

use crate::clients::TWINS;

/// Some registers by their numbers, as of one zxid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub(crate) zxid: Zxid,
    pub(crate) registers: BTreeMap<usize, Seen>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) value: u64,
    pub(crate) version: u64,
    pub(crate) mzxid: Zxid,
}

impl Snapshot {
    pub(crate) fn twins(&self) -> Option<[Seen; 2]> {
        let [first, second] = TWINS.map(|number| self.registers.get(&number).copied());
        Some([first?, second?])
    }

    /// Returns the violation if no moment had all these values. `written_at` returns the zxid of a
    /// register's version, if a reply or a watch has reported it.
    pub(crate) fn tear(&self, written_at: impl Fn(usize, u64) -> Option<Zxid>) -> Option<String> {
        // This check relies on no zxid.
        if let Some([first, second]) = self.twins() {
            let are_unwritten = first.value == 0 && second.value == 0;
            if !are_unwritten && second.value != first.value + 1 {
                return Some(format!("the twins are of two transactions in {self:?}"));
            }
        }
        self.registers.iter().find_map(|(&number, seen)| {
            let next = written_at(number, seen.version + 1);
            let is_current = seen.mzxid <= self.zxid && next.is_none_or(|next| next > self.zxid);
            (!is_current).then(|| format!("register {number} is of another zxid in {self:?}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(zxid: u64, values: &[(usize, u64)]) -> Snapshot {
        let seen = |&(number, value): &(usize, u64)| {
            let seen = Seen {
                value,
                version: 1,
                mzxid: Zxid(5),
            };
            (number, seen)
        };
        Snapshot {
            zxid: Zxid(zxid),
            registers: values.iter().map(seen).collect(),
        }
    }

    #[test]
    fn the_twins_have_consecutive_values() {
        for (first, second, is_torn) in [(0, 0, false), (3, 4, false), (3, 8, true), (3, 0, true)] {
            let read = snapshot(5, &[(TWINS[0], first), (TWINS[1], second)]);
            assert_eq!(read.tear(|_, _| None).is_some(), is_torn, "{read:?}");
        }
    }

    #[test]
    fn a_value_lasts_from_its_write_until_the_next() {
        let written_at = |_, version| (version == 2).then_some(Zxid(7));
        for (zxid, is_torn) in [(4, true), (5, false), (6, false), (7, true)] {
            let read = snapshot(zxid, &[(0, 1)]);
            assert_eq!(read.tear(written_at).is_some(), is_torn, "{zxid}");
        }
    }
}
