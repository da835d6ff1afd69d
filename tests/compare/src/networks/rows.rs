//! The networks, and what happens on each.

use std::time::Duration;

use clap::ValueEnum;
use folkmoot_e2e::links::Uplink;

use crate::servers::SERVERS;

/// The size of a large value, just below the limits of both systems.
pub(super) const LARGE_BYTES: usize = 900_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Row {
    /// A follower catches up 36 MB, at 20 Mbit/s behind a queue of 0.6 s.
    CatchUp,
    /// A client writes values of 900 kB, at 10 Mbit/s behind a queue of 1 s.
    LargeWrites,
    /// Three regions with 5 % loss, and a follower is down.
    OneDown,
    /// A client writes one value of 1 MB, with round trips of 80 ms and 2 % loss.
    OneLargeWrite,
    /// Three regions, with round trips of 110 to 160 ms and 5 % loss.
    Regions,
    /// All servers freeze for 0.7 s in every 4.7 s.
    Freezes,
    /// Four clients of a follower write values of 900 kB, at 5 Mbit/s behind a queue of 0.6 s.
    Forwarded,
    /// A client writes values of 200 kB, at 1 Mbit/s behind a queue of 2 s.
    Thinnest,
}

/// The clients that write large values.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Bulk {
    pub(super) writers: usize,
    pub(super) bytes: usize,
    /// They write through a follower, and not at the leader.
    pub(super) is_forwarded: bool,
    /// Each sends only one write.
    pub(super) is_single: bool,
}

impl Row {
    /// Returns the uplinks of the leader and of its followers.
    pub(super) fn uplinks(self) -> [Uplink; SERVERS] {
        let millis = Duration::from_millis;
        let thin = |megabits, queue_ms| {
            [Uplink::with_round_trip(millis(40)).limited_to(megabits, millis(queue_ms)); SERVERS]
        };
        let region = |distance_ms| Uplink {
            distance: millis(distance_ms),
            lost_percent: 5,
            bottleneck: None,
        };
        match self {
            Self::CatchUp => thin(20, 600),
            Self::LargeWrites => thin(10, 1000),
            Self::Forwarded => thin(5, 600),
            Self::Thinnest => thin(1, 2000),
            // The leader is 160 ms from the first follower, and 110 ms from the second, which can be down.
            Self::OneDown | Self::Regions => [68, 92, 42].map(region),
            Self::OneLargeWrite => [Uplink::with_round_trip(millis(80)).losing(2); SERVERS],
            Self::Freezes => [Uplink::default(); SERVERS],
        }
    }

    pub(super) fn bulk(self) -> Bulk {
        let one_writer = |bytes| Bulk {
            writers: 1,
            bytes,
            ..Bulk::default()
        };
        match self {
            Self::LargeWrites => one_writer(LARGE_BYTES),
            // Two copies of this value already overflow the queue.
            Self::Thinnest => one_writer(200_000),
            Self::OneLargeWrite => Bulk {
                is_single: true,
                ..one_writer(1_000_000)
            },
            Self::Forwarded => Bulk {
                writers: 4,
                is_forwarded: true,
                ..one_writer(LARGE_BYTES)
            },
            Self::CatchUp | Self::OneDown | Self::Regions | Self::Freezes => Bulk::default(),
        }
    }
}
