//! One direction of a connection: its streams, their packets, and its window.
//!
//! The congestion controller is a model: it doubles its window until a packet is lost, and then adds a packet in
//! each round trip. The [`Pace`] is the real one.

use std::collections::{BTreeMap, VecDeque};

use folkmoot_io::pace::Pace;
use folkmoot_proto::Tick;

use super::Cargo;
use crate::time::Moment;

const PAYLOAD_BYTES_MAX: u64 = 1_380;
/// The headers of IP, UDP and QUIC.
const HEADER_BYTES: u64 = 70;
const PACKET_BYTES: u64 = PAYLOAD_BYTES_MAX + HEADER_BYTES;
const INITIAL_WINDOW_BYTES: u64 = 64 * 1024;

/// The streams of a flow, in the order of their priority.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Lane {
    Priority,
    Ordered,
    Snapshot,
}

/// A part of one stream.
#[derive(Clone, Copy, Debug)]
pub(super) struct Packet {
    lane: usize,
    start: u64,
    end: u64,
    sent: Moment,
}

impl Packet {
    pub(super) const fn wire_bytes(self) -> u64 {
        self.end - self.start + HEADER_BYTES
    }
}

/// Both ends of a stream. The numbers are offsets in it.
#[derive(Debug, Default)]
struct Stream {
    /// The cargo that has not arrived, each with its end.
    cargo: VecDeque<(u64, Cargo)>,
    written: u64,
    sent: u64,
    /// The start and the end of each lost part.
    lost: BTreeMap<u64, u64>,
    received: u64,
    /// The same for the parts that have arrived behind a gap.
    early: BTreeMap<u64, u64>,
}

impl Stream {
    fn next_part(&mut self) -> Option<(u64, u64)> {
        self.lost.pop_first().or_else(|| {
            let start = self.sent;
            self.sent = self.written.min(start + PAYLOAD_BYTES_MAX);
            (self.sent > start).then_some((start, self.sent))
        })
    }
}

#[derive(Debug)]
pub(super) struct Flow {
    streams: [Stream; 3],
    in_flight_bytes: u64,
    window_bytes: u64,
    /// The last reduction of the window. Packets from before it cause no further one.
    reduced_at: Option<Moment>,
    pace: Pace,
    round_trip_micros: Option<u64>,
}

impl Flow {
    pub(super) fn new(now: Moment) -> Self {
        Self {
            streams: Default::default(),
            in_flight_bytes: 0,
            window_bytes: INITIAL_WINDOW_BYTES,
            reduced_at: None,
            pace: Pace::new(Tick(now.0)),
            round_trip_micros: None,
        }
    }

    pub(super) fn push(&mut self, lane: Lane, bytes: u64, cargo: Cargo) {
        if matches!(lane, Lane::Priority) {
            self.pace.wrote_urgent(bytes);
        }
        let stream = &mut self.streams[lane as usize];
        stream.written += bytes;
        stream.cargo.push_back((stream.written, cargo));
    }

    pub(super) fn next_packet(&mut self, now: Moment) -> Option<Packet> {
        if self.in_flight_bytes + PACKET_BYTES > self.window_bytes.min(self.pace.window_bytes()) {
            return None;
        }
        let mut streams = self.streams.iter_mut().enumerate();
        let (lane, (start, end)) = streams.find_map(|(lane, it)| Some((lane, it.next_part()?)))?;
        let packet = Packet {
            lane,
            start,
            end,
            sent: now,
        };
        self.in_flight_bytes += packet.wire_bytes();
        Some(packet)
    }

    /// Returns the cargo that is complete with this packet.
    pub(super) fn arrived(&mut self, packet: Packet) -> Vec<Cargo> {
        let stream = &mut self.streams[packet.lane];
        stream.early.insert(packet.start, packet.end);
        while let Some(end) = stream.early.remove(&stream.received) {
            stream.received = end;
        }
        let next = || {
            stream
                .cargo
                .pop_front_if(|(end, _)| *end <= stream.received)
        };
        std::iter::from_fn(next).map(|(_, cargo)| cargo).collect()
    }

    pub(super) fn acknowledged(&mut self, now: Moment, packet: Packet) {
        let bytes = packet.wire_bytes();
        let is_window_used = self.in_flight_bytes + PACKET_BYTES > self.window_bytes;
        self.in_flight_bytes -= bytes;
        self.window_bytes += match self.reduced_at {
            _ if !is_window_used => 0,
            None => bytes,
            Some(at) if packet.sent <= at => 0,
            Some(_) => (PACKET_BYTES * bytes).div_ceil(self.window_bytes),
        };
        self.pace
            .acknowledged(Tick(now.0), Tick(packet.sent.0), bytes);
        self.pace.review(Tick(now.0));
        // This is QUIC's smoothed round trip (RFC 9002 §5.3).
        let sample = now.micros_since(packet.sent);
        let former = self.round_trip_micros.unwrap_or(sample);
        self.round_trip_micros = Some((7 * former + sample) / 8);
    }

    pub(super) fn missed(&mut self, now: Moment, packet: Packet) {
        self.in_flight_bytes -= packet.wire_bytes();
        self.streams[packet.lane]
            .lost
            .insert(packet.start, packet.end);
        if self.reduced_at.is_none_or(|at| packet.sent > at) {
            self.reduced_at = Some(now);
            self.window_bytes = (self.window_bytes * 7 / 10).max(2 * PACKET_BYTES);
        }
    }

    pub(super) const fn round_trip_micros(&self) -> Option<u64> {
        self.round_trip_micros
    }

    pub(super) fn into_cargo(self) -> impl Iterator<Item = Cargo> {
        let all = self.streams.into_iter().flat_map(|stream| stream.cargo);
        all.map(|(_, cargo)| cargo)
    }
}
