//! The functions that a guest can call. Its numbers, paths and sizes are untrusted: the view checks
//! their meaning, and the store counts their cost.

use folkmoot_core::plugin::{Rejection, TreeError};
use folkmoot_proto::{LogTime, SessionId, Ticket, client};

use crate::generated::access::folkmoot::access::callers;
use crate::generated::folkmoot::plugin::{log, random, sessions, timers, tree, types, waits};
use crate::state::CallState;

type Answer<T> = wasmtime::Result<Result<T, tree::TreeError>>;

impl types::Host for CallState {}

impl tree::Host for CallState {
    fn get(&mut self, path: String) -> Answer<tree::Node> {
        let node = self.enter()?.read(&path);
        answer(node.map(|(data, stat)| tree::Node {
            data,
            stat: stat.into(),
        }))
    }

    fn stat_of(&mut self, path: String) -> Answer<Option<tree::Stat>> {
        let stat = self.enter()?.stat(&path);
        answer(stat.map(|stat| stat.map(tree::Stat::from)))
    }

    fn create(&mut self, path: String, data: Vec<u8>) -> Answer<u64> {
        let created = self.create_node(path, data, None, false)?;
        Ok(created.map(|created| created.zxid))
    }

    fn create_sequential(&mut self, path: String, data: Vec<u8>) -> Answer<tree::Created> {
        self.create_node(path, data, None, true)
    }

    fn create_ephemeral(&mut self, path: String, data: Vec<u8>, owner: u64) -> Answer<u64> {
        let created = self.create_node(path, data, Some(owner), false)?;
        Ok(created.map(|created| created.zxid))
    }

    fn create_ephemeral_sequential(
        &mut self,
        path: String,
        data: Vec<u8>,
        owner: u64,
    ) -> Answer<tree::Created> {
        self.create_node(path, data, Some(owner), true)
    }

    fn set(&mut self, path: String, data: Vec<u8>, expected: Option<u64>) -> Answer<u64> {
        let view = self.enter_to_write(path.len() + data.len())?;
        answer(view.set(&path, data, expected))
    }

    fn delete(&mut self, path: String, expected: Option<u64>) -> Answer<()> {
        let view = self.enter_to_write(path.len())?;
        answer(view.delete(&path, expected))
    }

    fn children(&mut self, path: String, after: Option<String>, limit: u32) -> Answer<Vec<String>> {
        answer(self.enter()?.children(&path, after.as_deref(), limit))
    }
}

impl CallState {
    fn create_node(
        &mut self,
        path: String,
        data: Vec<u8>,
        owner: Option<u64>,
        sequential: bool,
    ) -> Answer<tree::Created> {
        let view = self.enter_to_write(path.len() + data.len())?;
        let created = view.create(&path, data, owner.map(SessionId), sequential);
        answer(created.map(|(zxid, name)| tree::Created { zxid: zxid.0, name }))
    }
}

impl sessions::Host for CallState {
    fn is_open(&mut self, session: u64) -> wasmtime::Result<bool> {
        Ok(self.enter()?.session_is_open(SessionId(session)))
    }

    fn follow(&mut self, session: u64) -> wasmtime::Result<bool> {
        Ok(self.enter()?.follow(SessionId(session)))
    }
}

impl callers::Host for CallState {
    fn identity(&mut self, session: u64) -> wasmtime::Result<Option<String>> {
        Ok(self.enter()?.identity(SessionId(session)))
    }

    fn has_role(&mut self, session: u64, role: String) -> wasmtime::Result<bool> {
        Ok(self.enter()?.has_role(SessionId(session), &role))
    }
}

impl waits::Host for CallState {
    fn is_waiting(&mut self, ticket: u64) -> wasmtime::Result<bool> {
        Ok(self.enter()?.is_waiting(Ticket(ticket)))
    }

    fn complete(
        &mut self,
        ticket: u64,
        outcome: Result<Vec<u8>, types::Rejection>,
    ) -> wasmtime::Result<bool> {
        let outcome = outcome.map_err(Rejection::from);
        let bytes = match &outcome {
            Ok(reply) => reply.len(),
            Err(rejection) => rejection_bytes(rejection),
        };
        let view = self.enter_to_write(bytes)?;
        Ok(view.complete(Ticket(ticket), outcome))
    }
}

impl timers::Host for CallState {
    fn set(&mut self, name: String, due: u64, payload: Vec<u8>) -> Answer<()> {
        let view = self.enter_to_write(name.len() + payload.len())?;
        answer(view.set_timer(&name, LogTime(due), payload))
    }

    fn cancel(&mut self, name: String) -> wasmtime::Result<bool> {
        Ok(self.enter()?.cancel_timer(&name))
    }
}

impl random::Host for CallState {
    fn next(&mut self) -> wasmtime::Result<u64> {
        Ok(self.enter()?.random())
    }
}

impl log::Host for CallState {
    fn write(&mut self, message: String) -> wasmtime::Result<()> {
        Ok(self.log(message)?)
    }
}

fn answer<T>(result: Result<T, TreeError>) -> Answer<T> {
    Ok(result.map_err(tree::TreeError::from))
}

impl From<TreeError> for tree::TreeError {
    fn from(error: TreeError) -> Self {
        match error {
            TreeError::BadPath => Self::BadPath,
            TreeError::NoNode => Self::NoNode,
            TreeError::NodeExists => Self::NodeExists,
            TreeError::NoParent => Self::NoParent,
            TreeError::NotEmpty => Self::NotEmpty,
            TreeError::BadVersion { actual } => Self::BadVersion(actual),
            TreeError::EphemeralParent => Self::EphemeralParent,
            TreeError::OwnerSessionClosed => Self::OwnerSessionClosed,
            TreeError::TooLarge { what } => Self::TooLarge(what.to_owned()),
            TreeError::ReadOnly => Self::Other("read-only".to_owned()),
        }
    }
}

impl From<client::Stat> for tree::Stat {
    fn from(stat: client::Stat) -> Self {
        Self {
            czxid: stat.czxid.0,
            mzxid: stat.mzxid.0,
            pzxid: stat.pzxid.0,
            version: stat.version,
            cversion: stat.cversion,
            owner: stat.ephemeral_owner.map(|owner| owner.0),
            children: stat.num_children,
        }
    }
}

impl From<types::Rejection> for Rejection {
    fn from(rejection: types::Rejection) -> Self {
        Self {
            code: rejection.code,
            message: rejection.message,
            details: rejection.details,
        }
    }
}

/// Returns the size of a rejection.
pub(crate) fn rejection_bytes(rejection: &Rejection) -> usize {
    let details = rejection.details.iter();
    let details: usize = details.map(|(name, value)| name.len() + value.len()).sum();
    rejection.code.len() + rejection.message.len() + details
}
