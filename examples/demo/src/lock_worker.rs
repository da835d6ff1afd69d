//! A worker that competes for a lock. While it holds the lock, it writes a guarded value and adds
//! to a counter.
//!
//! After it has lost its session, and with it the lock, it deliberately makes a typical mistake: it
//! opens a new session and writes with the token of the lost grant. The guard prevents that write.

use std::time::Duration;

use anyhow::Result;
use folkmoot_client::{
    Client, ClientConfig, Counter, GrantGuard, Guard, Lock, Refusal, Session, WriteError,
};
use serde::{Deserialize, Serialize};

use crate::workers::{asked_to_finish, report};

/// The time for which the lock is held.
const HOLD: Duration = Duration::from_millis(100);
/// A short timeout, so that the demo does not have to wait long for a session to expire.
const SESSION_TIMEOUT: Duration = Duration::from_secs(2);
const VALUE: &str = "/demo/value";

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Name of this worker, which becomes part of the value.
    #[arg(long)]
    name: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Event {
    Acquired {
        token: u64,
    },
    /// A guarded write took effect.
    Wrote,
    /// The worker is about to add 1 to the counter.
    Adding,
    Added,
    /// The addition was refused, and had no effect.
    AddRefused,
    Released {
        token: u64,
    },
    /// The reply to a write with the token of a lost lock.
    StaleWrite {
        token: u64,
        refused: bool,
    },
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let config = ClientConfig::from_environment()?.session_timeout(SESSION_TIMEOUT);
    let client = Client::connect(config).await?;
    let mut session = client.open_session().await?;
    let finish = asked_to_finish();
    tokio::pin!(finish);
    loop {
        let lock = Lock::new(&session, "/locks", "demo");
        let guard = tokio::select! {
            () = &mut finish => break,
            guard = lock.acquire() => guard,
        };
        if matches!(&guard, Err(error) if error.is_retryable()) {
            // A busy mount can be throttled. The session is still open.
            tokio::time::sleep(HOLD).await;
            continue;
        }
        let Ok(guard) = guard else {
            session = client.open_session().await?;
            continue;
        };
        let stale = guard.guard();
        if work(&session, guard, &arguments.name).await.is_err() {
            session = client.open_session().await?;
            write_with_lost_grant(&session, stale, &arguments.name).await?;
        }
    }
    session.close().await?;
    client.close().await;
    Ok(())
}

/// The work for which the lock is held.
async fn work(session: &Session, guard: GrantGuard, name: &str) -> Result<()> {
    let token = guard.token().0;
    report(&Event::Acquired { token });
    let value = format!("{name} {token}");
    guard.session().set(VALUE, value.clone(), None).await?;
    report(&Event::Wrote);
    tokio::time::sleep(HOLD).await;
    guard.session().set(VALUE, value, None).await?;
    report(&Event::Wrote);
    add(session).await?;
    guard.release().await?;
    report(&Event::Released { token });
    Ok(())
}

async fn add(session: &Session) -> Result<()> {
    report(&Event::Adding);
    let added = Counter::new(session, "/counter").add(1).await;
    match &added {
        Ok(_) => report(&Event::Added),
        Err(error) if error.outcome_is_unknown() => {}
        Err(_) => report(&Event::AddRefused),
    }
    // A busy mount can be throttled. That affects neither the session nor the lock.
    if !matches!(&added, Err(error) if error.is_retryable()) {
        added?;
    }
    Ok(())
}

async fn write_with_lost_grant(session: &Session, stale: Guard, name: &str) -> Result<()> {
    let token = stale.token.0;
    let value = format!("{name} {token}, too late");
    let refused = match session.guarded_by(stale).set(VALUE, value, None).await {
        Err(WriteError::Refused(Refusal::GuardFailed { .. })) => true,
        written => written.map(|_| false)?,
    };
    report(&Event::StaleWrite { token, refused });
    Ok(())
}
