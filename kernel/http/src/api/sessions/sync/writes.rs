//! Writes as wishes. Each runs through its ordinary route, which hands its operation over and waits for the
//! reply. So a write has the same arguments and the same response in both forms.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::Method;
use axum::response::{IntoResponse as _, Response};
#[cfg(test)]
use folkmoot_client::schemas;
use folkmoot_proto::client::{Guard, Operation};
use folkmoot_proto::reply::{Outcome, Reply};
use folkmoot_proto::{RequestId, Zxid};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::sync::{mpsc, oneshot};

use crate::api::caller::Caller;
use crate::api::error::ApiError;
use crate::api::sessions::members;
use crate::api::{call, replies, writes};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(title = "WishedWrite"))]
#[serde(deny_unknown_fields)]
pub(super) struct Write {
    #[serde(default)]
    method: String,
    /// The path and the query, as in a URL.
    #[serde(default)]
    path: String,
    #[cfg_attr(test, schemars(default, with = "schemas::ByHand"))]
    body: Option<Box<RawValue>>,
}

type Guarded = (Operation, Vec<Guard>);
type ReplySender = oneshot::Sender<(Zxid, Reply)>;

/// The extension of a request that is a wish.
#[derive(Clone)]
pub(crate) struct Collector {
    pub(in crate::api) version: RequestId,
    writes: mpsc::UnboundedSender<(Guarded, ReplySender)>,
}

impl Collector {
    /// Hands a write over, and waits for its reply. Without one, the route is dropped.
    pub(in crate::api) async fn execute(self, write: Guarded) -> (Zxid, Reply) {
        let (sender, reply) = oneshot::channel();
        let _ = self.writes.send((write, sender));
        match reply.await {
            Ok(reply) => reply,
            Err(_) => std::future::pending().await,
        }
    }
}

enum Prepared {
    Waiting(BoxFuture<'static, Response>, ReplySender),
    Refused(Response),
}

/// The writes of one request, by the ids of their wishes.
pub(super) struct Writes {
    caller: Caller,
    prepared: BTreeMap<u64, Prepared>,
}

/// The routes that take a number. No other one may run here, because a wish is sent repeatedly.
static ROUTES: LazyLock<Router> = LazyLock::new(|| {
    let refuse = || async { no_write() };
    let routes = writes::json_routes().merge(call::routes());
    let routes = routes.merge(members::write_routes());
    routes.method_not_allowed_fallback(refuse).fallback(refuse)
});

impl Writes {
    pub(super) fn new(caller: &Caller) -> Self {
        Self {
            caller: caller.clone(),
            prepared: BTreeMap::new(),
        }
    }

    /// Returns the operation of a write, unless its route refuses it.
    pub(super) async fn prepare(
        &mut self,
        id: u64,
        version: RequestId,
        write: Write,
    ) -> Option<Guarded> {
        let (writes, mut handed_over) = mpsc::unbounded_channel();
        let body = write.body.map(|json| String::from(Box::<str>::from(json)));
        let request = Request::builder()
            .method(write.method.as_str())
            .uri(write.path)
            .extension(self.caller.clone())
            .extension(Collector { version, writes })
            .body(Body::from(body.unwrap_or_default()));
        let mut route = run(request).boxed();
        let (write, prepared) = tokio::select! {
            biased;
            refusal = &mut route => (None, Prepared::Refused(refusal)),
            Some((write, reply)) = handed_over.recv() => (Some(write), Prepared::Waiting(route, reply)),
        };
        self.prepared.insert(id, prepared);
        write
    }

    /// Returns the response for the result of any wish.
    pub(super) async fn respond(&mut self, id: u64, (zxid, reply): (Zxid, Reply)) -> Response {
        let was_skipped = reply == Ok(Outcome::Synced);
        match self.prepared.remove(&id) {
            Some(Prepared::Refused(refusal)) if was_skipped => refusal,
            _ if was_skipped => ApiError::bad_request(
                "an earlier attempt of this write was refused as invalid, so it has no effect: check \
                 that all servers have the same release",
            )
            .into_response(),
            Some(Prepared::Waiting(route, sender)) => {
                let _ = sender.send((zxid, reply));
                route.await
            }
            // Calls, joins and the results of waits need no operation for their response.
            _ => replies::respond(&Operation::Sync, None, zxid, reply),
        }
    }
}

fn no_write() -> ApiError {
    ApiError::bad_request(
        "this method and path are no write: use a route that changes nodes or members, or calls a \
         plugin, and has a body of JSON",
    )
}

async fn run(request: Result<Request, axum::http::Error>) -> Response {
    match request {
        // The router would strip the body from its refusal.
        Ok(request) if request.method() == Method::HEAD => no_write().into_response(),
        Ok(request) => {
            let Ok(response) = TowerToHyperService::new(ROUTES.clone()).call(request).await;
            response
        }
        Err(error) => ApiError::bad_request(format!(
            "the write has an invalid method or path ({error}): write them as in a request of their own"
        ))
        .into_response(),
    }
}
