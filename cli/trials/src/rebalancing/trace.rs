//! Traces of churn: the changes of a cluster over time.

use folkmoot_sdk::rebalancer::mix;

use super::controller::DELAY_S;

/// The size of the initial cluster, and the seed of everything that is random.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub members: usize,
    pub partitions: usize,
    pub seed: u64,
}

/// An initial cluster, and the events that change it.
#[derive(Clone, Debug)]
pub struct Trace {
    pub name: &'static str,
    pub seed: u64,
    /// The number of replicas of each partition.
    pub replicas: u32,
    /// The zone of each initial member; empty if zones do not matter.
    pub zones: Vec<String>,
    /// The weight of each partition.
    pub weights: Vec<u64>,
    /// Whether balance is judged by the measured load, instead of by replicas or weight.
    pub measured: bool,
    /// The events with their times in seconds, in order.
    pub events: Vec<(u64, Event)>,
    /// The length in seconds.
    pub end_s: u64,
}

/// An event. Members are numbered in the order in which they joined.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// A member disappears.
    Down(usize),
    /// A member returns.
    Up(usize),
    /// A new member joins, in this zone.
    Join(String),
    /// A member is drained.
    Drain(usize),
    /// A drained member leaves.
    Leave(usize),
    /// The load of each partition changes.
    Loads(Vec<u64>),
    /// A member stops reporting new replicas as ready.
    Sick(usize),
}

/// Adds the events to a trace, and changes its initial cluster if necessary.
pub type Churn = fn(&mut Trace, &Options);

/// The churn of each trace, by name.
pub const TRACES: [(&str, Churn); 10] = [
    ("rolling-restart", rolling_restart),
    ("surge-deploy", surge_deploy),
    ("autoscale-sawtooth", sawtooth),
    ("weighted-sawtooth", weighted_sawtooth),
    ("zone-loss", zone_loss),
    ("uneven-zones", uneven_zones),
    ("slow-growth", slow_growth),
    ("flapping", flapping),
    ("hot-partitions", hot_partitions),
    ("sick-member", sick_member),
];

impl Trace {
    /// Generates a trace from an item of [`TRACES`].
    #[must_use]
    pub fn new((name, churn): (&'static str, Churn), options: &Options) -> Self {
        let mut trace = Self {
            name,
            seed: options.seed,
            replicas: 1,
            zones: vec![String::new(); options.members],
            weights: vec![1; options.partitions],
            measured: false,
            events: Vec::new(),
            end_s: 0,
        };
        churn(&mut trace, options);
        let last = trace.events.last().map_or(0, |(at, _)| *at);
        trace.end_s = last + 20 * 60;
        trace
    }

    /// Returns the version in a member's metadata. Only a deployment brings a new one.
    pub(super) fn version(&self, member: usize) -> &'static str {
        match self.name == "surge-deploy" && member >= self.zones.len() {
            true => "2",
            false => "1",
        }
    }
}

/// The members restart one after the other, each within the delay.
fn rolling_restart(trace: &mut Trace, options: &Options) {
    for member in 0..options.members {
        let at = 60 + 90 * member as u64;
        trace.events.push((at, Event::Down(member)));
        trace.events.push((at + DELAY_S / 3, Event::Up(member)));
    }
}

/// A quarter of the members is added, and the same number of old ones leaves, until all members are
/// new.
fn surge_deploy(trace: &mut Trace, options: &Options) {
    let surge = options.members.div_ceil(4);
    let mut at = 60;
    for first in (0..options.members).step_by(surge) {
        let old = first..(first + surge).min(options.members);
        for _ in old.clone() {
            trace.events.push((at, Event::Join(String::new())));
        }
        at += 300;
        for member in old.clone() {
            trace.events.push((at, Event::Drain(member)));
        }
        at += 300;
        for member in old {
            trace.events.push((at, Event::Leave(member)));
        }
        at += 60;
    }
}

/// Half as many members again join one by one, and leave one by one. This happens three times.
fn sawtooth(trace: &mut Trace, options: &Options) {
    let more = options.members.div_ceil(2);
    let (mut at, mut next) = (60, options.members);
    for _ in 0..3 {
        for _ in 0..more {
            trace.events.push((at, Event::Join(String::new())));
            at += 120;
        }
        for member in (next..next + more).rev() {
            trace.events.push((at, Event::Drain(member)));
            trace.events.push((at + 110, Event::Leave(member)));
            at += 120;
        }
        next += more;
    }
}

/// The same with partitions of different weights.
fn weighted_sawtooth(trace: &mut Trace, options: &Options) {
    let weight = |partition| 1 + mix(options.seed, partition) % 50;
    trace.weights = (0..options.partitions as u64).map(weight).collect();
    sawtooth(trace, options);
}

/// One of three zones is absent for longer than the delay. Each partition has two replicas.
fn zone_loss(trace: &mut Trace, options: &Options) {
    trace.replicas = 2;
    trace.zones = deal(options.members, &["x", "y", "z"]);
    let lost = || (0..options.members).filter(|member| member % 3 == 0);
    let down = lost().map(|member| (60, Event::Down(member)));
    trace.events.extend(down);
    let up = lost().map(|member| (DELAY_S + 1260, Event::Up(member)));
    trace.events.extend(up);
}

/// One zone has half of the members, the second a third, and the third the rest. Members are lost,
/// and others join.
fn uneven_zones(trace: &mut Trace, options: &Options) {
    trace.replicas = 2;
    trace.zones = deal(options.members, &["x", "y", "x", "y", "x", "z"]);
    for (round, member) in (0..options.members.min(6)).enumerate() {
        let at = 60 + 900 * round as u64;
        let zone = trace.zones.get(member).cloned().unwrap_or_default();
        trace.events.push((at, Event::Down(member)));
        trace.events.push((at + 450, Event::Join(zone)));
    }
}

/// A member joins every ten minutes, until there are 50 % more.
fn slow_growth(trace: &mut Trace, options: &Options) {
    for joined in 0..options.members.div_ceil(2) as u64 {
        let join = Event::Join(String::new());
        trace.events.push((60 + 600 * joined, join));
    }
}

/// One member disappears repeatedly, for slightly less or slightly more than the delay.
fn flapping(trace: &mut Trace, _: &Options) {
    for round in 0..8 {
        let at = 60 + 600 * round;
        let away = DELAY_S + 10 * (round % 2) - 5;
        trace.events.push((at, Event::Down(0)));
        trace.events.push((at + away, Event::Up(0)));
    }
}

/// Loads follow Zipf's law with exponent 0.6, with ±10 % of noise every minute. Every half an hour,
/// other partitions become hot.
fn hot_partitions(trace: &mut Trace, options: &Options) {
    trace.measured = true;
    for minute in 0..150_u64 {
        let shift = mix(options.seed, minute / 30);
        let mut order: Vec<usize> = (0..options.partitions).collect();
        order.sort_by_key(|partition| mix(shift, *partition as u64));
        let mut loads = vec![0; options.partitions];
        for (rank, partition) in order.into_iter().enumerate() {
            let noise = mix(mix(options.seed, minute), partition as u64) % 201;
            let noise = 0.9 + noise as f64 / 1000.0;
            if let Some(load) = loads.get_mut(partition) {
                *load = (100_000.0 * noise / ((rank + 1) as f64).powf(0.6)) as u64;
            }
        }
        trace.events.push((60 * minute, Event::Loads(loads)));
    }
}

/// A member joins, and never gets a replica ready.
fn sick_member(trace: &mut Trace, options: &Options) {
    trace.events.push((60, Event::Join(String::new())));
    trace.events.push((60, Event::Sick(options.members)));
}

fn deal(members: usize, zones: &[&str]) -> Vec<String> {
    let zones = zones.iter().cycle().take(members);
    zones.map(|zone| (*zone).to_owned()).collect()
}
