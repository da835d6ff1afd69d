//! The access documents that an administrator applies, one after the other (rule R54).

use std::collections::BTreeSet;

use folkmoot_proto::Digest;
use folkmoot_proto::access::{Document, Quota, Role};

use crate::client::worker::GROUP;
use crate::dice::Dice;
use crate::invariants::quotas::PLAIN;
use crate::runtime::Known;
use crate::yard::{YARD, prefix_of};

/// The targets of native clients, besides the mounts and the group. Some are below others, and `/se`
/// covers nothing.
const TARGETS: [&str; 12] = [
    "/reg",
    "/reg/0",
    "/tree",
    "/tree/1",
    "/tree/2/0",
    "/eph",
    "/seq",
    "/se",
    "/guarded",
    "/owned",
    "group:o*",
    "cluster:detector",
];
const TARGETS_OF_VISITORS: [&str; 2] = ["/zk/lock", "/zk/register"];
/// The targets of quotas, besides the plain subtrees and the mounts.
const TARGETS_OF_QUOTAS: [&str; 5] = ["/zk", "group:*", "plugin:*", "/", "*"];

/// The document as the administrator has it in its files.
#[derive(Debug)]
pub(super) struct Files {
    dice: Dice,
    /// Each of them has a role of its own, or none.
    identities: Vec<String>,
    /// The identities of the tenants. Each manages its own names of components.
    tenants: Vec<String>,
    document: Document,
}

impl Files {
    pub(super) fn new(seed: u64, identities: Vec<String>, tenants: Vec<String>) -> Self {
        let mut files = Self {
            dice: Dice::new(seed, "documents"),
            identities,
            tenants,
            document: Document::default(),
        };
        files.permit_everything();
        files
    }

    pub(super) fn document(&self) -> &Document {
        &self.document
    }

    /// Returns to an earlier document, as with an older checkout. It lacks the later revocations.
    pub(super) fn check_out(&mut self, document: Document) {
        self.document = document;
    }

    pub(super) fn permit_everything(&mut self) {
        self.document = Document::default();
        for identity in self.identities.clone() {
            self.empty_role(&identity).manage.push("*".to_owned());
        }
        for number in 0..self.tenants.len() {
            self.let_to(number, "/zk", None);
        }
    }

    /// Lets a tenant manage `top` and its names of components, which have a quota of `bytes`.
    fn let_to(&mut self, number: usize, top: &str, bytes: Option<u64>) {
        let names = format!("plugin:{}*", prefix_of(number));
        let quota = Quota {
            on: vec![names.clone()],
            bytes,
            ..Quota::default()
        };
        self.document.quota.insert(format!("t{number}"), quota);
        let role = self.empty_role(&self.tenants[number].clone());
        role.manage = vec![top.to_owned(), "group:yard*".to_owned(), names];
    }

    /// Changes the rights and quotas of a tenant.
    fn change_tenant(&mut self) {
        let dice = &mut self.dice;
        let number = dice.below(self.tenants.len() as u64) as usize;
        let top = dice.one_of(&["/zk", "/zk", "/zk", "/zk", "*", "cluster:servers"]);
        let bytes = dice.chance(300).then(|| dice.below(7_000));
        let yard = Quota {
            on: vec![YARD.to_owned()],
            nodes: dice.chance(300).then(|| dice.below(30)),
            bytes: dice.chance(200).then(|| dice.below(8_000)),
            mounts: dice.chance(200).then(|| dice.below(2)),
        };
        self.document.quota.insert("yard".to_owned(), yard);
        self.let_to(number, top, bytes);
        if self.dice.chance(200) {
            self.limit_role(&self.tenants[number].clone());
        }
    }

    /// Makes a random change. `keys` are those that clients use.
    pub(super) fn change(&mut self, keys: &[Digest]) {
        if self.dice.chance(150) {
            self.change_tenant();
        }
        let identity = self.dice.pick(&self.identities).cloned();
        let identity = identity.expect("a world has clients");
        match self.dice.below(28) {
            0..6 => self.draw_grants(&identity),
            // This cuts no session, and so it is the watches that must end.
            6..9 => {
                let role = self.empty_role(&identity);
                role.call = vec!["/".to_owned()];
                role.write = vec![format!("group:{GROUP}")];
            }
            9..14 => self.empty_role(&identity).manage.push("*".to_owned()),
            14 => self.remove_role(&identity),
            15..18 => self.revoke(keys),
            18..24 => self.draw_quota(),
            24..26 => self.limit_role(&identity),
            // A role of several identities.
            _ => {
                if self.document.role.remove("teams").is_none() {
                    let role = self.document.role.entry("teams".to_owned()).or_default();
                    role.members = vec!["team/*".to_owned()];
                    role.read = vec!["/seq".to_owned()];
                    role.call = vec![Known::Lock.mount().to_owned()];
                }
            }
        }
    }

    /// Takes away the key of an identity, its role, or all rights but reading.
    pub(super) fn cast_out(&mut self, identity: &str, key: Option<Digest>) {
        match self.dice.below(3) {
            0 if key.is_some() => self.revoke(key.as_slice()),
            1 => self.remove_role(identity),
            _ => self.empty_role(identity).read.push("*".to_owned()),
        }
    }

    fn revoke(&mut self, keys: &[Digest]) {
        self.document.revoked = BTreeSet::from_iter(self.dice.pick(keys).copied());
    }

    fn draw_grants(&mut self, identity: &str) {
        let mounts = Known::ALL.map(Known::mount);
        let group = format!("group:{GROUP}");
        let targets = match identity.starts_with("zookeeper") {
            true => TARGETS_OF_VISITORS.to_vec(),
            false => [&TARGETS[..], &mounts, &[&group]].concat(),
        };
        let lost = self.dice.pick(&[1, 3, 8]).copied().unwrap_or(1);
        let mut lists: [Vec<String>; 5] = Default::default();
        for target in targets {
            let call = if mounts.contains(&target) { 10 } else { 1 };
            lists[self.dice.weighted(&[lost, lost, call, 6, 4])].push(target.to_owned());
        }
        let role = self.empty_role(identity);
        [_, role.read, role.call, role.write, role.manage] = lists;
    }

    /// Sets, moves, lowers or removes one of three quotas, which can overlap.
    fn draw_quota(&mut self) {
        let dice = &mut self.dice;
        let name = format!("q{}", dice.below(3));
        let mounts = Known::ALL.map(Known::mount);
        let targets = match dice.below(8) {
            0 => return drop(self.document.quota.remove(&name)),
            1..4 => &PLAIN[..],
            4..7 => &mounts[..5],
            _ => &TARGETS_OF_QUOTAS[..],
        };
        let quota: &mut Quota = self.document.quota.entry(name).or_default();
        if quota.on.is_empty() || dice.chance(500) {
            let on = (0..dice.between(1, 3)).filter_map(|_| dice.pick(targets));
            quota.on = on.map(|on| (*on).to_owned()).collect();
        }
        quota.nodes = dice.chance(800).then(|| dice.below(24));
        quota.bytes = dice.chance(300).then(|| dice.below(8_000));
    }

    fn limit_role(&mut self, identity: &str) {
        let dice = &mut self.dice;
        if let Some(role) = self.document.role.get_mut(&role_of(identity)) {
            role.sessions = dice.chance(700).then(|| dice.below(3));
            role.watches = dice.chance(400).then(|| dice.below(4));
            role.writes_per_second = dice.chance(400).then(|| dice.between(1, 30));
        }
    }

    fn empty_role(&mut self, identity: &str) -> &mut Role {
        let role = self.document.role.entry(role_of(identity)).or_default();
        *role = Role {
            members: vec![identity.to_owned()],
            ..Role::default()
        };
        role
    }

    fn remove_role(&mut self, identity: &str) {
        self.document.role.remove(&role_of(identity));
    }
}

fn role_of(identity: &str) -> String {
    identity.replace(['/', ':', '='], "-")
}
