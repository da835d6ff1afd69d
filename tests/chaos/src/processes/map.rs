//! The partition map of the processes, and an operator who keeps moving its partitions.

use std::time::Duration;

use anyhow::Result;
use folkmoot_client::{Client, ClientConfig, Layout, MapConfig, PartitionId, PartitionMap};

use super::Shared;
use crate::holders::PARTITION;

pub(super) const GROUP: &str = "chaos";
/// More than there are languages, so that each process usually owns one.
pub(crate) const PARTITIONS: u32 = 6;
const MOVE_EVERY: Duration = Duration::from_millis(500);

/// Returns the name that a partition has in the record.
pub(crate) fn partition_name(partition: u32) -> String {
    format!("{PARTITION}{partition}")
}

/// Creates the map. It replaces an owner as soon as that has lost its session.
pub(super) async fn create(config: ClientConfig) -> Result<()> {
    let client = Client::connect(config).await?;
    let settings = MapConfig {
        offline_delay_ms: 0,
        ..MapConfig::default()
    };
    let map = PartitionMap::new(&client.session().await?, GROUP);
    map.create(settings, Layout::Ranges(PARTITIONS)).await?;
    client.close().await;
    Ok(())
}

/// Passes each partition from one member to the next, until the processes end.
pub(super) async fn rotate(client: Client, shared: &Shared) {
    let mut round = 0;
    while !shared.is_ending() {
        for partition in 0..PARTITIONS {
            let members = shared.members();
            if shared.is_ending() {
                break;
            }
            if let Some(place) = (round + partition as usize).checked_rem(members.len())
                && let Ok(session) = client.session().await
            {
                let (map, next) = (PartitionMap::new(&session, GROUP), members[place].clone());
                // This fails during many faults, and while the partition's last move is not over.
                let _ = map.move_to(PartitionId(partition), vec![next]).await;
            }
            tokio::time::sleep(MOVE_EVERY).await;
        }
        round += 1;
    }
    client.close().await;
}
