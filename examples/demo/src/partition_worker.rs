//! A worker that owns partitions, and makes guarded writes for each of them.
//!
//! It also reports when it considered itself the owner of each partition. From the reports of all
//! workers, the demo finds out whether two of them ever owned the same partition at the same time.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use folkmoot_client::{
    Client, ClientConfig, Grant, Group, MemberSpec, NodeKind, PartitionHandler, PartitionId,
    PartitionOwner, Refusal, Session, WriteError, Zxid,
};
use serde::{Deserialize, Serialize};

use crate::workers::{asked_to_finish, report};
use crate::{now, partitions};

/// The interval at which the worker checks what it owns.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// The interval between writes, and between reports of ownership.
const WRITE_EVERY: Duration = Duration::from_millis(500);
/// The duration of a handover.
const HAND_OVER: Duration = Duration::from_millis(400);
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Id of this member in the group.
    #[arg(long)]
    name: String,
    #[arg(long)]
    zone: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Event {
    /// The worker has joined the group.
    Ready,
    /// A guarded write took effect.
    Wrote {
        partition: u32,
        token: u64,
        zxid: u64,
    },
    /// A guarded write was refused, because another member owns the partition.
    Refused,
    /// The client library returned that this worker owned the partition, from the first to the last
    /// of these times.
    Owned {
        partition: u32,
        token: u64,
        from: Duration,
        to: Duration,
    },
    SessionLost,
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let config = ClientConfig::from_environment()?.session_timeout(SESSION_TIMEOUT);
    let client = Client::connect(config).await?;
    let session = client.open_session().await?;
    let spec = MemberSpec {
        zone: arguments.zone.clone(),
        ..MemberSpec::at(format!("process-{}", std::process::id()))
    };
    let member = Group::new(&session, partitions::GROUP)
        .join(&arguments.name, spec)
        .await?;
    let owner = member.partitions(Handler).await?;
    report(&Event::Ready);
    let ownership = Ownership::default();
    let lost = tokio::select! {
        () = asked_to_finish() => false,
        _ = owner.ended() => true,
        () = observe(&owner, &ownership) => false,
        () = write(&session, &owner, &ownership) => false,
    };
    report_ownership(&ownership);
    if lost {
        report(&Event::SessionLost);
        return Ok(());
    }
    session.close().await?;
    client.close().await;
    Ok(())
}

struct Handler;

impl PartitionHandler for Handler {
    async fn assigned(&self, _: &Grant) {}

    async fn revoked(&self, _: PartitionId) {
        tokio::time::sleep(HAND_OVER).await;
    }

    async fn lost(&self, _: PartitionId) {}
}

/// The first and the last time at which the worker certainly owned a partition, by promotion.
type Ownership = RefCell<BTreeMap<(PartitionId, Zxid), (Duration, Duration)>>;

/// Checks repeatedly which partitions this worker owns, and reads the clock before and after each
/// check. The interval starts with the later reading of the first check and ends with the earlier
/// reading of the last one, so that it is never too long.
async fn observe(owner: &PartitionOwner, ownership: &Ownership) {
    loop {
        let before = now();
        let owned = owner.owned();
        let after = now();
        for grant in owned {
            let (mut ownership, key) = (ownership.borrow_mut(), (grant.partition, grant.token));
            ownership.entry(key).or_insert((after, before)).1 = before;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

fn report_ownership(ownership: &Ownership) {
    for (&(partition, token), &(from, to)) in &*ownership.borrow() {
        report(&Event::Owned {
            partition: partition.0,
            token: token.0,
            from,
            to,
        });
    }
}

/// Writes for each owned partition, with a guard.
async fn write(session: &Session, owner: &PartitionOwner, ownership: &Ownership) {
    let mut every = tokio::time::interval(WRITE_EVERY);
    every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        every.tick().await;
        for grant in owner.owned() {
            write_for(session, &grant).await;
        }
        report_ownership(ownership);
    }
}

async fn write_for(session: &Session, grant: &Grant) {
    let (partition, token) = (grant.partition, grant.token);
    let session = session.guarded_by(grant.guard());
    let path = format!("{}/{partition}", partitions::VALUES);
    let value = token.to_string();
    let written = match session.set(&path, value.clone(), None).await {
        Err(WriteError::Refused(Refusal::NoNode { .. })) => {
            let created = session.create(&path, value, NodeKind::PERSISTENT).await;
            created.map(|created| created.zxid)
        }
        written => written.map(|written| written.zxid),
    };
    match written {
        Ok(zxid) => report(&Event::Wrote {
            partition: partition.0,
            token: token.0,
            zxid: zxid.0,
        }),
        Err(WriteError::Refused(Refusal::GuardFailed { .. })) => report(&Event::Refused),
        // The session has ended, which `run` reports.
        Err(_) => {}
    }
}
