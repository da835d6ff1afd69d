//! Random documents, and an evaluator that shares no code with the real one.

use fastrand::Rng;
use folkmoot_proto::access::{Document, Right, Role};

use super::requests::pick;

const TARGETS: [&str; 22] = [
    "/pay",
    "/pay",
    "/pay/a",
    "/pay/a/b",
    "/payroll",
    "/t/pay",
    "/t/pay/a",
    "/t",
    "/zk/pay",
    "/zk/pay/a",
    "/zk",
    "group:pay",
    "group:pay*",
    "group:pay.*",
    "group:shop",
    "plugin:pay.*",
    "plugin:lock",
    "cluster:detector",
    "cluster:servers",
    "cluster:access",
    "/",
    "*",
];

pub(super) fn random_document(dice: &mut Rng, identity: &str) -> Document {
    let mut document = Document::default();
    for name in ["a", "b", "c"] {
        let member = match name {
            "a" => identity,
            _ => pick(
                dice,
                &["pay/*", "pay", "shop/*", "zookeeper*", "zookeeper:*", "*"],
            ),
        };
        let mut role = Role {
            members: vec![member.to_owned()],
            ..Role::default()
        };
        for _ in 0..dice.usize(1..5) {
            let list = [
                &mut role.read,
                &mut role.call,
                &mut role.write,
                &mut role.manage,
            ];
            // With a right on everything, nothing is left to hide.
            let targets = &TARGETS[..TARGETS.len() - if dice.u8(..4) == 0 { 0 } else { 2 }];
            list.into_iter()
                .nth(dice.usize(..4))
                .unwrap()
                .push(pick(dice, targets).to_owned());
        }
        document.role.insert(name.to_owned(), role);
    }
    document
}

/// The grants of one identity.
#[derive(Debug)]
pub(super) struct Naive(Vec<(Right, String)>);

fn covers(pattern: &str, target: &str) -> bool {
    let names = |path: &str| {
        path.split('/')
            .filter(|name| !name.is_empty())
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    match pattern.strip_suffix('*') {
        Some(stem) => target.starts_with(stem),
        None if pattern.starts_with('/') => {
            target.starts_with('/') && names(target).starts_with(&names(pattern))
        }
        None => pattern == target,
    }
}

impl Naive {
    pub(super) fn new(document: &Document, identity: &str) -> Self {
        let roles = document.role.values();
        let roles = roles.filter(|role| role.members.iter().any(|member| covers(member, identity)));
        Self(
            roles
                .flat_map(Role::grants)
                .map(|(right, on)| (right, on.to_owned()))
                .collect(),
        )
    }

    pub(super) fn has(&self, right: Right, target: &str) -> bool {
        let enough: &[Right] = match right {
            Right::Read => &[Right::Read, Right::Write, Right::Manage],
            Right::Call => &[Right::Call, Right::Write, Right::Manage],
            Right::Write => &[Right::Write, Right::Manage],
            Right::Manage => &[Right::Manage],
        };
        self.0
            .iter()
            .any(|(has, on)| enough.contains(has) && covers(on, target))
    }

    /// Returns whether a grant is at or below a path.
    pub(super) fn is_on_way(&self, path: &str) -> bool {
        self.0.iter().any(|(_, on)| covers(path, on))
    }
}
