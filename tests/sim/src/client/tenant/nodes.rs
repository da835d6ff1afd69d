//! A tenant's writes to nodes: native ones, those of ZooKeeper's clients, and imports. All of them
//! use the same few paths.

use folkmoot_proto::client::{NodeKind, Operation, TreeOperation, WriteMode};
use folkmoot_proto::import::{Apply, CopiedNode, History, Record, Seen, Step};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::zookeeper::{
    AclEntry, Identities, Identity, Life, NewNode, Write, WriteOperation, permission,
};
use folkmoot_proto::{WallTime, Zxid};

use crate::dice::Dice;
use crate::oracle::Oracle;
use crate::reach::Kind;
use crate::reach::operations::{LifeKind, ModeKind, TreeKind, ZooKeeperWriteKind};
use crate::yard::{LONG, YARD};

/// Returns the path of a node, which may not exist.
pub(super) fn node(dice: &mut Dice) -> String {
    let top = format!("{YARD}/{}", dice.below(4));
    match dice.chance(350) {
        true => format!("{top}/{}", dice.below(2)),
        false => top,
    }
}

/// The same, or now and then an invalid path.
pub(super) fn path(dice: &mut Dice) -> String {
    match dice.chance(30) {
        true => format!("{YARD}/.."),
        false => node(dice),
    }
}

pub(super) fn value(dice: &mut Dice) -> Vec<u8> {
    let bytes = dice.one_of(&[0, 1, 8, 200]);
    vec![dice.bits() as u8; bytes]
}

fn version(dice: &mut Dice) -> Option<u32> {
    dice.chance(200).then(|| dice.below(3) as u32)
}

fn node_kind(dice: &mut Dice) -> NodeKind {
    let ephemeral = dice.chance(250);
    // Nobody deletes a sequential node, so most of them go with their session.
    let sequential = dice.chance(if ephemeral { 300 } else { 30 });
    NodeKind {
        ephemeral,
        sequential,
    }
}

pub(super) fn ttl_ms(dice: &mut Dice) -> u64 {
    dice.one_of(&[1, 300, 2_000, 8_000])
}

pub(super) fn tree(dice: &mut Dice) -> TreeOperation {
    let (path, expected) = (path(dice), version(dice).map(u64::from));
    match TreeKind::draw_by(dice, |kind| if kind == TreeKind::Write { 3 } else { 1 }) {
        TreeKind::Check => TreeOperation::check(path, expected),
        TreeKind::Create => TreeOperation::create(path, value(dice), node_kind(dice)),
        TreeKind::Set => TreeOperation::set(path, value(dice), expected),
        TreeKind::Delete if dice.chance(80) => TreeOperation::delete("/folkmoot/limits", None),
        TreeKind::Delete => TreeOperation::delete(path, expected),
        TreeKind::Write => {
            let (path, mode) = match ModeKind::draw(dice) {
                ModeKind::Create => (path, WriteMode::Create(node_kind(dice))),
                ModeKind::Restore if dice.chance(300) => {
                    (format!("{path}{:020}", dice.below(40)), WriteMode::Restore)
                }
                ModeKind::Restore => (path, WriteMode::Restore),
                ModeKind::Set => (path, WriteMode::Set { expected }),
            };
            let ttl_ms = dice.chance(800).then(|| ttl_ms(dice));
            TreeOperation::write(path, value(dice), mode, ttl_ms)
        }
    }
}

fn user(dice: &mut Dice) -> Identity {
    Identity::new("digest", dice.one_of(&["ann:x", "bob:y"]))
}

pub(super) fn identities(dice: &mut Dice) -> Identities {
    vec![user(dice)].into()
}

fn acl(dice: &mut Dice) -> Vec<AclEntry> {
    Vec::from_iter(dice.chance(400).then(|| AclEntry {
        permissions: dice.one_of(&[permission::ALL, permission::ADMIN]),
        identity: user(dice),
    }))
}

fn life(dice: &mut Dice) -> Life {
    match LifeKind::draw(dice) {
        LifeKind::Unlimited => Life::Unlimited,
        LifeKind::Container => Life::Container,
        LifeKind::TimeToLive => Life::TimeToLive {
            millis: ttl_ms(dice),
        },
    }
}

fn nullable(dice: &mut Dice) -> Option<Vec<u8>> {
    dice.chance(800).then(|| value(dice))
}

fn new_node(dice: &mut Dice, path: String, kind: NodeKind) -> NewNode {
    NewNode {
        path,
        data: nullable(dice),
        acl: acl(dice),
        ephemeral: kind.ephemeral,
        sequential: kind.sequential,
        life: match kind.ephemeral {
            true => Life::Unlimited,
            false => life(dice),
        },
    }
}

/// Returns a number that is usually small, and otherwise about to wrap around.
fn counter(dice: &mut Dice) -> u32 {
    dice.one_of(&[0, 1, 2, i32::MAX.cast_unsigned(), u32::MAX])
}

fn zookeeper_operation(dice: &mut Dice) -> WriteOperation {
    let (path, version) = (path(dice), version(dice));
    match ZooKeeperWriteKind::draw_by(dice, |kind| match kind {
        ZooKeeperWriteKind::Refused => 1,
        ZooKeeperWriteKind::Create | ZooKeeperWriteKind::Delete => 6,
        _ => 3,
    }) {
        ZooKeeperWriteKind::Create => {
            let kind = node_kind(dice);
            WriteOperation::Create(new_node(dice, path, kind))
        }
        ZooKeeperWriteKind::Delete => WriteOperation::Delete { path, version },
        ZooKeeperWriteKind::Set => WriteOperation::Set {
            path,
            data: nullable(dice),
            version,
        },
        ZooKeeperWriteKind::SetAcl => WriteOperation::SetAcl {
            path,
            acl: acl(dice),
            version,
        },
        ZooKeeperWriteKind::Check => WriteOperation::Check { path, version },
        ZooKeeperWriteKind::Refused => WriteOperation::Refused(Refusal::BadAcl.into()),
        ZooKeeperWriteKind::Copy => {
            WriteOperation::Copy(new_node(dice, path, NodeKind::PERSISTENT))
        }
        ZooKeeperWriteKind::CountChildren => WriteOperation::CountChildren {
            path,
            children: counter(dice),
        },
    }
}

/// Returns a write as the gateway sends it.
pub(super) fn zookeeper(dice: &mut Dice) -> Operation {
    let count = dice.one_of(&[1, 1, 1, 2, 3]);
    Operation::ZooKeeper(Box::new(Write {
        identities: identities(dice),
        operations: (0..count).map(|_| zookeeper_operation(dice)).collect(),
    }))
}

/// Returns writes of ephemeral nodes that one transaction cannot delete. Only ZooKeeper's clients
/// may have that many.
pub(super) fn long_names(dice: &mut Dice) -> Vec<Operation> {
    let create = |_| {
        let create = WriteOperation::Create(NewNode {
            path: format!("{LONG}/{:x}{}", dice.bits(), "n".repeat(30_000)),
            data: None,
            acl: Vec::new(),
            ephemeral: true,
            sequential: false,
            life: Life::Unlimited,
        });
        Operation::ZooKeeper(Box::new(Write {
            identities: Identities::default(),
            operations: vec![create],
        }))
    };
    (0..14).map(create).collect()
}

/// Returns a node of another cluster. Its zxids can be ahead of this one.
pub(super) fn copied(dice: &mut Dice, oracle: &Oracle) -> CopiedNode {
    let mut zxids = [(); 3].map(|()| Zxid(dice.below(oracle.zxid.0 + oracle.zxid.0 / 16)));
    zxids.sort();
    let mtime = WallTime(oracle.wall_time.0.saturating_sub(dice.below(3_000)));
    CopiedNode {
        path: path(dice),
        data: nullable(dice),
        acl: acl(dice),
        acl_version: counter(dice),
        history: History {
            czxid: zxids[0],
            mzxid: zxids[1],
            pzxid: zxids[2],
            ctime: mtime,
            mtime,
            version: counter(dice),
            cversion: counter(dice),
        },
        life: dice.chance(700).then(|| life(dice)),
        next_child: dice.chance(500).then(|| counter(dice)),
    }
}

/// Returns a call of an import. Its record covers no node, so that `import-copy` stays possible.
pub(super) fn import_step(dice: &mut Dice, oracle: &Oracle) -> Apply {
    let node = copied(dice, oracle);
    let seen = oracle.tree.now(&node.path).map(|here| Seen {
        czxid: here.czxid,
        mzxid: here.mzxid,
        version: here.version as u32,
        acl_version: 0,
    });
    let step = match seen {
        None => Step::Create {
            node,
            is_revived: dice.chance(300),
        },
        Some(seen) if dice.chance(300) => Step::Delete {
            path: node.path,
            seen,
        },
        Some(seen) => Step::Change {
            node,
            seen,
            is_successor: dice.chance(300),
        },
    };
    let record = Record {
        root: format!("{YARD}/imported"),
        ..Record::default()
    };
    Apply {
        record: Some(record),
        marks: dice.chance(500).then(|| vec![dice.below(9)]),
        steps: vec![step],
    }
}
