//! Groups and their members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use folkmoot_client_core::WatchError;
use folkmoot_proto::Zxid;
use folkmoot_proto::client::{ChangeKind, Guard, Operation};
use folkmoot_proto::group::{
    GroupOperation, MemberRecord, MemberSpec, MemberState, group_path, live_path, members_path,
};
use folkmoot_proto::reply::Outcome;
use tokio::sync::watch;

use crate::error::WriteError;
use crate::partitions::owner::Handover;
#[cfg(feature = "_schemas")]
use crate::schemas;
use crate::service::copy::{Feed, LocalCopy, Origin};
use crate::session::{Session, unexpected_reply};
use crate::watch::{Snapshot, Transaction, Watch, WatchOptions};
use crate::{CacheError, Client};

/// A named set of application processes. Each one is a member for as long as its session lives.
///
/// ```no_run
/// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
/// use folkmoot_client::{Group, MemberSpec};
/// let workers = Group::new(&session, "workers");
/// // In a worker:
/// let me = workers.join("w-1", MemberSpec::at("10.0.0.7:9000")).await?;
/// // In a client of the workers:
/// for member in workers.members().await? {
///     println!("{} is {}", member.id, member.record.state.name());
/// }
/// me.leave().await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Group {
    session: Session,
    name: Arc<str>,
}

/// This process as a member of a group. The membership ends with the session or with
/// [`Member::leave`], not when this handle is dropped.
#[derive(Clone, Debug)]
pub struct Member {
    group: Group,
    id: Arc<str>,
    incarnation: Zxid,
}

/// A member and its state.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct MemberInfo {
    /// The id of the member.
    pub id: String,
    /// The state that the cluster keeps, even after the member has gone.
    #[serde(flatten)]
    #[cfg_attr(feature = "_schemas", schemars(skip))]
    pub record: MemberRecord,
    /// The address and other facts that the member has published. `None` unless it is alive.
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::ByHand"))]
    pub spec: Option<MemberSpec>,
}

impl MemberInfo {
    /// Returns whether the member can get new work: it is alive and healthy, not suspect and not
    /// draining.
    #[must_use]
    pub fn is_available(&self) -> bool {
        self.record.state == MemberState::Alive && self.record.healthy
    }

    /// Returns whether the member's metadata contains all these keys with these values.
    #[must_use]
    pub fn has(&self, facts: &BTreeMap<String, String>) -> bool {
        let matches = |spec: &MemberSpec| {
            facts
                .iter()
                .all(|(key, value)| spec.meta.get(key) == Some(value))
        };
        self.spec.as_ref().map_or(facts.is_empty(), matches)
    }
}

impl Group {
    /// Creates a handle. This sends nothing to the cluster, which creates the group when its first
    /// member joins.
    #[must_use]
    pub fn new(session: &Session, name: &str) -> Self {
        Self {
            session: session.clone(),
            name: name.into(),
        }
    }

    /// Joins the group, for as long as the session lives. A second call of the same session only
    /// replaces the `spec`, and the member keeps its incarnation.
    ///
    /// # Errors
    ///
    /// - [`Refusal::MemberInUse`]: another session is the member with this id (rule R34). Wait
    ///   until that session ends, or use another id.
    /// - [`Refusal::BadMember`]: a name or the `spec` exceeds a limit.
    ///
    /// [`Refusal::MemberInUse`]: crate::Refusal::MemberInUse
    /// [`Refusal::BadMember`]: crate::Refusal::BadMember
    pub async fn join(&self, id: &str, spec: MemberSpec) -> Result<Member, WriteError> {
        let join = GroupOperation::Join {
            spec,
            predecessor: None,
        };
        let zxid = self.ask(id, join).await?;
        let live = self
            .session
            .get(&format!("{}/{id}", live_path(&self.name)))
            .await;
        // If this session had joined before, the member keeps its incarnation. If another session
        // has taken over the member since, this join's zxid is returned: a guard with it no longer
        // holds.
        let own = live.ok().filter(|node| {
            node.stat.ephemeral_owner == Some(self.session.id()) && node.stat.czxid < zxid
        });
        let incarnation = own.map_or(zxid, |node| node.stat.czxid);
        Ok(Member {
            group: self.clone(),
            id: id.into(),
            incarnation,
        })
    }

    /// Drains a member: moves its partitions away, and assigns no new ones. This also works while
    /// the member is not running, and survives its restarts.
    ///
    /// # Errors
    ///
    /// The group has no such member.
    pub async fn drain(&self, id: &str) -> Result<Zxid, WriteError> {
        self.ask(id, GroupOperation::Drain { drain: true }).await
    }

    /// Ends [`Group::drain`]: the member can get partitions again.
    ///
    /// # Errors
    ///
    /// The group has no such member.
    pub async fn undrain(&self, id: &str) -> Result<Zxid, WriteError> {
        self.ask(id, GroupOperation::Drain { drain: false }).await
    }

    /// Removes the record of a member that has gone.
    ///
    /// # Errors
    ///
    /// The member is alive, or the group has no such member.
    pub async fn remove_member(&self, id: &str) -> Result<Zxid, WriteError> {
        self.ask(id, GroupOperation::Forget).await
    }

    /// Returns all members as of one zxid, ordered by id. That includes members that have gone,
    /// until their retention ends ([`Group::configure`]). A group that does not exist has no members.
    ///
    /// # Errors
    ///
    /// See [`Session::watch`].
    pub async fn members(&self) -> Result<Vec<MemberInfo>, WatchError> {
        let (view, _) = self.snapshot().await?;
        Ok(view.members())
    }

    /// Follows the group, and keeps a local copy of it. Use this to route requests to members.
    /// While the cluster is unreachable, the copy keeps its last state and reports its age.
    ///
    /// ```no_run
    /// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
    /// use folkmoot_client::Group;
    /// let mut workers = Group::new(&session, "workers").discover().await?;
    /// loop {
    ///     let view = workers.view();
    ///     let available = view.members.iter().filter(|member| member.is_available());
    ///     println!("{} workers, {:?} old", available.count(), workers.age());
    ///     workers.changed().await?;
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// The first copy could not be read: see [`Session::watch`].
    pub async fn discover(&self) -> Result<Discovery, WatchError> {
        let origin = Origin::Session(self.session.clone());
        let copy = LocalCopy::start::<Follower>(origin, &self.name).await;
        copy.map(Discovery).map_err(CacheError::into_watch)
    }

    pub(crate) fn session(&self) -> &Session {
        &self.session
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    async fn ask(&self, id: &str, operation: GroupOperation) -> Result<Zxid, WriteError> {
        let operation = Operation::Group {
            group: self.name.to_string(),
            member: id.to_owned(),
            operation,
        };
        match self.session.request(operation).await? {
            (zxid, Outcome::GroupChanged) => Ok(zxid),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    async fn snapshot(&self) -> Result<(GroupNodes, Watch), WatchError> {
        let options = GroupNodes::watch_options(&self.name);
        let (snapshot, changes) = self.session.watch_and_read(options).await?;
        Ok((GroupNodes::read(&self.name, &snapshot), changes))
    }
}

impl Member {
    #[cfg(test)]
    pub(crate) fn new(group: Group, id: &str, incarnation: Zxid) -> Self {
        Self {
            group,
            id: id.into(),
            incarnation,
        }
    }

    pub(crate) fn group(&self) -> &Group {
        &self.group
    }

    /// Returns the id of the member.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the zxid of the transaction in which the member joined. It can serve as a fencing
    /// token.
    #[must_use]
    pub fn incarnation(&self) -> Zxid {
        self.incarnation
    }

    /// Returns a guard that holds while this incarnation lives (rule R13).
    #[must_use]
    pub fn guard(&self) -> Guard {
        Guard {
            path: format!("{}/{}", live_path(&self.group.name), self.id),
            token: self.incarnation,
        }
    }

    /// Reports whether the member can do its work. While it is unhealthy, it gets no new work. This
    /// cancels an earlier [`Member::announce_restart`].
    ///
    /// # Errors
    ///
    /// The member has left, or its session ended.
    pub async fn report(&self, healthy: bool) -> Result<Zxid, WriteError> {
        let report = GroupOperation::Report {
            healthy,
            restart_delay_ms: None,
        };
        self.group.ask(&self.id, report).await
    }

    /// Announces a restart: after the session ends, the member's partitions wait for it for
    /// `delay`, at most a day. Without an announcement, they wait for the map's `offline_delay_ms`,
    /// which is 30 s by default. This also reports the member as healthy.
    ///
    /// # Errors
    ///
    /// The member has left, its session ended, or the delay is too long.
    pub async fn announce_restart(&self, delay: Duration) -> Result<Zxid, WriteError> {
        let millis = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        let report = GroupOperation::Report {
            healthy: true,
            restart_delay_ms: Some(millis),
        };
        self.group.ask(&self.id, report).await
    }

    /// Leaves the group. The member's partitions do not wait for it.
    ///
    /// First, [`revoked`](crate::PartitionHandler::revoked) is called for each partition, whose guard
    /// still holds. The request is sent when all callbacks have returned, even if the future is dropped
    /// before. After the session timeout, the remaining leases end, and those partitions are `lost`. So
    /// is the partition of a callback that calls this.
    ///
    /// # Errors
    ///
    /// The member has already left, or its session ended.
    pub async fn leave(&self) -> Result<Zxid, WriteError> {
        let (group, id) = (self.group.clone(), Arc::clone(&self.id));
        let leave = move |_: bool| async move {
            let leaving = group.ask(&id, GroupOperation::Leave);
            group.session.ending_step(leaving).await?
        };
        Handover::begin(&self.group.session, Some(self))
            .then(leave)
            .await
    }
}

/// The members of a group, as of one zxid.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct GroupView {
    /// The last transaction that the view reflects.
    pub zxid: Zxid,
    /// All members, ordered by id, including those that have gone.
    pub members: Arc<[MemberInfo]>,
}

/// A local copy of a group, which is kept up to date until this is dropped.
#[derive(Debug)]
pub struct Discovery(LocalCopy<GroupView>);

impl Client {
    /// Does the same as [`Group::discover`], but the copy outlives sessions, like [`Client::cache`].
    ///
    /// # Errors
    ///
    /// See [`CacheError`].
    pub async fn discover(&self, group: &str) -> Result<Discovery, CacheError> {
        let origin = Origin::Client(self.clone());
        Ok(Discovery(
            LocalCopy::start::<Follower>(origin, group).await?,
        ))
    }
}

impl Discovery {
    /// Returns the current copy, without asking the cluster.
    #[must_use]
    pub fn view(&self) -> GroupView {
        self.0.view.borrow().clone()
    }

    /// Returns how old the copy may be, as [`Watch::age`](crate::Watch::age) does. It also grows while
    /// the group cannot be watched.
    pub fn age(&mut self) -> Duration {
        self.age_reader()()
    }

    /// Returns [`Discovery::age`] as a function, for use while another task waits for changes.
    #[doc(hidden)]
    pub fn age_reader(&self) -> impl Fn() -> Duration + Send + Sync + use<> {
        self.0.age_reader()
    }

    /// Waits until the copy has changed since the last call. Cancel safe.
    ///
    /// # Errors
    ///
    /// The session of [`Group::discover`] ended, the client is closed, or bound to a former cluster.
    /// The copy keeps its last state.
    pub async fn changed(&mut self) -> Result<GroupView, WatchError> {
        self.0.changed().await.map_err(CacheError::into_watch)?;
        Ok(self.0.view.borrow_and_update().clone())
    }
}

/// Keeps the copy of a [`Discovery`] up to date.
struct Follower {
    nodes: GroupNodes,
    changes: Watch,
}

impl Feed for Follower {
    type View = GroupView;

    async fn open(session: &Session, name: &str) -> Result<(Self, GroupView), CacheError> {
        let snapshot = Group::new(session, name).snapshot().await;
        let (nodes, changes) = snapshot.map_err(CacheError::Watch)?;
        let view = nodes.view();
        Ok((Self { nodes, changes }, view))
    }

    async fn follow(mut self, view: &watch::Sender<GroupView>) -> CacheError {
        loop {
            let transaction = match self.changes.next().await {
                Some(Ok(transaction)) => transaction,
                Some(Err(error)) => return CacheError::Watch(error),
                None => return CacheError::Watch(WatchError::RuntimeStopped),
            };
            self.nodes.apply(&transaction);
            view.send_replace(self.nodes.view());
        }
    }
}

/// The nodes of a group. The command line applies each transaction to them.
#[derive(Debug)]
pub struct GroupNodes {
    zxid: Zxid,
    members_prefix: String,
    live_prefix: String,
    records: BTreeMap<String, MemberRecord>,
    specs: BTreeMap<String, MemberSpec>,
}

impl GroupNodes {
    /// Returns the watch whose snapshot and transactions describe a group.
    #[must_use]
    pub fn watch_options(group: &str) -> WatchOptions {
        WatchOptions::recursive(&group_path(group)).with_data()
    }

    /// Begins with the snapshot of that watch.
    #[must_use]
    pub fn read(group: &str, snapshot: &Snapshot) -> Self {
        let mut nodes = Self::new(group, snapshot.zxid);
        for node in &snapshot.nodes {
            nodes.put(&node.path, Some(&node.data));
        }
        nodes
    }

    /// Applies the next transaction of that watch.
    pub fn apply(&mut self, transaction: &Transaction) {
        for change in &transaction.changes {
            let data = (change.kind != ChangeKind::Deleted).then_some(change.data.as_slice());
            self.put(&change.path, data);
        }
        self.zxid = transaction.zxid;
    }

    fn new(group: &str, zxid: Zxid) -> Self {
        Self {
            zxid,
            members_prefix: format!("{}/", members_path(group)),
            live_prefix: format!("{}/", live_path(group)),
            records: BTreeMap::new(),
            specs: BTreeMap::new(),
        }
    }

    /// Applies a node's new value, or its deletion. A value that cannot be parsed counts as
    /// deleted, because a later version may use another format.
    fn put(&mut self, path: &str, data: Option<&[u8]>) {
        if let Some(id) = path.strip_prefix(&self.members_prefix) {
            set(&mut self.records, id, data);
        } else if let Some(id) = path.strip_prefix(&self.live_prefix) {
            set(&mut self.specs, id, data);
        }
    }

    fn members(&self) -> Vec<MemberInfo> {
        let info = |(id, record): (&String, &MemberRecord)| MemberInfo {
            id: id.clone(),
            record: record.clone(),
            spec: self.specs.get(id).cloned(),
        };
        self.records.iter().map(info).collect()
    }

    /// Returns the members.
    #[must_use]
    pub fn view(&self) -> GroupView {
        GroupView {
            zxid: self.zxid,
            members: self.members().into(),
        }
    }
}

fn set<T: serde::de::DeserializeOwned>(
    values: &mut BTreeMap<String, T>,
    id: &str,
    data: Option<&[u8]>,
) {
    match data.and_then(|data| serde_json::from_slice(data).ok()) {
        Some(value) => values.insert(id.to_owned(), value),
        None => values.remove(id),
    };
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::{SessionId, WallTime};

    use super::*;

    fn put(nodes: &mut GroupNodes, path: &str, value: &impl serde::Serialize) {
        nodes.put(path, Some(&serde_json::to_vec(value).unwrap()));
    }

    #[test]
    fn a_view_combines_records_and_live_nodes() {
        let mut nodes = GroupNodes::new("g", Zxid(9));
        let mut spec = MemberSpec::at("a:1");
        spec.meta.insert("role".to_owned(), "db".to_owned());
        let record = MemberRecord::joined(None, &spec, SessionId(1), Zxid(2), WallTime(3));
        put(&mut nodes, "/folkmoot/groups/g/members/w", &record);
        put(&mut nodes, "/folkmoot/groups/g/live/w", &spec);
        put(&mut nodes, "/folkmoot/groups/other/live/x", &spec);
        let view = nodes.view();
        assert_eq!(view.members.len(), 1);
        let member = &view.members[0];
        assert!(member.is_available());
        assert!(member.has(&[("role".to_owned(), "db".to_owned())].into()));
        assert!(!member.has(&[("role".to_owned(), "web".to_owned())].into()));
        nodes.put("/folkmoot/groups/g/live/w", None);
        assert_eq!(nodes.view().members[0].spec, None);
    }
}
