//! `folkmoot hold` and `folkmoot lock`: run a job while the session holds something that a plugin
//! has granted. `folkmoot consume` does so for each item of a queue.

pub(crate) mod args;
mod consume;
mod outcome;
pub(crate) mod revoke;

use std::io::IsTerminal as _;
use std::pin::Pin;

use folkmoot_admin::inspect::mounts::MountedName;
use folkmoot_client::{
    CallError, ErrorKind, GrantError, GrantGuard, Guard, NoResponse, Refusal, Session,
    SessionState, Zxid,
};
use folkmoot_sdk::fair_queue::QueueName;
use folkmoot_sdk::rejection::Rejection;
use serde::{Deserialize, Serialize};

use crate::args::{Global, for_plugin};
use crate::commands::node::call::Call;
use crate::commands::usage::paths::incomplete_lock;
use crate::components::standard;
use crate::connect::{CLOSE_WITHIN, Interrupts, with_session};
use crate::failure::{Code, Failure};
use crate::supervise::{Claim, Job, Supervisor, no_answer, session_ended, with_supervisor};
use crate::ui::{Output, json, note};
use args::{Grants, Hold, Lock, WhileHeld};
use outcome::Outcome;
use revoke::Revoke;

/// The variable that lists the locks of the enclosing jobs.
const ENCLOSING_LOCKS: &str = "FOLKMOOT_ENCLOSING_LOCKS";

/// The size of the largest reply that a job gets. Linux limits a variable to 128 KiB.
const REPLY_BYTES_MAX: usize = 127 * 1024;

/// The exit code that shells use for SIGTERM.
const TERMINATED: u8 = 143;

/// Runs a command, and returns its exit code.
pub(crate) async fn run(global: &Global, command: Grants, out: Output) -> Result<u8, Failure> {
    let revoke = match command {
        Grants::Hold(arguments) => {
            let program = arguments.run.command.first().cloned();
            let body = async |supervisor: &mut _| hold(supervisor, arguments).await;
            return with_supervisor(global, program, body).await;
        }
        Grants::Consume(arguments) => {
            let program = arguments.command.first().cloned();
            let body = async |supervisor: &mut _| consume::run(supervisor, arguments).await;
            return with_supervisor(global, program, body).await;
        }
        Grants::Lock(arguments) if !arguments.revoke => {
            let program = arguments.run.command.first().cloned();
            let body = async |supervisor: &mut _| lock(supervisor, arguments).await;
            return with_supervisor(global, program, body).await;
        }
        Grants::Lock(lock) => {
            // A script can treat any text on stderr as a failure, as cron does.
            if std::io::stderr().is_terminal() {
                note("warning: `lock --revoke` is deprecated: use `folkmoot revoke`".to_owned());
            }
            Revoke {
                path: lock.lock,
                token: None,
                now: lock.now,
                wait: lock.run.wait,
            }
        }
        Grants::Revoke(revoke) => revoke,
    };
    let body = async |session: &_| revoke::run(session, &revoke, out).await;
    with_session(global, Interrupts::End, body).await?;
    Ok(0)
}

/// Runs the job of `folkmoot hold`, and returns its exit code.
async fn hold(supervisor: &mut Supervisor, arguments: Hold) -> Result<u8, Failure> {
    let call = Call {
        mount: arguments.mount,
        operation: arguments.operation,
        payload: for_plugin(arguments.payload.into_bytes()),
        wait: arguments.run.wait,
        times_out: false,
    };
    let held = "nothing was granted by the end of --wait, and the request was cancelled";
    let mut grant = acquire(supervisor, &call, held).await?;
    grant.sends_outcome = true;
    run_job(supervisor, grant, &arguments.run).await
}

/// Runs the job of `folkmoot lock`, and returns its exit code.
async fn lock(supervisor: &mut Supervisor, arguments: Lock) -> Result<u8, Failure> {
    let Lock { lock, shared, .. } = arguments;
    let session = supervisor.session().clone();
    let (mount, name) = supervisor.wait(split(&session, &lock)).await??;
    let call = |mount: &str, name: &str| Call {
        mount: mount.to_owned(),
        operation: "acquire".to_owned(),
        payload: json(&Acquire { name, shared }).into_bytes(),
        wait: arguments.run.wait,
        times_out: false,
    };
    let mut enclosing = EnclosingLock::inherited();
    for outer in &enclosing {
        let conflicts = outer.lock == lock && !(outer.shared && shared);
        if conflicts && supervisor.wait(outer.is_held(&session)).await? {
            let text = format!(
                "{lock} is held by the job that this command belongs to, which would wait for \
                 itself: take the lock only once"
            );
            return Err(Code::Held.because(text));
        }
    }
    let held = format!("{lock} is held by another session");
    let mut acquired = acquire(supervisor, &call(mount, name), &held).await;
    // An identity that may only call a mount does not find it in the list of mounts.
    for (end, _) in mount.rmatch_indices('/').filter(|(end, _)| *end > 0) {
        if !matches!(&acquired, Err(failure) if failure.code == Code::UnknownMount) {
            break;
        }
        let (above, rest) = lock.split_at(end);
        let name = rest.strip_prefix('/').unwrap_or(rest);
        match acquire(supervisor, &call(above, name), &held).await {
            Err(failure) if matches!(failure.code, Code::UnknownMount | Code::AccessDenied) => {}
            found => acquired = found,
        }
    }
    let mut grant = match acquired {
        Ok(grant) => grant,
        // This release accepts the name, so the plugin is from an earlier one.
        Err(failure)
            if failure.code == Code::BadName
                && name.contains('/')
                && QueueName::parse(name.to_owned()).is_ok() =>
        {
            let text = format!(
                "the plugin at {mount} accepts no slash in a name: if it is the standard one, run \
                 `folkmoot mount upgrade {mount} lock --standard`"
            );
            return Err(Code::BadName.because(text));
        }
        Err(failure) if failure.code == Code::BadArguments => {
            let sent = json(&Acquire { name, shared });
            return Err(failure.and(format!(
                "`lock` sends {sent}: if the plugin needs other arguments, use `folkmoot hold \
                 {mount} acquire JSON`"
            )));
        }
        Err(failure) => return Err(failure),
    };
    let Guard { path, token } = grant.guard.guard();
    enclosing.push(EnclosingLock {
        lock,
        shared,
        path,
        token,
    });
    grant.variables.push((ENCLOSING_LOCKS, json(&enclosing)));
    run_job(supervisor, grant, &arguments.run).await
}

/// Divides the path of a lock or a queue into its mount and its name. Both can contain slashes.
async fn split<'a>(session: &Session, lock: &'a str) -> Result<(&'a str, &'a str), Failure> {
    let parts = lock.rsplit_once('/');
    let Some((parent, last)) = parts.filter(|(parent, _)| !parent.is_empty()) else {
        return Err(incomplete_lock(lock));
    };
    if parent.rfind('/') == Some(0) {
        return Ok((parent, last));
    }
    let place = MountedName::find(session, parent).await?;
    let mount = place.map(|place| place.mount.path.len());
    let length = mount.or(standard::mount_of(parent).map(str::len));
    let parts = length.and_then(|length| Some((lock.get(..length)?, lock.get(length + 1..)?)));
    Ok(parts.unwrap_or((parent, last)))
}

/// The arguments of the lock plugin's operation `acquire`.
#[derive(Serialize)]
struct Acquire<'a> {
    name: &'a str,
    /// Omitted if false, because a semaphore rejects it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    shared: bool,
}

/// The lock of a job that this process belongs to.
#[derive(Deserialize, Serialize)]
struct EnclosingLock {
    lock: String,
    shared: bool,
    path: String,
    token: Zxid,
}

impl EnclosingLock {
    fn inherited() -> Vec<Self> {
        let text = std::env::var(ENCLOSING_LOCKS).unwrap_or_default();
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// Returns whether the grant exists. The variable can outlive it, or stem from another cluster.
    async fn is_held(&self, session: &Session) -> bool {
        let node = session.linearizable().exists(&self.path).await;
        matches!(node, Ok(Some(node)) if node.czxid == self.token)
    }
}

/// A grant, and the variables that describe it to the job.
struct Grant {
    guard: GrantGuard,
    variables: Vec<(&'static str, String)>,
    sends_outcome: bool,
}

/// The reply of a queue's operation `take`, which is not a grant.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Taken {
    deliveries: Vec<Receipt>,
}

#[derive(Deserialize, Serialize)]
struct Receipt {
    token: Zxid,
    guard: String,
}

impl Taken {
    /// Returns the items without counting an attempt, and then the failure of `hold`.
    async fn give_back(self, session: &Session, call: &Call) -> Failure {
        let mount = &call.mount;
        for receipt in &self.deliveries {
            // After an error, the end of the session gives the item back.
            let _ = session.call(mount, "return", json(receipt)).await;
        }
        Code::BadReply.because(format!(
            "`hold` cannot work on the items of a queue, so the command did not run, and the items stay \
             in the queue: use `folkmoot consume {mount}/NAME -- COMMAND`"
        ))
    }
}

/// Waits for what `call` grants. `held` is the error message if it is not granted in time.
async fn acquire(supervisor: &mut Supervisor, call: &Call, held: &str) -> Result<Grant, Failure> {
    let session = supervisor.session().clone();
    let reply = call.request(&session, supervisor.timeout(), None);
    let reply = match supervisor.wait(reply).await? {
        Ok(Some(reply)) => reply,
        Ok(None) => return Err(Code::Held.because(held)),
        Err(error) if error.kind() == ErrorKind::FormerLeases => {
            return Err(Code::Held.because(error));
        }
        Err(CallError::NoResponse(NoResponse::SessionEnded { .. }))
        | Err(CallError::Refused(Refusal::SessionEnded)) => return Err(session_ended()),
        Err(CallError::NoResponse(_)) => return Err(no_answer()),
        Err(error) => return Err(error.into()),
    };
    if let Ok(taken) = serde_json::from_slice::<Taken>(&reply) {
        return Err(supervisor.wait(taken.give_back(&session, call)).await?);
    }
    #[expect(deprecated, reason = "a job is the only holder in its session")]
    let guard = GrantGuard::new(&session, &call.mount, &reply).map_err(|error| match error {
        CallError::BadReply { .. } => Code::BadReply.because(format!(
            "the operation {} of {} has taken effect, but the command did not run, because the \
             reply has no token and guard: use `folkmoot call` for operations that grant nothing",
            call.operation, call.mount
        )),
        error => error.into(),
    })?;
    let Guard { path, token } = guard.guard();
    let mut reply = String::from_utf8_lossy(&reply).into_owned();
    if reply.len() > REPLY_BYTES_MAX {
        note("FOLKMOOT_REPLY is empty: the plugin's reply is too large for a variable");
        reply.clear();
    }
    let variables = vec![
        ("FOLKMOOT_FENCING_TOKEN", token.to_string()),
        ("FOLKMOOT_GUARD", format!("{path}={token}")),
        ("FOLKMOOT_REPLY", reply),
    ];
    Ok(Grant {
        guard,
        variables,
        sends_outcome: false,
    })
}

/// Runs the job, and releases the grant after it.
async fn run_job(
    supervisor: &mut Supervisor,
    grant: Grant,
    arguments: &WhileHeld,
) -> Result<u8, Failure> {
    let Grant {
        guard,
        variables,
        sends_outcome,
    } = grant;
    let job = Job {
        command: &arguments.command,
        variables: &variables,
        grace: arguments.grace,
    };
    let ended = supervisor.run(job, Claim::Grant(&guard)).await;
    let lost = |text: &str| Code::GrantLost.because(text);
    let code = ended.and_then(|code| {
        code.ok_or_else(|| lost("the grant was lost, and the command was stopped"))
    });
    let was_told_to_stop = supervisor.was_told_to_stop();
    // A shutdown can signal the job before this process.
    if arguments.keep_on_signal && (code == Ok(TERMINATED) || was_told_to_stop) {
        supervisor.leave_session_open();
    }
    if supervisor.leaves_session_open() {
        note("the grant is not released, and the session is left to expire");
        // Dropping the guard would release the grant.
        std::mem::forget(guard);
        return code;
    }
    let outcome = Outcome::new(code.as_ref().ok().copied(), was_told_to_stop);
    let release: Pin<Box<dyn Future<Output = Result<(), GrantError>> + '_>> = match sends_outcome {
        true => Box::pin(guard.release_with(&outcome)),
        false => Box::pin(guard.release()),
    };
    let Ok(code) = code else {
        // The cluster may be unreachable. If it is not, the session must outlast a rejection of the
        // outcome, because some grants end only with the release that follows it.
        if sends_outcome && supervisor.session().state() == SessionState::Active {
            let _ = tokio::time::timeout(CLOSE_WITHIN, release).await;
        }
        return code;
    };
    match release.await {
        Ok(()) => {}
        // Most recipes take no outcome, and are released without it.
        Err(GrantError::Call(CallError::Rejected { code, .. }))
            if sends_outcome && code == Rejection::BAD_ARGUMENTS => {}
        Err(GrantError::NotHeld { .. }) => {
            return Err(lost(&format!(
                "the grant was lost before its release, and the command exited with {code}: check \
                 whether it ran beside another holder"
            )));
        }
        Err(error) if sends_outcome => note(format!(
            "the recipe has not confirmed the release with the job's outcome: {error}"
        )),
        Err(error) => note(format!(
            "the grant could not be released, and lasts until the session ends: {error}"
        )),
    }
    Ok(code)
}
