//! A service that stays a member of a group.

use super::{ServiceError, Stop, has_ended};
use crate::{Client, Group, MemberSpec, Session};

impl Client {
    /// Joins a group, and joins it again whenever its session has expired. After `shutdown` has
    /// completed, it leaves the group and returns. While another session has the id, it keeps trying.
    ///
    /// To own partitions, use [`Group::join`] in [`Client::run`].
    ///
    /// ```no_run
    /// # use folkmoot_client::{Client, MemberSpec, ServiceError};
    /// # use tokio::signal::ctrl_c;
    /// # async fn example(client: Client) -> Result<(), ServiceError> {
    /// client.join("web", "w1", MemberSpec::at("10.0.0.7:9000"), ctrl_c()).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Client::run`] and [`Group::join`].
    pub async fn join(
        &self,
        group: &str,
        id: &str,
        spec: MemberSpec,
        shutdown: impl Future,
    ) -> Result<(), ServiceError> {
        let stay = |session: Session, stop: Stop| stay(session, stop, group, id, spec.clone());
        self.serve(shutdown, stay).await
    }
}

async fn stay(
    session: Session,
    stop: Stop,
    group: &str,
    id: &str,
    spec: MemberSpec,
) -> Result<(), ServiceError> {
    let group = Group::new(&session, group);
    let Some(joined) = stop.or(group.join(id, spec)).await else {
        return Ok(());
    };
    let member = joined?;
    stop.requested().await;
    if !has_ended(&session) {
        member.leave().await?;
    }
    Ok(())
}
