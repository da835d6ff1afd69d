//! A service that works while it leads an election.

use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::oneshot;
use tokio::time::timeout;

use super::retry::is_own;
use super::{LOSS_CHECK, ServiceError, Stop, supervise};
use crate::session::overrun::{Overrun, Watchdog};
use crate::{Client, Election, GrantError, GrantGuard, Guard, Session, SessionState};

/// A candidate and its election, for [`Client::lead`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Campaign {
    mount: String,
    name: String,
    id: String,
    data: String,
    priority: u32,
}

impl Campaign {
    /// Describes the candidate `id` in the election `name`, without data and with priority 0.
    #[must_use]
    pub fn new(mount: &str, name: &str, id: &str) -> Self {
        Self {
            mount: mount.to_owned(),
            name: name.to_owned(),
            id: id.to_owned(),
            data: String::new(),
            priority: 0,
        }
    }

    /// Sets the data with which each leadership begins, such as an address.
    #[must_use]
    pub fn with_data(mut self, data: &str) -> Self {
        self.data = data.to_owned();
        self
    }

    /// Sets the priority: see [`Election::with_priority`].
    #[must_use]
    pub fn with_priority(mut self, priority: u32) -> Self {
        self.priority = priority;
        self
    }
}

/// The grant that [`Client::lead`] lends to its work. Its `session()` guards every write.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Leadership {
    election: Election,
    grant: Arc<GrantGuard>,
}

impl Leadership {
    /// Changes the published data. The token stays.
    ///
    /// # Errors
    ///
    /// See [`Election::proclaim`].
    pub async fn proclaim(&self, data: &str) -> Result<(), GrantError> {
        self.election.proclaim(&self.grant, data).await
    }
}

impl Deref for Leadership {
    type Target = GrantGuard;

    fn deref(&self) -> &GrantGuard {
        &self.grant
    }
}

impl Client {
    /// Campaigns, runs `work` as the leader, and campaigns again after each loss. It returns after
    /// `shutdown` has completed, or when the work returns without having been stopped.
    ///
    /// The [`Stop`] is requested at jeopardy, a loss, a revocation and the shutdown. The grant is
    /// released after the work has returned. After a stop that the shutdown has not caused, any error of
    /// the work is only logged. Work that ignores its stop is an [overrun](Client::exit_on_overrun).
    ///
    /// ```no_run
    /// # use folkmoot_client::{Campaign, Client, ServiceError};
    /// # use tokio::signal::ctrl_c;
    /// # async fn example(client: Client) -> Result<(), ServiceError> {
    /// let alice = Campaign::new("/elections", "reports", "alice");
    /// client.lead(alice, ctrl_c(), |leadership, stop| async move {
    ///     leadership.proclaim("ready").await?;
    ///     stop.requested().await;
    ///     Ok(())
    /// }).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Client::run`].
    pub async fn lead<Work: Future<Output = Result<(), ServiceError>>>(
        &self,
        candidate: Campaign,
        shutdown: impl Future,
        work: impl FnMut(Leadership, Stop) -> Work,
    ) -> Result<(), ServiceError> {
        let work = Mutex::new(work);
        let term = |session: Session, stop: Stop| lead_once(&candidate, &work, session, stop);
        self.serve(shutdown, term).await
    }
}

/// Each leadership has its own session, so that nothing which its work has acquired outlasts it.
async fn lead_once<Work: Future<Output = Result<(), ServiceError>>>(
    candidate: &Campaign,
    work: &Mutex<impl FnMut(Leadership, Stop) -> Work>,
    session: Session,
    stop: Stop,
) -> Result<(), ServiceError> {
    let election = Election::new(&session, &candidate.mount, &candidate.name);
    let election = election.with_priority(candidate.priority);
    let Some(grant) = stop
        .or(election.campaign(&candidate.id, &candidate.data))
        .await
    else {
        return Ok(());
    };
    let grant = Arc::new(grant?);
    if grant.is_safe() {
        let leadership = Leadership {
            election,
            grant: Arc::clone(&grant),
        };
        let begin =
            |stop: Stop| (*work.lock().unwrap_or_else(PoisonError::into_inner))(leadership, stop);
        let (watchdog, alarm) = watch_overrun(candidate, &session, &grant, stop.clone());
        let jeopardy = async {
            tokio::select! {
                () = grant.jeopardy() => {}
                Ok(()) = alarm => {}
            }
        };
        let end = async { stop.or(jeopardy).await.is_some() || !grant.is_safe() };
        let (result, stopped_by_loss) = watchdog.during(supervise(begin, end)).await;
        // The work can detect a loss before its stop is requested.
        let is_lost = match stopped_by_loss {
            Some(is_lost) => is_lost,
            None if is_own(&result) => has_lost(&session, &grant).await,
            None => !grant.is_safe(),
        };
        if !is_lost {
            return result;
        }
        // If the work has closed its session itself, no loss excuses its error.
        let is_excused = is_own(&result) && !session.closing().has_begun();
        if let Err(error) = result {
            if !is_excused {
                return Err(error);
            }
            let election = &candidate.name;
            tracing::warn!(%error, %election, "the work has failed after its leadership");
        }
    }
    let Guard { path, token } = grant.guard();
    Err(GrantError::NotHeld { path, token }.into())
}

/// Also returns the news that the watchdog has seen jeopardy. Busy work can miss a brief one, and must
/// get its stop nevertheless, because its time to obey has begun.
fn watch_overrun(
    candidate: &Campaign,
    session: &Session,
    grant: &GrantGuard,
    stop: Stop,
) -> (Watchdog, oneshot::Receiver<()>) {
    let (raise, alarm) = oneshot::channel();
    let jeopardy = grant.watch_for(SessionState::Jeopardy);
    let stop_requested = async move {
        if stop.or(jeopardy).await.is_some() {
            let _ = raise.send(());
        }
    };
    let Campaign { mount, name, .. } = candidate;
    let watchdog = Overrun::new(session, format!("the work of `lead` for {mount}/{name}"))
        .watch(stop_requested, grant.watch_for(SessionState::LeaseExpired));
    (watchdog, alarm)
}

/// Asks the cluster whether the leadership has ended. Without a prompt answer, the lease decides.
async fn has_lost(session: &Session, grant: &GrantGuard) -> bool {
    if !grant.is_safe() {
        return true;
    }
    let Guard { path, token } = grant.guard();
    let session = session.linearizable();
    let is_gone = match timeout(LOSS_CHECK, session.exists(&path)).await {
        Ok(Ok(node)) => node.is_none_or(|stat| stat.czxid != token),
        _ => false,
    };
    is_gone || !grant.is_safe()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use folkmoot_proto::Zxid;
    use folkmoot_proto::reply::Outcome;
    use tokio::sync::watch;

    use super::*;
    use crate::session::driver::Command;
    use crate::session::tests::unattended;

    #[tokio::test(start_paused = true)]
    async fn busy_work_is_stopped_by_a_jeopardy_that_only_its_watchdog_has_seen() {
        let moment = Duration::from_millis(10);
        let (session, mut inbox) = unattended(None);
        let candidate = Campaign::new("/elections", "e", "a");
        let work = Mutex::new(|_: Leadership, stop: Stop| async move {
            stop.requested().await;
            Ok(())
        });
        let (_running, stop) = watch::channel(());
        let mut term = Box::pin(lead_once(&candidate, &work, session, Stop(stop)));
        assert!(timeout(moment, &mut term).await.is_err());
        let Ok(Command::Request { pending, .. }) = inbox.try_recv() else {
            panic!("no campaign");
        };
        let grant = br#"{"token":9,"guard":"leaders/e"}"#.to_vec();
        pending.answer(Ok((Zxid(9), Outcome::Invoked(grant))));
        assert!(timeout(moment, &mut term).await.is_err());
        let Ok(Command::FollowGrant { following, .. }) = inbox.try_recv() else {
            panic!("no grant");
        };
        for state in [SessionState::Jeopardy, SessionState::Active] {
            following.lease.send_modify(|lease| lease.state = state);
            tokio::time::sleep(moment).await;
        }
        let ended = timeout(moment, term).await.expect("the work is stopped");
        assert!(ended.unwrap_err().is::<GrantError>());
    }
}
