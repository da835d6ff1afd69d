//! Open and ended sessions.

use folkmoot_admin::Code;
use folkmoot_admin::inspect::sessions::{self, Filter, OpenSession, Sessions};
use folkmoot_client::{EndedSession, SessionId, SessionInfo, Zxid};
use serde::{Deserialize, Serialize};

use super::Limit;
use crate::api::caller::Caller;
use crate::api::error::ApiError;
use crate::api::input::{Json, Path, Query};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Open {
    limit: Limit,
    after: u64,
    identity: Option<String>,
    q: Option<String>,
}

pub(super) async fn list(
    caller: Caller,
    Query(query): Query<Open>,
) -> Result<Json<Sessions<SessionInfo, SessionId>>, ApiError> {
    let filter = Filter::new(query.identity, query.q.as_deref());
    let (session, after) = (caller.session().await?, SessionId(query.after));
    let page = sessions::list(&session, &filter, after, query.limit.0);
    Ok(Json(page.await?))
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Ended {
    limit: Limit,
    after: Option<u64>,
    identity: Option<String>,
    q: Option<String>,
    expired: bool,
}

pub(super) async fn list_ended(
    caller: Caller,
    Query(query): Query<Ended>,
) -> Result<Json<Sessions<EndedSession, Zxid>>, ApiError> {
    let filter = Filter::new(query.identity, query.q.as_deref());
    let (session, before) = (caller.session().await?, query.after.map(Zxid));
    let page = sessions::list_ended(&session, &filter, query.expired, before, query.limit.0);
    Ok(Json(page.await?))
}

#[derive(Serialize)]
pub(super) struct Detail {
    open: bool,
    #[serde(flatten)]
    facts: Option<OpenSession>,
    #[serde(flatten)]
    end: Option<EndedSession>,
}

pub(super) async fn get(caller: Caller, Path(id): Path<u64>) -> Result<Json<Detail>, ApiError> {
    let (session, id) = (caller.session().await?, SessionId(id));
    let facts = OpenSession::read(&session, id).await?;
    let open = facts.is_some();
    let end = match open {
        true => None,
        false => session.ended_session(id).await?,
    };
    if !open && end.is_none() {
        let text = format!(
            "session {id} is not open, and this server does not remember its end; or this identity \
             may not see it"
        );
        return Err(Code::UnknownSession.because(text).into());
    }
    Ok(Json(Detail { open, facts, end }))
}
