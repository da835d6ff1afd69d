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

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use folkmoot_client::{
    Client, ClientConfig, Group, GroupView, MemberInfo, MemberSpec, ServiceError, Session,
};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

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
    let last = &RefCell::new(LastView::default());
    let service = client.run(tokio::signal::ctrl_c(), |session, stop| async move {
        let ended = stop.or(follow(&session, group, last, wanted)).await;
        ended.unwrap_or(Ok(()))
    });
    tokio::pin!(service);
    loop {
        tokio::select! {
            ended = &mut service => return ended,
            () = tokio::time::sleep(CHECK_EVERY) => last.borrow_mut().print(wanted),
        }
    }
}

/// Updates the last view until the session ends.
async fn follow(
    session: &Session,
    group: &str,
    last: &RefCell<LastView>,
    wanted: &BTreeMap<String, String>,
) -> Result<(), ServiceError> {
    let mut found = Group::new(session, group).discover().await?;
    loop {
        last.borrow_mut().keep(found.view(), found.age());
        last.borrow_mut().print(wanted);
        // The passing of time is not an event, so check the age regularly.
        if let Ok(changed) = tokio::time::timeout(CHECK_EVERY, found.changed()).await {
            changed?;
        }
    }
}

/// The last copy of the group.
#[derive(Default)]
struct LastView {
    members: Vec<MemberInfo>,
    /// The last time at which the copy was certainly up to date.
    as_of: Option<Instant>,
    last_line: String,
}

impl LastView {
    fn keep(&mut self, view: GroupView, age: Duration) {
        self.members = view.members.to_vec();
        self.as_of = Instant::now().checked_sub(age);
    }

    /// Prints the available members with the wanted properties, if that line differs from the last
    /// one.
    fn print(&mut self, wanted: &BTreeMap<String, String>) {
        let Some(as_of) = self.as_of else { return };
        let age = as_of.elapsed().as_secs();
        let fitting = self.members.iter();
        let fitting = fitting.filter(|member| member.is_available() && member.has(wanted));
        let found: Vec<String> = fitting
            .map(|member| {
                let address = member.spec.as_ref().map_or("", |spec| &spec.address);
                format!("{} at {address}", member.id)
            })
            .collect();
        let found = match found.is_empty() {
            true => "nobody".to_owned(),
            false => found.join(", "),
        };
        let line = match age {
            0 => format!("found {found}"),
            _ => format!("found {found}, {age} s ago"),
        };
        if line != self.last_line {
            println!("{line}");
            self.last_line = line;
        }
    }
}
