//! Scenarios of maps that are created and deleted in steps (rule R68).

use folkmoot_core::state::View as _;
use folkmoot_proto::client::Operation;
use folkmoot_proto::partition::{Layout, MapConfig, MapOperation};
use folkmoot_proto::reply::Refusal;

use super::leader::Leader;

const PARTITIONS: u32 = 2100;

fn on(group: &str, operation: MapOperation) -> Operation {
    let group = group.to_owned();
    Operation::Map { group, operation }
}

fn create(group: &str) -> Operation {
    let (config, layout) = (MapConfig::default(), Layout::Ranges(PARTITIONS));
    on(group, MapOperation::Create { config, layout })
}

/// Two maps begin together, and the memory suffices for one.
pub(super) fn a_large_map_takes_its_space_from_the_start() -> Result<(), String> {
    let mut leader = Leader::new()?;
    leader.raise_feature_level()?;
    let (mut first, mut second) = (leader.open(1)?, leader.open(2)?);
    leader.execution().set_state_limit(1_500_000);
    let id = leader.ask(&mut first, create("a"));
    let refused = leader.call(&mut second, create("b"))?;
    match (leader.reply(&first, id)?, refused) {
        (Ok(_), Err(Refusal::MemoryFull { .. })) => Ok(()),
        other => Err(format!(
            "only the first map fits, but the replies are {other:?}"
        )),
    }
}

/// The leader changes after each number of steps, of a creation and of a removal.
pub(super) fn a_large_map_is_whole_or_absent_after_each_failover() -> Result<(), String> {
    let mut leader = Leader::new()?;
    leader.raise_feature_level()?;
    let mut client = leader.open(1)?;
    for entries in 1..=3 {
        for (operation, left) in [
            (create("a"), PARTITIONS),
            (on("a", MapOperation::Remove), 0),
        ] {
            leader.hold_proposals();
            let id = leader.ask(&mut client, operation.clone());
            leader.run()?;
            for _ in 0..entries {
                leader.append()?;
                leader.commit_first_entry()?;
                if leader.state().map_of("a").is_some() {
                    return Err("a part of the map is visible".to_owned());
                }
            }
            leader.elect()?;
            leader.commit()?;
            leader.send(&client, id, operation);
            leader.run()?;
            leader
                .reply(&client, id)?
                .map_err(|refusal| refusal.to_string())?;
            let (partitions, hidden) = (
                leader.state().counters().partitions,
                leader.state().hidden_maps(),
            );
            if partitions != u64::from(left) || !hidden.is_empty() {
                return Err(format!(
                    "{partitions} partitions exist instead of {left}, with {hidden:?}"
                ));
            }
        }
    }
    Ok(())
}
