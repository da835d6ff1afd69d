//! The last holders of each lock and the last moves of each partition, for operators. Each server
//! remembers those that it has applied. They are no part of the replicated state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use folkmoot_proto::access::shown_identity;
use folkmoot_proto::batch::Txn;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::limits::SHORT_PATH_BYTES_MAX;
use folkmoot_proto::partition::{Assignment, MemberIndex, Move, MoveReason, PartitionId, Replica};
use folkmoot_proto::session::ClientProcess;
use folkmoot_proto::{MapId, MountId, SessionId, WallTime, Zxid, split_last};
use serde::Serialize;

use super::{Key, Stamp, Value, View};

/// The directories in which the standard plugins keep grants.
const GRANTS: [&str; 3] = ["holders", "readers", "leaders"];
/// The number of entries for one lock or partition, so that a busy one displaces no others.
const EACH_MAX: usize = 10;
/// The number of former holders, and of steps of moves.
const ALL_MAX: usize = 4096;
/// The explanation of a move that no policy has planned.
pub(crate) const PLANNED_BY_THE_KERNEL: &str = "planned by the kernel";

/// A grant that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FormerHolder {
    pub path: String,
    pub token: Zxid,
    pub session: SessionId,
    pub identity: Option<String>,
    pub process: Option<ClientProcess>,
    pub since_ms: WallTime,
    pub until_ms: WallTime,
    pub end: GrantEnd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum GrantEnd {
    /// A request of its own session has removed it.
    Released,
    /// Its session was closed.
    Closed,
    /// Its session has expired.
    Expired,
    /// Another session or its plugin has removed it.
    Removed,
}

/// A step in the history of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MoveStep {
    pub zxid: Zxid,
    pub at_ms: WallTime,
    pub step: Step,
    /// The owner before the step, which may have gone.
    pub from: Option<String>,
    /// The members of the move, or the new owner.
    pub to: Vec<String>,
    pub reason: MoveReason,
    /// The explanation that the policy has given for the move.
    pub says: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    Began,
    /// The partition has a new owner, or its owner a new token.
    Promoted,
    /// The move has changed only replicas.
    Ended,
    Cancelled,
    /// A replica without the newest data has become ready, and replaces that data.
    DataLost,
}

/// What an effect adds to the chronicle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Happened {
    /// With the name as it is in the names of nodes.
    GrantEnded((MountId, String), FormerHolder),
    Moved((MapId, PartitionId), MoveStep),
}

/// The facts about a transaction that the description of one of its effects needs.
#[derive(Debug)]
pub(crate) struct Occasion {
    stamp: Stamp,
    sender: Option<SessionId>,
    /// The session that ends, and whether it has expired.
    ending: Option<(SessionId, bool)>,
    reasons: BTreeMap<PartitionId, String>,
    losses: BTreeSet<(MapId, PartitionId)>,
}

impl Occasion {
    pub(crate) fn new(stamp: Stamp, txn: &Txn) -> Self {
        let (mut ending, mut reasons, mut losses) = (None, BTreeMap::new(), BTreeSet::new());
        for effect in &txn.effects {
            match effect {
                Effect::CloseSession { session, expired } => ending = Some((*session, *expired)),
                Effect::ExplainMoves { reason, partitions } => {
                    reasons.extend(partitions.iter().map(|id| (*id, reason.clone())));
                }
                Effect::LoseData {
                    map, partitions, ..
                } => {
                    losses.extend(partitions.iter().map(|id| (*map, *id)));
                }
                _ => {}
            }
        }
        let sender = txn.origin.as_ref().map(|origin| origin.session);
        Self {
            stamp,
            sender,
            ending,
            reasons,
            losses,
        }
    }

    /// Describes an effect, on the state before it.
    pub(crate) fn describe(&self, view: &impl View, effect: &Effect) -> Option<Happened> {
        match effect {
            Effect::DeleteNode { path, .. } => self.grant_ended(view, path),
            Effect::Assign {
                map,
                partition,
                assignment,
            } => self.moved(view, (*map, *partition), |before| {
                move_step(before, assignment)
            }),
            _ => None,
        }
    }

    fn grant_ended(&self, view: &impl View, path: &str) -> Option<Happened> {
        let (parent, node) = split_last(path)?;
        let (mount, _) = split_last(parent).filter(|(_, name)| GRANTS.contains(name))?;
        // No quota counts this memory.
        let mount = view
            .mount_at(mount)
            .filter(|_| path.len() <= SHORT_PATH_BYTES_MAX)?
            .id;
        let stat = view.node(path)?.stat;
        let session = stat.ephemeral_owner?;
        let ending = view.ending(session).map(|end| (session, end.expired));
        let end = match self.ending.or(ending).filter(|(ends, _)| *ends == session) {
            Some((_, true)) => GrantEnd::Expired,
            Some((_, false)) => GrantEnd::Closed,
            None if self.sender == Some(session) => GrantEnd::Released,
            None => GrantEnd::Removed,
        };
        let process = match view.value(&Key::Opener(session)) {
            Some(Value::Opener(opener)) => Some(opener.process.clone()),
            _ => None,
        };
        let holder = FormerHolder {
            path: path.to_owned(),
            token: stat.czxid,
            session,
            identity: view
                .credential(session)
                .map(|of| shown_identity(&of.identity).to_owned()),
            process,
            since_ms: stat.ctime,
            until_ms: self.stamp.wall_time,
            end,
        };
        // The node is `NAME` or `NAME#…`, and a name with slashes begins with `#`.
        let suffix = node.match_indices('#').find(|(at, _)| *at > 0);
        let name = suffix.map_or(node, |(at, _)| node.split_at(at).0);
        Some(Happened::GrantEnded((mount, name.to_owned()), holder))
    }

    /// Describes the loss of data in an effect, which precedes the effect's other step.
    pub(crate) fn describe_loss(&self, view: &impl View, effect: &Effect) -> Option<Happened> {
        let Effect::Assign {
            map,
            partition,
            assignment,
        } = effect
        else {
            return None;
        };
        let key = (*map, *partition);
        self.losses
            .contains(&key)
            .then(|| self.moved(view, key, |before| loss_step(before, assignment)))?
    }

    fn moved(
        &self,
        view: &impl View,
        (map, partition): (MapId, PartitionId),
        step_from: impl FnOnce(&Assignment) -> Option<Taken>,
    ) -> Option<Happened> {
        let before = &view.partition(map, partition)?.assignment;
        let (step, to, reason) = step_from(before)?;
        let members = &view.map(map)?.members;
        let name = |member: MemberIndex| members.get(member.0 as usize).cloned();
        let step = MoveStep {
            zxid: self.stamp.zxid,
            at_ms: self.stamp.wall_time,
            step,
            from: before.owner.and_then(|owner| name(owner.member)),
            to: to.into_iter().filter_map(name).collect(),
            reason,
            says: self.reasons.get(&partition).cloned(),
        };
        Some(Happened::Moved((map, partition), step))
    }
}

/// A step with its members and its reason.
type Taken = (Step, Vec<MemberIndex>, MoveReason);

fn loss_step(before: &Assignment, after: &Assignment) -> Option<Taken> {
    // The replica of the lost holder stays ready, but gets an age.
    let is_current = |it: &&Replica| it.is_ready() && it.fell_behind().is_none();
    let mut ready = after.replicas.iter().filter(is_current);
    let successor = ready.find(|it| !before.replicas.contains(it))?;
    Some((Step::DataLost, vec![successor.member], MoveReason::Recovery))
}

fn move_step(before: &Assignment, after: &Assignment) -> Option<Taken> {
    let token = |of: &Assignment| of.owner.map(|owner| owner.token);
    let promoted = after.owner.filter(|_| token(after) != token(before));
    let ended = |old: &Move| {
        let mut kept = old
            .target
            .iter()
            .map(|member| after.replicas.iter().find(|it| it.member == *member));
        let owner = after.owner.map(|owner| owner.member);
        let is_done = kept.all(|it| it.is_some_and(Replica::is_ready))
            && (old.is_catch_up() || old.target.first().copied() == owner);
        let step = if is_done {
            Step::Ended
        } else {
            Step::Cancelled
        };
        (step, old.target.clone(), old.reason)
    };
    Some(match (promoted, &before.movement, &after.movement) {
        // A promotion also renews the id of a move that continues.
        (Some(owner), ..) => (Step::Promoted, vec![owner.member], after.why),
        (_, Some(old), None) => ended(old),
        (_, Some(old), Some(new)) if new.is_catch_up() && !old.is_catch_up() => ended(old),
        (_, Some(old), Some(new)) if (old.id, old.reason) == (new.id, new.reason) => return None,
        (_, _, Some(new)) => (Step::Began, new.target.clone(), new.reason),
        (_, None, None) => return None,
    })
}

#[derive(Debug, Default)]
pub struct Chronicle {
    holders: Recent<(MountId, String), FormerHolder>,
    moves: Recent<(MapId, PartitionId), MoveStep>,
}

impl Chronicle {
    pub(crate) fn add(&mut self, happened: Happened) {
        match happened {
            Happened::GrantEnded(name, holder) => self.holders.add(name, holder),
            Happened::Moved(partition, step) => self.moves.add(partition, step),
        }
    }

    /// Returns the last holders of a name in a mount, newest first. The name is as in the names of nodes.
    #[must_use]
    pub fn holders(&self, mount: MountId, name: String) -> Vec<FormerHolder> {
        self.holders.get(&(mount, name))
    }

    /// Returns the last steps of a partition, newest first.
    #[must_use]
    pub fn moves(&self, map: MapId, partition: PartitionId) -> Vec<MoveStep> {
        self.moves.get(&(map, partition))
    }

    /// Returns the policy's reason for the move in progress, or else for the present place. There is
    /// none if an operator or the kernel has chosen that.
    #[must_use]
    pub fn policy_reason(&self, map: MapId, partition: PartitionId) -> Option<String> {
        let (mut placed, mut moving) = (None, None::<MoveStep>);
        for step in self.moves(map, partition).into_iter().rev() {
            match step.step {
                Step::Began if step.reason != MoveReason::Rejoin => moving = Some(step),
                Step::Began | Step::DataLost => {}
                Step::Cancelled => moving = None,
                Step::Ended => placed = moving.take().or(placed),
                Step::Promoted if step.says.is_some() => (placed, moving) = (Some(step), None),
                Step::Promoted => {
                    let has_owner = |it: &MoveStep| it.to.first() == step.to.first();
                    placed = moving
                        .take_if(|it| has_owner(it))
                        .or(placed.filter(has_owner));
                }
            }
        }
        let says = moving.or(placed)?.says;
        says.filter(|it| it != PLANNED_BY_THE_KERNEL)
    }
}

/// The last values of each key.
#[derive(Debug)]
struct Recent<K, V> {
    /// Each value with its number, the oldest first.
    by_key: BTreeMap<K, VecDeque<(u64, V)>>,
    by_number: BTreeMap<u64, K>,
}

impl<K, V> Default for Recent<K, V> {
    fn default() -> Self {
        Self {
            by_key: BTreeMap::new(),
            by_number: BTreeMap::new(),
        }
    }
}

impl<K: Ord + Clone, V: Clone> Recent<K, V> {
    fn add(&mut self, key: K, value: V) {
        let number = self
            .by_number
            .last_key_value()
            .map_or(0, |(last, _)| last + 1);
        self.by_number.insert(number, key.clone());
        let values = self.by_key.entry(key).or_default();
        values.push_back((number, value));
        if values.len() > EACH_MAX
            && let Some((oldest, _)) = values.pop_front()
        {
            self.by_number.remove(&oldest);
        }
        if self.by_number.len() > ALL_MAX
            && let Some((_, key)) = self.by_number.pop_first()
            && let Some(values) = self.by_key.get_mut(&key)
        {
            values.pop_front();
            if values.is_empty() {
                self.by_key.remove(&key);
            }
        }
    }

    fn get(&self, key: &K) -> Vec<V> {
        let values = self.by_key.get(key).into_iter().flatten().rev();
        values.map(|(_, value)| value.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::LogTime;
    use folkmoot_proto::partition::{MovePhase, Owner, ReplicaState};

    use super::*;

    /// Returns an assignment whose member 0 is the owner, and whose move is to members 0 and 1.
    fn assignment(
        token: u64,
        states: &[ReplicaState],
        movement: Option<(u64, MoveReason)>,
    ) -> Assignment {
        let incarnation = Zxid(1);
        let replicas = (0..).map(MemberIndex).zip(states);
        Assignment {
            owner: Some(Owner {
                member: MemberIndex(0),
                incarnation,
                token: Zxid(token),
            }),
            replicas: Vec::from_iter(
                replicas.map(|(member, &state)| Replica::new(member, incarnation, state)),
            ),
            movement: movement.map(|(id, reason)| Move {
                id: Zxid(id),
                phase: MovePhase::Preparing,
                target: vec![MemberIndex(0), MemberIndex(1)],
                reason,
                deadline: LogTime(9),
            }),
            ..Assignment::default()
        }
    }

    #[test]
    fn the_steps_of_a_move_do_not_depend_on_its_id_alone() {
        use MoveReason::{Balance, Rejoin};
        use ReplicaState::{Behind, Empty, Ready};
        let step = |before, after| move_step(before, after).map(|it| (it.0, it.2));
        let moving = assignment(2, &[Ready, Empty, Behind], Some((3, Balance)));
        let renewed = assignment(4, &[Ready, Empty, Behind], Some((4, Balance)));
        let done = assignment(2, &[Ready, Ready, Behind], Some((3, Rejoin)));
        let cancelled = assignment(2, &[Ready, Empty, Behind], Some((3, Rejoin)));
        let calm = assignment(2, &[Ready; 3], None);
        assert_eq!(step(&moving, &renewed), Some((Step::Promoted, renewed.why)));
        assert_eq!(step(&moving, &done), Some((Step::Ended, Balance)));
        assert_eq!(step(&moving, &cancelled), Some((Step::Cancelled, Balance)));
        assert_eq!(step(&cancelled, &moving), Some((Step::Began, Balance)));
        assert_eq!(step(&cancelled, &done), None);
        assert_eq!(step(&done, &calm), Some((Step::Ended, Rejoin)));
    }

    #[test]
    fn the_successor_of_a_loss_is_not_the_lost_holder() {
        use ReplicaState::{Behind, Ready};
        let before = assignment(2, &[Ready, Behind], None);
        let mut after = assignment(2, &[Ready, Ready], None);
        after.replicas[0].behind_since = LogTime(5);
        assert_eq!(loss_step(&before, &after).unwrap().1, [MemberIndex(1)]);
    }

    #[test]
    fn a_reason_lasts_as_long_as_its_place() {
        let (mut chronicle, map, partition) = (Chronicle::default(), MapId(1), PartitionId(0));
        for (step, to, says, expected) in [
            (Step::Began, "a", Some("near"), Some("near")),
            (Step::Promoted, "a", None, Some("near")),
            (Step::Began, "b", Some("idle"), Some("idle")),
            (Step::Cancelled, "b", None, Some("near")),
            (Step::Promoted, "a", None, Some("near")),
            (Step::Promoted, "c", None, None),
            (Step::Began, "d", Some(PLANNED_BY_THE_KERNEL), None),
            (Step::Promoted, "d", None, None),
        ] {
            let step = MoveStep {
                zxid: Zxid(1),
                at_ms: WallTime(1),
                step,
                from: None,
                to: vec![to.to_owned()],
                reason: MoveReason::Balance,
                says: says.map(str::to_owned),
            };
            chronicle.add(Happened::Moved((map, partition), step));
            assert_eq!(chronicle.policy_reason(map, partition).as_deref(), expected);
        }
    }

    #[test]
    fn a_busy_key_displaces_only_its_own_values_and_all_are_limited() {
        let mut recent = Recent::default();
        recent.add(0, 0);
        (1..=3 * ALL_MAX).for_each(|value| recent.add(1, value));
        assert_eq!(recent.get(&0), [0]);
        let last = Vec::from_iter((1..=3 * ALL_MAX).rev().take(EACH_MAX));
        assert_eq!(recent.get(&1), last);
        (2..2 + ALL_MAX).for_each(|key| recent.add(key, key));
        assert_eq!(recent.by_key.keys().next(), Some(&2));
        assert_eq!(recent.by_key.len(), ALL_MAX);
    }
}
