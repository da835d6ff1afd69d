//! `folkmoot member join`: runs a job as a member of a group.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use folkmoot_client::{
    ClientConfig, Group, MapError, Member, MemberSpec, NoResponse, PartitionMap, Refusal, Session,
    SessionInfo, SessionState, Term, WriteError, cluster_status,
};
use folkmoot_proto::group::live_path;
use folkmoot_proto::limits::RESTART_DELAY_MS_MAX;
use tokio::sync::mpsc;

use super::args::Join;
use super::pipes::Pipes;
use super::worker::{Handler, Worker};
use crate::failure::{Code, Failure};
use crate::former_leases::LeaseWait;
use crate::supervise::{
    Claim, Job, Limit, Supervisor, cannot_supervise, no_answer, note_in_background, session_ended,
};
use crate::ui::note;

/// The session timeouts after which the session of a dead process has expired, with any detector.
/// A new leader can count them from the beginning.
const EXPIRY_TIMEOUTS: u32 = 3;
/// The time between two looks at an id that is in use, and between two notes about it.
const LOOK_EVERY: Duration = Duration::from_millis(200);
const NOTE_EVERY: Duration = Duration::from_secs(5);
/// The exit code of a command that SIGTERM has ended. A shutdown can signal it first.
const TERMINATED: u8 = 143;

/// Joins the group, runs the command, and returns its exit code.
pub(super) async fn run(supervisor: &mut Supervisor, mut arguments: Join) -> Result<u8, Failure> {
    // The cluster would refuse a longer delay only after the job has ended.
    let longest = Duration::from_millis(RESTART_DELAY_MS_MAX);
    if arguments.restart_delay > Some(longest) {
        let seconds = longest.as_secs();
        note(format!(
            "warning: --restart-delay is cut to its maximum of {seconds} seconds"
        ));
        arguments.restart_delay = Some(longest);
    }
    let (session, config) = (supervisor.session().clone(), supervisor.config.clone());
    let member = supervisor
        .wait(enter(&session, &config, &arguments))
        .await??;
    let guard = member.guard();
    let variables = [
        ("FOLKMOOT_GROUP", arguments.group.clone()),
        ("FOLKMOOT_MEMBER", arguments.id.clone()),
        ("FOLKMOOT_INCARNATION", member.incarnation().to_string()),
        ("FOLKMOOT_GUARD", format!("{}={}", guard.path, guard.token)),
    ];
    let job = Job {
        command: &arguments.command,
        variables: &variables,
        grace: arguments.grace,
    };
    let ended = if arguments.partitions {
        own(supervisor, &member, job, &arguments).await
    } else {
        let advice = advise_on_readiness(session.clone(), arguments.group.clone());
        let advice = tokio::spawn(advice);
        let ended = supervisor.run(job, Claim::Membership).await;
        advice.abort();
        let text = "the lease of the session expired, and the command was stopped";
        ended.and_then(|code| code.ok_or_else(|| Code::SessionLost.because(text)))
    };
    // The stop of an operator is clean even if the job had to be killed.
    let was_told = supervisor.was_told_to_stop();
    let delay = match ended {
        Ok(0 | TERMINATED) => arguments.restart_delay.or(Some(Duration::ZERO)),
        Err(_) if !was_told || session.state() != SessionState::Active => None,
        _ => arguments
            .restart_delay
            .or(was_told.then_some(Duration::ZERO)),
    };
    // An error is only noted, so that this process still exits with the code of the command.
    if let Some(delay) = delay
        && let Err(error) = member.announce_restart(delay).await
    {
        note(format!(
            "the member's partitions may wait for the offline delay of their map: {error}"
        ));
    }
    ended
}

/// Runs a job that owns partitions, and returns its exit code.
async fn own(
    supervisor: &mut Supervisor,
    member: &Member,
    job: Job<'_>,
    arguments: &Join,
) -> Result<u8, Failure> {
    let (pipes, ends) = Pipes::open().map_err(cannot_supervise)?;
    let (sender, calls) = mpsc::unbounded_channel();
    let handler = Handler {
        calls: sender,
        data_events: arguments.data_events,
    };
    let owner = supervisor.wait(member.partitions(handler)).await?;
    let owner = owner.map_err(|error| match error {
        MapError::SessionEnded { .. } => session_ended(),
        MapError::TimedOut { .. } => no_answer(),
        error => error.into(),
    })?;
    let session = supervisor.session();
    let limit = Limit::new(session.timeout());
    let mut worker = Worker::new(session, (owner, calls), pipes, &limit, arguments);
    supervisor.pass_descriptors(ends);
    let mut failure = None;
    let exchange = async {
        failure = Some(worker.run().await);
        limit.stop();
        std::future::pending().await
    };
    let ended = tokio::select! {
        biased;
        ended = supervisor.run(job, Claim::Partitions(&limit)) => ended?,
        never = exchange => never,
    };
    match failure {
        Some(failure) => Err(failure),
        None => ended.ok_or_else(|| worker.why_stopped()),
    }
}

/// Joins the group. If another session has the id, waits for its end: a process that has crashed
/// cannot be told from one that is cut off and still works, so neither is evicted (rule R34).
/// Only `--wait` limits the wait for the leases of a replaced cluster.
async fn enter(
    session: &Session,
    config: &ClientConfig,
    arguments: &Join,
) -> Result<Member, Failure> {
    let spec = MemberSpec {
        address: arguments.address.clone(),
        zone: arguments.zone.clone(),
        capacity: arguments.capacity.clone(),
        meta: meta(&arguments.meta)?,
    };
    let (group, id) = (Group::new(session, &arguments.group), &arguments.id);
    let live = format!("{}/{id}", live_path(&arguments.group));
    let (began, mut note_after) = (Instant::now(), Duration::ZERO);
    let mut leases = LeaseWait::new(arguments.wait);
    // The default wait counts from the first refusal that is seen in the leader's term.
    let (mut counted_term, mut counted_from) = (None, Duration::ZERO);
    loop {
        match group.join(id, spec.clone()).await {
            Ok(member) => return Ok(member),
            Err(WriteError::Refused(Refusal::MemberInUse { .. })) => {}
            Err(error) if leases.outlasts(error.kind()) => {
                leases.pause(error).await;
                counted_from = began.elapsed();
                continue;
            }
            Err(
                WriteError::NoResponse(NoResponse::SessionEnded { .. })
                | WriteError::Refused(Refusal::SessionEnded),
            ) => return Err(session_ended()),
            Err(WriteError::NoResponse(_)) => return Err(no_answer()),
            Err(error) => return Err(error.into()),
        }
        let holder = holder(session, &live).await;
        let timeout = (holder.as_ref()).map_or(session.timeout(), |holder| {
            Duration::from_millis(holder.timeout_ms.into())
        });
        if arguments.wait.is_none() {
            let term = Box::pin(current_term(config.clone())).await;
            if term > counted_term {
                (counted_term, counted_from) = (term, began.elapsed());
            }
        }
        let default = counted_from + EXPIRY_TIMEOUTS * timeout;
        let wait = arguments.wait.unwrap_or(default);
        let place = holder.as_ref().and_then(place_of).unwrap_or_default();
        let group = &arguments.group;
        let in_use = format!("member {id} of {group} belongs to another session{place}");
        if began.elapsed() >= wait {
            let text = format!("{in_use}: stop its process, choose another --id, or raise --wait");
            return Err(Code::MemberInUse.because(text));
        }
        // Reads leave no trace in the log, unlike refused joins.
        while let Some(left) = wait.checked_sub(began.elapsed()) {
            if began.elapsed() >= note_after {
                note_after = began.elapsed() + NOTE_EVERY;
                let seconds = left.as_secs_f64().ceil();
                note(format!("{in_use}: waiting up to {seconds} s for its end"));
            }
            tokio::time::sleep(LOOK_EVERY).await;
            if !matches!(session.exists(&live).await, Ok(Some(_))) {
                break;
            }
        }
    }
}

/// Returns the highest term of the servers, if any of them reports its status to this client.
async fn current_term(config: ClientConfig) -> Option<Term> {
    let servers = cluster_status(config).await.ok()?.into_iter();
    servers.filter_map(|one| Some(one.status.ok()?.term)).max()
}

/// Returns the session of a live node, if this client may see it.
async fn holder(session: &Session, live: &str) -> Option<SessionInfo> {
    let owner = session.exists(live).await.ok()??.ephemeral_owner?;
    session.session_info(owner).await.ok()?
}

fn place_of(holder: &SessionInfo) -> Option<String> {
    let (pid, host) = (holder.process.pid?, holder.process.host.as_ref()?);
    Some(format!(", of process {pid} on {host}"))
}

/// Writes a note if the map waits for reports, which a command without `--partitions` cannot send.
/// Ends once the group has a map, so that the member does not keep a copy of it.
async fn advise_on_readiness(session: Session, group: String) -> Result<(), MapError> {
    let mut map = PartitionMap::new(&session, &group).watch().await?;
    loop {
        match map.read(|full| Some(full.map.as_ref()?.config.readiness)) {
            Ok(false) => return Ok(()),
            Ok(true) => break,
            Err(_) => map.changed().await?,
        }
    }
    note_in_background(format!(
        "this member gets no partitions of {group}, because it does not report them ready: pass \
         --partitions and answer `prepare`, or run `folkmoot partition configure {group} \
         --readiness false`"
    ));
    Ok(())
}

/// Collects the metadata, and refuses duplicate keys.
fn meta(pairs: &[(String, String)]) -> Result<BTreeMap<String, String>, Failure> {
    let mut meta = BTreeMap::new();
    for (key, value) in pairs {
        if meta.insert(key.clone(), value.clone()).is_some() {
            return Err(Failure::configuration(format!(
                "--meta {key} is given twice"
            )));
        }
    }
    Ok(meta)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_with_a_duplicate_key_is_refused() {
        let pair = |key: &str| (key.to_owned(), "v".to_owned());
        assert_eq!(meta(&[pair("a"), pair("b")]).unwrap().len(), 2);
        assert!(meta(&[pair("a"), pair("a")]).is_err());
    }
}
