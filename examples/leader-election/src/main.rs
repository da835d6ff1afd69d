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
    Campaign, Client, ClientConfig, Election, ErrorKind, Leadership, NodeKind, ServiceError,
    Session,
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
    let election = election.as_str();
    let Some(name) = candidate.as_deref() else {
        let observer = client.run(interrupts.recv(), |session, stop| async move {
            stop.or(observe(&session, election)).await.unwrap_or(Ok(()))
        });
        return observer.await;
    };
    println!("{name}: waits for its turn");
    let me = Campaign::new("/elections", election, name);
    let service = client.lead(me, interrupts.recv(), |leadership, stop| async move {
        // The stop is early enough: nobody else can lead until this lease has expired.
        let ended = stop.or(decide(&leadership, election, name)).await;
        println!("{name}: stops leading");
        ended.unwrap_or(Ok(()))
    });
    service.await?;
    println!("resigned");
    Ok(())
}

/// Prints each leader.
async fn observe(session: &Session, election: &str) -> Result<()> {
    let election = Election::new(session, "/elections", election);
    let mut leaders = election.observe().await?;
    while let Some(leader) = leaders.next().await {
        let leader = leader?.map_or_else(|| "nobody".to_owned(), |leader| leader.id);
        println!("{leader} leads");
    }
    Ok(())
}

/// Makes decisions until one is refused, because another candidate leads.
async fn decide(leadership: &Leadership, election: &str, name: &str) -> Result<()> {
    // This session adds the guard to every write.
    let (session, token) = (leadership.session(), leadership.token());
    let decisions = format!("/{election}-decisions");
    match session.create(&decisions, "", NodeKind::PERSISTENT).await {
        Err(error) if error.kind() != ErrorKind::NodeExists => return Err(error.into()),
        _ => println!("{name}: leads with token {token}"),
    }
    for number in 1..u64::MAX {
        let decision = format!("{number} of {name} under token {token}");
        session.set(&decisions, decision, None).await?;
        tokio::time::sleep(PACE).await;
    }
    Ok(())
}
