//! Services that publish their properties, and clients that find them.
//!
//! ```text
//! folkmoot dev --standard                                                        # in one terminal
//! cargo run -p example-service-discovery -- serve shop db-1 10.0.0.1:5432 role=db # in others
//! cargo run -p example-service-discovery -- find shop role=db
//! ```
//!
//! A service is a member of a group, and joins again if its session expires. A client keeps a local
//! copy of the group, which follows every change. While the cluster is unreachable, the client
//! continues with the last copy and prints its age.

use std::collections::BTreeMap;
use std::time::Duration;

use folkmoot_client::{Client, ClientConfig, Group, GroupView, MemberSpec, ServiceError};
use tokio::signal::unix::{SignalKind, signal};

/// A crashed service is found for this long.
const SESSION_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval at which the age of the copy is checked.
const CHECK_EVERY: Duration = Duration::from_millis(250);
const USAGE: &str = "usage: service-discovery serve GROUP ID ADDRESS [KEY=VALUE…]\n       \
                     service-discovery find GROUP [KEY=VALUE…]";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), ServiceError> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    // Read the location of the cluster from the environment, or from the file that `folkmoot dev`
    // wrote.
    let config = ClientConfig::from_environment()?.session_timeout(SESSION_TIMEOUT);
    let client = Client::connect(config).await?;
    match *arguments.as_slice() {
        ["serve", group, id, address, ref meta @ ..] => {
            let mut spec = MemberSpec::at(address);
            spec.meta = facts(meta)?;
            serve(&client, group, id, &spec).await
        }
        ["find", group, ref meta @ ..] => find(&client, group, &facts(meta)?).await,
        _ => Err(USAGE.into()),
    }
}

fn facts(arguments: &[&str]) -> Result<BTreeMap<String, String>, String> {
    let parse = |fact: &&str| match fact.split_once('=') {
        Some((key, value)) => Ok((key.to_owned(), value.to_owned())),
        None => Err(format!("{fact:?} is not of the form KEY=VALUE")),
    };
    arguments.iter().map(parse).collect()
}

/// Joins the group, and stays a member until Ctrl-C.
async fn serve(
    client: &Client,
    group: &str,
    id: &str,
    spec: &MemberSpec,
) -> Result<(), ServiceError> {
    let mut interrupts = signal(SignalKind::interrupt())?;
    let service = client.run(interrupts.recv(), |session, stop| async move {
        let me = Group::new(&session, group).join(id, spec.clone()).await?;
        println!("{id}: serves, as incarnation {}", me.incarnation());
        stop.requested().await;
        me.leave().await?;
        Ok(())
    });
    service.await?;
    client.close().await;
    Ok(())
}

/// Prints the matching services whenever they change, until Ctrl-C.
async fn find(
    client: &Client,
    group: &str,
    wanted: &BTreeMap<String, String>,
) -> Result<(), ServiceError> {
    // The copy outlives each session, and ages while there is none.
    let mut discovery = client.discover(group).await?;
    let mut interrupts = signal(SignalKind::interrupt())?;
    let mut last = String::new();
    loop {
        let found = describe(&discovery.view(), wanted);
        let line = match discovery.age().as_secs() {
            0 => format!("found {found}"),
            age => format!("found {found}, {age} s ago"),
        };
        if line != last {
            println!("{line}");
            last = line;
        }
        tokio::select! {
            changed = discovery.changed() => { changed?; }
            // The passing of time is not an event, so check the age regularly.
            () = tokio::time::sleep(CHECK_EVERY) => {}
            _ = interrupts.recv() => break,
        }
    }
    client.close().await;
    Ok(())
}

/// Lists the available members with the wanted properties.
fn describe(view: &GroupView, wanted: &BTreeMap<String, String>) -> String {
    let members = view.members.iter();
    let found: Vec<String> = members
        .filter(|member| member.is_available() && member.has(wanted))
        .filter_map(|it| Some(format!("{} at {}", it.id, it.spec.as_ref()?.address)))
        .collect();
    match found.is_empty() {
        true => "nobody".to_owned(),
        false => found.join(", "),
    }
}
