//! The work of clients: what they request from the cluster.

mod maps;
mod ranges;
mod recipes;
pub(super) mod registers;
mod stores;

use folkmoot_proto::Zxid;
use folkmoot_proto::client::{
    Comparison, Guard, NodeKind, Operation, Put, Query, Step, Test, TreeOperation, Txn, WatchScope,
};
use folkmoot_proto::partition::{Layout, MapConfig, MapOperation, PartitionId, PolicyConfig};
use folkmoot_proto::reply::{Outcome, Refusal, Reply};

use self::stores::Store;
pub use self::stores::has_followers;
use super::Client;
use super::session::{AskedRead, Purpose, Session};
use super::watcher::Watcher;
use super::worker::{GROUP, OTHER, PARTITIONS, fence};
use crate::ctx::Ctx;
use crate::dice::Dice;
use crate::invariants::plugins::payload;
use crate::policies::{Detector, Planner};
use crate::runtime::{Known, installation};
use crate::seen::Event;
use crate::wires::ClientId;

/// The number of registers that clients read and write.
pub(crate) const REGISTERS: usize = 6;
/// The number of names for which clients ask each recipe that grants something.
const NAMES: u64 = 2;
/// The maximum number of unanswered requests of a session.
const OPEN_MAX: usize = 6;

#[derive(Debug)]
pub(super) struct Workload {
    dice: Dice,
    id: ClientId,
    /// The setup steps that this client has completed. Only the first client runs them.
    step: usize,
    step_open: bool,
    values: u64,
    /// Guards of ended sessions. Writes with them must fail.
    stale: Vec<Guard>,
    /// The tokens of queue items that any session of this client got, as arguments of `ack`. Many
    /// of them are not current any more.
    deliveries: Vec<String>,
    /// Partition tokens of ended sessions, likewise.
    stale_owners: Vec<(PartitionId, Zxid)>,
    /// The configuration of this world's partition map.
    map: MapConfig,
    layout: Layout,
    /// Whether operators and policies keep splitting and merging its ranges.
    pub(super) reshapes: bool,
    store: Option<Store>,
}

impl Workload {
    pub(super) fn new(id: ClientId, dice: Dice, seed: u64) -> Self {
        Self {
            dice,
            id,
            step: 0,
            step_open: false,
            values: 0,
            stale: Vec::new(),
            deliveries: Vec::new(),
            stale_owners: Vec::new(),
            map: maps::map_config(seed),
            layout: maps::layout(seed),
            reshapes: ranges::reshapes(seed),
            store: Store::new(seed, id),
        }
    }

    /// Keeps the tokens of an ended session, because its client may still act on them.
    pub(super) fn remember_stale(&mut self, session: &Session) {
        let held = session.holds.iter().map(|hold| hold.guard.clone());
        self.stale.extend(held);
        self.stale_owners.extend(Client::stale_tokens(session));
        self.step_open = false;
    }

    /// Handles the reply to a setup step. A step that waits is complete when its wait ends.
    pub(super) fn set_up(&mut self, reply: &Reply) {
        match reply {
            Ok(Outcome::Waiting(_)) => return,
            Ok(_) | Err(Refusal::NodeExists { .. } | Refusal::ComponentRefused { .. }) => {
                self.step += 1
            }
            Err(Refusal::UnknownComponent { .. }) => self.step = self.step.saturating_sub(2),
            Err(_) => {}
        }
        self.step_open = false;
    }

    /// Repeats all setup steps. Those whose results still exist change nothing.
    pub(super) fn set_up_again(&mut self) {
        self.step = 0;
    }

    /// Keeps the tokens of delivered items.
    pub(super) fn delivered(&mut self, ctx: &mut Ctx, reply: &[u8]) {
        let reply: serde_json::Value = serde_json::from_slice(reply).unwrap_or_default();
        for delivery in reply["deliveries"].as_array().into_iter().flatten() {
            ctx.seen.count(match delivery["attempt"] == 1 {
                true => Event::ItemDelivered,
                false => Event::ItemRedelivered,
            });
            let (token, guard) = (&delivery["token"], &delivery["guard"]);
            let receipt = format!("{{\"token\":{token},\"guard\":{guard}}}");
            self.deliveries.push(receipt);
        }
    }

    fn value(&mut self) -> u64 {
        self.values += 1;
        (self.id.0 as u64 + 1) << 32 | self.values
    }
}

/// Returns the operations that the first client runs before the others can work.
fn setup(
    Workload {
        map,
        layout,
        reshapes,
        ..
    }: &Workload,
) -> Vec<Operation> {
    let create = |path: String, data: &[u8]| -> Operation {
        TreeOperation::create(path, data, NodeKind::PERSISTENT).into()
    };
    let mut steps: Vec<_> = ["/reg", "/tree", "/eph", "/seq", "/guarded", "/owned"]
        .into_iter()
        .map(|path| create(path.to_owned(), &[]))
        .collect();
    let zero = 0_u64.to_le_bytes();
    steps.extend((0..REGISTERS).map(|register| create(registers::path(register), &zero)));
    steps.extend((0..NAMES).map(|name| create(format!("/guarded/{name}"), &[])));
    steps.extend((0..PARTITIONS).map(|partition| create(format!("/owned/{partition}"), &[])));
    for known in Known::ALL {
        steps.extend(installation(known.bytes(), &format!("{known:?}")));
        steps.push(Operation::Mount {
            path: known.mount().to_owned(),
            digest: known.digest(),
            config: known.configuration().to_vec(),
        });
    }
    let reshaping = Planner::RESHAPING.into_iter().filter(|_| *reshapes);
    for planner in Planner::MOVING.into_iter().chain(reshaping) {
        steps.extend(installation(planner.bytes(), &format!("{planner:?}")));
    }
    for detector in Detector::ALL {
        steps.extend(installation(detector.bytes(), &format!("{detector:?}")));
    }
    // True in most worlds.
    if map.min_residence_ms == 0 {
        steps.push(Operation::SetDetector {
            group: String::new(),
            choice: Some(PolicyConfig {
                digest: Detector::Foolish.digest(),
                configuration: String::new(),
            }),
        });
    }
    steps.push(Operation::Map {
        group: GROUP.to_owned(),
        operation: MapOperation::Create {
            config: map.clone(),
            layout: layout.clone(),
        },
    });
    steps.push(Operation::Map {
        group: OTHER.to_owned(),
        operation: MapOperation::Create {
            config: MapConfig::default(),
            layout: Layout::Ranges(2),
        },
    });
    steps
}

impl Client {
    /// Starts new work now and then.
    pub(super) fn work(&mut self, ctx: &mut Ctx) {
        if self.id == ClientId(0) {
            self.set_up_next();
        }
        for place in 0..self.sessions.len() {
            let session = &self.sessions[place];
            if !session.is_open() || session.in_flight() >= OPEN_MAX {
                continue;
            }
            self.end_waits_for_data(ctx, place);
            self.ask_store(ctx, place);
            for _ in 0..self.workload.dice.between(0, 2) {
                match self.workload.dice.below(100) {
                    0..30 => self.ask_read(ctx, place),
                    30..33 => self.ask_watch(place),
                    33..46 => self.ask_grant(ctx, place),
                    46..50 => self.ask_queue(place),
                    50..54 => self.ask_map(ctx, place),
                    54..57 => self.ask_latch(place),
                    57..59 => self.ask_permits(place),
                    59 => self.ask_trial(place),
                    61..64 => self.ask_change(ctx, place),
                    64..66 => self.ask_loss(ctx, place),
                    60 if self.dice.chance(150) => self.ask_revocation(ctx, place),
                    _ => self.ask_write(ctx, place),
                }
            }
        }
    }

    fn set_up_next(&mut self) {
        if self.workload.step_open || !self.sessions[0].is_open() {
            return;
        }
        if let Some(operation) = setup(&self.workload).into_iter().nth(self.workload.step) {
            self.workload.step_open = true;
            self.sessions[0].ask(operation, Vec::new(), Purpose::Setup);
        }
    }

    fn ask_write(&mut self, ctx: &mut Ctx, place: usize) {
        let mut guards = Vec::new();
        let value = self.workload.value();
        let data = value.to_le_bytes().to_vec();
        let dice = &mut self.workload.dice;
        let operation = match dice.below(100) {
            0..35 => {
                let (operation, purpose) = registers::write(ctx, dice, value);
                return self.sessions[place].ask(operation, guards, purpose);
            }
            35..53 => self.tree_operation().into(),
            53..57 => self.put().into(),
            57..60 => self.txn().into(),
            60..68 => {
                let kind = match dice.chance(700) {
                    true => NodeKind::EPHEMERAL_SEQUENTIAL,
                    false => NodeKind::PERSISTENT_SEQUENTIAL,
                };
                TreeOperation::create("/seq/n-", data, kind).into()
            }
            68..84 => {
                let known = match dice.chance(400) {
                    true => Known::Counter,
                    false => Known::Ledger,
                };
                let operation = match known == Known::Ledger && dice.chance(300) {
                    true => "change-mind",
                    false => "add",
                };
                Operation::Invoke {
                    mount: known.mount().to_owned(),
                    operation: operation.to_owned(),
                    payload: payload(dice.between(1, 9) as i64),
                }
            }
            84..89 => {
                let Some(owner) = self.random_partition_token(place) else {
                    return;
                };
                guards.push(fence(owner));
                let path = format!("/owned/{}", owner.0.0 % PARTITIONS);
                TreeOperation::set(path, data, None).into()
            }
            89..94 => {
                let path = format!("/guarded/{}", dice.below(NAMES));
                let Some(guard) = self.random_guard(place) else {
                    return;
                };
                guards.push(guard);
                TreeOperation::set(path, data, None).into()
            }
            94..97 => Operation::Sync,
            97..99 => self.multi(),
            _ if dice.chance(150) => Operation::CloseSession,
            _ => Operation::Sync,
        };
        self.sessions[place].ask(operation, guards, Purpose::Plain);
    }

    fn tree_operation(&mut self) -> TreeOperation {
        let value = self.workload.value().to_le_bytes().to_vec();
        let dice = &mut self.workload.dice;
        let ephemeral = dice.chance(400);
        let path = match ephemeral {
            true => format!("/eph/{}", dice.below(8)),
            false => format!("/tree/{}", dice.below(6)),
        };
        let path = match !ephemeral && dice.chance(300) {
            true => format!("{path}/{}", dice.below(3)),
            false => path,
        };
        let expected = dice.chance(300).then(|| dice.below(4));
        match dice.below(10) {
            0..5 if ephemeral => TreeOperation::create(path, value, NodeKind::EPHEMERAL),
            0..5 => TreeOperation::create(path, value, NodeKind::PERSISTENT),
            5..8 => TreeOperation::set(path, value, expected),
            _ => TreeOperation::delete(path, expected),
        }
    }

    fn put(&mut self) -> Put {
        let value = self.workload.value().to_le_bytes();
        let dice = &mut self.workload.dice;
        let path = match dice.below(3) {
            0 => format!("/tree/{}", dice.below(6)),
            1 => format!("/tree/{}/{}", dice.below(6), dice.below(3)),
            // An identity can have the right to this node, and none to its parent.
            _ => "/tree/2/0".to_owned(),
        };
        Put {
            parents: dice.chance(700),
            ..Put::new(path, value)
        }
    }

    /// Returns a transaction whose parts need different rights.
    fn txn(&mut self) -> Txn {
        let dice = &mut self.workload.dice;
        let comparison = Comparison {
            path: format!("/eph/{}", dice.below(8)),
            test: Test::Exists(dice.chance(500)),
        };
        let path = registers::path(dice.below(2) as usize);
        Txn {
            comparisons: vec![comparison],
            then: vec![Step::Put(self.put())],
            otherwise: vec![Step::Get { path }, Step::Tree(self.tree_operation())],
        }
    }

    fn multi(&mut self) -> Operation {
        let value = self.workload.value().to_le_bytes().to_vec();
        let dice = &mut self.workload.dice;
        let path = &format!("/tree/{}", dice.below(6));
        Operation::Multi(vec![
            TreeOperation::check("/tree", None),
            TreeOperation::create(path, value.clone(), NodeKind::PERSISTENT),
            TreeOperation::set(path, value, Some(0)),
            TreeOperation::delete(path, Some(1)),
        ])
    }

    fn ask_read(&mut self, ctx: &mut Ctx, place: usize) {
        let dice = &mut self.workload.dice;
        let session = &mut self.sessions[place];
        let linearizable = dice.chance(600);
        let mut registers = Vec::new();
        let query = match dice.below(10) {
            0..6 => {
                let (query, numbers) = registers::query(dice);
                if linearizable {
                    registers = registers::begin_reads(ctx, numbers);
                }
                query
            }
            6 => Query::Exists {
                path: format!("/eph/{}", dice.below(8)),
            },
            7 => Query::Get {
                path: format!("/tree/{}", dice.below(6)),
            },
            _ => Query::Children {
                path: ["/tree", "/eph", "/seq"][dice.below(3) as usize].to_owned(),
                after: None,
                limit: 0,
            },
        };
        let floor = match linearizable {
            true => ctx.checks.real_time.floor().max(session.last_seen),
            false => session.last_seen,
        };
        session.read(AskedRead {
            query,
            linearizable,
            floor,
            registers,
        });
    }

    fn ask_watch(&mut self, place: usize) {
        let dice = &mut self.workload.dice;
        let session = &mut self.sessions[place];
        if session.watches.len() >= 3 {
            return;
        }
        let (path, scope) = match dice.below(4) {
            0 => ("/tree", WatchScope::Recursive),
            1 => ("/eph", WatchScope::Children),
            2 => ("/seq", WatchScope::Recursive),
            _ => ("/reg/0", WatchScope::Node),
        };
        let position = dice.chance(400).then_some(session.last_seen);
        let wants_snapshot = dice.chance(700);
        let what = (path.to_owned(), scope);
        session.watch(Watcher::new(what, position, wants_snapshot));
    }
}
