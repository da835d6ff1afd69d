//! Answers to questions about rights.

use folkmoot_proto::SessionId;
use folkmoot_proto::access::{
    AccessQuery, Credential, Decision, Preview, Rights, Role, Target, Versioned, Whoami,
};

use crate::access::{identity_of, rights_of};
use crate::state::{State, View};
use crate::transaction::access::{check_keeps_control, next};
use crate::transaction::groups::json;

/// Returns the reply, as JSON.
pub(super) fn answer(state: &State, session: SessionId, query: AccessQuery) -> Vec<u8> {
    let access = state.access().map(|access| &**access);
    let version = access.map_or(0, |access| access.version());
    match query {
        AccessQuery::Whoami => {
            let unnamed = || Credential::named(identity_of(state, session));
            let without_members = |(name, role): (&str, &Role)| {
                let members = Vec::new();
                (
                    name.to_owned(),
                    Role {
                        members,
                        ..role.clone()
                    },
                )
            };
            json(&Whoami {
                credential: state.credential(session).cloned().unwrap_or_else(unnamed),
                version,
                roles: rights_of(state, session)
                    .roles()
                    .map(without_members)
                    .collect(),
            })
        }
        AccessQuery::Document => {
            let document = access.map(|access| access.document().clone());
            json(&Versioned { version, document })
        }
        AccessQuery::Explain {
            identity,
            right,
            target,
        } => {
            let identity = identity.as_deref().unwrap_or(identity_of(state, session));
            json(&match Target::parse(&target) {
                Ok(target) => Rights::of(access, identity).explain(right, target),
                Err(reason) => Decision {
                    permitted: false,
                    reason,
                },
            })
        }
        AccessQuery::Preview(payload) => json(&preview(state, session, &payload)),
    }
}

fn preview(state: &State, session: SessionId, payload: &[u8]) -> Preview {
    let checked = next(state, payload).and_then(|next| check_keeps_control(state, session, &next));
    Preview {
        refused: checked.err().map(|refusal| refusal.to_string()),
        ..Preview::default()
    }
}
