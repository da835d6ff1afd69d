//! Errors with the codes of the command line, and their conversion to exceptions.

use std::fmt::Display;
use std::time::Duration;

use folkmoot_client::failure::exit::UNKNOWN;
use folkmoot_client::failure::{Code, Failure};
use folkmoot_client::{
    CallError, ConfigError, ConnectError, FollowerError, GrantError, MapError, NoResponse,
    NodesError, ReadError, Refusal, WatchError, WriteError,
};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// The facts of an exception. Unlike a `PyErr`, the client's thread can own them.
#[derive(Debug)]
pub(crate) struct Error {
    failure: Box<Failure>,
    retryable: bool,
    details: Vec<(String, String)>,
    /// The class in `folkmoot.errors`, unless the code has one of its own.
    class: &'static str,
}

impl Error {
    fn new(failure: impl Into<Failure>, retryable: bool) -> Self {
        Self {
            failure: Box::new(failure.into()),
            retryable,
            details: Vec::new(),
            class: "Refused",
        }
    }

    pub(crate) fn with_code(code: Code, message: impl Display) -> Self {
        Self::new(code.because(message), false)
    }

    pub(crate) fn forked() -> Self {
        let message = "this object belongs to the parent process: connect again after fork";
        Self {
            class: "Forked",
            ..Self::with_code(Code::SessionEnded, message)
        }
    }

    /// Returns the error of a call whose effect ends with its session, such as `acquire`.
    pub(crate) fn from_grant_call(error: CallError) -> Self {
        match error {
            CallError::NoResponse(NoResponse::SessionEnded { expired, .. }) => {
                WatchError::SessionEnded { expired }.into()
            }
            error => error.into(),
        }
    }

    /// Returns the error for the use of something that the program has ended.
    pub(crate) fn closed() -> Self {
        Self::with_code(Code::NotHeld, "this was already released or closed")
    }
}

impl From<ConfigError> for Error {
    fn from(error: ConfigError) -> Self {
        match error {
            // The library's message names options of the command line.
            ConfigError::NoContext { default } => Self::with_code(
                Code::Configuration,
                format!(
                    "no cluster is configured: pass `context`, or `endpoints`, `ca`, `certificate` \
                     and `key`, set FOLKMOOT_CONTEXT, or start `folkmoot dev`, which writes {default}"
                ),
            ),
            error => Self::new(error, false),
        }
    }
}

impl From<ConnectError> for Error {
    fn from(error: ConnectError) -> Self {
        let retryable = error.is_retryable();
        Self::new(error, retryable)
    }
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Self {
        // A program must open another session, whereas a command can only be repeated.
        if let ReadError::NoResponse(NoResponse::SessionEnded { .. }) = error {
            return Self::with_code(Code::SessionEnded, error);
        }
        let retryable = error.is_retryable();
        Self::new(error, retryable)
    }
}

impl From<NodesError> for Error {
    fn from(error: NodesError) -> Self {
        if let NodesError::Read(error) = error {
            return error.into();
        }
        let retryable = error.is_retryable();
        Self::new(error, retryable)
    }
}

impl From<WriteError> for Error {
    fn from(error: WriteError) -> Self {
        let details = match error.refusal() {
            Some(Refusal::MultiRefused { index, code, .. }) => vec![
                ("index".to_owned(), index.to_string()),
                ("code".to_owned(), code.clone()),
            ],
            _ => Vec::new(),
        };
        let retryable = error.is_retryable();
        Self {
            details,
            ..Self::new(error, retryable)
        }
    }
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        let (class, details) = match &error {
            CallError::Rejected { details, .. } => ("Rejected", details.clone()),
            _ => ("Refused", Vec::new()),
        };
        let retryable = error.is_retryable();
        Self {
            class,
            details,
            ..Self::new(error, retryable)
        }
    }
}

impl From<GrantError> for Error {
    fn from(error: GrantError) -> Self {
        match error {
            GrantError::NotHeld { .. } => Self::with_code(Code::GrantLost, error),
            GrantError::Call(error) => Self::from_grant_call(error),
        }
    }
}

impl From<WatchError> for Error {
    fn from(error: WatchError) -> Self {
        let retryable = error.is_retryable();
        Self::new(error, retryable)
    }
}

impl From<MapError> for Error {
    fn from(error: MapError) -> Self {
        let retryable = error.is_retryable();
        Self::new(error, retryable)
    }
}

impl From<FollowerError> for Error {
    fn from(error: FollowerError) -> Self {
        if let FollowerError::Withdrawal(error) = error {
            return error.into();
        }
        let retryable = error.is_retryable();
        Self::new(error, retryable)
    }
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        Self::with_code(Code::BadArguments, error)
    }
}

/// Only threads of Python convert errors, so this never waits for the GIL.
impl From<Error> for PyErr {
    fn from(error: Error) -> Self {
        let failure = &error.failure;
        let facts = (
            error.class,
            failure.code.name(),
            failure.to_string(),
            failure.exit == UNKNOWN,
            error.retryable,
            error.details,
        );
        Python::attach(|py| {
            let errors = py.import("folkmoot.errors");
            let created = errors.and_then(|errors| errors.call_method1("_create", facts));
            created.map_or_else(|failed| failed, Self::from_value)
        })
    }
}

pub(crate) fn duration(seconds: f64) -> PyResult<Duration> {
    Duration::try_from_secs_f64(seconds).map_err(|_| {
        PyValueError::new_err(format!(
            "{seconds} is not a time: pass a finite number of seconds, at least 0"
        ))
    })
}
