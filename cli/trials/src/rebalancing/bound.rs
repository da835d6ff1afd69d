//! A lower bound on what must be moved to reach the balance of a plan.
//!
//! The balance of a plan is the largest deviation of a member from its share, upwards and
//! downwards. The bound is the least that must be moved, from the policy's own state, until every
//! member is within these deviations.
//!
//! - Unit weights, one replica: counted. Replicas without a place must be placed, surplus must
//!   leave, and deficits must be filled; one move can do two of these.
//! - Unit weights, several replicas: the cheapest flow from partitions through their zones to
//!   members. Keeping a place costs nothing, and a new one costs 1.
//! - Weights: as with unit weights and one replica, but counted in weight and with divisible
//!   partitions. For one replica and no zones, this is the optimum of the linear relaxation.

use folkmoot_sdk::rebalancer::prelude::*;

use super::flow::Graph;

/// Smaller differences are rounding errors.
const EPSILON: f64 = 1e-6;
/// A cost above that of any number of moves.
const MUST: i64 = 1 << 40;
/// The product of partitions and members up to which the cheapest flow is computed. Above it, that
/// would take too long, and the count is used, which is a lower bound as well.
const FLOW_MAX: usize = 20_000;

/// The planned members of each partition.
pub(super) type Target = Each<PartitionRow, Vec<MemberRow>>;

/// The evaluation of a plan.
pub(super) struct Judged {
    /// The number of moved replicas, or their weight.
    pub(super) moved: f64,
    /// The lower bound for `moved`.
    pub(super) bound: f64,
    /// The highest load of a member, relative to its share.
    pub(super) imbalance: f64,
}

/// Returns the placement after a plan.
pub(super) fn target(input: &Input, plan: &Plan) -> Target {
    let present = |partition: Partition| {
        let members = partition.replicas.iter().map(|replica| replica.member);
        members
            .filter(|row| input.members()[*row].liveness != Liveness::Gone)
            .collect()
    };
    let mut target: Target = Each::of(input.partitions().map(present).collect());
    for assignment in plan.assignments() {
        target[assignment.partition] = assignment.members.to_vec();
    }
    target
}

/// Returns the number of partitions with too many replicas in a zone.
pub(super) fn zone_violations(input: &Input, target: &Target) -> u64 {
    let rules = Draft::from_scratch(input);
    let violates = |partition: &Partition| {
        let zones = || target[partition.row].iter().map(|row| input.zone(*row));
        let in_zone = |zone| zones().filter(|other| *other == zone).count();
        partition.copies > 1 && zones().any(|zone| in_zone(zone) > rules.zone_limit(partition))
    };
    input.partitions().filter(violates).count() as u64
}

/// Evaluates a target, starting from the state in `input`.
pub(super) fn judge(input: &Input, target: &Target) -> Judged {
    let weighs = Weighs::of(input);
    let shares = shares(input, weighs);
    let takers = takers(input);
    let after = sums(input, weighs, |partition| target[partition.row].clone());
    let off = |row: &MemberRow| after[*row] - shares[*row];
    let above = takers.iter().map(off).fold(0.0, f64::max);
    let below = takers.iter().map(off).fold(0.0, f64::min);
    let band = |share: &f64| weighs.rounded(share + below, share + above);
    let band = Each::of(shares.values().iter().map(band).collect());
    let small = input.partitions().len() * input.members().len() <= FLOW_MAX;
    let several = input.partitions().any(|partition| partition.copies > 1);
    let moved = moved(input, weighs, target);
    // After each completed plan, the kernel asks for one that should move nothing.
    let bound = if moved > 0.0 && several && small && weighs == Weighs::Replicas {
        cheapest(input, &band)
    } else {
        counted(input, weighs, &band)
    };
    let ratio = |row: &MemberRow| after[*row] / shares[*row].max(EPSILON);
    Judged {
        moved,
        bound,
        imbalance: takers.iter().map(ratio).fold(0.0, f64::max),
    }
}

/// The unit in which moves and loads are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Weighs {
    Replicas,
    Weight,
}

impl Weighs {
    fn of(input: &Input) -> Self {
        let mut weights = input.partitions().map(|partition| partition.weights[0]);
        let first = weights.next();
        if weights.all(|weight| Some(weight) == first) {
            Self::Replicas
        } else {
            Self::Weight
        }
    }

    fn weight(self, partition: &Partition) -> f64 {
        match self {
            Self::Replicas => 1.0,
            Self::Weight => partition.weights[0] as f64,
        }
    }

    /// Narrows a range to the whole numbers in it.
    fn rounded(self, low: f64, high: f64) -> (f64, f64) {
        match self {
            Self::Replicas => ((low - EPSILON).ceil().max(0.0), (high + EPSILON).floor()),
            Self::Weight => (low, high),
        }
    }
}

fn moved(input: &Input, weighs: Weighs, target: &Target) -> f64 {
    let partitions = input.partitions();
    let moved = partitions.map(|partition| {
        let had = |row: &&MemberRow| partition.replicas.iter().any(|it| it.member == **row);
        let new = target[partition.row].iter().filter(|row| !had(row)).count();
        new as f64 * weighs.weight(&partition)
    });
    moved.sum()
}

/// Returns the replicas that can stay.
fn kept(input: &Input, partition: &Partition) -> Vec<MemberRow> {
    let rows = partition.replicas.iter().map(|replica| replica.member);
    rows.filter(|row| stays(&input.members()[*row])).collect()
}

fn counted(input: &Input, weighs: Weighs, band: &Each<MemberRow, (f64, f64)>) -> f64 {
    let kept_sums = sums(input, weighs, |partition| kept(input, partition));
    let vacant: f64 = input
        .partitions()
        .map(|partition| {
            let kept = kept(input, &partition).len().min(partition.copies as usize);
            (partition.copies as usize - kept) as f64 * weighs.weight(&partition)
        })
        .sum();
    let over = |row: &MemberRow| (kept_sums[*row] - band[*row].1).max(0.0);
    let under = |row: &MemberRow| (band[*row].0 - kept_sums[*row]).max(0.0);
    let takers = takers(input);
    let must_go: f64 = takers.iter().map(over).sum();
    let must_come: f64 = takers.iter().map(under).sum();
    (vacant + must_go).max(must_come)
}

/// Computes the cheapest flow. The nodes of the graph are the source, partitions, zones for each
/// partition, members, and the sink.
fn cheapest(input: &Input, band: &Each<MemberRow, (f64, f64)>) -> f64 {
    let (partitions, zones) = (input.partitions().len(), input.zone_count());
    let members = input.members().len();
    let zone_node =
        |row: PartitionRow, zone: ZoneRow| 1 + partitions + row.place() * zones + zone.place();
    let member_node = |row: MemberRow| 1 + partitions * (1 + zones) + row.place();
    let sink = member_node(MemberRow::at(members));
    let mut graph = Graph::new(sink + 1);
    let rules = Draft::from_scratch(input);
    for partition in input.partitions() {
        let node = 1 + partition.row.place();
        graph.arc(0, node, i64::from(partition.copies), 0);
        let limit = i64::try_from(rules.zone_limit(&partition)).unwrap_or(i64::MAX);
        for zone in (0..zones).map(ZoneRow::at) {
            graph.arc(node, zone_node(partition.row, zone), limit, 0);
        }
        let kept = kept(input, &partition);
        for (row, member) in input.members().iter() {
            let from = zone_node(partition.row, input.zone(row));
            if kept.contains(&row) {
                graph.arc(from, member_node(row), 1, 0);
            } else if member.takes() && partition.allows(row) {
                graph.arc(from, member_node(row), 1, 1);
            }
        }
    }
    let mut least = 0;
    for (row, member) in input.members().iter() {
        let (low, high) = if member.takes() {
            band[row]
        } else {
            (0.0, f64::from(u32::MAX))
        };
        let (low, high) = (low as i64, high as i64);
        // The minimum of each member has a negative cost, so that it is filled first.
        graph.arc(member_node(row), sink, low, -MUST);
        graph.arc(member_node(row), sink, high - low, 0);
        least += low;
    }
    let cost = graph.cheapest(0, sink);
    (cost + least * MUST).rem_euclid(MUST) as f64
}

fn sums(
    input: &Input,
    weighs: Weighs,
    members: impl Fn(&Partition) -> Vec<MemberRow>,
) -> Each<MemberRow, f64> {
    let mut sums = Each::filled(input.members().len(), 0.0);
    for partition in input.partitions() {
        for row in members(&partition) {
            sums[row] += weighs.weight(&partition);
        }
    }
    sums
}

/// Returns the share of each member: equal parts of everything that is not held by absent members.
/// A zone gets no more replicas of a partition than its limit.
fn shares(input: &Input, weighs: Weighs) -> Each<MemberRow, f64> {
    let rules = Draft::from_scratch(input);
    let (mut total, mut zone_most) = (0.0, 0.0);
    for partition in input.partitions() {
        let weight = weighs.weight(&partition);
        total += weight * f64::from(partition.copies);
        zone_most += weight * rules.zone_limit(&partition).min(partition.copies as usize) as f64;
    }
    let mut room = Each::filled(input.zone_count(), zone_most);
    let mut count = Each::filled(input.zone_count(), 0.0);
    let kept_sums = sums(input, weighs, |partition| kept(input, partition));
    for (row, member) in input.members().iter() {
        if member.takes() {
            count[input.zone(row)] += 1.0;
        } else {
            total -= kept_sums[row];
            room[input.zone(row)] -= kept_sums[row];
        }
    }
    let at = |level: f64, zone: ZoneRow| f64::min(level * count[zone], room[zone].max(0.0));
    let filled = |level: f64| room.rows().map(|zone| at(level, zone)).sum::<f64>();
    let (mut low, mut high) = (0.0, total.max(1.0));
    for _ in 0..100 {
        let middle = (low + high) / 2.0;
        if filled(middle) < total {
            low = middle
        } else {
            high = middle
        }
    }
    let share = |(row, member): (MemberRow, &Member)| {
        let zone = input.zone(row);
        if member.takes() {
            at(high, zone) / count[zone]
        } else {
            kept_sums[row]
        }
    };
    Each::of(input.members().iter().map(share).collect())
}

/// Returns the members that can get new replicas.
pub(super) fn takers(input: &Input) -> Vec<MemberRow> {
    let takes = |row: &MemberRow| input.members()[*row].takes();
    input.members().rows().filter(takes).collect()
}

/// Returns whether the member can keep its replicas.
pub(super) fn stays(member: &Member) -> bool {
    member.liveness != Liveness::Gone && member.intent != Intent::Drain
}

#[cfg(test)]
mod tests {
    use folkmoot_test_kernel::TestCluster;

    use super::super::models::policy;
    use super::*;

    /// Returns the moves of the policy's plan, and their lower bound.
    fn judged(cluster: &TestCluster, name: &str) -> (f64, f64) {
        let input = cluster.input();
        let (_, policy) = policy(name);
        let judged = judge(&input, &target(&input, &policy(&input).unwrap()));
        (judged.moved, judged.bound)
    }

    #[test]
    fn sticky_balanced_reaches_the_bound() {
        let lost = TestCluster::new(7, 100).lose("b");
        assert_eq!(judged(&lost, "sticky-balanced"), (15.0, 15.0));
        let joined = TestCluster::new(7, 100).join("new", "");
        assert_eq!(judged(&joined, "sticky-balanced"), (12.0, 12.0));
    }

    #[test]
    fn a_plan_without_moves_has_the_bound_0() {
        let joined = TestCluster::new(7, 100).join("new", "");
        assert_eq!(judged(&joined, "orphans-only"), (0.0, 0.0));
    }

    /// Counting alone would not notice that zones force a move.
    #[test]
    fn the_flow_includes_moves_that_zones_force() {
        let cluster = TestCluster::vacant(6, 30)
            .replicas(2)
            .zones(&["x", "y", "z"]);
        assert_eq!(judged(&cluster, "sticky-balanced"), (60.0, 60.0));
    }
}
