//! Distinct types for ids, positions, times and hashes.

use core::fmt;

macro_rules! position {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
            rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
            serde::Serialize, serde::Deserialize,
        )]
        #[rkyv(derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord))]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl $name {
            pub const ZERO: Self = Self(0);

            /// Returns the next value. Panics after 2^64 − 1 values, which no cluster reaches.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0.checked_add(1).expect("64 bits of positions do not run out"))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

position!(
    /// The number of an election. A term has at most one leader (Raft §5.1).
    Term
);
position!(
    /// The position of an entry in the replicated log, from 1 (Raft §5.3). Entry 1 is the bootstrap
    /// entry.
    LogIndex
);
position!(
    /// The position of a transaction in the total order of writes, from 1. No-op and bootstrap
    /// entries have none.
    Zxid
);
position!(
    /// The id of a server, from 1.
    ServerId
);
position!(
    /// The id of a session: the zxid of the transaction that opened it.
    SessionId
);
position!(
    /// The id of a write within its session, from 1, without gaps (rule R2).
    RequestId
);
position!(
    /// The number of a session's attachment. Requests of an older one are dropped (rule R15).
    ConnEpoch
);
position!(
    /// The identity of a server's data directory. A server that lost its data has a new one (rule
    /// R21).
    Incarnation
);
position!(
    /// The id of a watch within its session, chosen by the client.
    WatchId
);
position!(
    /// The id of a read within its session, chosen by the client.
    ReadId
);
position!(
    /// The id of a wait: the zxid of the transaction that began it (rule R11).
    Ticket
);
position!(
    /// The id of a mount: the zxid of the transaction that created it. A changed mount keeps it.
    MountId
);
position!(
    /// The id of a partition map: the zxid of the transaction that created it.
    MapId
);
position!(
    /// Milliseconds on the log clock, which runs only while the cluster has a leader (rule R9).
    LogTime
);
position!(
    /// Milliseconds since the Unix epoch, for `ctime` and `mtime`. Only the life of a node with a time
    /// to live depends on it.
    WallTime
);
position!(
    /// Microseconds on the monotonic clock of one process, including the time for which the machine
    /// was suspended. Ticks of different processes cannot be compared.
    Tick
);

impl core::str::FromStr for SessionId {
    type Err = core::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

impl Tick {
    #[must_use]
    pub const fn plus_millis(self, millis: u64) -> Self {
        Self(self.0.saturating_add(millis.saturating_mul(1000)))
    }

    /// Returns the whole milliseconds since `earlier`, or 0 if `earlier` is later.
    #[must_use]
    pub const fn millis_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0) / 1000
    }
}

impl LogTime {
    /// Returns the milliseconds since `earlier`, or 0 if `earlier` is later.
    #[must_use]
    pub const fn millis_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    #[must_use]
    pub const fn plus_millis(self, millis: u64) -> Self {
        Self(self.0.saturating_add(millis))
    }
}

impl Ticket {
    /// Returns the zxid of the transaction that began the wait.
    #[must_use]
    pub const fn zxid(self) -> Zxid {
        Zxid(self.0)
    }
}

/// Both clocks of a process, read after the input was dequeued (rule R8).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    pub tick: Tick,
    pub wall: WallTime,
}

macro_rules! bytes_name {
    ($(#[$doc:meta])* $name:ident, $len:literal) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash,
            rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
        )]
        #[rkyv(derive(Clone, Copy, Debug, PartialEq, Eq))]
        pub struct $name(pub [u8; $len]);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        impl core::str::FromStr for $name {
            type Err = NotHex;

            fn from_str(text: &str) -> Result<Self, NotHex> {
                let mut bytes = [0; $len];
                if text.len() != 2 * $len || !text.is_ascii() {
                    return Err(NotHex { digits: 2 * $len });
                }
                for (byte, pair) in bytes.iter_mut().zip(text.as_bytes().chunks_exact(2)) {
                    let pair = core::str::from_utf8(pair).map_err(|_| NotHex { digits: 2 * $len })?;
                    *byte = u8::from_str_radix(pair, 16).map_err(|_| NotHex { digits: 2 * $len })?;
                }
                Ok(Self(bytes))
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = <std::borrow::Cow<'de, str>>::deserialize(deserializer)?;
                text.parse().map_err(serde::de::Error::custom)
            }
        }
    };
}

bytes_name!(
    /// The identity of a cluster, generated by `folkmoot init`.
    ClusterId,
    16
);
bytes_name!(
    /// The SHA-256 of a component's bytes.
    Digest,
    32
);
bytes_name!(
    /// The SHA-256 of a session's secret. The log contains only this hash (rule R10).
    SecretHash,
    32
);

/// 32 random bytes that a client generates for a session. They authorise it to resume the session,
/// and a retried open with the same secret returns the same session (rule R10). `Debug` does not
/// show them.
#[derive(Clone, Copy, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct SessionSecret(pub [u8; 32]);

impl SessionSecret {
    /// Returns the hash that the log contains in place of the secret.
    #[must_use]
    pub fn hash(&self) -> SecretHash {
        use sha2::Digest as _;
        SecretHash(sha2::Sha256::digest(self.0).into())
    }
}

impl fmt::Debug for SessionSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionSecret(..)")
    }
}

impl Digest {
    /// Returns the hash of these bytes.
    #[must_use]
    pub fn sha256(bytes: &[u8]) -> Self {
        use sha2::Digest as _;
        Self(sha2::Sha256::digest(bytes).into())
    }
}

/// The error for a text that does not have the expected number of hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected {digits} hexadecimal digits")]
pub struct NotHex {
    pub digits: usize,
}
