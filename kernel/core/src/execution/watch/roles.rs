//! The number of watches that each role has at a listener (rule R55).

use std::collections::BTreeMap;

use folkmoot_proto::access::{Access, Rights};

use crate::execution::StreamId;

/// Counts the watches of the streams whose roles limit them. It is valid for one document.
#[derive(Debug, Default)]
pub struct RoleWatches {
    /// The limited roles of each stream, and its watches.
    streams: BTreeMap<StreamId, (Vec<String>, u64)>,
    roles: BTreeMap<String, u64>,
}

impl RoleWatches {
    /// Counts the watches of a stream from now on, if a role of its identity limits them. Returns the
    /// reason why it may not begin another one.
    pub fn follow(
        &mut self,
        access: Option<&Access>,
        (stream, identity): (StreamId, &str),
        count: impl FnOnce() -> usize,
    ) -> Option<String> {
        let rights = Rights::new(Some(access?), identity);
        let limits = || {
            let roles = rights.roles();
            roles.filter_map(|(name, role)| Some((name, role.watches?)))
        };
        if !self.streams.contains_key(&stream) && limits().next().is_some() {
            let roles = limits().map(|(name, _)| name.to_owned());
            self.streams.insert(stream, (roles.collect(), 0));
            self.update(stream, count);
        }
        let (role, limit) = limits().find(|(name, limit)| self.count_for_role(name) >= *limit)?;
        Some(format!(
            "the role {role} permits {limit} watches on a server: end some, or have `watches` raised"
        ))
    }

    /// Records the present number of a stream's watches.
    pub fn update(&mut self, stream: StreamId, count: impl FnOnce() -> usize) {
        let Some((roles, counted)) = self.streams.get_mut(&stream) else {
            return;
        };
        let count = count() as u64;
        let before = core::mem::replace(counted, count);
        for role in roles {
            let sum = self.roles.entry(role.clone()).or_default();
            *sum = *sum + count - before;
        }
    }

    /// Forgets a stream that has ended.
    pub fn forget(&mut self, stream: StreamId) {
        self.update(stream, || 0);
        self.streams.remove(&stream);
    }

    #[must_use]
    pub fn count_for_role(&self, role: &str) -> u64 {
        self.roles.get(role).copied().unwrap_or_default()
    }
}
