//! `folkmoot bench replan`: the latency of unrelated writes while a large partition map loses one
//! member after the other, and its policy plans again after each loss.

use std::time::Duration;

use folkmoot_client::{
    Client, ClientConfig, Group, Layout, MapChanges, MapConfig, MemberSpec, PartitionMap,
    PolicyConfig, Session,
};
use serde::Serialize;
use tokio::task::JoinSet;

use super::{Bench, Latency};
use crate::commands::plugin;
use crate::failure::Failure;

/// The number of zones of the members.
const ZONES: usize = 3;
const SESSIONS_PER_CONNECTION: usize = 128;
/// The timeout of the members' sessions: long enough that none expires under load.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The result. Latencies are in microseconds.
#[derive(Debug, Serialize)]
pub(super) struct Replanned {
    members: usize,
    partitions: u32,
    /// Members that left during the measurement.
    lost: usize,
    latency: Option<Latency>,
    /// The p99 latency, divided by that of the writes before the losses.
    p99_ratio: f64,
}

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
        let digest = plugin::find_or_install(admin, &options.policy).await?;
        let config = config.clone().session_timeout(TIMEOUT);
        let mut clients = Vec::new();
        let mut joining = JoinSet::new();
        for number in 0..options.members {
            if number % SESSIONS_PER_CONNECTION == 0 {
                clients.push(Client::connect(config.clone()).await?);
            }
            let session = match clients.last() {
                Some(client) => client.open_session().await?,
                None => continue,
            };
            let group = Group::new(&session, &group);
            joining.spawn(async move {
                let id = format!("m{number}");
                let spec = MemberSpec {
                    zone: format!("z{}", number % ZONES),
                    ..MemberSpec::at(id.clone())
                };
                let joined = group.join(&id, spec).await;
                joined.map(|_| session)
            });
        }
        let mut members = Vec::new();
        while let Some(joined) = joining.join_next().await {
            members.push(joined.map_err(Failure::configuration)??);
        }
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
        while self.orphans()? > 0 {
            self.changes.changed().await?;
        }
        Ok(())
    }

    fn orphans(&self) -> Result<usize, Failure> {
        let view = self.changes.view()?;
        let orphans = view.partitions.iter();
        Ok(orphans.filter(|of| of.live_owner().is_none()).count())
    }

    /// Closes the session of one member every `pause`. Returns the number of closed sessions.
    pub(super) async fn lose(
        &mut self,
        for_how_long: Duration,
        pause: Duration,
    ) -> Result<usize, Failure> {
        let mut lost = 0;
        let end = tokio::time::Instant::now() + for_how_long;
        while tokio::time::Instant::now() + pause <= end {
            if let Some(member) = self.members.pop() {
                member.close().await?;
                lost += 1;
            }
            tokio::time::sleep(pause).await;
        }
        Ok(lost)
    }

    /// Waits until each partition has an owner again, cleans up, and returns the result.
    pub(super) async fn end(
        mut self,
        options: &Bench,
        lost: usize,
        (before, during): (Option<&Latency>, Option<Latency>),
    ) -> Result<Replanned, Failure> {
        self.settle().await?;
        let mut closing = JoinSet::new();
        for member in self.members {
            closing.spawn(async move { member.close().await });
        }
        while let Some(closed) = closing.join_next().await {
            closed.map_err(Failure::configuration)??;
        }
        self.map.remove().await?;
        for client in self.clients {
            client.close().await;
        }
        let p99 = |latency: &Latency| latency.p99 as f64;
        let before = before.map_or(f64::NAN, p99);
        Ok(Replanned {
            members: options.members,
            partitions: options.partitions,
            lost,
            p99_ratio: during.as_ref().map_or(f64::NAN, p99) / before,
            latency: during,
        })
    }
}

impl Replanned {
    pub(super) fn to_text(&self) -> String {
        let latency = self.latency.as_ref().map(ToString::to_string);
        format!(
            "while {} of {} members left, which shared {} partitions:\n{}p99 is {:.2} times the \
             p99 before the losses\n",
            self.lost,
            self.members,
            self.partitions,
            latency.unwrap_or_default(),
            self.p99_ratio,
        )
    }
}
