//! The rights of join tokens, which are the same with and without a document.
//!
//! A token is valid while its node exists. It may read that node, claim it once, and delete it. It has
//! no watches, because the history can have the secrets of released tokens. Listeners check the expiry.

use std::collections::BTreeMap;

use folkmoot_proto::access::{AccessQuery, Denial, JOIN, is_join_identity};
use folkmoot_proto::client::{ClientFrame, Operation, Query, Request, TreeOperation};
use folkmoot_proto::join::{Certify, JoinRefused, Marker, node_path};
use folkmoot_proto::servers::JOIN_SECRET_PREFIX;
use folkmoot_proto::{Digest, ServerId, SessionId, Zxid};

use crate::mutation::{self, Mutation};
use crate::state::{State, View};

/// The beginning of the names of the tokens' nodes, which are children of the root.
const NAME_PREFIX: &str = JOIN_SECRET_PREFIX.split_at(1).1;

/// The listed servers whose tokens are unused. A token in the released form has no marker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Joins(BTreeMap<ServerId, Option<(Marker, Zxid)>>);

impl Joins {
    pub(super) fn new(state: &State) -> Self {
        // This runs after each applied entry, and there is rarely a token.
        let first = state.child_names("/", Some(NAME_PREFIX)).next();
        if !first.is_some_and(|name| name.starts_with(NAME_PREFIX)) {
            return Self::default();
        }
        let unused = state.servers().servers.iter().filter_map(|server| {
            let node = state.node(&node_path(server.id))?;
            Some((
                server.id,
                Marker::from_bytes(node.data).zip(Some(node.stat.czxid)),
            ))
        });
        Self(unused.collect())
    }

    /// Returns the marker of a server, and the transaction that has created it.
    #[must_use]
    pub fn marker(&self, server: ServerId) -> Option<(Marker, Zxid)> {
        *self.0.get(&server)?
    }

    /// Checks that the key of a request has claimed its token.
    ///
    /// # Errors
    ///
    /// There is no claim, or that of another key.
    pub fn check_claim(&self, request: &Certify) -> Result<(), JoinRefused> {
        match self.marker(request.server).map(|(marker, _)| marker.key) {
            _ if mutation::is_on(Mutation::CertifyAnyKey) => Ok(()),
            Some(key) if key == Digest::sha256(&request.public_key) => Ok(()),
            Some(key) if key != Marker::UNCLAIMED => Err(JoinRefused::OtherKey),
            Some(_) | None => Err(JoinRefused::NotApplied),
        }
    }

    /// Refuses a token that is used, or whose server was removed. Other identities pass.
    pub(super) fn admit(&self, identity: &str) -> Result<(), Denial> {
        let is_own = |server: &ServerId| owns(identity, *server, self.marker(*server).is_some());
        if !is_join_identity(identity)
            || self.0.keys().any(is_own)
            || mutation::is_on(Mutation::AdmitUsedToken)
        {
            return Ok(());
        }
        Err(Denial::new(format!(
            "{identity} uses a join token that was already used, or whose server was removed"
        )))
    }
}

/// Returns the server that the identity of a token names.
pub(super) fn server_named(identity: &str) -> Option<ServerId> {
    let id = identity.strip_prefix(JOIN)?.strip_prefix(':')?;
    id.parse().ok().map(ServerId)
}

/// The tokens of the first release name no server, so each node in the released form can be theirs.
fn owns(identity: &str, server: ServerId, has_marker: bool) -> bool {
    server_named(identity) == Some(server) || (identity == JOIN && !has_marker)
}

fn marker_at(view: &impl View, path: &str) -> Option<Marker> {
    Marker::from_bytes(view.node(path)?.data)
}

fn is_own_node(view: &impl View, identity: &str, path: &str) -> bool {
    let server = path
        .strip_prefix(JOIN_SECRET_PREFIX)
        .and_then(|id| id.parse().ok().map(ServerId));
    server.is_some_and(|server| {
        path == node_path(server) && owns(identity, server, marker_at(view, path).is_some())
    })
}

fn only_if(identity: &str, is_permitted: bool) -> Result<(), Denial> {
    match is_permitted || mutation::is_on(Mutation::TokenDoesAnything) {
        true => Ok(()),
        false => Err(Denial::new(format!(
            "{identity} needs a role for this: a join token serves only for `folkmoot join`"
        ))),
    }
}

/// Refuses a stream to a token that is used. Other identities pass.
pub(crate) fn admit(state: &State, identity: &str) -> Result<(), Denial> {
    match is_join_identity(identity) {
        true => Joins::new(state).admit(identity),
        false => Ok(()),
    }
}

/// Checks a read of a token.
pub(super) fn read(view: &impl View, identity: &str, query: &Query) -> Result<(), Denial> {
    let is_permitted = matches!(query, Query::Get { path } if is_own_node(view, identity, path))
        || matches!(query, Query::Access(query) if **query == AccessQuery::Whoami);
    only_if(identity, is_permitted)
}

/// Checks a write of a token.
pub(super) fn write(view: &impl View, identity: &str, request: &Request) -> Result<(), Denial> {
    let operation = &request.operation;
    let is_permitted = if let Operation::Tree(TreeOperation::Set {
        path,
        data,
        expected,
    }) = operation
    {
        // Only the first claim finds version 0.
        let is_first = *expected == Some(0) || mutation::is_on(Mutation::ClaimAgain);
        let keeps_expiry = |(former, claim): (Marker, Marker)| {
            Marker {
                key: claim.key,
                ..former
            }
            .to_bytes()
                == *data
        };
        is_first
            && is_own_node(view, identity, path)
            && marker_at(view, path)
                .zip(Marker::from_bytes(data))
                .is_some_and(keeps_expiry)
    } else if let Operation::Tree(TreeOperation::Delete { path, expected: _ }) = operation {
        is_own_node(view, identity, path)
    } else {
        matches!(operation, Operation::Sync | Operation::CloseSession)
    };
    only_if(identity, is_permitted && request.guards.is_empty())
}

/// Checks the frames of a token that nothing else checks. Without a document, the leader looks up no
/// identities. At feature level 1, sessions have none. Other identities pass.
pub(crate) fn frame(
    view: &impl View,
    session: SessionId,
    identity: &str,
    frame: &ClientFrame,
) -> Result<(), Denial> {
    if !is_join_identity(identity) || view.access().is_some() {
        Ok(())
    } else if let ClientFrame::Request(request) = frame {
        write(view, identity, request)
    } else if view.credential(session).is_some() {
        Ok(())
    } else if let ClientFrame::Read(asked) = frame {
        read(view, identity, &asked.query)
    } else {
        only_if(identity, matches!(frame, ClientFrame::WatchesResumed))
    }
}
