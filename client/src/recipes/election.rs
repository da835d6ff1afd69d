//! Elections, which use the standard plugin `election`.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use folkmoot_client_core::WatchError;
use folkmoot_proto::Zxid;
use folkmoot_proto::client::ChangeKind;
use futures_core::Stream;

use crate::error::CallError;
use crate::plugins::call::json;
use crate::recipes::grant::{Grant, GrantError, GrantGuard, GrantRequest};
use crate::session::Session;
use crate::watch::{Watch, WatchOptions};

/// A named election at a mount of the `election` plugin. It has one leader at a time, and the other
/// candidates wait.
///
/// ```no_run
/// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
/// use folkmoot_client::Election;
///
/// let election = Election::new(&session, "/elections", "reports");
/// let leadership = election.campaign("alice", "10.0.0.7:80").await?;
/// tokio::select! {
///     () = leadership.jeopardy() => println!("stop: another candidate may soon lead"),
///     // Takes effect only while this candidate leads.
///     written = leadership.session().set("/reports/last", "today", None) => { written?; }
/// }
/// election.resign(leadership).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Election {
    session: Session,
    mount: String,
    name: String,
    priority: u32,
}

/// The leader of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Leader {
    /// The id that the candidate has given itself.
    pub id: String,
    /// The data that the candidate has published, such as its address.
    pub data: String,
    /// The fencing token. Each leader has a higher token than the leaders before.
    pub token: Zxid,
}

impl Election {
    /// Creates a handle for candidates with priority 0. This sends nothing to the cluster.
    #[must_use]
    pub fn new(session: &Session, mount: &str, name: &str) -> Self {
        Self {
            session: session.clone(),
            mount: mount.trim_end_matches('/').to_owned(),
            name: name.to_owned(),
            priority: 0,
        }
    }

    /// Returns a handle for candidates with another priority. When the leader resigns or fails, the
    /// candidate with the highest priority leads, and among equal ones the first.
    #[must_use]
    pub fn with_priority(&self, priority: u32) -> Self {
        Self {
            priority,
            ..self.clone()
        }
    }

    /// Waits until this candidate leads, without a time limit. Observers see its `id` and `data`,
    /// which have at most 16 KiB. Cancel safe: if the future is dropped, the candidate withdraws.
    ///
    /// # Errors
    ///
    /// See [`GrantRequest::acquire`].
    pub async fn campaign(&self, id: &str, data: &str) -> Result<GrantGuard, GrantError> {
        GrantRequest::new(&self.session, &self.mount)
            .with("name", self.name.as_str())
            .with("id", id)
            .with("data", data)
            .with("priority", self.priority)
            .acquire()
            .await
    }

    /// Changes the data that the leader has published. Its token and its guard stay valid.
    ///
    /// # Errors
    ///
    /// [`GrantError::NotHeld`] if the leadership has ended. A rejection `too-large`, or
    /// `unknown-operation` if the mount's plugin needs an upgrade.
    pub async fn proclaim(&self, leadership: &GrantGuard, data: &str) -> Result<(), GrantError> {
        let Grant { token, guard } = leadership.reply::<Grant>()?;
        let payload = json(&serde_json::json!({"token": token, "guard": guard, "data": data}));
        match self.session.call(&self.mount, "proclaim", payload).await {
            Ok(_) => Ok(()),
            Err(CallError::Rejected { code, .. }) if code == "not-holder" => {
                let path = leadership.guard().path;
                Err(GrantError::NotHeld { path, token })
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Ends the leadership. The next candidate leads immediately.
    ///
    /// # Errors
    ///
    /// See [`GrantGuard::release`].
    pub async fn resign(&self, leadership: GrantGuard) -> Result<(), GrantError> {
        leadership.release().await
    }

    /// Follows the election, without being a candidate. This needs the right `read` on the mount.
    ///
    /// ```no_run
    /// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
    /// use folkmoot_client::Election;
    ///
    /// let mut leaders = Election::new(&session, "/elections", "reports").observe().await?;
    /// while let Some(leader) = leaders.next().await {
    ///     match leader? {
    ///         Some(leader) => println!("{} leads at {}", leader.id, leader.data),
    ///         None => println!("nobody leads"),
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Session::watch`].
    pub async fn observe(&self) -> Result<Leaders, WatchError> {
        let path = format!("{}/leaders/{}", self.mount, node_name(&self.name));
        let options = WatchOptions::node(&path).with_data();
        let (snapshot, changes) = self.session.watch_and_read(options).await?;
        let node = snapshot.nodes.first();
        let first = node.and_then(|node| leader(&node.data, node.stat.czxid));
        Ok(Leaders {
            first: Some(first),
            token: node.map_or(Zxid::ZERO, |node| node.stat.czxid),
            changes,
        })
    }
}

/// Returns the name of an election's node, as `QueueName` of the SDK makes it.
fn node_name(name: &str) -> String {
    if !name.contains('/') {
        return name.to_owned();
    }
    let escaped = name.replace('%', "%25").replace('~', "%7E");
    format!("#{}", escaped.replace('/', "~"))
}

/// The value of a leader's node.
#[derive(serde::Deserialize)]
struct Published {
    id: String,
    data: String,
}

/// Returns the leader, unless a later version of the plugin has published it in another format.
fn leader(value: &[u8], token: Zxid) -> Option<Leader> {
    let Published { id, data } = serde_json::from_slice(value).ok()?;
    Some(Leader { id, data, token })
}

/// A stream of the leaders of an election: the current one first, and then each change. `None`
/// means that nobody leads.
///
/// Like the [`Watch`] on which it is built, it survives the loss of servers for as long as its
/// session lives, and ends with an error.
#[derive(Debug)]
pub struct Leaders {
    first: Option<Option<Leader>>,
    /// The transaction that has created the leader's node.
    token: Zxid,
    changes: Watch,
}

impl Leaders {
    /// Returns the next leader. Cancel safe.
    pub async fn next(&mut self) -> Option<Result<Option<Leader>, WatchError>> {
        std::future::poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }
}

impl Stream for Leaders {
    type Item = Result<Option<Leader>, WatchError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if let Some(first) = this.first.take() {
            return Poll::Ready(Some(Ok(first)));
        }
        let next = ready!(Pin::new(&mut this.changes).poll_next(context));
        Poll::Ready(next.map(|transaction| {
            let transaction = transaction?;
            let mut changes = transaction.changes.iter();
            if changes.any(|change| change.kind == ChangeKind::Created) {
                this.token = transaction.zxid;
            }
            // If a leader resigns, the same transaction creates the node of the next one.
            let last = transaction.changes.last();
            let last = last.filter(|change| change.kind != ChangeKind::Deleted);
            Ok(last.and_then(|change| leader(&change.data, this.token)))
        }))
    }
}
