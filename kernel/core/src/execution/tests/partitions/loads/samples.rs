//! Samples of keys: which count, how a policy sees them, and reads of loads.

use folkmoot_proto::client::{Query, ReadOutcome, ServerFrame};
use folkmoot_proto::partition::{
    KeyLoad, KeySample, LoadsPage, LoadsQuery, RangeSamples, SAMPLED_RANGES_MAX, SAMPLES_MAX,
};

use super::*;
use crate::execution::tests::clients::local_read;

/// Returns a map in which `a` has reported the load 80 for the first range.
fn measured(policy: &str, partitions: u32) -> Shards {
    let mut shards = Shards::without_map(2);
    shards.cluster.raise_feature_level();
    let mut shards = settle(planned_by(policy, shards, config(), partitions), partitions);
    shards.measure(0, 80);
    shards
}

fn first_range(token: Zxid, hashes: impl IntoIterator<Item = u64>) -> RangeSamples {
    let sample = |hash| KeySample {
        hash,
        weight: 3,
        before: 1,
    };
    RangeSamples {
        partition: PartitionId(0),
        token,
        samples: hashes.into_iter().map(sample).collect(),
    }
}

impl Shards {
    /// Returns whether the stream stays open.
    fn send_samples(&mut self, name: &str, ranges: Vec<RangeSamples>) -> bool {
        let (worker, group) = (self.workers[name].clone(), GROUP.to_owned());
        self.cluster
            .tell(&worker, ClientFrame::Samples { group, ranges });
        !self.cluster.closed.contains(&worker.stream)
    }

    /// Reads at a follower.
    fn page_of_loads(&mut self, from: u32) -> LoadsPage {
        let reader = self.cluster.open(server(3));
        let (group, from, zxid) = (GROUP.to_owned(), PartitionId(from), self.view().zxid());
        let query = Query::Loads(Box::new(LoadsQuery { group, from }));
        self.cluster.tell(&reader, local_read(1, query));
        assert_eq!(self.view().zxid(), zxid, "the read is not logged");
        match self.cluster.next_frame(&reader) {
            Some(ServerFrame::ReadReply {
                result: Ok(ReadOutcome::Loads(page)),
                ..
            }) => *page,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_policy_sees_the_samples_and_loads_that_parts_inherit() {
    let mut shards = measured("rebalancer-by-samples", 1);
    let last = u64::MAX / 2;
    shards.send_samples("a", vec![first_range(shards.token(0), [7, last])]);
    let partition = PartitionId(0);
    assert!(shards.ask(MapOperation::Split { partition }).is_ok());
    let (_, call) = shards.next_question(1_000).expect("a question");
    let expected = Table::new("samples", 2)
        .with("partition", Cells::U32s(vec![0, 0]))
        .with("hash", Cells::U64s(vec![7, last]))
        .with("load", Cells::F64s(vec![30.0; 2]))
        .with("before", Cells::F64s(vec![10.0; 2]));
    assert_eq!(table(&call, "samples"), &expected);
    let column = |name| table(&call, "partitions").column(name).cloned();
    assert_eq!(column("load"), Some(Cells::F64s(vec![80.0, 0.0])));
    assert_eq!(column("first"), Some(Cells::U64s(vec![0, last + 1])));
    assert!(matches!(column("created"), Some(Cells::U64s(it)) if it[0] > 0 && it[0] == it[1]));
    assert_eq!(u32s(&call, "request", "partitions-max"), [0]);
}

#[test]
fn a_policy_that_needs_no_ranges_gets_the_input_of_the_last_release() {
    let mut shards = measured("rebalancer-by-load", 1);
    shards.send_samples("a", vec![first_range(shards.token(0), [7])]);
    let (_, call) = shards.next_question(15_000).expect("a question");
    let columns = |name| {
        Vec::from_iter(table(&call, name).columns.iter().map(|it| it.name.as_str())).join(" ")
    };
    assert_eq!(
        columns("partitions"),
        "id key replicas move-cost pin since flags weight load load-age"
    );
    assert_eq!(columns("request"), "trigger mode budget seed now");
    assert!(call.tables.iter().flatten().all(|it| it.name != "samples"));
}

#[test]
fn only_samples_from_the_owner_and_within_its_range_count() {
    let mut shards = measured("rebalancer", 2);
    let token = shards.token(0);
    shards.send_samples("b", vec![first_range(token, [7])]);
    shards.send_samples("a", vec![first_range(Zxid(token.0 - 1), [7])]);
    shards.send_samples("a", vec![first_range(token, [7, u64::MAX / 2 + 1])]);
    let loads = shards.page_of_loads(0).loads;
    assert_eq!(
        (loads.len(), loads[0].load, loads[0].hottest),
        (1, 80, None)
    );
    shards.send_samples("a", vec![first_range(token, [7])]);
    assert_eq!(
        shards.page_of_loads(0).loads[0].hottest,
        Some(KeyLoad { hash: 7, load: 60 })
    );
}

#[test]
fn samples_beyond_a_limit_or_out_of_order_close_the_stream() {
    let (mut shards, token) = (Shards::without_map(3), Zxid(1));
    let full = first_range(token, 0..SAMPLES_MAX as u64);
    assert!(shards.send_samples("a", vec![full.clone(); SAMPLED_RANGES_MAX]));
    assert!(!shards.send_samples("a", vec![full; SAMPLED_RANGES_MAX + 1]));
    assert!(!shards.send_samples("b", vec![first_range(token, 0..=SAMPLES_MAX as u64)]));
    assert!(!shards.send_samples("c", vec![first_range(token, [7, 7])]));
}

#[test]
fn a_flood_of_samples_stops_at_its_server_and_leaves_room_for_loads() {
    let mut shards = measured("rebalancer", 1);
    for hash in 1..=1_100 {
        shards.send_samples("a", vec![first_range(shards.token(0), [hash])]);
    }
    shards.measure(0, 4);
    assert_eq!(
        shards.page_of_loads(0).loads[0].hottest,
        Some(KeyLoad { hash: 511, load: 3 })
    );
}

#[test]
fn r5_samples_and_reads_of_loads_are_not_forwarded_below_feature_level_3() {
    let mut shards = settled(1, 1);
    shards.measure(0, 80);
    assert!(shards.send_samples("a", vec![first_range(shards.token(0), [7])]));
    assert_eq!(shards.page_of_loads(0), LoadsPage::default());
    shards.cluster.raise_feature_level();
    let found = shards.page_of_loads(0).loads[0];
    assert_eq!((found.load, found.hottest), (80, None));
}

#[test]
fn loads_are_read_in_pages() {
    let mut shards = Shards::new(config(), 1025, 1);
    shards.cluster.raise_feature_level();
    while shards.owned() < 1025 {
        shards.pass(500);
    }
    shards.measure(1023, 1);
    shards.measure(1024, 2);
    let pages = [0, 1024].map(|from| {
        let page = shards.page_of_loads(from);
        (
            Vec::from_iter(page.loads.iter().map(|it| it.load)),
            page.next,
        )
    });
    assert_eq!(pages, [(vec![1], Some(PartitionId(1024))), (vec![2], None)]);
}
