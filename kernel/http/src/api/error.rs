//! The errors of the API, with the codes of the command line.

use std::fmt::Display;

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use folkmoot_admin::{Code, Failure};
use folkmoot_client::{
    CallError, ConnectError, ErrorKind, MapError, ReadError, Refusal, WatchError, WriteError,
};
use folkmoot_server::{BeyondShare, NotAdmitted};
use serde::Serialize;
use serde_json::{Map, Value};

use super::input::Json;

/// The characters of a message. It can repeat the input of a request.
const MESSAGE_CHARS_MAX: usize = 4096;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct ApiError {
    #[serde(skip)]
    pub(crate) status: StatusCode,
    pub(crate) code: String,
    message: String,
    retryable: bool,
    outcome_unknown: bool,
    #[serde(flatten)]
    details: Map<String, Value>,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, code: &str, message: impl Display) -> Self {
        Self {
            status,
            code: code.to_owned(),
            message: message
                .to_string()
                .chars()
                .take(MESSAGE_CHARS_MAX)
                .collect(),
            retryable: false,
            outcome_unknown: false,
            details: Map::new(),
        }
    }

    pub(crate) fn bad_request(message: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad-request", message)
    }

    /// Records that the same request can succeed later, and is safe to repeat.
    pub(crate) fn retryable(mut self) -> Self {
        self.retryable = true;
        self
    }

    /// Records that the request may have taken effect.
    pub(crate) fn outcome_unknown(mut self) -> Self {
        self.outcome_unknown = true;
        self
    }

    /// Adds a key.
    pub(crate) fn with(mut self, key: &str, value: impl Serialize) -> Self {
        let value = serde_json::to_value(value).unwrap_or_default();
        self.details.insert(key.to_owned(), value);
        self
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        #[derive(Serialize)]
        struct Body<'a> {
            error: &'a ApiError,
        }
        let mut response = (self.status, Json(Body { error: &self })).into_response();
        let (name, value) = match self.status {
            StatusCode::UNAUTHORIZED => (header::WWW_AUTHENTICATE, "Bearer"),
            _ if self.retryable => (header::RETRY_AFTER, "1"),
            _ => return response,
        };
        let headers = response.headers_mut();
        headers.insert(name, HeaderValue::from_static(value));
        response
    }
}

/// Returns the status for a code. A refusal because of the present state is a conflict.
fn status_of(code: &Code) -> StatusCode {
    use Code::*;
    match code {
        BadPath | Reserved | BadMember | BadMap | BadTimeout | BadArguments | BadName
        | MapRefused | Configuration => StatusCode::BAD_REQUEST,
        AccessDenied | Forbidden => StatusCode::FORBIDDEN,
        NoNode | UnknownMount | UnknownMember | UnknownMap | UnknownPartition
        | UnknownComponent | UnknownSession => StatusCode::NOT_FOUND,
        Compacted => StatusCode::GONE,
        TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        MountThrottled | TooManyViews | TooManyReads => StatusCode::TOO_MANY_REQUESTS,
        NoLeader | NoAnswer | NoServerReachable | SessionRefused | PluginLoading
        | UpgradeNeeded | OldRelease => StatusCode::SERVICE_UNAVAILABLE,
        _ if code.name() == "internal-error" => StatusCode::INTERNAL_SERVER_ERROR,
        OutcomeUnknown => StatusCode::GATEWAY_TIMEOUT,
        DiskFull | MemoryFull => StatusCode::INSUFFICIENT_STORAGE,
        _ => StatusCode::CONFLICT,
    }
}

impl From<Failure> for ApiError {
    fn from(failure: Failure) -> Self {
        let mut error = Self::new(status_of(&failure.code), failure.code.name(), &failure);
        error.retryable = matches!(error.status.as_u16(), 429 | 503 | 507);
        error.outcome_unknown = matches!(failure.code, Code::OutcomeUnknown | Code::BadReply);
        error
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        // A plugin can use any code, which must not look like a failure of the server.
        let is_of_plugin = matches!(refusal, Refusal::Rejected { .. })
            && refusal.kind() != ErrorKind::InternalError;
        let mut error = Self::from(Failure::from(WriteError::Refused(refusal)));
        if is_of_plugin {
            (error.status, error.retryable) = (StatusCode::CONFLICT, false);
            error.outcome_unknown = false;
        }
        error
    }
}

impl From<WriteError> for ApiError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Refused(refusal) => refusal.into(),
            error if error.outcome_is_unknown() => Failure::from(error).into(),
            // The caller's next request gets another session.
            error => Code::NoAnswer.because(error).into(),
        }
    }
}

impl From<NotAdmitted> for ApiError {
    fn from(refusal: NotAdmitted) -> Self {
        match refusal.is_certain {
            true => Code::AccessDenied.because(refusal).into(),
            false => Code::NoLeader.because(refusal).into(),
        }
    }
}

impl From<BeyondShare> for ApiError {
    fn from(refusal: BeyondShare) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, "too-many-requests", refusal).retryable()
    }
}

macro_rules! through_failure {
    ($($error:ty),*) => {$(
        impl From<$error> for ApiError {
            fn from(error: $error) -> Self {
                match Failure::from(error) {
                    // It is the server's own session, and the next request gets another one.
                    ended if ended.code == Code::SessionEnded => Code::NoAnswer.because(ended),
                    failure => failure,
                }
                .into()
            }
        }
    )*};
}

through_failure!(CallError, ConnectError, MapError, ReadError, WatchError);
