//! A worker that owns partitions of the map `workers`, beside workers in other languages.

use std::process::ExitCode;
use std::time::Duration;

use folkmoot_client::{
    Cache, Client, ClientConfig, Grant, Group, MemberSpec, NodeKind, PartitionHandler, PartitionId,
    ServiceError, Session, Stop,
};
use tokio::signal::unix::{SignalKind, signal};

struct Worker {
    id: String,
    session: Session,
    settings: Cache,
}

impl PartitionHandler for Worker {
    async fn assigned(&self, grant: &Grant) {
        let (id, partition, token) = (&self.id, grant.partition, grant.token);
        println!("{id} assigned {partition} {token}");
        // The cluster refuses this write if the partition has another owner by then.
        let as_owner = self.session.guarded_by(grant.guard());
        let entry = format!("{id} {partition} {token}");
        let kind = NodeKind::PERSISTENT_SEQUENTIAL;
        let prefix = self.settings.get("/settings/prefix");
        let prefix = prefix
            .as_ref()
            .map_or("entry-".into(), |node| String::from_utf8_lossy(&node.data));
        let path = format!("/handovers/{prefix}");
        if let Err(error) = as_owner.create(&path, entry, kind).await {
            eprintln!("{id} cannot record partition {partition}: {error}");
        }
    }

    async fn revoked(&self, partition: PartitionId) {
        println!("{} revoked {partition}", self.id);
    }

    async fn lost(&self, partition: PartitionId) {
        println!("{} lost {partition}", self.id);
    }
}

/// Owns partitions for as long as one session lasts.
async fn work(
    id: &str,
    settings: &Cache,
    session: Session,
    stop: Stop,
) -> Result<(), ServiceError> {
    let spec = MemberSpec::at(format!("{id}.example:9000"));
    let me = Group::new(&session, "workers").join(id, spec).await?;
    let worker = Worker {
        id: id.to_owned(),
        session: session.clone(),
        settings: settings.clone(),
    };
    let owner = me.partitions(worker).await?;
    tokio::select! {
        error = owner.ended() => return Err(error.into()),
        () = stop.requested() => {}
    }
    // This calls `revoked` for each partition, before another worker gets it.
    me.leave().await?;
    Ok(())
}

async fn run(id: &str, timeout: Duration) -> Result<(), ServiceError> {
    let config = ClientConfig::from_environment()?.session_timeout(timeout);
    let client = Client::connect(config).await?;
    let settings = client.cache("/settings").await?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let shutdown = async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        println!("{id} stopping");
    };
    client
        .run(shutdown, |session, stop| work(id, &settings, session, stop))
        .await
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let id = arguments.next().filter(|id| !id.starts_with('-'));
    let seconds = arguments.next().map_or(Ok(10), |seconds| seconds.parse());
    let (Some(id), Ok(seconds), None) = (id, seconds, arguments.next()) else {
        eprintln!("usage: three-languages ID [SESSION_TIMEOUT_SECONDS]");
        return ExitCode::from(2);
    };
    match run(&id, Duration::from_secs(seconds)).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{id}: {error}");
            ExitCode::FAILURE
        }
    }
}
