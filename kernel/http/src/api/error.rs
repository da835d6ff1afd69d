//! The errors of the API, with the codes of the command line.

use std::fmt::Display;

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use folkmoot_admin::errors::exit::UNKNOWN;
use folkmoot_admin::{Code, Failure};
use folkmoot_client::{
    CallError, ConnectError, ErrorKind, MapError, NodesError, ReadError, Refusal, WatchError,
    WriteError,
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
    /// Returns an error with the usual status and flags of its kind.
    pub(crate) fn new(kind: ErrorKind, message: impl Display) -> Self {
        let usual = kind.facts().http_statuses.first();
        let status = usual.and_then(|status| StatusCode::from_u16(*status).ok());
        Self::with_status(kind, status.unwrap_or(StatusCode::CONFLICT), message)
    }

    /// Returns an error with one of the statuses in the row of its kind.
    pub(crate) fn with_status(kind: ErrorKind, status: StatusCode, message: impl Display) -> Self {
        let listed = kind.facts().http_statuses;
        debug_assert!(
            listed.is_empty() || listed.contains(&status.as_u16()),
            "the row of {kind:?} lacks the status {status}"
        );
        Self {
            status,
            code: kind.code().to_owned(),
            message: message
                .to_string()
                .chars()
                .take(MESSAGE_CHARS_MAX)
                .collect(),
            retryable: kind.is_retryable() || status == StatusCode::SERVICE_UNAVAILABLE,
            outcome_unknown: kind.facts().exit_codes.contains(&UNKNOWN),
            details: Map::new(),
        }
    }

    pub(crate) fn bad_request(message: impl Display) -> Self {
        Self::new(ErrorKind::BadRequest, message)
    }

    /// Returns a plugin's rejection. It can have any code, which must not look like a failure of the
    /// server.
    fn rejection(failure: &Failure) -> Self {
        Self {
            code: failure.code.name().to_owned(),
            ..Self::new(ErrorKind::Rejected, failure)
        }
    }

    /// Records that this request is safe to repeat and can succeed, unlike others with its code.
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

impl From<Failure> for ApiError {
    fn from(failure: Failure) -> Self {
        match ErrorKind::from_code(failure.code.name()) {
            Some(kind) => Self::new(kind, failure),
            None => Self::rejection(&failure),
        }
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        let (kind, is_rejection) = (refusal.kind(), matches!(refusal, Refusal::Rejected { .. }));
        let failure = Failure::from(WriteError::Refused(refusal));
        match kind {
            ErrorKind::Rejected => Self::rejection(&failure),
            // Released programs expect the status of a plugin's rejection for the kernel's too.
            _ if is_rejection && kind != ErrorKind::InternalError => {
                Self::with_status(kind, StatusCode::CONFLICT, failure)
            }
            _ => failure.into(),
        }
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

impl From<NodesError> for ApiError {
    fn from(error: NodesError) -> Self {
        match error {
            NodesError::Read(error) => error.into(),
            error => Failure::from(error).into(),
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
        Self::new(ErrorKind::TooManyRequests, refusal)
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

#[cfg(test)]
mod tests {
    use folkmoot_proto::reply::{self, KernelRefusal};

    use super::*;

    /// Returns the status of the response, and whether it invites another attempt.
    fn sent(error: ApiError, code: &str) -> (u16, bool) {
        let body = serde_json::to_value(&error).unwrap();
        let response = error.into_response();
        let invites = response.headers().contains_key(header::RETRY_AFTER);
        assert_eq!(body["code"], code);
        assert_eq!(body["retryable"], invites, "{code}");
        (response.status().as_u16(), invites)
    }

    #[test]
    fn each_row_reaches_http_unless_a_plugin_uses_its_code() {
        for &kind in ErrorKind::ALL {
            let code = kind.code();
            if let Some(&status) = kind.facts().http_statuses.first() {
                let error = ApiError::from(Code::from(kind).because("why"));
                let is_unknown = matches!(code, "outcome-unknown" | "bad-reply");
                assert_eq!(error.outcome_unknown, is_unknown, "{code}");
                let invites = kind.is_retryable() || code == "upgrade-needed";
                assert_eq!(sent(error, code), (status, invites), "{code}");
            }
            let rejection = ApiError::from(Refusal::Rejected {
                code: code.to_owned(),
                message: "why".to_owned(),
                details: Vec::new(),
            });
            assert!(!rejection.outcome_unknown, "{code}");
            assert_eq!(sent(rejection, code), (409, false), "{code}");
        }
    }

    #[test]
    fn a_refusal_of_the_kernel_is_a_conflict_unless_it_is_a_bug() {
        let reason = "why".to_owned();
        for (refusal, expected) in [
            (KernelRefusal::FormerLeases { seconds: 7 }, (409, true)),
            (KernelRefusal::UpgradeNeeded, (409, false)),
            (KernelRefusal::BadArguments { reason }, (409, false)),
            (KernelRefusal::InternalError, (500, false)),
        ] {
            let code = refusal.kind().code();
            let refusal = Refusal::from(reply::Refusal::Kernel(refusal));
            assert_eq!(sent(refusal.into(), code), expected, "{code}");
        }
    }
}
