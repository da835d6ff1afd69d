//! A service that does its work on one machine at a time. It waits for a lock, writes while it
//! holds the lock, and releases it.
//!
//! ```text
//! folkmoot dev --standard                             # in one terminal
//! cargo run -p example-lock-service -- nightly 3      # in others, several at once
//! ```
//!
//! The write is guarded by the lock's fencing token. If this process is paused until its session
//! has expired, another one can get the lock, and the write is refused. This does not depend on any
//! timer in this program.

use std::error::Error;
use std::time::Duration;

use folkmoot_client::{Client, ClientConfig, GrantGuard, Lock, NodeKind, Refusal, WriteError};

/// The duration of the work.
const WORK: Duration = Duration::from_millis(200);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let name = arguments.next().unwrap_or_else(|| "example".to_owned());
    let rounds: u32 = arguments.next().map_or(Ok(1), |text| text.parse())?;

    // Read the location of the cluster from the environment, or from the file that `folkmoot dev`
    // wrote.
    let client = Client::connect(ClientConfig::from_environment()?).await?;
    let session = client.open_session().await?;

    let report = format!("/{name}-report");
    match session
        .create(&report, "nothing yet", NodeKind::PERSISTENT)
        .await
    {
        Ok(_) | Err(WriteError::Refused(Refusal::NodeExists { .. })) => {}
        Err(error) => return Err(error.into()),
    }

    let lock = Lock::new(&session, "/locks", &name);
    for round in 1..=rounds {
        println!("round {round}: waiting for {name}");
        let guard = lock.acquire().await?;
        println!("round {round}: holding it with token {}", guard.token());
        write_report(&guard, &report, round).await?;
        guard.release().await?;
    }

    session.close().await?;
    client.close().await;
    Ok(())
}

/// Works while the lock is held, and stops when it may be lost.
async fn write_report(guard: &GrantGuard, path: &str, round: u32) -> Result<(), Box<dyn Error>> {
    let work = async {
        tokio::time::sleep(WORK).await;
        let text = format!("round {round} under token {}", guard.token());
        // `guard.session()` adds the guard to every write.
        guard.session().set(path, text, None).await
    };
    tokio::select! {
        written = work => match written {
            Ok(written) => println!("round {round}: wrote version {}", written.version),
            Err(WriteError::Refused(Refusal::GuardFailed { .. })) => {
                println!("round {round}: the lock was lost, so that nothing was written");
            }
            Err(error) => return Err(error.into()),
        },
        () = guard.jeopardy() => println!("round {round}: the lock is in jeopardy, stopping"),
    }
    Ok(())
}
