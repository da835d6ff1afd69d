//! The loads that an owner reports.

use folkmoot_proto::partition::key_hash;

use super::*;

impl Owning {
    fn measure(&mut self, partition: PartitionId, load: u64) -> bool {
        let now = self.script.now;
        self.table.write().measured(partition, load, now)
    }
}

fn loads(loads: &[(PartitionId, u64, u64)]) -> ClientFrame {
    let load = |&(partition, token, load): &(PartitionId, u64, u64)| PartitionLoad {
        partition,
        token: Zxid(token),
        load,
    };
    ClientFrame::Loads {
        group: "g".to_owned(),
        loads: loads.iter().map(load).collect(),
    }
}

#[test]
fn the_latest_load_of_an_owned_partition_is_sent_repeatedly() {
    let mut owning = Owning::with_partition();
    assert_eq!(owning.script.sent(), []);
    assert!(owning.measure(P, 1), "it is the first load");
    assert!(!owning.measure(P, 2));
    assert_eq!(owning.script.sent(), [loads(&[(P, 25, 2)])]);
    assert!(!owning.measure(P, 3));
    owning.script.pass(4999);
    assert_eq!(owning.script.sent(), []);
    let next = owning.script.core.poll_timeout(owning.script.now);
    assert_eq!(next, Some(at(5000)));
    owning.acknowledge(4999, 25);
    for _ in 0..2 {
        owning.script.pass(1);
        assert_eq!(owning.script.sent(), [loads(&[(P, 25, 3)])]);
        owning.script.pass(4999);
        assert_eq!(owning.script.sent(), []);
    }
}

#[test]
fn a_partition_that_is_no_longer_owned_has_no_load() {
    let mut owning = Owning::begin();
    owning.acknowledge(0, 20);
    assert!(!owning.measure(P, 1), "the partition is not owned yet");
    let (lost, rest) = (PartitionId(8), PartitionId(9));
    owning.change(20, 25, &[(P, mine(25)), (lost, mine(25)), (rest, mine(25))]);
    assert_eq!(owning.script.sent(), []);
    for partition in [P, lost, rest] {
        owning.measure(partition, 4);
    }
    let all = loads(&[(P, 25, 4), (lost, 25, 4), (rest, 25, 4)]);
    assert_eq!(owning.script.sent(), [all]);
    // One partition is released, one gets another owner, and one a new token.
    owning.change(
        25,
        30,
        &[(P, revoked(25, 30)), (lost, owned_by(OTHER, Zxid(11), 30))],
    );
    owning.table.write().release(P, Zxid(25), 1);
    owning.script.pass(5000);
    assert_eq!(owning.script.sent(), [loads(&[(rest, 25, 4)])]);
    owning.change(30, 31, &[(rest, mine(31))]);
    owning.script.pass(4000);
    let now = owning.script.now;
    assert!(owning.table.read().owned(rest, now).is_some());
    owning.script.pass(1000);
    assert_eq!(owning.script.sent(), [], "it was not measured again");
    owning.script.core.submit(leave("me"), Vec::new());
    owning.script.sent();
    assert!(!owning.measure(rest, 5));
    owning.script.pass(5000);
    assert_eq!(owning.script.sent(), []);
}

#[test]
fn loads_are_sent_to_the_next_server_too_and_not_between_two() {
    let mut owning = Owning::with_partition();
    owning.measure(P, 6);
    assert_eq!(owning.script.sent(), [loads(&[(P, 25, 6)])]);
    owning.script.core.handle_disconnected();
    owning.script.pass(5000);
    assert_eq!(owning.script.sent(), []);
    let sent = owning.script.reconnect(2, 25, 0);
    assert_eq!(sent, [watch_map(Some(25))]);
    assert_eq!(owning.script.sent(), [loads(&[(P, 25, 6)])]);
}

#[test]
fn many_loads_are_split_into_frames() {
    let mut owning = Owning::begin();
    owning.acknowledge(0, 20);
    let count = u32::try_from(MAP_NAMED_MAX).expect("few") + 1;
    let partitions: Vec<_> = (0..count).map(|id| (PartitionId(id), mine(25))).collect();
    owning.change(20, 25, &partitions);
    for (partition, _) in &partitions {
        owning.measure(*partition, 1);
    }
    for _ in 0..2 {
        let frames = owning.script.sent();
        let first = |frame: &ClientFrame| match frame {
            ClientFrame::Loads { loads, .. } => (loads[0].partition, loads.len()),
            other => panic!("{other:?}"),
        };
        let frames: Vec<_> = frames.iter().map(first).collect();
        let last = PartitionId(count - 1);
        assert_eq!(frames, [(PartitionId(0), MAP_NAMED_MAX), (last, 1)]);
        assert_eq!(owning.script.sent(), []);
        owning.script.pass(5000);
    }
}

impl Owning {
    /// Makes `P` a range of all hashes, with this token.
    fn gain_all_hashes(&mut self, base: u64, token: u64) {
        let key = PartitionKey::Range {
            first: 0,
            last: u64::MAX,
        };
        self.change(base, token, &[(P, PartitionRecord { key, ..mine(token) })]);
    }

    fn record_key(&mut self, key: &str, cost: u64) -> bool {
        self.table
            .read()
            .record_key(key.as_bytes(), cost, self.script.now)
    }

    /// Lets time pass under a lease, and returns the frames that are then due.
    fn sent_after(&mut self, millis: u64) -> Vec<ClientFrame> {
        self.script.pass(millis);
        self.acknowledge(self.script.now.millis_since(at(0)), 20);
        self.script.sent()
    }
}

#[test]
fn recorded_keys_become_a_rate_and_samples_and_an_idle_partition_reports_0() {
    let mut owning = Owning::begin();
    owning.acknowledge(0, 20);
    owning.gain_all_hashes(20, 25);
    assert!(owning.record_key("k", 20) && !owning.record_key("k", 30));
    assert_eq!(owning.script.sent(), [], "no time has passed");
    let sent = owning.sent_after(5000);
    let [rate, ClientFrame::Samples { ranges, .. }] = &sent[..] else {
        panic!("{sent:?}");
    };
    assert_eq!(*rate, loads(&[(P, 25, 10)]));
    assert_eq!(
        (ranges[0].token, ranges[0].samples[0].hash),
        (Zxid(25), key_hash(b"k"))
    );
    assert_eq!(owning.sent_after(5000), [loads(&[(P, 25, 0)])]);
    owning.record_key("k", 1);
    assert_eq!(owning.sent_after(5000)[0], loads(&[(P, 25, 1)]));
    owning.measure(P, 77);
    assert_eq!(owning.sent_after(5000)[0], loads(&[(P, 25, 77)]));
}

#[test]
fn a_new_partition_reports_no_rate_from_a_short_time() {
    let mut owning = Owning::begin();
    owning.acknowledge(0, 20);
    owning.record_key("not owned", 9000);
    assert_eq!(owning.script.sent(), []);
    assert_eq!(owning.sent_after(4000), []);
    owning.gain_all_hashes(20, 25);
    owning.record_key("k", 60);
    assert_eq!(owning.sent_after(1000), []);
    assert_eq!(owning.sent_after(5000)[0], loads(&[(P, 25, 10)]));
    owning.gain_all_hashes(25, 30);
    assert_eq!(
        owning.sent_after(5000),
        [],
        "its requests may not have arrived yet"
    );
    assert_eq!(owning.sent_after(5000), [loads(&[(P, 30, 0)])]);
}

#[test]
fn a_named_partition_has_a_rate_and_no_samples() {
    let mut owning = Owning::with_partition();
    owning.record_key("p", 50);
    assert_eq!(owning.sent_after(5000), [loads(&[(P, 25, 10)])]);
}
