//! The type through which all code reads and encodes the kernel's JSON nodes (rule R76).

use core::marker::PhantomData;

use folkmoot_proto::reply::{KernelRefusal, Refusal};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::state::View;

/// The way in which an operator gets rid of a bad value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// The operator deletes the node, which is possible only while its value is bad.
    Delete,
    /// The value is replaced, or ends, as this text says.
    Replace(&'static str),
    /// No request and no job depends on the value.
    Needless,
    /// Each server derives the node from a typed record, so that no effect can change it.
    Derived,
}

/// A row of [`KINDS`](super::KINDS).
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    pub name: &'static str,
    /// The path. `{number}` stands for any decimal number, and another word in braces for any name.
    pub pattern: &'static str,
    /// The feature level from which the leader may write such a node (rule R5).
    pub level: u32,
    pub repair: Repair,
    /// Returns whether a value has the type of the row.
    pub(super) decodes: fn(&[u8]) -> bool,
}

impl Kind {
    pub(super) fn matches(&self, path: &str) -> bool {
        let mut names = path.split('/');
        let fits = |part: &str| {
            names.next().is_some_and(|name| match part {
                "{number}" => name.parse::<u64>().is_ok(),
                _ => part.starts_with('{') || part == name,
            })
        };
        self.pattern.split('/').all(fits) && names.next().is_none()
    }
}

/// A node below `/folkmoot` whose value is a `T` in JSON. Only the rows of [`KINDS`](super::KINDS)
/// create one.
#[derive(Debug)]
pub struct KernelNode<T> {
    kind: Kind,
    path: String,
    value: PhantomData<fn() -> T>,
}

impl<T> KernelNode<T> {
    pub(super) fn new(kind: Kind, path: String) -> Self {
        let value = PhantomData;
        Self { kind, path, value }
    }

    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    #[must_use]
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Returns the same node with a type that the list cannot name, because a later module defines it.
    #[must_use]
    pub fn holding<U>(self) -> KernelNode<U> {
        KernelNode::new(self.kind, self.path)
    }
}

impl<T: DeserializeOwned> KernelNode<T> {
    /// Returns the value, or none if the node does not exist.
    ///
    /// # Errors
    ///
    /// The value is bad. The caller must not treat that like a missing node, unless this is the safe side.
    pub fn read(&self, view: &impl View) -> Result<Option<T>, BadNode> {
        let node = view.node(&self.path);
        node.map(|node| self.decode(node.data)).transpose()
    }

    /// Decodes a value that the caller has read, for example as a client.
    ///
    /// # Errors
    ///
    /// The value is bad.
    pub fn decode(&self, value: &[u8]) -> Result<T, BadNode> {
        serde_json::from_slice(value).map_err(|_| BadNode::new(&self.kind, &self.path))
    }
}

impl<T: Serialize> KernelNode<T> {
    /// Returns the bytes of a value, with its fields in the order of the type.
    pub(crate) fn encode(&self, value: &T) -> Vec<u8> {
        match serde_json::to_vec(value) {
            Ok(bytes) => bytes,
            Err(error) => panic!("cannot encode the value of {}: {error}", self.path),
        }
    }
}

/// A node of the kernel whose value cannot be decoded. The message leaves the value out, because the
/// sender of a refused request may have no right to read it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the kernel's node {path} has a value that cannot be decoded: {}", self.advice())]
pub struct BadNode {
    pub path: String,
    pub repair: Repair,
}

impl BadNode {
    pub(super) fn new(kind: &Kind, path: &str) -> Self {
        let (path, repair) = (path.to_owned(), kind.repair);
        Self { path, repair }
    }

    fn advice(&self) -> String {
        match self.repair {
            Repair::Delete => format!(
                "read \"Bad values\" in the manual for what it costs, and run `folkmoot delete {}`",
                self.path
            ),
            Repair::Replace(how) => how.to_owned(),
            Repair::Needless | Repair::Derived => "report this bug".to_owned(),
        }
    }
}

/// Clients of all releases decode this refusal with its text, and do not repeat the request.
impl From<BadNode> for Refusal {
    fn from(bad: BadNode) -> Self {
        let reason = bad.to_string();
        KernelRefusal::BadArguments { reason }.into()
    }
}
