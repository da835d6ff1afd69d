//! The yard: the nodes, mounts, components and groups of a world's tenants. Tenants draw from
//! everything that the protocol offers. They stay in the yard, so that the other clients can work.

use folkmoot_proto::Digest;

use crate::dice::Dice;

/// The number of tenants in a world that has any.
pub(crate) const TENANTS: usize = 2;
/// The top of the yard's nodes. Imports can only write below `/zk`.
pub(crate) const YARD: &str = "/zk/yard";
/// The parent of nodes with such long names that their session ends in steps.
pub(crate) const LONG: &str = "/zk/long";
/// The parent of a few large values, which together exceed a page. They precede the yard in a read, so
/// that its nodes can change between the pages.
pub(crate) const BULK: &str = "/zk/bulk";
/// The mount of re-entrant locks with a delay.
pub(crate) const LOCKS: &str = "/zk/yard/locks";
pub(crate) const LOCKS_CONFIGURATION: &[u8] = br#"{"reentrant": true, "delay_ms": 800}"#;
pub(crate) const LOCK_DELAY_MS: u64 = 800;
/// The mount of the spare components. Tenants also write its nodes directly.
pub(crate) const SPARE: &str = "/zk/yard/0";
pub(crate) const GROUPS: [&str; 2] = ["yard0", "yard1"];
/// The operation at which every recipe faults.
pub(crate) const TRAP: &str = "trap";

/// The features that a world with tenants combines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Yard {
    /// Tenants create nodes below [`LONG`]. The log has larger segments for them.
    pub(crate) has_long_names: bool,
    pub(crate) limits_memory: bool,
    /// The disks of all servers are full at times.
    pub(crate) fills_disks: bool,
}

impl Yard {
    /// Returns the yard of a world of whole servers. Half of those with one have access documents.
    pub(crate) fn of(seed: u64) -> Option<Self> {
        let mut dice = Dice::new(seed, "yard");
        (seed % 5 >= 3).then(|| Self {
            has_long_names: dice.chance(350),
            limits_memory: dice.chance(400),
            fills_disks: dice.chance(250),
        })
    }
}

/// A component that tenants install under their own names, and remove again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Spare {
    Small,
    /// Its upload has two chunks.
    Large,
    /// Its examination fails.
    Broken,
}

impl Spare {
    pub(crate) fn draw(dice: &mut Dice) -> Self {
        [Self::Small, Self::Large, Self::Broken][dice.weighted(&[8, 5, 1])]
    }

    pub(crate) fn bytes(self) -> &'static [u8] {
        match self {
            Self::Small => b"a spare ledger, natively",
            Self::Large => &[7; 4_100],
            Self::Broken => b"no component",
        }
    }

    pub(crate) fn digest(self) -> Digest {
        Digest::sha256(self.bytes())
    }

    /// Returns whether a digest is that of a spare component that passes the examination.
    pub(crate) fn passes(digest: Digest) -> bool {
        [Self::Small, Self::Large]
            .map(Self::digest)
            .contains(&digest)
    }
}

/// Returns the beginning of the names that a tenant gives to components.
pub(crate) fn prefix_of(tenant: usize) -> String {
    format!("t{tenant}.")
}
