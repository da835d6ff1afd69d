//! Chooses the pieces that hot members give to cold ones.
//!
//! A whole partition moves in this plan. A smaller piece is only cut out, but already counts for its
//! next owner. The next plan finds it as a partition that is cheap to move.

use folkmoot_sdk::rebalancer::prelude::*;

use crate::cuts::Cuts;
use crate::loads::width;
use crate::piece::{Piece, Span};
use crate::placement::Placement;

// The levels of a member's load above its share, as parts of the band.
/// Balancing begins here, so that a rising load stays in the band meanwhile.
const HOT: f64 = 0.75;
/// Once it has begun, these members are relieved too. Noise would otherwise make them hot one by one.
pub(crate) const WARM: f64 = 0.45;
/// A member is relieved down to here, and takes partitions up to here.
const CALM: f64 = 0.3;
/// Pieces are cut for this level, so that they still fit when the next plan moves them.
const AIM: f64 = 0.15;
/// A member below the first level, such as a new one, gets load up to the second one.
const IDLE: (f64, f64) = (-3.0, -1.0);

/// A move costs as much as this part of a member's keys, beside the keys that it moves. So does a point.
const OVERHEAD: f64 = 0.01;
/// The cost of a key that goes to a follower, which has its data.
const FOLLOWER_COST: f64 = 0.25;
/// The load above which a range is split evenly, because one split cannot cut out all its pieces.
const HUGE: f64 = 6.0;
/// The width down to which a range without samples is split. Its load may be that of one key.
const BLIND_WIDTH: f64 = 1e-6;
/// The time in milliseconds for which a partition stays with a new owner, who first has to measure it.
const REST_MS: u64 = 6_000;
/// The time in milliseconds after a split in which plans continue the work of the plan that split.
const CONTINUE_MS: u64 = 8_000;
/// The number of a member's heaviest pieces in which each search looks for a part.
const SEARCHED: usize = 16;
/// The number of members and marks that a plan examines. The next plan continues the work.
const WORK_MAX: usize = 1_500_000;
const HOT_KEYS_MAX: usize = 16;

/// A load that cannot be divided, and may not fit into the room that any member has.
#[derive(Clone, Copy)]
struct Lump {
    row: PartitionRow,
    /// The hash of a key, or `None` for a whole partition.
    key: Option<u64>,
    load: f64,
}

/// A span of one of a member's pieces.
type Place = (usize, Span);

/// The load that a member should give up.
#[derive(Clone, Copy)]
struct Demand {
    giver: MemberRow,
    load: f64,
    /// The heat up to which others take partitions, and parts of them.
    whole_up_to: f64,
    part_up_to: f64,
}

pub(crate) struct Balancer<'a> {
    pub(crate) placement: Placement<'a>,
    pub(crate) cuts: Cuts,
    band: f64,
    /// The pieces that each member can give up.
    pieces: Each<MemberRow, Vec<Piece>>,
    lumps: Each<MemberRow, Vec<Lump>>,
    /// The load of each member's lumps, and of the partitions that must stay.
    floor: Each<MemberRow, f64>,
    /// The load that a member can divide only in a later plan.
    deferred: Each<MemberRow, f64>,
    heat_before: Each<MemberRow, f64>,
    /// The cost of a move and of a point, as a width.
    overhead: f64,
    may_cut: bool,
    pub(crate) has_given: bool,
    work: usize,
}

impl<'a> Balancer<'a> {
    pub(crate) fn new(placement: Placement<'a>, band: f64) -> Self {
        let (input, count) = (placement.input, placement.input.members().len());
        let cuts = Cuts::new(input);
        let members = placement.members().count().max(1) as f64;
        // With little room for ranges, a few wide pieces are better than many narrow ones.
        let scarcity = (8.0 * members / cuts.room.max(1) as f64).max(1.0).powi(2);
        let mut balancer = Self {
            band,
            pieces: Each::filled(count, Vec::new()),
            lumps: Each::filled(count, Vec::new()),
            floor: Each::filled(count, 0.0),
            deferred: Each::filled(count, 0.0),
            heat_before: Each::of(
                input
                    .members()
                    .rows()
                    .map(|it| placement.heat(it))
                    .collect(),
            ),
            overhead: (OVERHEAD * scarcity).min(1.0) / members,
            may_cut: cuts.room > 0,
            has_given: false,
            work: 0,
            placement,
            cuts,
        };
        for row in input.specs().rows() {
            if let Some(owner) = balancer.placement.draft.owner_of(row) {
                balancer.enter(row, owner);
            }
        }
        balancer
    }

    fn enter(&mut self, row: PartitionRow, owner: MemberRow) {
        let Placement { input, loads, .. } = self.placement;
        let (spec, load) = (input.spec(row), loads.partitions[row]);
        if spec.frozen || spec.pin.is_some() || !loads.is_reported[row] {
            self.floor[owner] += load;
            return;
        }
        let is_busy = self.placement.is_busy[row];
        if !is_busy && load > 0.0 {
            self.pieces[owner].push(Piece::whole(input, loads, row));
        }
        let least = WARM * self.band;
        if load < least {
            return;
        }
        let details = input.partition_details(row);
        let waits = is_busy || self.placement.draft.owner_of(row) != input.partition(row).owner();
        let is_divisible = self.is_divisible(row) && (waits || self.points_left(row) > 0);
        let keys = details
            .samples
            .iter()
            .map(|it| (Some(it.hash), it.load * loads.sample_scale[row]));
        let lumps = keys
            .filter(|it| is_divisible && it.1 >= least)
            .chain((!is_divisible).then_some((None, load)));
        let mut rest = load;
        for (key, load) in lumps {
            self.lumps[owner].push(Lump { row, key, load });
            self.floor[owner] += load;
            rest -= load;
        }
        if waits && rest > loads.shares[owner] / 2.0 {
            self.deferred[owner] += rest;
        }
    }

    /// Gives a range of its own to each key that is too hot for any member. Returns their hashes and loads.
    pub(crate) fn isolate_hot_keys(&mut self) -> Vec<(u64, f64)> {
        let Placement { input, loads, .. } = self.placement;
        let share = self
            .placement
            .members()
            .map(|it| loads.shares[it])
            .fold(1.0, f64::max);
        let mut keys = Vec::new();
        for (row, &load) in loads.partitions.iter() {
            // An isolated key has a lower threshold, so that noise does not withdraw its report.
            if !loads.is_reported[row] || load <= share * self.level(WARM) {
                continue;
            }
            match input.range(row) {
                Some(range) if range.first == range.last => keys.push((row, range.first, load)),
                _ => {
                    let samples = input
                        .samples(row)
                        .iter()
                        .map(|it| (row, it.hash, it.load * loads.sample_scale[row]));
                    keys.extend(samples.filter(|it| it.2 > share * self.level(1.0)));
                }
            }
        }
        keys.sort_by(|a, b| b.2.total_cmp(&a.2));
        for &(row, hash, load) in &keys {
            if let Some(owner) = self.placement.draft.owner_of(row)
                && let Some(place) = self.find(
                    owner,
                    Lump {
                        row,
                        key: Some(hash),
                        load,
                    },
                )
            {
                let reason = format!(
                    "the key with the hash {hash:016x} alone has {load:.1} times the mean load of a member"
                );
                let key = self.take(owner, place, &reason);
                self.pieces[owner].push(key);
            }
        }
        keys.iter()
            .take(HOT_KEYS_MAX)
            .map(|it| (it.1, it.2))
            .collect()
    }

    pub(crate) fn balance(&mut self) {
        let input = self.placement.input;
        self.relieve_all(HOT);
        let is_new = |row| {
            let created_ms = input.partition_details(row).created_ms;
            created_ms > 0 && input.request.now_ms.saturating_sub(created_ms) < CONTINUE_MS
        };
        if self.has_given {
            self.relieve_all(WARM);
        } else if input.specs().rows().any(is_new) {
            // Further splits would prolong this state for ever.
            let may_cut = core::mem::take(&mut self.may_cut);
            self.relieve_all(WARM);
            self.may_cut = may_cut;
        }
        self.employ_idle();
    }

    fn is_spent(&self) -> bool {
        self.work >= WORK_MAX || self.cuts.are_full()
    }

    fn level(&self, level: f64) -> f64 {
        1.0 + level * self.band
    }

    /// Returns the load that a member has above a level. If its floor is higher, it keeps little beside that.
    fn excess(&self, member: MemberRow, level: f64) -> f64 {
        let share = self.placement.loads.shares[member];
        let allowed = (share * self.level(level)).max(self.floor[member] * self.level(level / 3.0));
        self.placement.heat(member) * share - self.deferred[member] - allowed
    }

    /// Returns the part of a member's heat that some of the reports do not show.
    fn doubt(&self, member: MemberRow) -> f64 {
        (self.heat_before[member] - self.placement.loads.extremes[member].0).max(0.0)
    }

    fn relieve_all(&mut self, level: f64) {
        for giver in Vec::from_iter(self.placement.members().rev()) {
            if self.placement.heat(giver) - self.doubt(giver) > self.level(level) {
                while !self.is_spent() && self.pass_lump(giver) {}
            }
        }
        for giver in Vec::from_iter(self.placement.members().rev()) {
            if self.excess(giver, level) > self.doubt(giver) * self.placement.loads.shares[giver] {
                self.relieve(giver);
            }
        }
    }

    /// If a member's lumps alone are too much, gives one to a member with fewer, which then has to
    /// make room for it. Returns whether it has.
    fn pass_lump(&mut self, giver: MemberRow) -> bool {
        let shares = &self.placement.loads.shares;
        let floor = self.floor[giver] / shares[giver];
        if floor <= self.level(WARM) {
            return false;
        }
        let mut lumps = self.lumps[giver].clone();
        // The lightest lump that suffices displaces the fewest keys. Otherwise, the heaviest one helps most.
        let excess = self.floor[giver] - shares[giver] * self.level(WARM);
        lumps.sort_by_key(|it| (it.load < excess, (it.load - excess).abs().to_bits()));
        for lump in lumps {
            self.work += shares.len() + self.lumps[giver].len();
            if self.is_spent() {
                break;
            }
            let after = |taker: MemberRow| (self.floor[taker] + lump.load) / shares[taker];
            let helps = |taker| {
                after(taker) * self.level(CALM) < floor && self.can_take(lump.row, giver, taker)
            };
            // Of the members that can make room, the coldest one has the least to give up.
            let takers = self.placement.members().filter(|it| helps(*it));
            let Some(taker) = takers.min_by_key(|it| after(*it).max(1.0).to_bits()) else {
                continue;
            };
            let Some(place) = self.find(giver, lump) else {
                continue;
            };
            if lump.key.is_some() || !self.rests(lump.row) {
                self.give(giver, place, taker);
                return true;
            }
        }
        false
    }

    fn relieve(&mut self, giver: MemberRow) {
        self.divide_huge(giver);
        while self.excess(giver, CALM) > 0.0 {
            let demand = Demand {
                giver,
                load: self.excess(giver, AIM),
                whole_up_to: self.level(CALM),
                part_up_to: self.level(AIM),
            };
            // At this level, the coldest member has room for anything but a lump.
            let urgent = Demand {
                whole_up_to: self.level(WARM),
                part_up_to: self.level(WARM),
                ..demand
            };
            if !(self.meet(demand) || self.excess(giver, HOT) > 0.0 && self.meet(urgent)) {
                break;
            }
        }
    }

    fn divide_huge(&mut self, giver: MemberRow) {
        let Placement { input, loads, .. } = self.placement;
        for mut piece in core::mem::take(&mut self.pieces[giver]) {
            let points = if piece.load > HUGE {
                self.points_left(piece.row)
            } else {
                0
            };
            if points > 0 {
                piece.survey(input, loads, AIM * self.band);
            }
            let (true, [first, inner @ .., _]) =
                (points > 0 && piece.marks.len() > 2, &piece.marks[..])
            else {
                self.pieces[giver].push(piece);
                continue;
            };
            let parts = piece.load.round().min((points + 1) as f64);
            let part =
                |load: f64| ((load - first.load) / piece.load * parts).min(parts - 1.0) as usize;
            let reason = format!("it has {:.1} times the mean load of a member", piece.load);
            let mut reached = 0;
            for mark in inner {
                if core::mem::replace(&mut reached, part(mark.load)) < reached {
                    self.cuts
                        .add(&self.placement, piece.row, mark.hash, &reason);
                }
            }
            self.deferred[giver] += piece.load;
        }
    }

    /// Gives load to members that have almost none. In a large group, a new member makes no other one hot.
    fn employ_idle(&mut self) {
        let members = Vec::from_iter(self.placement.members());
        // Beside a hot key, all other members are far below the mean.
        let usual = members
            .get(members.len() / 2)
            .map_or(0.0, |it| self.placement.heat(*it).min(1.0));
        let lowest = |this: &Self| {
            this.placement
                .members()
                .next()
                .map_or(0.0, |it| this.placement.heat(it))
        };
        let highest = |it| {
            self.placement
                .heat(it)
                .max(self.placement.loads.extremes[it].1)
        };
        let is_idle = |it: &MemberRow| highest(*it) < usual * self.level(IDLE.0);
        if !members.iter().any(is_idle) || usual < 0.5 {
            return;
        }
        let enough = usual * self.level(IDLE.1);
        for giver in members.into_iter().rev() {
            while lowest(self) < enough && self.placement.heat(giver) > usual * self.level(-AIM) {
                let load = -self.placement.room(giver, usual * self.level(-WARM));
                // The two members must not merely exchange their loads.
                let up_to = usual.min((self.placement.heat(giver) + lowest(self)) / 2.0);
                if !self.meet(Demand {
                    giver,
                    load,
                    whole_up_to: up_to,
                    part_up_to: up_to - AIM * self.band,
                }) {
                    break;
                }
            }
        }
    }

    /// Gives up the piece that meets the most of the demand for its cost. Returns false if none fits.
    fn meet(&mut self, demand: Demand) -> bool {
        let Placement { input, loads, .. } = self.placement;
        let (giver, overhead, grain) = (demand.giver, self.overhead, AIM * self.band);
        let mut pieces = core::mem::take(&mut self.pieces[giver]);
        pieces.sort_by(|a, b| b.load.total_cmp(&a.load));
        let (mut most, mut best) = (0.0, None);
        for (at, piece) in pieces.iter_mut().enumerate() {
            // A member with very many partitions has light ones, between which the choice matters little.
            let has_choice = at >= 4 * SEARCHED && best.is_some();
            if has_choice || self.is_spent() || piece.load.min(demand.load) / overhead <= most {
                break;
            }
            let points_left = if at < SEARCHED {
                self.points_left(piece.row)
            } else {
                0
            };
            for (taker, cost) in self
                .takers(piece.row, giver, demand.whole_up_to)
                .into_iter()
                .flatten()
            {
                let worth = |load: f64, width: f64, points: usize| {
                    // A sliver is not worth a range.
                    if points > points_left || points > 0 && load < grain / 2.0 {
                        return 0.0;
                    }
                    load.min(demand.load) / (width * cost + overhead * (1 + points) as f64)
                };
                let mut found = (0.0, piece.all());
                if points_left > 0 {
                    piece.survey(input, loads, grain);
                    self.work += piece.marks.len();
                    found = piece.best_span(self.placement.room(taker, demand.part_up_to), worth);
                }
                // A partition moves one plan earlier than a part of it, and so wins unless it is much worse.
                let whole = 1.5 * worth(piece.load, piece.width, 0);
                let fits = piece.load <= self.placement.room(taker, demand.whole_up_to);
                if fits && whole > found.0 && !self.rests(piece.row) {
                    found = (whole, piece.all());
                }
                if found.0 > most {
                    (most, best) = (found.0, Some(((at, found.1), taker)));
                }
            }
        }
        self.work += pieces.len() / 4;
        self.pieces[giver] = pieces;
        best.map(|(place, taker)| self.give(giver, place, taker))
            .is_some()
    }

    /// Returns the coldest follower and the coldest member that can take a partition, with the cost of a key.
    fn takers(
        &mut self,
        row: PartitionRow,
        giver: MemberRow,
        up_to: f64,
    ) -> [Option<(MemberRow, f64)>; 2] {
        let placement = &self.placement;
        let followers = placement.draft.members_of(row).iter().skip(1).copied();
        let followers = followers.filter(|it| placement.takes_part(*it));
        let follower = followers.min_by_key(|it| placement.heat(*it).to_bits());
        let mut work = 1;
        let cold = placement
            .members()
            .take_while(|it| placement.heat(*it) < up_to);
        let other = cold
            .inspect(|_| work += 1)
            .find(|it| self.can_take(row, giver, *it));
        self.work += work;
        [
            follower.map(|it| (it, FOLLOWER_COST)),
            other.filter(|_| other != follower).map(|it| (it, 1.0)),
        ]
    }

    fn can_take(&self, row: PartitionRow, giver: MemberRow, taker: MemberRow) -> bool {
        let draft = &self.placement.draft;
        let can_move = || {
            draft.can_move(row, giver, taker)
                && self
                    .cuts
                    .places(&self.placement, draft.input().spec(row).weights, taker)
                    > 0
        };
        taker != giver && (draft.can_own(row, taker) || can_move())
    }

    fn rests(&self, row: PartitionRow) -> bool {
        let input = self.placement.input;
        let details = input.partition_details(row);
        details.since_ms > details.created_ms
            && input.request.now_ms.saturating_sub(details.since_ms) < REST_MS
    }

    fn is_divisible(&self, row: PartitionRow) -> bool {
        let input = self.placement.input;
        self.may_cut
            && input.range(row).is_some_and(|it| it.first < it.last)
            && (!input.samples(row).is_empty() || width(input, row) > BLIND_WIDTH)
    }

    fn points_left(&self, row: PartitionRow) -> usize {
        match self.is_divisible(row) {
            true => self.cuts.points_left(&self.placement, row),
            false => 0,
        }
    }

    /// Returns the place of a lump, if this plan can separate it.
    fn find(&mut self, owner: MemberRow, lump: Lump) -> Option<Place> {
        let Placement { input, loads, .. } = self.placement;
        let points_left = self.points_left(lump.row);
        let pieces = self.pieces[owner].iter_mut().enumerate();
        pieces
            .filter(|(_, it)| it.row == lump.row)
            .find_map(|(at, piece)| {
                piece.survey(input, loads, AIM * self.band);
                let span = lump
                    .key
                    .map_or(Some(piece.all()), |hash| piece.around(hash))?;
                (piece.points(span).count() <= points_left).then_some((at, span))
            })
    }

    /// Cuts a span out of a member's pieces.
    fn take(&mut self, owner: MemberRow, (at, span): Place, reason: &str) -> Piece {
        let piece = self.pieces[owner].remove(at);
        for point in piece.points(span) {
            self.cuts.add(&self.placement, piece.row, point, reason);
        }
        for rest in [(0, span.0), (span.1, piece.all().1)]
            .into_iter()
            .filter_map(|it| piece.part(it))
        {
            // Cold keys should not move in place of a hot piece that the next plan can divide.
            if self.cuts.room > 0 && self.points_left(piece.row) == 0 && rest.load > 0.5 {
                self.deferred[owner] += rest.load;
            } else if rest.load > 0.0 {
                self.pieces[owner].push(rest);
            }
        }
        piece.part(span).unwrap_or(piece)
    }

    fn give(&mut self, giver: MemberRow, place: Place, taker: MemberRow) {
        let members = self.placement.input.members();
        let share = |member: MemberRow| {
            format!(
                "{} has {:.0} % of its share of the load",
                members[member].name,
                100.0 * self.heat_before[member]
            )
        };
        let reason = if self.heat_before[giver] > self.level(WARM) {
            format!("{}, and gives up a part of this range", share(giver))
        } else if self.placement.heat(giver) > self.heat_before[giver] {
            format!("{} makes room for a hot key", members[giver].name)
        } else {
            format!("{}, and can take a part of this range", share(taker))
        };
        let piece = self.take(giver, place, &reason);
        let is_inside = |it: &mut Lump| {
            it.row == piece.row
                && it
                    .key
                    .is_none_or(|hash| piece.marks.is_empty() || piece.around(hash).is_some())
        };
        let lumps: f64 = self.lumps[giver]
            .extract_if(.., is_inside)
            .map(|it| it.load)
            .sum();
        self.floor[giver] -= lumps;
        self.floor[taker] += lumps;
        self.placement.transfer(piece.load, giver, taker);
        self.has_given = true;
        let draft = &mut self.placement.draft;
        match self.cuts.contains(piece.row) {
            true => {}
            false if draft.can_own(piece.row, taker) => draft.make_owner(piece.row, taker),
            false => draft.shift(piece.row, giver, taker),
        }
    }
}
