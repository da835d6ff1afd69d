//! Answers to questions about rights.

use folkmoot_proto::SessionId;
use folkmoot_proto::access::{
    AccessQuery, ClusterPart, Credential, CutSession, Decision, DryRun, Exported, Right, Rights,
    Role, Target, Whoami, shown_identity,
};
use folkmoot_proto::client::Query;
use folkmoot_proto::intent::Intent;

use super::activity::Activity;
use crate::access::{cut, cut_by, identity_of, rights_of};
use crate::execution::context::Context;
use crate::fairness::Pool;
use crate::state::{State, View};
use crate::transaction::access::{check_keeps_control, next};
use crate::transaction::groups::json;

/// The sessions that a preview names.
const CUT_SESSIONS_MAX: usize = 100;

/// Describes a read whose denial is audited, because a change of the document begins with it (rule R57).
pub(super) fn intent(query: &Query) -> Option<Intent> {
    let Query::Access(query) = query else {
        return None;
    };
    let operation = match **query {
        AccessQuery::Document => "read-access",
        AccessQuery::Preview(_) => "preview-access",
        AccessQuery::Whoami | AccessQuery::Usage | AccessQuery::Explain { .. } => return None,
    };
    Some(Intent::new(
        operation,
        "",
        &Target::Cluster(ClusterPart::Access).text(),
    ))
}

/// Returns the reply, as JSON.
pub(super) fn answer(
    cx: &Context,
    activity: &Activity,
    waiting_reads: &Pool,
    session: SessionId,
    query: AccessQuery,
) -> Vec<u8> {
    let state = cx.state();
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
        AccessQuery::Document => json(&Exported::new(access)),
        AccessQuery::Explain {
            identity,
            right,
            target,
        } => {
            let identity = identity.as_deref().unwrap_or(identity_of(state, session));
            json(&match Target::parse(&target) {
                Ok(target) => Rights::new(access, identity).explain(right, target),
                Err(error) => Decision {
                    permitted: false,
                    reason: error.to_string(),
                },
            })
        }
        AccessQuery::Usage => {
            json(&activity.listing(cx, waiting_reads, identity_of(state, session)))
        }
        AccessQuery::Preview(payload) => json(&dry_run(state, session, &payload)),
    }
}

fn dry_run(state: &State, session: SessionId, payload: &[u8]) -> DryRun {
    let mut run = DryRun::default();
    let next = match next(state, payload) {
        Ok(next) => next,
        Err(refusal) => {
            run.refuse(&refusal);
            return run;
        }
    };
    // A check in CI can use an identity that only reads.
    if rights_of(state, session).has(Right::Manage, Target::Cluster(ClusterPart::Access))
        && let Err(refusal) = check_keeps_control(state, session, &next)
    {
        run.refuse(&refusal);
    }
    let preview = &mut run.preview;
    for session in state.sessions() {
        let Some(denial) = cut_by(state, &next, session, state.credential(session)) else {
            continue;
        };
        if cut(state, session).is_some() {
            // An earlier change has cut it off.
            continue;
        }
        preview.cut += 1;
        if preview.sessions.len() < CUT_SESSIONS_MAX {
            preview.sessions.push(CutSession {
                session,
                identity: shown_identity(identity_of(state, session)).to_owned(),
                reason: denial.to_string(),
            });
        }
    }
    run
}
