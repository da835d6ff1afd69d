//! Requests that wait for a policy: for a preview of its plan, or for a check of its configuration.
//! The memo of their waits also marks the request for a comparison (`plugin shadow`), and for an
//! installation.

use folkmoot_proto::access::Team;
use folkmoot_proto::codec::Compact;
use folkmoot_proto::limits::POLICY_CONFIG_BYTES_MAX;
use folkmoot_proto::partition::PolicyConfig;
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::{Digest, RequestId, SessionId, Ticket};

use super::components::world_of_policy;
use super::tree::{check_count, check_limit};
use super::{KERNEL_MOUNT, TransactionBuilder};
use crate::access::team_of;
use crate::fairness::share;
use crate::state::View;

/// Time limit for the whole request, in milliseconds on the log clock. It allows for queueing, and
/// for a second leader to ask again.
const WAIT_MS: u64 = 25_000;
/// Maximum number of requests that wait for policies, over all sessions.
pub(crate) const WAITS_MAX: usize = 256;

/// The purpose of a wait that the leader completes. The wait's memo stores it.
#[derive(Debug)]
pub(crate) enum Memo {
    /// The plan that a policy would make for a group's map.
    Preview { group: String, choice: PolicyConfig },
    /// The check of a configuration by its policy.
    Try { choice: PolicyConfig },
    /// The report of a comparison, which only the leader that began it can make.
    Shadow,
    /// The examination of an upload, which may be stored under another key than its digest.
    Install { digest: Digest },
}

folkmoot_proto::compact_enum!(Memo {
    1 = Preview { group, choice },
    2 = Try { choice },
    3 = Shadow,
    4 = Install { digest },
});

/// Makes a request wait for the plan that a policy would make for a group's map.
pub(crate) fn begin_preview(
    builder: &mut TransactionBuilder,
    waiter: (SessionId, RequestId),
    group: String,
    choice: PolicyConfig,
) -> Result<Outcome, Refusal> {
    check_configuration(&choice)?;
    begin(builder, waiter, &Memo::Preview { group, choice })
}

/// Makes a request wait until a policy, of any world, has checked a configuration.
pub(crate) fn begin_try(
    builder: &mut TransactionBuilder,
    waiter: (SessionId, RequestId),
    choice: PolicyConfig,
) -> Result<Outcome, Refusal> {
    world_of_policy(builder.view(), choice.digest)?;
    check_configuration(&choice)?;
    begin(builder, waiter, &Memo::Try { choice })
}

fn check_configuration(choice: &PolicyConfig) -> Result<(), Refusal> {
    let bytes = choice.configuration.len();
    let what = "bytes of a policy's configuration";
    check_count(what, bytes, POLICY_CONFIG_BYTES_MAX)
}

fn begin(
    builder: &mut TransactionBuilder,
    (session, request): (SessionId, RequestId),
    memo: &Memo,
) -> Result<Outcome, Refusal> {
    check_room(builder.view(), session)?;
    let deadline = builder.stamp().log_time.plus_millis(WAIT_MS);
    let memo = memo.to_compact();
    builder.begin_wait(session, request, KERNEL_MOUNT, Some(deadline), memo)?;
    Ok(Outcome::Waiting(Ticket(builder.stamp().zxid.0)))
}

fn check_room(view: &impl View, session: SessionId) -> Result<(), Refusal> {
    let waits = view.waits_of_mount(KERNEL_MOUNT);
    check_count(
        "requests that wait for policies",
        waits.len() + 1,
        WAITS_MAX,
    )?;
    let Some(team) = team_of(view, session) else {
        return Ok(());
    };
    let teams = waits
        .iter()
        .filter_map(|ticket| waiting_team(view, *ticket));
    let own = teams.filter(|other| *other == team).count() as u64;
    let most = share(WAITS_MAX as u64, waits.len() as u64 - own);
    check_limit("requests of a team that wait for policies", own + 1, most)
}

/// Returns the team of the session that waits under a ticket.
pub(crate) fn waiting_team(view: &impl View, ticket: Ticket) -> Option<Team> {
    team_of(view, view.wait(ticket)?.session)
}

/// Returns the purpose of a wait. Returns none if the wait has ended or has another purpose.
pub(crate) fn memo_of(view: &impl View, ticket: Ticket) -> Option<Memo> {
    let wait = view.wait(ticket)?;
    let is_ours = wait.mount == KERNEL_MOUNT;
    is_ours.then(|| Memo::from_compact(&wait.memo).ok())?
}
