//! The listener for metrics and probes. It has a thread of its own, and only reads shared memory.

use std::net::SocketAddr;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::{CONNECTION, CONTENT_TYPE, HeaderValue};
use axum::middleware::{map_response, map_response_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use folkmoot_server::{Check, Metrics, StartError};

use crate::serve::{Listener, Thread};

/// The section of the configuration, and the name of the thread.
const NAME: &str = "monitor";

/// A running monitor. It ends when it is dropped.
#[derive(Debug)]
pub struct Monitor {
    address: SocketAddr,
    _thread: Thread,
}

impl Monitor {
    /// Begins to serve. Call this before the server starts, so that probes see it load its data.
    ///
    /// # Errors
    ///
    /// Fails if the address cannot be bound, or the thread cannot be created.
    pub fn start(address: SocketAddr, metrics: Metrics) -> Result<Self, StartError> {
        let failed = |source| StartError::listening(NAME, address, source);
        let listener = Listener::bind(NAME, address).map_err(failed)?;
        let address = listener.address().map_err(failed)?;
        let thread = Thread::spawn(NAME, listener.serve(routes(metrics)));
        Ok(Self {
            address,
            _thread: thread.map_err(|source| StartError::Thread { what: NAME, source })?,
        })
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

fn routes(metrics: Metrics) -> Router {
    const UNKNOWN: &str = "this port serves only /metrics, /livez and /readyz\n";
    let text = async |of: State<Metrics>| ([(CONTENT_TYPE, Metrics::CONTENT_TYPE)], of.text());
    Router::new()
        .route("/metrics", get(text))
        .route(
            "/livez",
            get(async |of: State<Metrics>| probe(&of.liveness())),
        )
        .route(
            "/readyz",
            get(async |of: State<Metrics>| probe(&of.readiness())),
        )
        .fallback(async || (StatusCode::NOT_FOUND, UNKNOWN))
        .layer(map_response(close))
        .with_state(metrics)
}

fn probe(checks: &[Check]) -> Response {
    let status = match checks.iter().all(Check::is_ok) {
        true => StatusCode::OK,
        false => StatusCode::SERVICE_UNAVAILABLE,
    };
    let lines: String = checks.iter().map(|check| format!("{check}\n")).collect();
    (status, lines).into_response()
}

/// Counts the responses of another listener.
pub(crate) fn counted(router: Router, metrics: Option<Metrics>) -> Router {
    let count = async |State(metrics): State<Option<Metrics>>, response: Response| {
        if let Some(metrics) = metrics {
            metrics.count_http(response.status().as_u16());
        }
        response
    };
    router.layer(map_response_with_state(metrics, count))
}

/// The listener closes idle connections, and that could coincide with the next probe on one.
async fn close(mut response: Response) -> Response {
    let close = HeaderValue::from_static("close");
    response.headers_mut().insert(CONNECTION, close);
    response
}
