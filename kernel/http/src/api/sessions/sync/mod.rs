//! The request that carries a session's whole life (rule R87). The relay decides; these files translate.

mod news;
mod wishes;
mod writes;

use folkmoot_admin::Code;
use folkmoot_relay::{Ask, Failure, Response};

use self::news::Synced;
use self::wishes::Wishes;
pub(crate) use self::writes::Collector;
use super::failures;
use super::headers::Held;
use crate::api::caller::Caller;
use crate::api::error::ApiError;
use crate::api::fields::NoParameters;
use crate::api::input::{Json, Query};

pub(in crate::api) const SYNC: &str = "/v1/session/sync";

#[cfg(test)]
pub(super) fn describe(schemas: &mut crate::api::schemas::Schemas) {
    schemas.request::<Wishes>("post", SYNC);
    schemas.response::<Synced>("post", SYNC, 200);
}

pub(super) async fn sync(
    caller: Caller,
    held: Held,
    _: Query<NoParameters>,
    Json(body): Json<Wishes>,
) -> Result<Json<Synced>, ApiError> {
    let (wishes, writes) = body.read(&caller).await?;
    let with_data = wishes.watches.iter().map(|it| (it.id, it.with_data));
    let with_data = with_data.collect();
    match held.ask(Ask::Sync(Box::new(wishes))).await {
        Ok(Response::Synced(synced)) => Ok(Json(Synced::new(*synced, writes, &with_data).await)),
        Ok(other) => failures::unexpected(&other),
        Err(Failure::WrongNumber { expected }) => {
            let message = format!(
                "`answered` does not fit this session, whose next version is {expected}: send that of \
                 the response to the latest request"
            );
            Err(ApiError::from(Code::WrongNumber.because(message)).with("next_request", expected))
        }
        Err(failure) => Err(failure.into()),
    }
}
