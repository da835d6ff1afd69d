//! Election safety: a term has at most one leader (Raft §5.2, Figure 3).

use std::collections::BTreeMap;

use folkmoot_proto::{ServerId, Term};

use crate::violation::{Checked, violation};

#[derive(Clone, Debug, Default)]
pub(crate) struct OneLeader {
    leaders: BTreeMap<Term, ServerId>,
}

impl OneLeader {
    /// Checks an election. Even the same server must not be elected twice in a term.
    pub(crate) fn elected(&mut self, server: ServerId, term: Term) -> Checked {
        match self.leaders.insert(term, server) {
            None => Ok(()),
            Some(before) => Err(violation!(
                "one_leader",
                "term {term} elected server {before}, and then server {server}"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_two_leaders_of_a_term() {
        let mut check = OneLeader::default();
        assert!(check.elected(ServerId(1), Term(1)).is_ok());
        assert!(check.elected(ServerId(2), Term(2)).is_ok());
        assert!(check.elected(ServerId(1), Term(2)).is_err());
    }
}
