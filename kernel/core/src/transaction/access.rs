//! The replacement of the access document, and what it means for waits (rule R54).

use std::collections::BTreeSet;
use std::sync::Arc;

use folkmoot_proto::SessionId;
use folkmoot_proto::access::{
    Access, Applied, ClusterPart, Credential, Revocations, Right, Rights, SASL_PREFIX, SetAccess,
    Target, ZOOKEEPER,
};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::reply::{KernelRefusal, Outcome, Refusal, Reply};

use super::bounds::Bounds;
use super::groups::json;
use super::policies::memo_of;
use super::revocations::{check_level, demands_on, let_expire};
use super::sessions::end_session;
use super::{KERNEL_MOUNT, TransactionBuilder};
use crate::access::{cut, identity_of, may_own, rights_of};
use crate::fairness::share;
use crate::mutation::{self, Mutation};
use crate::state::team_sums::{Measure, sum};
use crate::state::{LEVEL_OF_ACCESS, LEVEL_OF_GATEWAY_NAMES, View, Wait, usage};

/// Executes the kernel's operation `set-access`.
pub(crate) fn set(
    builder: &mut TransactionBuilder,
    caller: SessionId,
    payload: &[u8],
) -> Result<Outcome, Refusal> {
    let access = next(builder.view(), payload)?;
    check_keeps_control(builder.view(), caller, &access)?;
    let version = access.version();
    // An operator's low limit for transactions must not stand in the way of a revocation.
    builder.bounds = Bounds::WIDEST;
    end_inquiries(builder, &access)?;
    let access = Arc::new(access);
    builder.effect(Effect::SetAccess { access })?;
    if mutation::is_on(Mutation::CloseCutAtOnce) {
        let mut sessions = builder.view().sessions();
        sessions.retain(|session| cut(builder.view(), *session).is_some());
        for session in sessions {
            end_session(builder, session, true)?;
        }
    }
    Ok(Outcome::Invoked(json(&Applied { version })))
}

/// Gives a session of the gateway the identity of its SASL user, who keeps all roles of `zookeeper`.
pub(crate) fn log_in(
    builder: &mut TransactionBuilder,
    session: SessionId,
    user: &str,
) -> Result<Outcome, Refusal> {
    let view = builder.view();
    check_level(view, LEVEL_OF_GATEWAY_NAMES)?;
    let can_log_in =
        |it: &&Credential| it.identity == ZOOKEEPER || it.identity.starts_with(SASL_PREFIX);
    let Some(former) = view.credential(session).filter(can_log_in) else {
        let reason =
            "only a ZooKeeper client without a certificate can become a SASL user".to_owned();
        return Err(Refusal::BadArguments { reason });
    };
    let credential = Box::new(Credential {
        identity: format!("{SASL_PREFIX}{user}"),
        ..former.clone()
    });
    if let Some(access) = view
        .access()
        .filter(|_| former.identity != credential.identity)
    {
        let (before, after) = (
            rights_of(view, session),
            Rights::admit(Some(access), &credential)?,
        );
        if former.identity != ZOOKEEPER && !mutation::is_on(Mutation::LoginAsAnother) {
            return Err(after
                .denial("has resumed the session of another user: open a new one")
                .into());
        }
        check_room(view, access, &before, &after)?;
    }
    builder.effect(Effect::IdentifySession {
        session,
        credential,
    })?;
    Ok(Outcome::Invoked(Vec::new()))
}

/// Checks the limits on sessions of the roles and the team that a session enters (rule R55).
fn check_room(
    view: &impl View,
    access: &Access,
    before: &Rights<'_>,
    after: &Rights<'_>,
) -> Result<(), Refusal> {
    let check = |roles: &str, open: u64, limit| match open < limit {
        true => Ok(()),
        false => Err(Refusal::TooLarge {
            what: format!("sessions of {roles}"),
            limit,
            actual: open + 1,
        }),
    };
    for (name, role) in after.roles() {
        if let Some(limit) = role
            .sessions
            .filter(|_| before.roles().all(|(own, _)| own != name))
        {
            check(name, usage::sessions_of(view, name), limit)?;
        }
    }
    match [before, after].map(|rights| access.identity_team(rights.identity())) {
        [former, Some(team)] if former.as_ref() != Some(&team) => {
            let own = sum(view, Measure::Sessions, Some(&team));
            let others = view.counters().sessions.saturating_sub(own + 1);
            check(
                &team.to_string(),
                own,
                share(view.limits().sessions_max.into(), others),
            )
        }
        _ => Ok(()),
    }
}

/// Returns the document that a [`SetAccess`] would install.
pub(crate) fn next(view: &impl View, payload: &[u8]) -> Result<Access, Refusal> {
    check_level(view, LEVEL_OF_ACCESS)?;
    let invalid = |error: &dyn ToString| {
        let reason = error.to_string();
        Refusal::from(KernelRefusal::InvalidDocument { reason })
    };
    let SetAccess {
        expected,
        mut document,
        mut revocations,
    } = serde_json::from_slice(payload).map_err(|error| invalid(&error))?;
    if !revocations.is_empty() {
        check_level(view, Revocations::FEATURE_LEVEL)?;
    }
    let version = view.access().map_or(0, |access| access.version());
    if expected != version {
        return Err(KernelRefusal::DocumentChanged { version, expected }.into());
    }
    if let Some(former) = view.access() {
        document.revoked.extend(&former.document().revoked);
        if !mutation::is_on(Mutation::ForgetRevocations) {
            revocations.add(former.revocations());
        }
    }
    Access::with_revocations(version + 1, document, revocations).map_err(|error| invalid(&error))
}

/// Checks that the caller could replace the document again.
pub(crate) fn check_keeps_control(
    view: &impl View,
    caller: SessionId,
    access: &Access,
) -> Result<(), Refusal> {
    let unnamed = Credential::named(identity_of(view, caller));
    let credential = view.credential(caller).unwrap_or(&unnamed);
    let document = Target::Cluster(ClusterPart::Access);
    let kept = Rights::admit(Some(access), credential);
    let kept = kept.and_then(|rights| rights.check(Right::Manage, document));
    kept.map_err(|denial| {
        let denial = denial.into();
        KernelRefusal::LockOut { denial }.into()
    })
}

/// Ends the previews and shadows of identities that lose a grant. Their waits do not name a target.
fn end_inquiries(builder: &mut TransactionBuilder, next: &Access) -> Result<(), Refusal> {
    for ticket in builder.view().waits_of_mount(KERNEL_MOUNT) {
        let view = builder.view();
        let Some(wait) = memo_of(view, ticket).and(view.wait(ticket)).cloned() else {
            continue;
        };
        let before = rights_of(view, wait.session);
        let after = Rights::new(Some(next), before.identity());
        let managed = |rights: &Rights<'_>| -> BTreeSet<String> {
            rights
                .roles()
                .flat_map(|(_, role)| role.manage.clone())
                .collect()
        };
        let keeps_all = !before.is_unlimited() && managed(&before).is_subset(&managed(&after));
        if !(keeps_all || after.is_unlimited() || managed(&after).contains("*")) {
            let denial = after.denial("has lost a right while this request waited: send it again");
            builder.complete(&wait, Err(denial.into()))?;
        }
    }
    Ok(())
}

/// Returns the result that a wait gets. A session that has lost `call` at the mount gets nothing
/// from the plugin. It then expires, even if the right returns: it may hold a grant that its client
/// does not know.
pub(super) fn result_for(
    builder: &mut TransactionBuilder,
    wait: &Wait,
    reply: Reply,
) -> Result<Reply, Refusal> {
    let view = builder.view();
    let is_of_plugin = matches!(reply, Ok(_) | Err(Refusal::Rejected { .. }));
    let Some(mount) = view
        .access()
        .filter(|_| is_of_plugin)
        .and_then(|_| view.mount(wait.mount))
    else {
        return Ok(reply);
    };
    let Err(denial) = rights_of(view, wait.session).check(Right::Call, Target::Path(&mount.path))
    else {
        return Ok(reply);
    };
    if reply.is_ok() && view.session(wait.session).is_some() && view.ending(wait.session).is_none()
    {
        let_expire(builder, wait.session)?;
    }
    Ok(Err(denial.into()))
}

/// Returns whether a session can get an ephemeral node. A plugin could otherwise cut off one that it
/// follows, and that has lost its right there. One that is about to expire gets the node, so that a
/// plugin can pass a lock on as usual.
pub(super) fn accepts_node(view: &impl View, owner: SessionId, path: &str) -> bool {
    view.access().is_none()
        || may_own(&rights_of(view, owner), path)
        || cut(view, owner).is_some()
        || demands_on(view, owner).expiring
}
