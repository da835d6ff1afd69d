//! `folkmoot bench replan`: the latency of unrelated writes while a large partition map loses one
//! member after the other, and its policy plans again after each loss.

use std::time::{Duration, Instant};

use folkmoot_client::{
    Client, ClientConfig, Group, Layout, MapChanges, MapConfig, MemberSpec, PartitionMap,
    PartitionView, PolicyConfig, Session,
};
use futures_util::future::try_join_all;

use super::Bench;
use crate::components;
use crate::failure::Failure;

/// The number of zones of the members.
const ZONES: usize = 3;
const SESSIONS_PER_CONNECTION: usize = 128;
/// The timeout of the members' sessions: long enough that none expires under load.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Group members, each with its own session, and the partition map of the group.
pub(super) struct Large {
    clients: Vec<Client>,
    members: Vec<Session>,
    map: PartitionMap,
    changes: MapChanges,
}

impl Large {
    /// Joins the members, creates the map, and waits until each partition has an owner.
    pub(super) async fn begin(
        options: &Bench,
        config: &ClientConfig,
        admin: &Session,
    ) -> Result<Self, Failure> {
        let group = format!("bench-{}", std::process::id());
        let digest = components::find_or_install(admin, &options.policy).await?;
        let config = config.clone().session_timeout(TIMEOUT);
        let (mut clients, mut members) = (Vec::new(), Vec::new());
        while members.len() < options.members {
            let client = Client::connect(config.clone()).await?;
            for _ in (members.len()..options.members).take(SESSIONS_PER_CONNECTION) {
                members.push(client.open_session().await?);
            }
            clients.push(client);
        }
        let join = async |(number, session)| {
            let id = format!("m{number}");
            let spec = MemberSpec {
                zone: format!("z{}", number % ZONES),
                ..MemberSpec::at(id.clone())
            };
            Group::new(session, &group).join(&id, spec).await.map(drop)
        };
        try_join_all(members.iter().enumerate().map(join)).await?;
        let map = PartitionMap::new(admin, &group);
        let policy = Some(PolicyConfig {
            digest,
            configuration: String::new(),
        });
        let config = MapConfig {
            policy,
            readiness: false,
            offline_delay_ms: 0,
            recovery_per_minute: 1_000_000,
            ..MapConfig::default()
        };
        map.create(config, Layout::Ranges(options.partitions))
            .await?;
        let changes = map.watch().await?;
        let mut large = Self {
            clients,
            members,
            map,
            changes,
        };
        large.settle().await?;
        Ok(large)
    }

    /// Waits until each partition has a live owner.
    async fn settle(&mut self) -> Result<(), Failure> {
        let is_orphan = |partition: &PartitionView| partition.live_owner().is_none();
        while self.changes.view()?.partitions.iter().any(is_orphan) {
            self.changes.changed().await?;
        }
        Ok(())
    }

    /// Closes the session of one member after the other. Returns the number of closed sessions.
    pub(super) async fn lose(&mut self, options: &Bench) -> Result<usize, Failure> {
        let pause = Duration::from_secs_f64(options.loss_every);
        let end = Instant::now() + options.duration();
        while Instant::now() + pause <= end {
            if let Some(member) = self.members.pop() {
                member.close().await?;
            }
            tokio::time::sleep(pause).await;
        }
        Ok(options.members - self.members.len())
    }

    /// Waits until each partition has an owner again, and cleans up.
    pub(super) async fn end(mut self) -> Result<(), Failure> {
        self.settle().await?;
        try_join_all(self.members.iter().map(Session::close)).await?;
        self.map.remove().await?;
        for client in self.clients {
            client.close().await;
        }
        Ok(())
    }
}
