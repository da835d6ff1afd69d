//! Connects a recipe's host calls to the view of its transaction.

use std::cell::Cell;

use folkmoot_core::plugin::{
    CallContext, FUEL_MAX, HostError, OutsideMember, Rejection, Spent, TreeError, TxnView,
};
use folkmoot_proto::client::Stat;
use folkmoot_proto::effect::{MountEvent, WaitEndCause};
use folkmoot_proto::{LogTime, SessionId, Ticket, Zxid};

/// The SDK's types. Many have the same names as the kernel's.
mod sdk {
    pub(super) use folkmoot_sdk::capabilities::{HostError, Member, OutsideNode};
    pub(super) use folkmoot_sdk::context::CallContext;
    pub(super) use folkmoot_sdk::event::{Event, WaitEndCause};
    pub(super) use folkmoot_sdk::host::{Created, HostCalls, Node, Stat, TreeError};
    pub(super) use folkmoot_sdk::ids::{LogTime, SessionId, Ticket, Zxid};
    pub(super) use folkmoot_sdk::rejection::Rejection;
}

/// The host of one call.
pub(super) struct Host<'a> {
    view: &'a mut TxnView,
    calls: Cell<u32>,
    calls_max: u32,
}

impl<'a> Host<'a> {
    pub(super) fn new(view: &'a mut TxnView, calls_max: u32) -> Self {
        Self {
            view,
            calls: Cell::new(0),
            calls_max,
        }
    }

    /// Counts a host call, and returns the view.
    fn enter(&self) -> &TxnView {
        self.count();
        self.view
    }

    /// Does the same as [`Host::enter`], for a host call that can write.
    fn enter_mut(&mut self) -> &mut TxnView {
        self.count();
        self.view
    }

    fn count(&self) {
        self.calls.set(self.calls.get() + 1);
        assert!(
            self.calls.get() <= self.calls_max,
            "the call makes more than {} host calls, which is a plugin fault",
            self.calls_max
        );
    }
}

pub(super) fn context(context: CallContext) -> sdk::CallContext {
    sdk::CallContext {
        session: context.session.map(|session| sdk::SessionId(session.0)),
        zxid: sdk::Zxid(context.zxid.0),
        now: sdk::LogTime(context.now.0),
    }
}

pub(super) fn event(event: MountEvent) -> sdk::Event {
    match event {
        MountEvent::SessionClosed { session, removed } => sdk::Event::SessionClosed {
            session: sdk::SessionId(session.0),
            removed,
        },
        MountEvent::WaitEnded {
            ticket,
            session,
            cause,
            memo,
        } => sdk::Event::WaitEnded {
            ticket: sdk::Ticket(ticket.0),
            session: sdk::SessionId(session.0),
            cause: match cause {
                WaitEndCause::Deadline => sdk::WaitEndCause::Deadline,
                WaitEndCause::SessionEnded => sdk::WaitEndCause::SessionEnded,
                WaitEndCause::Cancelled => sdk::WaitEndCause::Cancelled,
                WaitEndCause::MountRemoved => sdk::WaitEndCause::Other("mount-removed".to_owned()),
            },
            memo,
        },
        MountEvent::Timer { name, due, payload } => sdk::Event::Timer {
            name,
            due: sdk::LogTime(due.0),
            payload,
        },
        MountEvent::Resync => sdk::Event::Resync,
        MountEvent::ConfigurationChanged => sdk::Event::ConfigurationChanged,
        MountEvent::OutsideChanged => sdk::Event::Other {
            kind: MountEvent::OUTSIDE_CHANGED.to_owned(),
            payload: b"{}".to_vec(),
        },
        MountEvent::NodesChanged { paths } => sdk::Event::Other {
            kind: MountEvent::NODES_CHANGED.to_owned(),
            payload: MountEvent::payload_of_paths(&paths),
        },
    }
}

impl sdk::HostCalls for Host<'_> {
    fn read(&self, path: &str) -> Result<sdk::Node, sdk::TreeError> {
        let (data, of) = self.enter().read(path).map_err(tree_error)?;
        let stat = stat(of);
        Ok(sdk::Node { data, stat })
    }

    fn stat(&self, path: &str) -> Result<Option<sdk::Stat>, sdk::TreeError> {
        let found = self.enter().stat(path).map_err(tree_error)?;
        Ok(found.map(stat))
    }

    fn create(
        &mut self,
        path: &str,
        data: Vec<u8>,
        owner: Option<sdk::SessionId>,
        sequential: bool,
    ) -> Result<sdk::Created, sdk::TreeError> {
        let owner = owner.map(|owner| SessionId(owner.0));
        let created = self.enter_mut().create(path, data, owner, sequential);
        let (zxid, name) = created.map_err(tree_error)?;
        Ok(sdk::Created {
            zxid: sdk::Zxid(zxid.0),
            name,
        })
    }

    fn set(
        &mut self,
        path: &str,
        data: Vec<u8>,
        expected: Option<u64>,
    ) -> Result<u64, sdk::TreeError> {
        self.enter_mut()
            .set(path, data, expected)
            .map_err(tree_error)
    }

    fn delete(&mut self, path: &str, expected: Option<u64>) -> Result<(), sdk::TreeError> {
        self.enter_mut().delete(path, expected).map_err(tree_error)
    }

    fn children(
        &self,
        path: &str,
        after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<String>, sdk::TreeError> {
        self.enter()
            .children(path, after, limit)
            .map_err(tree_error)
    }

    fn session_is_open(&self, session: sdk::SessionId) -> bool {
        self.enter().session_is_open(SessionId(session.0))
    }

    fn identity(&self, session: sdk::SessionId) -> Option<String> {
        self.enter().identity(SessionId(session.0))
    }

    fn has_role(&self, session: sdk::SessionId, role: &str) -> bool {
        self.enter().has_role(SessionId(session.0), role)
    }

    fn is_budget_low(&self) -> bool {
        self.view.is_low(Spent {
            host_calls: self.calls.get(),
            ..Spent::default()
        })
    }

    fn fuel_left(&self) -> u64 {
        self.view.fuel_left(FUEL_MAX)
    }

    fn revoke(&mut self, path: &str, token: sdk::Zxid) -> Result<bool, sdk::HostError> {
        let revoked = self.enter_mut().revoke(path, Zxid(token.0));
        revoked.map_err(host_error)
    }

    fn wall_time(&self) -> Result<u64, sdk::HostError> {
        Ok(self.enter().wall_time().map_err(host_error)?.0)
    }

    fn outside_node(&self, path: &str) -> Result<Option<sdk::OutsideNode>, sdk::HostError> {
        let found = self.enter().read_outside(path).map_err(host_error)?;
        Ok(found.map(|(data, stat)| outside_node(data, stat)))
    }

    fn outside_children(
        &self,
        path: &str,
        after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<String>, sdk::HostError> {
        let names = self.enter().children_outside(path, after, limit);
        names.map_err(host_error)
    }

    fn members(
        &self,
        group: &str,
        after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<sdk::Member>, sdk::HostError> {
        let members = self.enter().members(group, after, limit);
        let members = members.map_err(host_error)?;
        Ok(members.into_iter().map(member).collect())
    }

    fn follow(&mut self, session: sdk::SessionId) -> bool {
        self.enter_mut().follow(SessionId(session.0))
    }

    fn is_waiting(&self, ticket: sdk::Ticket) -> bool {
        self.enter().is_waiting(Ticket(ticket.0))
    }

    fn complete(&mut self, ticket: sdk::Ticket, outcome: Result<Vec<u8>, sdk::Rejection>) -> bool {
        self.enter_mut()
            .complete(Ticket(ticket.0), outcome.map_err(rejection))
    }

    fn set_timer(
        &mut self,
        name: &str,
        due: sdk::LogTime,
        payload: Vec<u8>,
    ) -> Result<(), sdk::TreeError> {
        let due = LogTime(due.0);
        self.enter_mut()
            .set_timer(name, due, payload)
            .map_err(tree_error)
    }

    fn cancel_timer(&mut self, name: &str) -> bool {
        self.enter_mut().cancel_timer(name)
    }

    fn random(&mut self) -> u64 {
        self.enter_mut().random()
    }

    fn log(&mut self, message: &str) {
        self.enter_mut().log(message);
    }
}

pub(super) fn rejection(rejection: sdk::Rejection) -> Rejection {
    Rejection {
        code: rejection.code,
        message: rejection.message,
        details: rejection.details,
    }
}

pub(super) fn stat(stat: Stat) -> sdk::Stat {
    sdk::Stat {
        czxid: sdk::Zxid(stat.czxid.0),
        mzxid: sdk::Zxid(stat.mzxid.0),
        pzxid: sdk::Zxid(stat.pzxid.0),
        version: stat.version,
        cversion: stat.cversion,
        owner: stat.ephemeral_owner.map(|owner| sdk::SessionId(owner.0)),
        children: stat.num_children,
    }
}

fn tree_error(error: TreeError) -> sdk::TreeError {
    match error {
        TreeError::BadPath => sdk::TreeError::BadPath,
        TreeError::NoNode => sdk::TreeError::NoNode,
        TreeError::NodeExists => sdk::TreeError::NodeExists,
        TreeError::NoParent => sdk::TreeError::NoParent,
        TreeError::NotEmpty => sdk::TreeError::NotEmpty,
        TreeError::BadVersion { actual } => sdk::TreeError::BadVersion { actual },
        TreeError::EphemeralParent => sdk::TreeError::EphemeralParent,
        TreeError::OwnerSessionClosed => sdk::TreeError::OwnerSessionClosed,
        TreeError::TooLarge { what } => sdk::TreeError::TooLarge {
            what: what.to_owned(),
        },
        TreeError::ReadOnly => sdk::TreeError::Other("read-only".to_owned()),
    }
}

fn outside_node(data: Vec<u8>, stat: Stat) -> sdk::OutsideNode {
    let mut node = sdk::OutsideNode::default();
    node.data = data;
    node.czxid = sdk::Zxid(stat.czxid.0);
    node.mzxid = sdk::Zxid(stat.mzxid.0);
    node.version = stat.version;
    node
}

fn member(found: OutsideMember) -> sdk::Member {
    let mut member = sdk::Member::default();
    member.name = found.name;
    found.state.name().clone_into(&mut member.state);
    member.available = found.available;
    member.session = found.session.map(|session| sdk::SessionId(session.0));
    member.metadata = found.metadata;
    member
}

fn host_error(error: HostError) -> sdk::HostError {
    match error {
        HostError::NotGranted(advice) => sdk::HostError::NotGranted(advice),
        HostError::AccessDenied(denial) => sdk::HostError::AccessDenied(denial),
        HostError::BadPath => sdk::HostError::BadPath,
        HostError::TooLarge(what) => sdk::HostError::TooLarge(what),
        HostError::Other(code) => sdk::HostError::Other(code.to_owned()),
    }
}
