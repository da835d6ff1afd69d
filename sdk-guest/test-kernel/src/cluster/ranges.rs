//! The ranges of a [`TestCluster`]: the loads of their keys, and their splits and merges.

use folkmoot_core::partitions::{merged_weight, weight_of_part};
use folkmoot_proto::partition::SAMPLES_MAX;
use folkmoot_sdk::rebalancer::{HashRange, Sample};

use super::*;

impl TestCluster {
    /// Makes the partitions equal ranges, which the policy can split and merge between these numbers.
    ///
    /// As in the kernel's tables, new ranges come last, and the others close the gaps. So the numbers
    /// of partitions change: find them with [`TestCluster::partition_at`].
    #[must_use]
    pub fn ranges(mut self, min: u32, max: u32) -> Self {
        let count = self.partitions.len() as u128;
        for (place, details) in (0..).zip(&mut self.partition_details) {
            let [first, end] = [place, place + 1].map(|it: u128| (it << 64) / count);
            details.range = Some(HashRange {
                first: first as u64,
                last: (end - 1) as u64,
            });
        }
        self.range_limits = Some(RangeLimits { min, max });
        self
    }

    /// Sets the load of one key, and lets all ranges report. It adds to the load from
    /// [`TestCluster::load`], which is even within its range.
    #[must_use]
    pub fn key_load(mut self, hash: u64, value: f64) -> Self {
        self.keys.insert(hash, value);
        self.report_loads()
    }

    /// Lets all partitions report their loads again, or 0 if they have none.
    #[must_use]
    pub fn report_loads(mut self) -> Self {
        for spec in &mut self.partitions {
            let value = spec.load.map_or(0.0, |it| it.value);
            spec.load = Some(Load { value, age_ms: 0 });
        }
        self
    }

    /// Returns the number of the range that contains a hash.
    #[must_use]
    pub fn partition_at(&self, hash: u64) -> Option<usize> {
        let mut all = self.partition_details.iter();
        all.position(|it| it.range.is_some_and(|range| range.contains(hash)))
    }

    /// Returns the load of the partitions that each member owns, by name.
    #[must_use]
    pub fn loads(&self) -> BTreeMap<&str, f64> {
        let mut loads = BTreeMap::from_iter(self.members.iter().map(|it| (it.name.as_str(), 0.0)));
        for partition in self.input().partitions() {
            if let Some((owner, load)) = partition.owner().zip(partition.load) {
                *loads.entry(self.name(owner)).or_default() += load.value;
            }
        }
        loads
    }

    /// Returns the partitions with the loads and the samples of their keys.
    pub(super) fn sampled(&self) -> (Vec<PartitionSpec>, Vec<PartitionDetails>) {
        let (mut specs, mut details) = (self.partitions.clone(), self.partition_details.clone());
        for (spec, details) in specs.iter_mut().zip(&mut details) {
            let Some((load, range)) = spec.load.as_mut().zip(details.range) else {
                continue;
            };
            let mut keys = BTreeMap::from_iter(self.keys.range(range.first..=range.last));
            if keys.is_empty() {
                continue;
            }
            keys.entry(&range.last).or_insert(&0.0);
            let density = load.value / range.width();
            load.value += keys.values().copied().sum::<f64>();
            let step = if keys.len() > SAMPLES_MAX {
                load.value / (SAMPLES_MAX - 1) as f64
            } else {
                0.0
            };
            let (mut first, mut before) = (range.first, 0.0);
            for (&hash, &load) in keys {
                before += density * HashRange { first, last: hash }.width();
                first = hash.saturating_add(1);
                if before + load > step || hash == range.last {
                    details.samples.push(Sample { hash, load, before });
                    before = 0.0;
                } else {
                    before += load;
                }
            }
        }
        (specs, details)
    }

    /// Carries out the splits and merges of a checked plan.
    pub(super) fn reshape(&mut self, input: &Input, plan: &Plan) {
        let mut replaced = Vec::new();
        for split in plan.splits() {
            let Some(whole) = input.range(split.partition) else {
                continue;
            };
            let firsts = [whole.first]
                .into_iter()
                .chain(split.points.iter().copied());
            let lasts = split.points.iter().map(|it| it - 1).chain([whole.last]);
            for (first, last) in firsts.zip(lasts) {
                let (range, mut spec) = (
                    HashRange { first, last },
                    self.spec(split.partition.place()).clone(),
                );
                if let Some(load) = &mut spec.load {
                    load.value *= range.width() / whole.width();
                }
                for weight in spec.weights.iter_mut().chain([&mut spec.move_cost]) {
                    *weight = weight_of_part(
                        *weight,
                        (first - whole.first, last - whole.first),
                        whole.last - whole.first,
                    );
                }
                self.append(input, split.partition, spec, range);
            }
            replaced.push(split.partition.place());
        }
        for merge in plan.merges() {
            let rows = [merge.partition, merge.into];
            let [Some(one), Some(other)] = rows.map(|it| input.range(it)) else {
                continue;
            };
            let [moved, mut spec] = rows.map(|it| self.spec(it.place()).clone());
            spec.load = spec.load.zip(moved.load).map(|(a, b)| Load {
                value: a.value + b.value,
                age_ms: a.age_ms.max(b.age_ms),
            });
            spec.move_cost = merged_weight(spec.move_cost, moved.move_cost);
            for (weight, more) in spec.weights.iter_mut().zip(moved.weights) {
                *weight = merged_weight(*weight, more);
            }
            let [from, to] = rows.map(|it| input.partition(it));
            let is_new = |new: &&Replica| from.replicas.iter().all(|it| it.member != new.member);
            self.moves += to.replicas.iter().filter(is_new).count();
            self.owner_moves += usize::from(from.owner() != to.owner());
            self.append(
                input,
                merge.into,
                spec,
                HashRange {
                    first: one.min(other).first,
                    last: one.max(other).last,
                },
            );
            replaced.extend(rows.map(Row::place));
        }
        replaced.sort_unstable();
        for &place in replaced.iter().rev() {
            self.partitions.remove(place);
            self.replicas.remove(place);
            self.allowed.remove(place);
            self.partition_details.remove(place);
        }
        for (place, (mut failed, at_ms)) in core::mem::take(&mut self.failed_moves) {
            if let Err(gaps) = replaced.binary_search(&place) {
                failed.partition = PartitionRow::at(place - gaps);
                self.failed_moves.insert(place - gaps, (failed, at_ms));
            }
        }
    }

    /// Adds a range with the replicas of `like`.
    fn append(&mut self, input: &Input, like: PartitionRow, spec: PartitionSpec, range: HashRange) {
        let id = self.partitions.last().map_or(0, |it| it.id + 1);
        let key = hash(&format!("partition {id}"));
        self.partitions.push(PartitionSpec { id, key, ..spec });
        self.replicas.push(input.partition(like).replicas.to_vec());
        self.allowed.push(input.partition(like).allowed.to_vec());
        let mut details = PartitionDetails::default();
        details.since_ms = input.partition_details(like).since_ms;
        // The time 0 stands for the first ranges of a map.
        (details.range, details.created_ms) = (Some(range), self.request.now_ms.max(1));
        self.partition_details.push(details);
    }
}
