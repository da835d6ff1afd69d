//! Two clusters that differ only where an identity has no right must send it the same frames.
//!
//! A *case* is one request of that identity. Between its requests, `root` makes the same changes in
//! both clusters where the identity can notice them, and different ones elsewhere. Filler
//! transactions keep the zxids equal, so the test compares the frames unchanged.
//!
//! `FOLKMOOT_ACCESS_CASES` sets the number of cases, and `FOLKMOOT_RANDOM_FIRST` the first seed.

use std::mem::discriminant;

use fastrand::Rng;
use folkmoot_proto::access::{AccessQuery, Credential, Decision, ROOT, Right};
use folkmoot_proto::batch::Batch;
use folkmoot_proto::client::{
    ClientFrame, Guard, NodeKind, Operation, Query, ReadOutcome, Request, ServerFrame,
    TreeOperation, WatchEnd,
};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::entry::EntryKind;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{Digest, Zxid};

use super::super::clients::{Client, create, invoke, mount};
use super::super::cluster::{Cluster, server};
use super::super::policies::policy_config;
use super::naive::{Naive, random_document};
use super::requests::{DETECTOR, GROUPS, Names, Needed, PATHS, pick};
use crate::state::{View, is_within};

const CASES: u64 = 8000;
const CASES_OF_A_SEED: u64 = 200;

#[test]
fn r54_an_identity_notices_nothing_where_it_has_no_right() {
    let setting = |name| {
        std::env::var(name)
            .ok()
            .map(|text| text.parse::<u64>().expect(name))
    };
    let cases = setting("FOLKMOOT_ACCESS_CASES").unwrap_or(CASES);
    let first = setting("FOLKMOOT_RANDOM_FIRST").unwrap_or(0);
    let (mut kinds, mut hidden, mut denied) = (Vec::new(), 0, 0);
    for (done, seed) in (1..).zip(first..first + cases.div_ceil(CASES_OF_A_SEED)) {
        let mut pair = Pair::new(seed);
        for _ in 0..CASES_OF_A_SEED - 1 {
            hidden += u64::from(pair.change_unseen());
            pair.change_both();
            let (frame, needed) = pair.random_frame();
            let kind = match &frame {
                ClientFrame::Request(request) => Some(discriminant(&request.operation)),
                _ => None,
            };
            let is_denied = pair.case(frame, needed);
            denied += u64::from(is_denied);
            let new = kind.map(|kind| (kind, is_denied));
            kinds.extend(new.filter(|new| !kinds.contains(new)));
        }
        let close = pair.request(Vec::new(), Operation::CloseSession);
        assert!(!pair.case(close, None));
        if done % 500 == 0 {
            eprintln!(
                "{} cases, {denied} denied, after {hidden} hidden changes",
                done * CASES_OF_A_SEED
            );
        }
    }
    assert!(
        kinds.len() >= 2 * 18,
        "each kind must be permitted and denied: {}",
        kinds.len()
    );
    assert!(
        hidden > cases / 4 && (cases / 5..cases * 4 / 5).contains(&denied),
        "{hidden}, {denied}"
    );
}

struct World {
    cluster: Cluster,
    root: Client,
    observer: Client,
    /// What `root` has done since the last case, for the message of a failure.
    changes: Vec<(Operation, Vec<ServerFrame>)>,
}

impl World {
    /// Whether the operation succeeds does not matter.
    fn as_root(&mut self, operation: Operation) {
        self.root.acked = self.cluster.submit(&mut self.root, operation.clone());
        self.changes
            .push((operation, self.cluster.frames(&self.root)));
    }
}

struct Pair {
    seed: u64,
    dice: Rng,
    rights: Naive,
    worlds: [World; 2],
    ids: Vec<u64>,
}

impl Pair {
    fn new(seed: u64) -> Self {
        let mut dice = Rng::with_seed(seed);
        let identity = pick(&mut dice, &["pay/api", "pay/api", "zookeeper"]);
        let document = random_document(&mut dice, identity);
        let rights = Naive::new(&document, identity);
        let worlds = ["/one", "/two"].map(|path| {
            let (mut cluster, mut root) = Cluster::with_root(1);
            // Everybody knows the components, and learns whether one is in use, but not where.
            let is_seen = rights.has(Right::Read, "/");
            cluster.install_and_mount(&mut root, "lock", if is_seen { "/both" } else { path });
            let choice = Some(policy_config(cluster.install(&mut root, DETECTOR), ""));
            cluster.call_ok(
                &mut root,
                Operation::SetDetector {
                    group: String::new(),
                    choice,
                },
            );
            cluster.call_ok(&mut root, cluster.replacing(document.clone()));
            let observer = cluster.open_with(server(1), Credential::named(identity));
            cluster.open_with(server(1), Credential::named(ROOT));
            World {
                cluster,
                root,
                observer,
                changes: Vec::new(),
            }
        });
        let [
            World {
                root,
                observer,
                cluster,
                ..
            },
            _,
        ] = &worlds;
        let ids = vec![root.session.0, observer.session.0, cluster.last_zxid().0];
        let mut pair = Self {
            seed,
            dice,
            rights,
            worlds,
            ids,
        };
        for path in PATHS {
            if pair.dice.u8(..8) > 0 {
                pair.in_both(create(path));
            }
        }
        pair
    }

    fn in_both(&mut self, operation: Operation) {
        self.worlds
            .iter_mut()
            .for_each(|world| world.as_root(operation.clone()));
        self.level();
    }

    /// Makes the zxids equal.
    fn level(&mut self) {
        let zxid = |world: &World| world.cluster.last_zxid();
        while zxid(&self.worlds[0]) != zxid(&self.worlds[1]) {
            self.worlds
                .iter_mut()
                .min_by_key(|world| zxid(world))
                .unwrap()
                .as_root(Operation::Sync);
        }
    }

    fn names(&mut self) -> Names<'_> {
        Names {
            dice: &mut self.dice,
            zxid: self.worlds[0].cluster.last_zxid(),
            ids: &self.ids,
        }
    }

    /// Returns an operation of `root`, and whether the identity must not notice it.
    fn change(&mut self) -> (Operation, bool) {
        let (path, group) = (pick(&mut self.dice, &PATHS), pick(&mut self.dice, &GROUPS));
        let has = |right, target: &str| self.rights.has(right, target);
        let (reads, calls) = (has(Right::Read, path), has(Right::Call, path));
        // No recipe of these tests looks at a node with the name `x`.
        let is_apart = !reads && !calls && !self.rights.is_on_way(path);
        let is_unseen = is_apart || (!reads && path.ends_with("/x"));
        let is_group_unseen =
            !has(Right::Read, &format!("group:{group}")) && !has(Right::Read, "/");
        let is_join_secret_unseen =
            !has(Right::Manage, "cluster:servers") && !has(Right::Read, "/");
        let value = vec![self.dice.u8(..); self.dice.usize(..4)];
        match self.dice.u8(..12) {
            0..=2 => {
                let kind = NodeKind {
                    ephemeral: path.ends_with("/x"),
                    sequential: false,
                };
                (TreeOperation::create(path, value, kind).into(), is_unseen)
            }
            3 if reads || is_unseen => (TreeOperation::delete(path, None).into(), is_unseen),
            // A mount at an ancestor would depend on the unseen mounts below it.
            5 if is_apart || reads || (calls && !is_unseen) => {
                self.ids.push(self.worlds[0].cluster.last_zxid().0 + 1);
                (mount(path, Digest::sha256(b"lock"), &value), is_apart)
            }
            6 | 7 => (
                invoke(path, pick(&mut self.dice, &["try", "release"])),
                is_apart,
            ),
            8..=10 => (self.names().group_write(group).0, is_group_unseen),
            11 => (
                TreeOperation::create("/folkmoot-join-4", value, NodeKind::PERSISTENT).into(),
                is_join_secret_unseen,
            ),
            _ => (
                TreeOperation::set(path, value, None).into(),
                is_unseen || (!reads && !calls),
            ),
        }
    }

    fn change_both(&mut self) {
        if let (operation, false) = self.change() {
            self.in_both(operation);
        }
    }

    /// Returns whether it has found something to change.
    fn change_unseen(&mut self) -> bool {
        let (operation, is_unseen) = self.change();
        if is_unseen {
            self.worlds[self.dice.usize(..2)].as_root(operation);
            self.level();
        }
        is_unseen
    }

    fn request(&mut self, guards: Vec<Guard>, operation: Operation) -> ClientFrame {
        let observer = &mut self.worlds[0].observer;
        let (id, acked_up_to) = (observer.next, observer.acked);
        (observer.next, observer.acked) = (id.next(), id);
        ClientFrame::Request(Request {
            id,
            acked_up_to,
            guards,
            operation,
        })
    }

    fn random_frame(&mut self) -> (ClientFrame, Needed) {
        if self.dice.u8(..5) < 2 {
            let lists_sessions = !self.rights.has(Right::Read, "cluster:access");
            return self.names().frame(lists_sessions);
        }
        let (operation, needed) = self.names().operation();
        if self.dice.u8(..8) > 0 {
            return (self.request(Vec::new(), operation), needed);
        }
        // With `call`, a guard tells whether a token is the present one, and no more.
        let path = pick(&mut self.dice, &PATHS).to_owned();
        let is_secret = self.rights.has(Right::Call, &path) && !self.rights.has(Right::Read, &path);
        let token = self.worlds[0]
            .cluster
            .state(server(1))
            .grant(&path)
            .filter(|_| !is_secret);
        let token = token.unwrap_or(Zxid(u64::MAX));
        (self.request(vec![Guard { path, token }], operation), None)
    }

    /// Sends a frame to both clusters, and returns whether it is denied.
    fn case(&mut self, frame: ClientFrame, needed: Needed) -> bool {
        let logged = self.worlds[0].cluster.log.len();
        let [one, two] = self.worlds.each_mut().map(|world| {
            let earlier = world.cluster.frames(&world.observer);
            (
                earlier,
                world.cluster.exchange(&world.observer, frame.clone()),
            )
        });
        let changes = self
            .worlds
            .each_mut()
            .map(|world| std::mem::take(&mut world.changes));
        let context = || format!("seed {}: {frame:?} with {:?}", self.seed, self.rights);
        assert_eq!(one, two, "{} after {changes:?}", context());
        let is_denied = one.1.iter().any(is_denial);
        if let Some(path) = self.stray_effect(logged, &frame) {
            panic!("{path} has changed: {}", context());
        }
        if let Some((right, target)) = needed {
            let has = self.rights.has(right, &target);
            // The creation of an ancestor is refused because the node exists.
            let is_excused = !has
                && self.rights.is_on_way(&target)
                && one.1.iter().any(|frame| code(frame) == Some("node-exists"));
            assert!(is_denied != has || is_excused, "{:?}: {}", one.1, context());
            let explain = AccessQuery::Explain {
                identity: None,
                right,
                target,
            };
            let World {
                cluster, observer, ..
            } = &mut self.worlds[0];
            let Ok(ReadOutcome::Access(json)) =
                cluster.query(observer, Query::Access(Box::new(explain)))
            else {
                panic!("everybody can ask about its own rights");
            };
            let decision: Decision = serde_json::from_slice(&json).unwrap();
            assert_eq!(decision.permitted, has, "seed {}: {decision:?}", self.seed);
        }
        self.level();
        is_denied
    }

    /// Returns a node that the frame has changed, although the identity neither writes nor has
    /// called it.
    fn stray_effect(&self, logged: usize, frame: &ClientFrame) -> Option<String> {
        let called = match frame {
            ClientFrame::Request(request) => match &request.operation {
                Operation::Invoke { mount, .. } => Some(mount),
                Operation::ZooKeeperCall(call) => Some(&call.mount),
                Operation::CloseSession => return None,
                _ => None,
            },
            _ => None,
        };
        let called = called.filter(|mount| self.rights.has(Right::Call, mount));
        let entries = self.worlds[0].cluster.log[logged..].iter();
        let batches = entries.filter(|entry| entry.kind == EntryKind::Batch);
        let txns = batches.flat_map(|entry| Batch::decode(&entry.payload).unwrap().txns);
        let effects = txns
            .filter(|txn| txn.origin.is_some())
            .flat_map(|txn| txn.effects);
        let mut paths = effects.filter_map(|effect| match effect {
            Effect::CreateNode { path, .. }
            | Effect::SetNode { path, .. }
            | Effect::DeleteNode { path, .. }
            | Effect::SetAttributes { path, .. }
            | Effect::SetHistory { path, .. }
            | Effect::PutMount { path, .. } => Some(path),
            _ => None,
        });
        let (managed, is_about_names) = match frame {
            ClientFrame::Request(request) => match &request.operation {
                Operation::Mount { path, .. } | Operation::Unmount { path } => {
                    (Some(path.clone()), false)
                }
                Operation::Install { .. } | Operation::RemoveComponent { .. } => (None, true),
                Operation::Kernel(call) => (
                    None,
                    matches!(
                        **call,
                        folkmoot_proto::client::KernelOperation::RemoveName(_)
                    ),
                ),
                _ => (None, false),
            },
            _ => (None, false),
        };
        let manages_servers = self.rights.has(Right::Manage, "cluster:servers");
        paths.find(|path| match path.split('/').collect::<Vec<_>>()[1..] {
            ["folkmoot", "groups" | "detectors", group, ..] => {
                !self.rights.has(Right::Write, &format!("group:{group}"))
            }
            ["folkmoot", "previous", name] => {
                let target = match name.split_once('-').unwrap() {
                    ("detector", "@default") => Some("cluster:detector".to_owned()),
                    ("mount", _) => managed.clone(),
                    (_, group) => Some(format!("group:{group}")),
                };
                !target.is_some_and(|target| self.rights.has(Right::Manage, &target))
            }
            ["folkmoot", "unmounted", ref record @ ..] => !managed.as_ref().is_some_and(|mount| {
                let own = folkmoot_proto::Digest::sha256(mount.as_bytes()).to_string();
                self.rights.has(Right::Manage, mount) && record.iter().all(|name| *name == own)
            }),
            ["folkmoot", "plugins", _, "installations"] => !is_about_names,
            ["folkmoot", "revocations", ..] | ["zk"] => false,
            [name] if name.starts_with("folkmoot-join-") && manages_servers => false,
            _ => {
                !self.rights.has(Right::Write, path)
                    && !called.is_some_and(|mount| is_within(path, mount))
            }
        })
    }
}

fn code(frame: &ServerFrame) -> Option<&str> {
    match frame {
        ServerFrame::Reply {
            reply: Err(Refusal::MultiRefused { code, .. }),
            ..
        } => Some(code),
        ServerFrame::Reply {
            reply: Err(refusal),
            ..
        } => Some(refusal.code()),
        _ => None,
    }
}

fn is_denial(frame: &ServerFrame) -> bool {
    match frame {
        ServerFrame::ReadReply {
            result: Err(refusal),
            ..
        } => refusal.is_access_denied(),
        ServerFrame::WatchEnded { reason, .. } => *reason == WatchEnd::AccessDenied,
        ServerFrame::MapRefused { reason, .. } => {
            matches!(reason, folkmoot_proto::client::MapRefusal::AccessDenied(_))
        }
        _ => code(frame) == Some("access-denied"),
    }
}
