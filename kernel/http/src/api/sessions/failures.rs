//! The errors for the failures of the relay.

use axum::http::StatusCode;
use folkmoot_admin::Code;
use folkmoot_proto::ErrorKind;
use folkmoot_proto::client::{AttachRefused, NotAdmitted};
use folkmoot_relay::{Failure, Response, Unavailable};

use crate::api::error::ApiError;
use crate::api::fields::Grant;
use crate::api::numbers::Id;

impl From<Failure> for ApiError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Unavailable(reason) => unavailable(reason),
            Failure::Ended => Self::with_status(
                ErrorKind::SessionEnded,
                StatusCode::GONE,
                "the session has ended, with its grants: open another one",
            ),
            Failure::WrongSecret => Self::new(
                ErrorKind::WrongSecret,
                "the session has another secret, or belongs to another identity: check the header \
                 Folkmoot-Session and the credential",
            ),
            Failure::NotOpened(refused @ AttachRefused::BadTimeout { .. }) => {
                Code::BadTimeout.because(refused).into()
            }
            Failure::NotOpened(refused) => Code::SessionRefused.because(refused).into(),
            Failure::Denied(reason) => Code::AccessDenied.because(reason).into(),
            Failure::WrongNumber { expected } => {
                let message = format!(
                    "the next write of this session has the number {expected}: correct the header \
                     Folkmoot-Request"
                );
                Self::from(Code::WrongNumber.because(message)).with("next_request", expected)
            }
            Failure::NumberReused => Code::NumberReused
                .because(
                    "another write has used this number, so this one has no effect: repeat that \
                     write until it has a reply, and then use the next number",
                )
                .into(),
            Failure::UnknownWait => Self::new(
                ErrorKind::UnknownWait,
                "this request began no wait, or its result was acknowledged: use the number in the \
                 response with status 202",
            ),
            Failure::Invalid(message) => Self::bad_request(message),
            Failure::TooLarge(message) => Self::new(ErrorKind::TooLarge, message),
        }
    }
}

fn unavailable(reason: Unavailable) -> ApiError {
    let error = |code: Code, problem: &str| {
        let message = format!("{problem}: repeat the same request, here or at another server");
        ApiError::from(code.because(message))
    };
    match reason {
        Unavailable::NotAdmitted(NotAdmitted::NoLeader) => {
            error(Code::NoLeader, "this server cannot reach a leader")
        }
        Unavailable::NotAdmitted(NotAdmitted::Overloaded | NotAdmitted::SessionFull) => error(
            Code::NoAnswer,
            "the cluster is overloaded, or still compiles the plugin",
        ),
        Unavailable::Busy => error(
            Code::NoAnswer,
            "this credential has too many sessions or open requests on this server",
        ),
        Unavailable::Timeout => error(Code::NoAnswer, "the cluster has not answered in time"),
        Unavailable::Detached(reason) => error(Code::NoAnswer, &reason),
        Unavailable::NotRenewed(demands) => {
            let problem = match (demands.expiring, demands.grants.is_empty()) {
                (true, _) => "the lease was not extended, because an operator ends the session",
                (_, false) => "the lease is not extended until the revoked grants are released",
                (_, true) => {
                    "the lease was not extended, because the session has moved or is ending"
                }
            };
            let revoked = demands.grants.into_iter();
            let revoked = revoked.map(|grant| Grant {
                path: grant.path,
                token: Id(grant.token),
            });
            error(Code::NotRenewed, problem)
                .with("expiring", demands.expiring)
                .with("revoked", Vec::from_iter(revoked))
        }
    }
}

/// Stops a request whose response breaks the contract of the relay.
pub(crate) fn unexpected(response: &Response) -> ! {
    panic!("the relay has answered another kind of request: {response:?}")
}
