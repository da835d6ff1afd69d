//! The kinds of operations and refusals of the protocol, and which of them worlds have reached.
//!
//! Each family has one match without a wildcard, so a new variant does not compile without a kind.
//! Tenants and operators draw from all kinds of operations, with another such match. A kind that is
//! drawn in vain remains unreached, and fails the test of worlds.

/// Defines the kinds of a type's values, each with its pattern.
macro_rules! kinds {
    ($kind:ident of $of:ident { $($name:ident = $pattern:pat $(if $guard:expr)?,)* }) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum $kind {
            $($name,)*
        }

        impl crate::reach::Kind for $kind {
            type Of = $of;
            const ALL: &[Self] = &[$(Self::$name,)*];

            fn of(value: &$of) -> Self {
                match value {
                    $($pattern $(if $guard)? => Self::$name,)*
                }
            }

            fn name(self) -> &'static str {
                match self {
                    $(Self::$name => concat!(stringify!($of), "::", stringify!($name)),)*
                }
            }
        }
    };
}

pub(crate) mod operations;
pub(crate) mod refusals;

use std::collections::BTreeSet;
use std::fmt;

use crate::dice::Dice;
pub use refusals::{EXCLUDED, Excluded};

pub(crate) trait Kind: Copy + 'static {
    type Of;
    const ALL: &[Self];

    fn of(value: &Self::Of) -> Self;

    fn name(self) -> &'static str;

    fn draw(dice: &mut Dice) -> Self {
        dice.one_of(Self::ALL)
    }

    /// Draws a kind in proportion to its weight.
    fn draw_by(dice: &mut Dice, weight: impl Fn(Self) -> u64) -> Self {
        let weights: Vec<_> = Self::ALL.iter().map(|kind| weight(*kind)).collect();
        Self::ALL[dice.weighted(&weights)]
    }
}

fn names<K: Kind>() -> Vec<&'static str> {
    K::ALL.iter().map(|kind| kind.name()).collect()
}

/// The operations that have succeeded, and the refusals that have occurred.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reached(BTreeSet<&'static str>);

impl Reached {
    pub(crate) fn note<K: Kind>(&mut self, value: &K::Of) {
        self.0.insert(K::of(value).name());
    }

    /// Adds what another run has reached.
    pub fn add(&mut self, other: &Self) {
        self.0.extend(&other.0);
    }

    /// Returns the kinds that were not reached, except those in [`EXCLUDED`].
    #[must_use]
    pub fn missing(&self) -> Vec<&'static str> {
        let mut all = [operations::all(), refusals::all()].concat();
        all.retain(|name| !self.0.contains(name) && EXCLUDED.iter().all(|of| of.name != *name));
        all
    }

    /// Returns the kinds that were reached, although they are in [`EXCLUDED`].
    #[must_use]
    pub fn wrongly_excluded(&self) -> Vec<&'static str> {
        let names = EXCLUDED.iter().map(|excluded| excluded.name);
        names.filter(|name| self.0.contains(name)).collect()
    }
}

impl fmt::Display for Reached {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let missing = self.missing();
        if missing.is_empty() {
            return writeln!(f, "all operations and refusals were reached");
        }
        let mut names = missing.iter();
        names.try_for_each(|name| writeln!(f, "never reached: {name}"))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use folkmoot_proto::reply::Refusal;

    use super::*;

    #[test]
    fn a_kind_is_missing_until_it_is_reached() {
        let (mut reached, mut other) = (Reached::default(), Reached::default());
        other.refused(
            &Refusal::MemoryFull {
                limit: 1,
                actual: 2,
            }
            .in_multi(0),
        );
        assert!(reached.missing().contains(&"Refusal::MemoryFull"));
        reached.add(&other);
        assert!(!reached.missing().contains(&"Refusal::MemoryFull"));
        assert!(reached.missing().contains(&"Refusal::TooLarge"));
    }

    #[test]
    fn each_exclusion_names_a_refusal_and_a_test_that_exist() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        for Excluded { name, test, .. } in EXCLUDED {
            assert!(refusals::all().contains(name), "{name}");
            let text = std::fs::read_to_string(root.join(test.0)).expect(test.0);
            assert!(text.contains(&format!("fn {}(", test.1)), "{test:?}");
        }
    }
}
