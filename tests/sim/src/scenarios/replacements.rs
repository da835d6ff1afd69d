//! Scenarios in which a mount gets another plugin (rule R70).

use std::cell::Cell;
use std::rc::Rc;

use folkmoot_core::plugin::MIGRATION_MILLIS_MAX;
use folkmoot_core::state::{View as _, progress};
use folkmoot_proto::Tick;
use folkmoot_proto::client::{Operation, ServerFrame};
use folkmoot_proto::peer::{ConsensusMessage, Fitness, Latencies, PeerMessage};
use folkmoot_proto::replacement::{ReplacePlugin, Replacement};
use folkmoot_proto::{Digest, ErrorKind, ServerId};
use folkmoot_replication::clock::ActiveClock;
use folkmoot_replication::health::{Health, Symptoms};

use super::consensus;
use super::leader::{Client, Leader, SERVER, invoke};
use crate::runtime::{ENDLESS, HEIR, Known};

const LOCKS: &str = "/locks";
const NAME: &str = r#"{"name":"a"}"#;

/// An operator who holds a lock.
struct Operator {
    leader: Leader,
    client: Client,
}

impl Operator {
    fn new() -> Result<Self, String> {
        let mut leader = Leader::new()?;
        leader.raise_feature_level()?;
        let mut client = leader.open(1)?;
        for known in [Known::Lock, Known::Counter, Known::Queue] {
            leader.mount(&mut client, known)?;
        }
        leader.call_ok(&mut client, invoke(Known::Lock, "acquire", NAME))?;
        Ok(Self { leader, client })
    }

    fn install(&mut self, component: &str) -> Result<Digest, String> {
        self.leader
            .install(&mut self.client, component.as_bytes())?;
        Ok(Digest::sha256(component.as_bytes()))
    }

    fn passes(&mut self, operation: Operation) -> Result<(), String> {
        self.leader.call_ok(&mut self.client, operation)
    }

    fn fails(&mut self, operation: Operation, kind: ErrorKind) -> Result<(), String> {
        match self.leader.call(&mut self.client, operation.clone())? {
            Err(refusal) if refusal.kind() == kind => Ok(()),
            other => Err(format!("{operation:?} returns {other:?}, not {kind:?}")),
        }
    }
}

fn mount(path: &str, digest: Digest) -> Operation {
    let (path, config) = (path.to_owned(), Vec::new());
    Operation::Mount {
        path,
        digest,
        config,
    }
}

fn replace(replacement: Replacement) -> Operation {
    ReplacePlugin::new(LOCKS, replacement).into()
}

/// Neither a held lock nor a delivered item passes to a stranger, not even through a removal.
pub(super) fn only_a_related_recipe_takes_over_holders() -> Result<(), String> {
    let mut operator = Operator::new()?;
    let (lock, counter) = (Known::Lock.digest(), Known::Counter.digest());
    let heir = operator.install(HEIR)?;
    operator.passes(mount(Known::Counter.mount(), lock))?;
    operator.fails(mount(LOCKS, counter), ErrorKind::MountInUse)?;
    operator.fails(replace(Replacement::new(counter)), ErrorKind::MountInUse)?;
    operator.passes(mount(LOCKS, heir))?;
    operator.passes(mount(LOCKS, lock))?;

    let path = LOCKS.to_owned();
    operator.passes(Operation::Unmount { path })?;
    let other_layout = operator.install(ENDLESS)?;
    operator.fails(mount(LOCKS, other_layout), ErrorKind::MountInUse)?;
    operator.fails(mount(LOCKS, counter), ErrorKind::MountInUse)?;
    operator.passes(mount(LOCKS, lock))?;
    operator.passes(replace(Replacement::new(counter).force(true)))?;

    operator.passes(invoke(Known::Queue, "put", r#"{"name":"a","items":[1]}"#))?;
    operator.passes(invoke(Known::Queue, "take", NAME))?;
    operator.fails(mount(Known::Queue.mount(), counter), ErrorKind::MountInUse)
}

/// A dry run keeps the version. Of two changes that expect it, the second fails, even if forced.
pub(super) fn a_replacement_needs_the_expected_version() -> Result<(), String> {
    let mut operator = Operator::new()?;
    let present = operator.leader.state().mount_at(LOCKS).ok_or("no mount")?;
    let next = Replacement::new(present.digest).if_version(present.version);
    operator.passes(replace(next.clone().dry_run(true)))?;
    operator.passes(replace(next.clone()))?;
    operator.fails(replace(next.force(true)), ErrorKind::MountChanged)
}

/// Of two creations at one path, the second fails, even if forced.
pub(super) fn a_creation_never_replaces_a_mount() -> Result<(), String> {
    let mut operator = Operator::new()?;
    let create = |known: Known, force: bool| -> Operation {
        let creation = Replacement::new(known.digest()).only_new().force(force);
        ReplacePlugin::new("/new", creation).into()
    };
    operator.passes(create(Known::Lock, false))?;
    operator.fails(create(Known::Counter, false), ErrorKind::MountChanged)?;
    operator.fails(create(Known::Counter, true), ErrorKind::MountChanged)
}

/// Long migrations never run back to back, and end with the team's time. Other changes continue.
pub(super) fn endless_migrations_leave_time_for_others() -> Result<(), String> {
    let mut operator = Operator::new()?;
    let endless = replace(Replacement::new(operator.install(ENDLESS)?).dry_run(true));
    let mut other = operator.leader.open(2)?;
    operator.fails(endless.clone(), ErrorKind::PluginFault)?;
    operator.leader.ask(&mut other, endless.clone());
    operator.leader.run()?;
    let frames = operator.leader.frames(other.stream);
    if frames
        .iter()
        .any(|it| matches!(it, ServerFrame::Reply { .. }))
    {
        return Err(format!("a migration directly follows another: {frames:?}"));
    }
    // Two rounds of a dry run, an upgrade and a rollback fit.
    for _ in 1..6 {
        operator.leader.pause(2 * MIGRATION_MILLIS_MAX);
        operator.fails(endless.clone(), ErrorKind::PluginFault)?;
    }
    operator.leader.pause(2 * MIGRATION_MILLIS_MAX);
    operator.fails(endless.clone(), ErrorKind::MountThrottled)?;
    operator.passes(mount(LOCKS, Known::Lock.digest()))?;
    operator.leader.pause(50 * MIGRATION_MILLIS_MAX);
    operator.fails(endless, ErrorKind::PluginFault)
}

/// Returns a clock that has run from zero to `now` without a pause.
fn clock_at(now: Tick) -> ActiveClock {
    let mut clock = ActiveClock::for_network(Tick::ZERO);
    while clock.now() < now {
        clock.advance(clock.next_reading(Some(now)));
    }
    clock
}

/// An earlier entry is committed during a migration, so only the followers can apply it.
pub(super) fn a_long_migration_is_no_fault_of_the_leader() -> Result<(), String> {
    let mut leader = consensus::leader()?;
    leader.acknowledge(leader.consensus.status().last_index);
    let report = PeerMessage::Fitness(Fitness {
        commit: leader.commit(),
        serves: true,
        is_well: true,
        is_loading: false,
    });
    let has_advanced = Rc::new(Cell::new(false));
    let observed = Rc::clone(&has_advanced);
    progress::observe(move || observed.set(true));
    let mut clock = clock_at(leader.now);
    let mut health = Health::new(SERVER, &clock);
    let mut symptoms = Symptoms {
        is_listed: true,
        executing_since: Some(leader.now),
        ..Symptoms::default()
    };
    for millis in (0..=MIGRATION_MILLIS_MAX).step_by(50) {
        let now = clock.advance(leader.now.plus_millis(millis));
        progress::report_migration();
        if has_advanced.take() {
            symptoms.executing_since = Some(now);
        }
        health.peers.received(ServerId(2), &report, now);
        if let Some(fault) = health.review(&clock, &mut leader.consensus, symptoms).fault {
            return Err(format!(
                "after {millis} ms, the leader has the fault {fault:?}"
            ));
        }
    }
    Ok(())
}

pub(super) fn a_loading_leader_gives_way_to_no_server_that_has_stalled() -> Result<(), String> {
    for (spike_ms, expected) in [(0, true), (5_000, false)] {
        let mut leader = consensus::leader()?;
        let last = leader.consensus.status().last_index;
        let fitness = Fitness {
            commit: last,
            serves: true,
            is_well: true,
            is_loading: false,
        };
        let latencies = Latencies {
            delay_ms: Some(0),
            latest_ms: 0,
            mean_ms: 0,
            spike_ms,
        };
        let report = PeerMessage::Health(Box::new((fitness, latencies, vec![SERVER])));
        let symptoms = Symptoms {
            is_listed: true,
            applied: last,
            is_loading: true,
            ..Symptoms::default()
        };
        let mut clock = clock_at(leader.now);
        let mut health = Health::new(SERVER, &clock);
        for _ in 0..30 {
            clock.advance(leader.now);
            leader.acknowledge(last);
            health.peers.received(ServerId(2), &report, leader.now);
            health.review(&clock, &mut leader.consensus, symptoms);
            leader.settle();
            leader.pass(50);
        }
        let gives_way = leader.has_sent(|it| matches!(it, ConsensusMessage::TimeoutNow { .. }));
        if gives_way != expected {
            return Err(format!(
                "after its follower's stall of {spike_ms} ms, the leader gives way: {gives_way}"
            ));
        }
    }
    Ok(())
}
