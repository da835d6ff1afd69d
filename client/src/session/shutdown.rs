//! The one budget for all waits of a shutdown.
//!
//! An *ending step* is a request that gives something up: an acknowledgement, a release, a
//! cancellation, a leave or a close. The end of the session has nearly the same effect, so a shutdown
//! need not wait long for any of them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use folkmoot_proto::Tick;
use tokio::time::{Instant, sleep};

use crate::error::NoResponse;
use crate::session::stopping::Incident;
use crate::session::{Session, clock};

/// A step that is answered within this time costs nothing.
const FREE_WAIT: Duration = Duration::from_secs(1);
const CHARGE_EVERY: Duration = Duration::from_millis(50);
/// A program that stops its services one after the other pauses for less than this between them.
const SAME_SHUTDOWN: Duration = Duration::from_secs(1);

/// The reason that a session takes part in a shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ShutdownCause {
    /// Its service has got its signal.
    Signal,
    /// Its client is being closed. That is the last step of a shutdown, after any clean-up.
    Close,
}

/// The source of budgets. Shutdowns that belong together get the same one.
#[derive(Clone, Debug, Default)]
pub struct ShutdownBudgets(Arc<Mutex<Budget>>);

impl ShutdownBudgets {
    /// Returns the budget for a session whose last acknowledged heartbeat was sent at `renewed`.
    fn choose(&self, cause: ShutdownCause, renewed: Tick) -> Budget {
        let mut latest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if latest.is_outdated(cause, renewed) {
            *latest = Budget::default();
        }
        latest.clone()
    }
}

#[derive(Clone, Debug, Default)]
struct Budget(Arc<Mutex<Account>>);

#[derive(Debug, Default)]
struct Account {
    spent: Duration,
    /// The end of the time in `spent`, by the clock of timers and by that of leases.
    charged_until: Option<(Instant, Tick)>,
    used_at: Option<Instant>,
    is_reported: bool,
}

impl Budget {
    /// Returns whether the time was spent in an earlier outage, or by an earlier shutdown.
    fn is_outdated(&self, cause: ShutdownCause, renewed: Tick) -> bool {
        let account = self.account();
        let Some((_, charged_until)) = account.charged_until else {
            return false;
        };
        let has_recovered = renewed > charged_until;
        let is_idle = account
            .used_at
            .is_none_or(|at| at.elapsed() > SAME_SHUTDOWN);
        has_recovered || (is_idle && cause == ShutdownCause::Signal)
    }

    /// Charges the wait of a step, except for time that another step has been charged for. Returns
    /// whether the budget is spent.
    fn charge(&self, began: Instant, timeout: Duration) -> bool {
        let mut account = self.account();
        let now = Instant::now();
        account.used_at = Some(now);
        if account.spent >= timeout {
            return true;
        }
        let since = account.charged_until.map_or(began, |(at, _)| at.max(began));
        let total = account.spent + now.duration_since(since);
        let is_spent = total >= timeout;
        if is_spent || now.duration_since(began) >= FREE_WAIT {
            account.spent = total;
            account.charged_until = Some((now, clock::now()));
        }
        is_spent
    }

    fn account(&self) -> MutexGuard<'_, Account> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The part of one session in a shutdown.
#[derive(Default)]
pub(super) struct Shutdown {
    budget: Option<Budget>,
    /// The number of beginnings that were not withdrawn.
    requests: usize,
}

impl Session {
    /// Limits the ending steps of this session by the shutdown timeout, including those that wait.
    #[doc(hidden)]
    pub fn begin_shutdown(&self, cause: ShutdownCause) {
        let budgets = self.stopping().settings().budgets.clone();
        let renewed = self.renewed_at();
        self.shared.shutdown.send_modify(|shutdown| {
            shutdown.requests += 1;
            if shutdown.budget.is_none() {
                shutdown.budget = Some(budgets.choose(cause, renewed));
            }
        });
    }

    /// Undoes one [`Session::begin_shutdown`], for a binding whose work can survive a cancellation.
    #[doc(hidden)]
    pub fn withdraw_shutdown(&self) {
        self.shared.shutdown.send_modify(|shutdown| {
            shutdown.requests = shutdown.requests.saturating_sub(1);
            if shutdown.requests == 0 {
                shutdown.budget = None;
            }
        });
    }

    /// Returns the rest of the shutdown timeout, or `None` outside a shutdown.
    #[doc(hidden)]
    #[must_use]
    pub fn shutdown_time_left(&self) -> Option<Duration> {
        let budget = self.shared.shutdown.borrow().budget.clone()?;
        let spent = budget.account().spent;
        Some(self.stopping().shutdown_timeout().saturating_sub(spent))
    }

    /// Runs an ending step. Even if the budget is spent, its request is submitted.
    pub(crate) async fn ending_step<T>(
        &self,
        step: impl Future<Output = T>,
    ) -> Result<T, NoResponse> {
        // In a box, because its timer would enlarge the future of every release.
        let spending = Box::pin(self.spend_budget());
        tokio::select! {
            biased;
            result = step => Ok(result),
            after = spending => Err(NoResponse::TimedOut { after }),
        }
    }

    /// Waits for a shutdown, and then until its budget is spent. Returns the shutdown timeout.
    async fn spend_budget(&self) -> Duration {
        let mut shutdown = self.shared.shutdown.subscribe();
        loop {
            let chosen = shutdown.borrow_and_update().budget.clone();
            let Some(budget) = chosen else {
                // This cannot fail, because `self` has the sender.
                let _ = shutdown.changed().await;
                continue;
            };
            if let Some(timeout) = self.spend(&budget).await {
                return timeout;
            }
        }
    }

    /// Charges a wait until the budget is spent. Returns `None` if the shutdown is withdrawn first.
    async fn spend(&self, budget: &Budget) -> Option<Duration> {
        let timeout = self.stopping().shutdown_timeout();
        let began = Instant::now();
        while !budget.charge(began, timeout) {
            sleep(CHARGE_EVERY).await;
            let is_withdrawn = self.shared.shutdown.borrow().budget.is_none();
            if is_withdrawn {
                return None;
            }
        }
        let was_reported = std::mem::replace(&mut budget.account().is_reported, true);
        if !was_reported {
            self.stopping().report(Incident::ShutdownTimedOut(timeout));
        }
        Some(timeout)
    }
}

#[cfg(test)]
mod tests;
