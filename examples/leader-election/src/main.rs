//! A leader election. One candidate leads, and the others wait. When the leader resigns, the next
//! one takes over immediately; when it crashes, after one session timeout.
//!
//! ```text
//! folkmoot dev --standard                                  # in one terminal
//! cargo run -p example-leader-election -- reports alice    # in others, several at once
//! cargo run -p example-leader-election -- reports bob
//! cargo run -p example-leader-election -- reports          # observes the election
//! ```
//!
//! The leader's decisions are guarded by its fencing token. If the leader is paused until another
//! one has taken over, its next decision is refused.

use std::time::Duration;

use folkmoot_client::{
    Client, ClientConfig, Election, GrantGuard, NodeKind, Refusal, ServiceError, Session,
    WriteError,
};
use tokio::signal::unix::{SignalKind, signal};

type Result<T> = std::result::Result<T, ServiceError>;

/// A crashed leader is replaced after this time. A leader that is cut off from the cluster stops
/// earlier.
const SESSION_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two decisions.
const PACE: Duration = Duration::from_millis(200);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let usage = "usage: leader-election ELECTION [CANDIDATE]";
    let (election, candidate) = (arguments.next().ok_or(usage)?, arguments.next());
    // Read the location of the cluster from the environment, or from the file that `folkmoot dev`
    // wrote.
    let config = ClientConfig::from_environment()?.session_timeout(SESSION_TIMEOUT);
    let client = Client::connect(config).await?;
    let mut interrupts = signal(SignalKind::interrupt())?;
    let (election, candidate) = (election.as_str(), candidate.as_deref());
    let service = client.run(interrupts.recv(), |session, stop| async move {
        let ended = stop.or(take_part(&session, election, candidate)).await;
        ended.unwrap_or(Ok(()))
    });
    service.await?;
    // The session is closed, so the next candidate leads immediately.
    println!("resigned");
    Ok(())
}

/// Campaigns, or prints each leader.
async fn take_part(session: &Session, election: &str, candidate: Option<&str>) -> Result<()> {
    if let Some(name) = candidate {
        return campaign(session, election, name).await;
    }
    let election = Election::new(session, "/elections", election);
    let mut leaders = election.observe().await?;
    while let Some(leader) = leaders.next().await {
        let leader = leader?.map_or_else(|| "nobody".to_owned(), |leader| leader.id);
        println!("{leader} leads");
    }
    Ok(())
}

/// Waits and leads, repeatedly.
async fn campaign(session: &Session, election: &str, name: &str) -> Result<()> {
    let decisions = format!("/{election}-decisions");
    match session.create(&decisions, "", NodeKind::PERSISTENT).await {
        Ok(_) | Err(WriteError::Refused(Refusal::NodeExists { .. })) => {}
        Err(error) => return Err(error.into()),
    }
    let election = Election::new(session, "/elections", election);
    loop {
        println!("{name}: waits for its turn");
        let leadership = election.campaign(name, "").await?;
        println!("{name}: leads with token {}", leadership.token());
        tokio::select! {
            refused = lead(&leadership, name, &decisions) => println!("{name}: {refused}"),
            // This is early enough: nobody else can lead until this lease has expired.
            () = leadership.jeopardy() => println!("{name}: in jeopardy, stops leading"),
        }
        election.resign(leadership).await?;
    }
}

/// Makes decisions until one is refused, because another candidate leads.
async fn lead(leadership: &GrantGuard, name: &str, decisions: &str) -> WriteError {
    let mut number = 0_u64;
    loop {
        number += 1;
        let decision = format!("{number} of {name} under token {}", leadership.token());
        // `leadership.session()` adds the guard to every write.
        if let Err(error) = leadership.session().set(decisions, decision, None).await {
            return error;
        }
        tokio::time::sleep(PACE).await;
    }
}
