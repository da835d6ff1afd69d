//! A watch that resumes at its position in each new session.

use folkmoot_client::{
    Session, SessionId, Snapshot, Transaction, Watch, WatchError, WatchOptions, Zxid,
};

use super::Lasting;
use crate::failure::{Code, Failure};
use crate::ui::note;

/// When a new snapshot may replace events that no server has any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resync {
    Never,
    /// Only while the session of the watch lives.
    WithinSession,
    Always,
}

pub(crate) enum Event {
    Transaction(Transaction),
    /// The nodes after a gap in the events.
    Resynced(Snapshot),
}

/// The transactions that change some nodes, each of them once.
pub(crate) struct Events {
    options: WatchOptions,
    resync: Resync,
    /// The last watch that has begun. It keeps its position after its end.
    watch: Watch,
    session: SessionId,
}

impl Events {
    /// Begins to watch. Returns a snapshot if `reads` is set, or if the events after `options.from` are
    /// gone and `resync` permits one.
    pub(crate) async fn begin(
        session: &Session,
        options: WatchOptions,
        reads: bool,
        resync: Resync,
    ) -> Result<(Option<Snapshot>, Self), Failure> {
        let begun = match reads {
            true => read(session, &options).await,
            false => resume(session, &options, resync == Resync::Always).await,
        };
        let (snapshot, watch) = begun.map_err(|error| explain(error, options.from))?;
        let events = Self {
            options,
            resync,
            watch,
            session: session.id(),
        };
        Ok((snapshot, events))
    }

    pub(crate) fn position(&self) -> Zxid {
        self.watch.position()
    }

    /// Waits for the next event, through any outage.
    pub(crate) async fn next(&mut self, lasting: &mut Lasting) -> Result<Event, Failure> {
        loop {
            let error = match next_transaction(&mut self.watch).await {
                Ok(transaction) => return Ok(Event::Transaction(transaction)),
                Err(error) => error,
            };
            if let Some(snapshot) = self.replace_watch(lasting, error).await? {
                return Ok(Event::Resynced(snapshot));
            }
        }
    }

    async fn replace_watch(
        &mut self,
        lasting: &mut Lasting,
        mut error: WatchError,
    ) -> Result<Option<Snapshot>, Failure> {
        self.options.from = Some(self.watch.position());
        loop {
            let is_gap = matches!(error, WatchError::Compacted { .. });
            if !(is_gap && self.may_resync(lasting.session())) {
                lasting.recover(explain(error, self.options.from)).await?;
            }
            let session = lasting.session();
            match resume(session, &self.options, self.may_resync(session)).await {
                Ok((snapshot, watch)) => {
                    self.watch = watch;
                    self.session = session.id();
                    return Ok(snapshot);
                }
                Err(next) => error = next,
            }
        }
    }

    fn may_resync(&self, session: &Session) -> bool {
        match self.resync {
            Resync::Never => false,
            Resync::WithinSession => session.id() == self.session,
            Resync::Always => true,
        }
    }
}

/// Waits for the next transaction of a watch that has not reported its end yet. Cancel safe.
pub(crate) async fn next_transaction(watch: &mut Watch) -> Result<Transaction, WatchError> {
    let next = watch.next().await;
    next.unwrap_or(Err(WatchError::RuntimeStopped))
}

async fn resume(
    session: &Session,
    options: &WatchOptions,
    may_resync: bool,
) -> Result<(Option<Snapshot>, Watch), WatchError> {
    match session.watch(options.clone()).await {
        Err(WatchError::Compacted { floor }) if may_resync => {
            let gone = || format!("events before zxid {floor} are no longer available");
            let cause = not_reached(options.from, floor).unwrap_or_else(gone);
            note(format!("warning: {cause}: continuing with a new snapshot"));
            read(session, options).await
        }
        watch => Ok((None, watch?)),
    }
}

async fn read(
    session: &Session,
    options: &WatchOptions,
) -> Result<(Option<Snapshot>, Watch), WatchError> {
    let options = WatchOptions {
        from: None,
        ..options.clone()
    };
    let (snapshot, watch) = session.watch_and_read(options).await?;
    Ok((Some(snapshot), watch))
}

fn explain(error: WatchError, from: Option<Zxid>) -> Failure {
    let WatchError::Compacted { floor } = error else {
        return error.into();
    };
    let failure = match not_reached(from, floor) {
        Some(text) => Code::Compacted.because(text),
        None => error.into(),
    };
    failure.and("With --resync, the command continues with a new snapshot")
}

/// Describes a watch that was refused because it begins after the cluster's last transaction.
fn not_reached(from: Option<Zxid>, floor: Zxid) -> Option<String> {
    let from = from.filter(|from| *from > floor)?;
    Some(format!(
        "this cluster is at zxid {floor}, and has not reached {from}"
    ))
}
