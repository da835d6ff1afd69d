//! The functions that a guest can call if an operator has allowed them. The view checks that (rule R84).

use folkmoot_core::plugin::{HostError, OutsideMember};
use folkmoot_proto::Zxid;
use wasmtime::component::{HasSelf, Linker};

use crate::generated::host::folkmoot::host::{capabilities, clock, outside, revocation};
use crate::state::CallState;

type Answer<T> = wasmtime::Result<Result<T, capabilities::HostError>>;

pub(crate) fn add_to_linker(linker: &mut Linker<CallState>) -> wasmtime::Result<()> {
    capabilities::add_to_linker::<_, HasSelf<CallState>>(linker, |state| state)?;
    revocation::add_to_linker::<_, HasSelf<CallState>>(linker, |state| state)?;
    clock::add_to_linker::<_, HasSelf<CallState>>(linker, |state| state)?;
    outside::add_to_linker::<_, HasSelf<CallState>>(linker, |state| state)
}

impl capabilities::Host for CallState {}

impl revocation::Host for CallState {
    fn revoke(&mut self, path: String, token: u64) -> Answer<bool> {
        answer(self.enter_to_write(path.len())?.revoke(&path, Zxid(token)))
    }
}

impl clock::Host for CallState {
    fn now(&mut self) -> Answer<u64> {
        answer(self.enter()?.wall_time().map(|time| time.0))
    }
}

impl outside::Host for CallState {
    fn get(&mut self, path: String) -> Answer<Option<outside::Node>> {
        let found = self.enter()?.read_outside(&path);
        answer(found.map(|found| {
            found.map(|(data, stat)| outside::Node {
                data,
                czxid: stat.czxid.0,
                mzxid: stat.mzxid.0,
                version: stat.version,
            })
        }))
    }

    fn children(&mut self, path: String, after: Option<String>, limit: u32) -> Answer<Vec<String>> {
        let view = self.enter()?;
        answer(view.children_outside(&path, after.as_deref(), limit))
    }

    fn members(
        &mut self,
        group: String,
        after: Option<String>,
        limit: u32,
    ) -> Answer<Vec<outside::Member>> {
        let members = self.enter()?.members(&group, after.as_deref(), limit);
        answer(members.map(|members| members.into_iter().map(guest_member).collect()))
    }
}

fn guest_member(member: OutsideMember) -> outside::Member {
    outside::Member {
        name: member.name,
        state: member.state.name().to_owned(),
        available: member.available,
        session: member.session.map(|session| session.0),
        metadata: member.metadata.into_iter().collect(),
    }
}

fn answer<T>(result: Result<T, HostError>) -> Answer<T> {
    Ok(result.map_err(|error| match error {
        HostError::NotGranted(advice) => capabilities::HostError::NotGranted(advice),
        HostError::AccessDenied(denial) => capabilities::HostError::AccessDenied(denial),
        HostError::BadPath => capabilities::HostError::BadPath,
        HostError::TooLarge(what) => capabilities::HostError::TooLarge(what),
        HostError::Other(code) => capabilities::HostError::Other(code.to_owned()),
    }))
}
