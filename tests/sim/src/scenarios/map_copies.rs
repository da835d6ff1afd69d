//! The copies that the client library keeps of a map whose layout changes (rule R67).

use folkmoot_client_core::{MapCopy, MapKey, SessionCore, SharedCopy};
use folkmoot_core::execution::StreamId;
use folkmoot_core::state::View as _;
use folkmoot_proto::client::{KernelOperation, Operation};
use folkmoot_proto::group::{GroupOperation, MemberSpec};
use folkmoot_proto::group_call::{AddPartitions, DropPartitions, MergeRanges, NewPartition};
use folkmoot_proto::partition::{
    Layout, MapConfig, MapDetail, MapOperation, PartitionId, PartitionKey,
};
use folkmoot_proto::{Tick, Zxid};

use super::leader::{Leader, SERVER, TIMEOUT_MS, secret_of};

const GROUP: &str = "shards";
const NOW: Tick = Tick(0);

pub(super) fn a_copy_shows_only_committed_layouts() -> Result<(), String> {
    let mut leader = Leader::new()?;
    leader.raise_feature_level()?;
    let mut operator = leader.open(1)?;
    let mut watcher = Watcher::new();
    let mut stream = watcher.connect(&mut leader)?;
    for (is_connected, operations) in changes() {
        for operation in operations {
            leader.call_ok(&mut operator, operation)?;
            leader.pass(300)?;
        }
        match is_connected {
            true => watcher.catch_up(&mut leader, stream)?,
            false => stream = watcher.connect(&mut leader)?,
        }
    }
    Ok(())
}

/// Returns series of requests, and whether the watcher is connected meanwhile.
fn changes() -> Vec<(bool, Vec<Operation>)> {
    let group = || GROUP.to_owned();
    let map = |operation| Operation::Map {
        group: group(),
        operation,
    };
    let create = |layout| {
        let config = MapConfig {
            readiness: false,
            ..MapConfig::default()
        };
        map(MapOperation::Create { config, layout })
    };
    let add = |thousand: u32| {
        let partitions = (0..1000)
            .map(|it| NewPartition::named(format!("{thousand}-{it}")))
            .collect();
        Operation::from(KernelOperation::AddPartitions(AddPartitions {
            group: group(),
            partitions,
        }))
    };
    let names = vec!["x".to_owned()];
    let named = create(Layout::Names(names.clone()));
    let drop = KernelOperation::DropPartitions(DropPartitions {
        group: group(),
        names,
    });
    let join = Operation::Group {
        group: group(),
        member: "a".to_owned(),
        operation: GroupOperation::Join {
            spec: MemberSpec::at("a"),
            predecessor: None,
        },
    };
    let split = |id| {
        map(MapOperation::Split {
            partition: PartitionId(id),
        })
    };
    let merge = |one, other| {
        let (group, partition, into) = (group(), PartitionId(one), PartitionId(other));
        Operation::from(KernelOperation::MergeRanges(MergeRanges {
            group,
            partition,
            into,
        }))
    };
    vec![
        (true, vec![named]),
        // This difference has two parts.
        (
            false,
            (0..5).map(add).chain([Operation::from(drop)]).collect(),
        ),
        (
            false,
            vec![map(MapOperation::Remove), create(Layout::Ranges(3))],
        ),
        (true, vec![join, split(0), merge(1, 2)]),
        (false, vec![split(3), merge(7, 4), split(5)]),
    ]
}

/// A session with a copy in each level of detail.
struct Watcher {
    core: SessionCore,
    copies: [SharedCopy; 2],
}

impl Watcher {
    fn new() -> Self {
        let mut core = SessionCore::new(secret_of(2), TIMEOUT_MS);
        let copies = [MapDetail::Routing, MapDetail::Full].map(|detail| {
            let group = GROUP.to_owned();
            core.submit_map(MapKey { group, detail }).0
        });
        Self { core, copies }
    }

    fn connect(&mut self, leader: &mut Leader) -> Result<StreamId, String> {
        self.core.handle_disconnected();
        self.core.handle_connected(NOW, vec![SERVER]);
        let stream = leader.testbed.new_stream();
        self.catch_up(leader, stream).map(|()| stream)
    }

    fn catch_up(&mut self, leader: &mut Leader, stream: StreamId) -> Result<(), String> {
        loop {
            while let Some(frame) = self.core.poll_frame(NOW) {
                leader.frame(stream, frame);
            }
            leader.run()?;
            let frames = leader.frames(stream);
            if frames.is_empty() {
                return self.compare(leader);
            }
            for frame in frames {
                let before = self.copies.each_ref().map(shown);
                let handled = self.core.handle_frame(NOW, SERVER, frame);
                handled.map_err(|error| error.to_string())?;
                let mut pairs = self.copies.iter().map(shown).zip(before);
                if pairs.any(|(after, before)| after.0 == before.0 && after.1 != before.1) {
                    return Err("a copy shows a part of an update".to_owned());
                }
            }
        }
    }

    fn compare(&self, leader: &Leader) -> Result<(), String> {
        let state = leader.state();
        let records = state
            .map_of(GROUP)
            .into_iter()
            .flat_map(|(map, _)| state.partition_records(map));
        let committed = Vec::from_iter(records.map(|(id, it)| (id, it.key.clone())));
        if let Some((zxid, _)) = self.copies.iter().map(shown).find(|it| it.1 != committed) {
            return Err(format!("a copy as of zxid {zxid} differs from the map"));
        }
        let copy = self.copies[0].read();
        let has_route = |key: u8| {
            copy.routing()
                .is_some_and(|map| map.partition_of(&[key]).is_some())
        };
        match committed.first() {
            Some((_, PartitionKey::Range { .. })) if !(0..=u8::MAX).all(has_route) => {
                Err("the routes have a gap".to_owned())
            }
            _ => Ok(()),
        }
    }
}

fn shown(copy: &SharedCopy) -> (Zxid, Vec<(PartitionId, PartitionKey)>) {
    match &*copy.read() {
        MapCopy::Routing(map) => {
            let keys = map.partitions().map(|(id, it)| (id, it.key.clone()));
            (map.through, keys.collect())
        }
        MapCopy::Full(map, _) => {
            let keys = map.partitions.iter().map(|(id, it)| (*id, it.key.clone()));
            (map.through, keys.collect())
        }
    }
}
