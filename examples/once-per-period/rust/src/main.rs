//! Runs a command as the job `backup`, with the recipe's own types.

use std::error::Error;

use example_once_per_period::{Acquire, Query, Report, Run, STATUS, Status};
use folkmoot_client::{Client, ClientConfig, GrantRequest};
use tokio::process::Command;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut words = std::env::args().skip(1);
    let mut command = Command::new(words.next().ok_or("usage: caller COMMAND...")?);
    command.args(words).kill_on_drop(true);
    let client = Client::connect(ClientConfig::from_environment()?).await?;
    let session = client.open_session().await?;

    let name = "backup".to_owned();
    let acquire = Acquire {
        name: name.clone(),
        wait_ms: None,
    };
    let request = GrantRequest::new(&session, "/once").with_arguments(&acquire)?;
    let guard = request.acquire().await?;
    let run: Run = guard.reply()?;
    println!("period {}, attempt {}", run.period, run.attempt);
    let exit_code = tokio::select! {
        status = command.status() => status?.code(),
        () = guard.jeopardy() => None,
    };
    let ok = exit_code == Some(0);
    guard.release_with(&Report { ok, exit_code }).await?;

    let status: Option<Status> = session.call_json("/once", STATUS, &Query { name }).await?;
    if status.is_some_and(|status| status.done) {
        println!("done");
    }
    session.close().await?;
    client.close().await;
    Ok(())
}
