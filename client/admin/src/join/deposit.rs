//! The requests for the part of a join token that servers keep outside the log.

use std::time::Duration;

use folkmoot_client::{ChangeError, ClientConfig, request_join};
use folkmoot_proto::join::{Certify, Deposit, JoinRefused, JoinReply, JoinRequest};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::sync::SetOnce;

use crate::retry::retry_transient;
use crate::{Admin, Code, Failure};

/// The time for which `cluster add` waits until a server has applied the marker.
const APPLY_WITHIN: Duration = Duration::from_secs(3);
/// The time that the other servers get after the first one. It covers a name server that does not answer.
const OTHERS_WITHIN: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
enum NotServed {
    #[error(transparent)]
    Unreachable(#[from] ChangeError),
    #[error(transparent)]
    Refused(#[from] JoinRefused),
    #[error("it is much slower than the others")]
    Slow,
}

/// Asks a server, and repeats that for up to `timeout` while the server is behind.
async fn ask(
    config: &ClientConfig,
    endpoint: &str,
    request: &JoinRequest,
    timeout: Duration,
) -> Result<JoinReply, NotServed> {
    let is_behind =
        |error: &NotServed| matches!(error, NotServed::Refused(JoinRefused::NotApplied));
    let once = async || -> Result<_, NotServed> {
        Ok(request_join(config.clone(), endpoint, request).await??)
    };
    retry_transient(timeout, is_behind, once).await
}

/// Returns the answers that come until [`OTHERS_WITHIN`] after the first success. A server whose disk
/// hangs must not prevent its own replacement.
async fn soon_after_first<T>(
    asked: impl Iterator<Item = impl Future<Output = Result<T, NotServed>>>,
) -> Vec<Result<T, NotServed>> {
    let served = &SetOnce::new();
    let limited = asked.map(|answer| async move {
        let late = async {
            served.wait().await;
            tokio::time::sleep(OTHERS_WITHIN).await;
        };
        tokio::select! {
            answer = answer => answer.inspect(|_| _ = served.set(())),
            () = late => Err(NotServed::Slow),
        }
    });
    join_all(limited).await
}

/// Gives a deposit to the servers at `endpoints`. One that keeps it is enough.
pub(super) async fn give(
    admin: &Admin<'_>,
    endpoints: &[String],
    deposit: Deposit,
) -> Result<(), Failure> {
    let request = JoinRequest::Deposit(deposit);
    let asked = endpoints
        .iter()
        .map(|endpoint| ask(&admin.config, endpoint, &request, APPLY_WITHIN));
    let answers = endpoints.iter().zip(soon_after_first(asked).await);
    let failed = Vec::from_iter(
        answers.filter_map(|(endpoint, answer)| Some(format!("{endpoint}: {}", answer.err()?))),
    );
    if failed.len() == endpoints.len() {
        let text = "no server has stored its part of the join token";
        return Err(Code::NoServerReachable.because(text).and_all(failed));
    }
    for line in failed {
        (admin.note)(format!("the join token needs another server than {line}"));
    }
    Ok(())
}

/// Returns the certificates from the first server that sends them, and the sealed key if there is one.
pub(super) async fn certify(
    config: &ClientConfig,
    request: Certify,
) -> Result<(String, Option<Vec<u8>>), Failure> {
    let request = &JoinRequest::Certify(request);
    let mut answers =
        FuturesUnordered::from_iter(config.endpoints.iter().map(|endpoint| async move {
            (
                endpoint,
                ask(config, endpoint, request, config.connect_timeout).await,
            )
        }));
    let mut failure = Code::NoServerReachable.because(
        "no server has sent the certificate: run `folkmoot join` again, with the same directory",
    );
    while let Some((endpoint, answer)) = answers.next().await {
        match answer {
            Ok(JoinReply::Certified {
                certificates,
                sealed_key,
            }) => return Ok((certificates, sealed_key)),
            Ok(JoinReply::Deposited) => {}
            Err(error @ NotServed::Refused(JoinRefused::WrongSecret)) => {
                failure = Failure::configuration(error)
            }
            Err(error) => failure = failure.and(format!("{endpoint}: {error}")),
        }
    }
    Err(failure)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_server_that_is_much_slower_than_the_first_is_left_out() {
        let asked = [0, 600, 20, 28].map(|seconds| async move {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            (seconds > 0)
                .then_some(())
                .ok_or(JoinRefused::NotApplied.into())
        });
        let answers = soon_after_first(asked.into_iter()).await;
        assert!(matches!(
            answers[..],
            [
                Err(NotServed::Refused(_)),
                Err(NotServed::Slow),
                Ok(()),
                Ok(())
            ]
        ));
    }
}
