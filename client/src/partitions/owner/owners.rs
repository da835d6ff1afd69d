//! The owners of a session: one for each member, which stops before the member or the session ends.

use std::sync::{Mutex, MutexGuard, PoisonError};

use folkmoot_client_core::SharedTable;
use folkmoot_proto::Tick;
use folkmoot_proto::client::Guard;
use tokio::sync::{mpsc, oneshot};

use super::engine::Order;
use crate::error::{MapError, NoResponse, WriteError};
use crate::groups::group::Member;
use crate::session::driver::Command;
use crate::session::{Session, clock};

/// The time for `lost` after the leases of a stopping owner have ended, in milliseconds.
const LOST_MS: u64 = 500;

#[derive(Default)]
pub(crate) struct Owners(Mutex<Vec<Entry>>);

struct Entry {
    /// The guard of the member, which identifies its incarnation.
    member: Guard,
    table: SharedTable,
    orders: mpsc::WeakUnboundedSender<Order>,
}

impl Owners {
    /// Adds an owner, unless the member has one. Each would release the partitions of the other.
    pub(super) fn add(
        &self,
        member: &Member,
        table: &SharedTable,
        orders: &mpsc::UnboundedSender<Order>,
    ) -> Result<(), MapError> {
        let (mut entries, guard) = (self.living(), member.guard());
        if entries.iter().any(|entry| entry.member == guard) {
            let id = member.id();
            return Err(MapError::Refused {
                group: member.group().name().to_owned(),
                reason: format!("member {id} already has an owner of partitions: share that one"),
            });
        }
        entries.push(Entry {
            member: guard,
            table: table.clone(),
            orders: orders.downgrade(),
        });
        Ok(())
    }

    fn living(&self) -> MutexGuard<'_, Vec<Entry>> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|entry| entry.orders.upgrade().is_some_and(|it| !it.is_closed()));
        entries
    }
}

/// An owner that is ending its work.
pub(super) struct Stop {
    /// The end of its leases.
    deadline: Tick,
    pub(super) done: oneshot::Receiver<()>,
}

impl Stop {
    pub(super) fn begin(
        session: &Session,
        table: &SharedTable,
        orders: &mpsc::UnboundedSender<Order>,
    ) -> Self {
        let millis = u64::try_from(session.timeout().as_millis()).unwrap_or(u64::MAX);
        let latest = clock::now().plus_millis(millis);
        let deadline = table.write().stop_by(latest);
        let (caller, (sender, done)) = (tokio::task::try_id(), oneshot::channel());
        // These fail only if the owner or the session has ended.
        let _ = orders.send(Order::Stop {
            caller,
            done: sender,
        });
        let _ = session.command(Command::Wake);
        Self { deadline, done }
    }
}

/// The end of the work on partitions, before a request that gives them to other members.
pub(crate) struct Handover(Vec<Stop>);

impl Handover {
    /// Stops the owners of one member, or all owners of the session.
    pub(crate) fn begin(session: &Session, member: Option<&Member>) -> Self {
        let path = member.map(|member| member.guard().path);
        let mut stops = Vec::new();
        for entry in session.owners().living().iter() {
            if path.as_ref().is_none_or(|path| *path == entry.member.path)
                && let Some(orders) = entry.orders.upgrade()
            {
                stops.push(Stop::begin(session, &entry.table, &orders));
            }
        }
        Self(stops)
    }

    /// Waits until the work or its leases have ended. Returns whether all callbacks have returned.
    pub(crate) async fn wait(self) -> bool {
        let mut have_returned = true;
        for Stop { deadline, done } in self.0 {
            tokio::select! {
                biased;
                _ = done => {}
                () = clock::sleep_until(Some(deadline.plus_millis(LOST_MS))) => have_returned = false,
            }
        }
        have_returned
    }

    /// Runs a request with the result of [`Self::wait`], even if the future is dropped meanwhile.
    pub(crate) async fn then<T, F>(
        self,
        request: impl FnOnce(bool) -> F + Send + 'static,
    ) -> Result<T, WriteError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, WriteError>> + Send + 'static,
    {
        // Without a task, the request keeps its place in the order of the session's writes.
        if self.0.is_empty() {
            return request(true).await;
        }
        let task = tokio::spawn(async move {
            let have_returned = self.wait().await;
            request(have_returned).await
        });
        task.await.map_err(|_| NoResponse::RuntimeStopped)?
    }
}
