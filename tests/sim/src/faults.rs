//! The faults of a world and their times, drawn from the seed.

use folkmoot_core::execution::ConnectionId;
use folkmoot_proto::{ServerId, SessionId};

use crate::dice::Dice;
use crate::disk::{CrashKind, Delay};
use crate::time::Moment;
use crate::wires::ClientId;

/// The beginning or the end of a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The next fault is due to be drawn.
    Next,
    Crash(ServerId, CrashKind),
    Start(ServerId),
    /// A process ends itself because its disk failed.
    End(ServerId),
    Wipe(ServerId),
    Rot(ServerId),
    Pause(ServerId),
    Resume(ServerId),
    Partition(Shape),
    Mend,
    BreakLink(ServerId, ServerId),
    /// A blocked connection has been silent for so long that it is given up.
    GiveUp(ServerId, ServerId),
    /// The ordered streams of a server deliver nothing for this many microseconds, as behind a large
    /// append. Its heartbeats still arrive.
    StallAppends(ServerId, u64),
    /// Every server requests a read barrier.
    ReadEverywhere,
    Storm,
    StormEnds,
    SlowDisk(ServerId),
    DelayDisk(ServerId, Delay),
    /// Every write takes this many microseconds on all servers, as on overloaded shared storage.
    SlowDisks(u64),
    MendSlowDisks,
    FailSync(ServerId),
    FullDisk(ServerId),
    MendDisk(ServerId),
    StallExecution(ServerId, u64),
    JumpWallClock(ServerId, i64),
    Transfer(ServerId),
    PauseClient(ClientId),
    ResumeClient(ClientId),
    /// The leader has proposed to expire a session, and the proposal is not committed yet. A paused
    /// client that holds the session resumes at this moment.
    WakeHolder(SessionId),
    CrashClient(ClientId),
    MoveClient(ClientId),
    BlockClient(ClientId),
    /// Messages on its sessions' streams no longer reach the client, while heartbeats continue.
    StallClient(ClientId),
    /// An operator changes the servers.
    Operate,
    /// An operator sends a control request.
    Control,
    /// An administrator changes the access document.
    Administer,
    /// A client gives up a connection.
    CutWire(ConnectionId),
    /// An operator takes a backup.
    BackUp,
    /// The cluster is lost, and an operator restores the backup.
    Restore,
    /// Servers that are no longer part of the cluster are stopped for good.
    Retire,
    /// Clients start no new work.
    Quiet,
    /// All faults end.
    Heal,
}

/// The directions that a network partition blocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// All traffic of one server.
    Isolate(ServerId),
    /// Everything that one server sends.
    Mute(ServerId),
    /// Everything that is sent to one server.
    Deaf(ServerId),
    /// All traffic between two sides.
    Split(Vec<ServerId>, Vec<ServerId>),
    /// All traffic except that of one server.
    Bridge(ServerId),
    /// All traffic between two servers.
    Pair(ServerId, ServerId),
    /// The traffic from one server to another.
    OneWay(ServerId, ServerId),
}

impl Shape {
    /// Returns the blocked directions among `servers`.
    pub(crate) fn blocked(&self, servers: &[ServerId]) -> Vec<(ServerId, ServerId)> {
        let all = servers
            .iter()
            .flat_map(|from| servers.iter().map(|to| (*from, *to)))
            .filter(|(from, to)| from != to);
        all.filter(|(from, to)| match self {
            Self::Isolate(cut) => from == cut || to == cut,
            Self::Mute(cut) => from == cut,
            Self::Deaf(cut) => to == cut,
            Self::Split(one, other) => {
                (one.contains(from) && other.contains(to))
                    || (other.contains(from) && one.contains(to))
            }
            Self::Bridge(hub) => from != hub && to != hub,
            Self::Pair(a, b) => (from, to) == (a, b) || (from, to) == (b, a),
            Self::OneWay(a, b) => (from, to) == (a, b),
        })
        .collect()
    }
}

/// The state of a server, for the fault schedule.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServerView {
    pub(crate) id: ServerId,
    pub(crate) up: bool,
    pub(crate) leads: bool,
}

/// A kind of fault; the schedule draws its details.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Crash,
    CrashMany,
    Partition,
    Pause,
    BreakLink,
    SlowDisk,
    SlowDisks,
    FailSync,
    FullDisk,
    StallExecution,
    JumpWallClock,
    Storm,
    Transfer,
    PauseClient,
    CrashClient,
    MoveClient,
    BlockClient,
}

/// The relative frequency of each kind of fault.
const WEIGHTS: [(Kind, u64); 17] = [
    (Kind::Crash, 20),
    (Kind::CrashMany, 8),
    (Kind::Partition, 20),
    (Kind::Pause, 10),
    (Kind::BreakLink, 4),
    (Kind::SlowDisk, 6),
    (Kind::SlowDisks, 2),
    (Kind::FailSync, 2),
    (Kind::FullDisk, 2),
    (Kind::StallExecution, 6),
    (Kind::JumpWallClock, 4),
    (Kind::Storm, 3),
    (Kind::Transfer, 1),
    (Kind::PauseClient, 14),
    (Kind::CrashClient, 4),
    (Kind::MoveClient, 10),
    (Kind::BlockClient, 6),
];

impl Kind {
    /// Returns whether the fault affects a client.
    fn needs_client(self) -> bool {
        matches!(
            self,
            Self::PauseClient | Self::CrashClient | Self::MoveClient | Self::BlockClient
        )
    }
}

#[derive(Debug)]
pub(crate) struct Schedule {
    dice: Dice,
    /// Typical time between two faults, in microseconds.
    gap: u64,
    /// The weight of each kind in this world, in the order of [`WEIGHTS`].
    weights: [u64; WEIGHTS.len()],
    clients: u64,
    pub(crate) healed: bool,
}

impl Schedule {
    pub(crate) fn new(seed: u64, clients: usize) -> Self {
        let mut dice = Dice::new(seed, "faults");
        // Each world omits some kinds and has others more often. Crashes are always possible.
        let weights = WEIGHTS.map(|(kind, weight)| {
            let often = dice.pick(&[0, 1, 1, 1, 4]).copied().unwrap_or(1);
            match kind {
                Kind::Crash => weight * often + 1,
                kind if kind.needs_client() && clients == 0 => 0,
                _ => weight * often,
            }
        });
        Self {
            gap: dice
                .pick(&[300_000, 800_000, 2_000_000])
                .copied()
                .unwrap_or(800_000),
            dice,
            weights,
            clients: clients as u64,
            healed: false,
        }
    }

    /// Returns the time of the next fault.
    pub(crate) fn next_at(&mut self, now: Moment) -> Moment {
        now.plus_micros(self.dice.between(self.gap / 4, 2 * self.gap))
    }

    /// Returns the next fault and its end, each with its delay in microseconds.
    pub(crate) fn draw(&mut self, servers: &[ServerView]) -> Vec<(u64, Fault)> {
        let up: Vec<_> = servers.iter().filter(|view| view.up).copied().collect();
        let Some(victim) = self.victim(&up) else {
            return Vec::new();
        };
        let id = victim.id;
        let (kind, _) = WEIGHTS[self.dice.weighted(&self.weights)];
        let client = ClientId(self.dice.below(self.clients) as usize);
        match kind {
            Kind::Crash => self.crash(id),
            Kind::CrashMany => self.crash_many(&up),
            Kind::Partition => self.partition(servers, id),
            Kind::Pause => self.pause(id),
            Kind::BreakLink => match servers.iter().find(|other| other.id != id) {
                Some(other) => vec![(0, Fault::BreakLink(id, other.id))],
                None => Vec::new(),
            },
            Kind::SlowDisk if self.dice.chance(400) => {
                let fault = Fault::DelayDisk(id, Delay::lasting(self.dice.between(10, 2_000)));
                self.for_a_while(fault, Fault::MendDisk(id), 6_000_000)
            }
            Kind::SlowDisk => self.for_a_while(Fault::SlowDisk(id), Fault::MendDisk(id), 3_000_000),
            Kind::SlowDisks => {
                let micros = self.dice.between(200_000, 1_000_000);
                self.for_a_while(Fault::SlowDisks(micros), Fault::MendSlowDisks, 15_000_000)
            }
            Kind::FailSync => vec![(0, Fault::FailSync(id))],
            Kind::FullDisk => self.for_a_while(Fault::FullDisk(id), Fault::MendDisk(id), 3_000_000),
            Kind::StallExecution => {
                let micros = self.dice.between(20_000, 1_500_000);
                vec![(0, Fault::StallExecution(id, micros))]
            }
            Kind::JumpWallClock => {
                let day_ms = 86_400_000;
                let jump = self.dice.between(0, 2 * day_ms) as i64 - day_ms as i64;
                vec![(0, Fault::JumpWallClock(id, jump))]
            }
            Kind::Storm => self.for_a_while(Fault::Storm, Fault::StormEnds, 4_000_000),
            Kind::Transfer => vec![(0, Fault::Transfer(id))],
            Kind::PauseClient => {
                let longest = self.dice.pick(&[200_000, 3_000_000, 9_000_000]).copied();
                self.for_a_while(
                    Fault::PauseClient(client),
                    Fault::ResumeClient(client),
                    longest.unwrap_or(3_000_000),
                )
            }
            Kind::CrashClient => vec![(0, Fault::CrashClient(client))],
            Kind::MoveClient => vec![(0, Fault::MoveClient(client))],
            Kind::BlockClient if self.dice.chance(500) => vec![(0, Fault::BlockClient(client))],
            Kind::BlockClient => self.for_a_while(
                Fault::StallClient(client),
                Fault::MoveClient(client),
                12_000_000,
            ),
        }
    }

    /// Returns a server that is up, and prefers the leader.
    fn victim(&mut self, up: &[ServerView]) -> Option<ServerView> {
        let leader = up.iter().find(|view| view.leads).copied();
        match self.dice.chance(400) {
            true => leader.or(self.dice.pick(up).copied()),
            false => self.dice.pick(up).copied(),
        }
    }

    fn crash(&mut self, id: ServerId) -> Vec<(u64, Fault)> {
        let down = self.dice.between(50_000, 4_000_000);
        let mut faults = vec![
            (0, Fault::Crash(id, self.crash_kind())),
            (down, Fault::Start(id)),
        ];
        match self.dice.below(100) {
            // While the server is down, its disk is damaged or its data directory is emptied.
            0..8 => faults.insert(1, (down / 2, Fault::Rot(id))),
            8..12 => faults.insert(1, (down / 2, Fault::Wipe(id))),
            _ => {}
        }
        faults
    }

    fn crash_many(&mut self, up: &[ServerView]) -> Vec<(u64, Fault)> {
        let mut victims: Vec<_> = up.iter().map(|view| view.id).collect();
        self.dice.shuffle(&mut victims);
        victims.truncate(self.dice.between(1, up.len() as u64) as usize);
        let mut faults = Vec::new();
        for id in victims {
            let at = self.dice.between(0, 20_000);
            faults.push((at, Fault::Crash(id, self.crash_kind())));
            faults.push((at + self.dice.between(50_000, 2_000_000), Fault::Start(id)));
        }
        faults
    }

    fn crash_kind(&mut self) -> CrashKind {
        match self.dice.chance(500) {
            true => CrashKind::Process,
            false => CrashKind::Machine,
        }
    }

    fn partition(&mut self, servers: &[ServerView], id: ServerId) -> Vec<(u64, Fault)> {
        let mut others: Vec<_> = servers.iter().map(|view| view.id).collect();
        self.dice.shuffle(&mut others);
        let half = others.split_off(others.len() / 2);
        let other = half
            .iter()
            .chain(&others)
            .find(|other| **other != id)
            .copied();
        let Some(other) = other else {
            return Vec::new();
        };
        let shape = match self.dice.below(8) {
            0 | 1 => Shape::Isolate(id),
            2 => Shape::Mute(id),
            3 => Shape::Deaf(id),
            4 => Shape::Split(half, others),
            5 => Shape::Bridge(id),
            6 => Shape::Pair(id, other),
            _ => Shape::OneWay(id, other),
        };
        self.for_a_while(Fault::Partition(shape), Fault::Mend, 8_000_000)
    }

    fn pause(&mut self, id: ServerId) -> Vec<(u64, Fault)> {
        let longest = self.dice.pick(&[100_000, 1_000_000, 10_000_000]).copied();
        self.for_a_while(
            Fault::Pause(id),
            Fault::Resume(id),
            longest.unwrap_or(1_000_000),
        )
    }

    fn for_a_while(&mut self, begin: Fault, end: Fault, longest: u64) -> Vec<(u64, Fault)> {
        vec![(0, begin), (self.dice.between(longest / 20, longest), end)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shape_blocks_its_directions() {
        let servers = [1, 2, 3].map(ServerId);
        let blocked = |shape: Shape| shape.blocked(&servers).len();
        assert_eq!(blocked(Shape::Isolate(ServerId(1))), 4);
        assert_eq!(blocked(Shape::Mute(ServerId(1))), 2);
        assert_eq!(blocked(Shape::Bridge(ServerId(2))), 2);
        assert_eq!(blocked(Shape::OneWay(ServerId(1), ServerId(2))), 1);
        let split = Shape::Split(vec![ServerId(1)], vec![ServerId(2), ServerId(3)]);
        assert_eq!(split.blocked(&servers).len(), 4);
    }
}
