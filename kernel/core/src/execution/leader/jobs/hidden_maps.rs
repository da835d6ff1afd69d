//! The steps that fill and delete hidden maps, and the requests that wait for them (rule R68).
//!
//! Only this leader has the requests. It deletes each hidden map for which it has none, and the client
//! sends its request again, like any other that has no reply (rule R2).

use std::collections::BTreeMap;

use folkmoot_proto::access::Target;
use folkmoot_proto::client::Request;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{MapId, SessionId, Zxid};

use super::Job;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::execution::leader::executor::LeaderTurn;
use crate::execution::leader::requests::queue::Sender;
use crate::mutation::{self, Mutation};
use crate::partitions::requests::creation::Creation;
use crate::plugin::PluginRuntime;
use crate::state::View;
use crate::turn::{Turn, Work};

/// The number of partitions that one step creates or deletes.
const STEP_PARTITIONS: u32 = 1024;
/// Approximate number of keys that the creation of one partition touches.
pub(in crate::execution::leader) const KEYS_PER_PARTITION: u64 = 8;

#[derive(Debug, Default)]
pub(in crate::execution::leader) struct HiddenMaps {
    held: BTreeMap<SessionId, Held>,
    /// The map and the transaction of the last step.
    last: (MapId, Zxid),
}

/// A request whose map is being filled. It has not consumed its id.
#[derive(Debug)]
struct Held {
    map: MapId,
    sender: Sender,
    request: Request,
}

impl Held {
    fn creation(&self) -> Option<Creation<'_>> {
        Creation::new(self.sender.session, &self.request)
    }
}

impl Job for HiddenMaps {
    const WORK: Option<Work> = Some(Work::HiddenMaps);

    fn run(leader: &mut Leader, cx: &mut Context, _: &mut dyn PluginRuntime) {
        let turn = &mut LeaderTurn::new(cx, &mut leader.executor);
        leader.jobs.hidden_maps.step(turn);
    }

    /// The requests cannot be derived from the state, and a step only drops obsolete ones.
    fn restart(&mut self, _: &Context, _: &Work) {}
}

impl HiddenMaps {
    pub(in crate::execution::leader) fn hold(
        &mut self,
        map: MapId,
        sender: Sender,
        request: Request,
    ) {
        self.held.insert(
            sender.session,
            Held {
                map,
                sender,
                request,
            },
        );
    }

    /// Returns the hidden map of a session's next request, if the client has sent the same again.
    /// Another request under that id abandons the map.
    pub(in crate::execution::leader) fn take_repeated(
        &mut self,
        session: SessionId,
        request: &Request,
    ) -> Option<MapId> {
        let held = self.held.remove(&session)?;
        (held.creation() == Creation::new(session, request)).then_some(held.map)
    }

    pub(in crate::execution::leader) fn holds(&self, session: SessionId) -> bool {
        self.held.contains_key(&session)
    }

    /// Returns whether a request creates a map that another one is creating. Its result depends on that one.
    pub(in crate::execution::leader) fn competes(
        &self,
        session: SessionId,
        request: &Request,
    ) -> bool {
        Creation::new(session, request).is_some_and(|new| {
            let mut others = self.held.values().filter_map(Held::creation);
            others.any(|other| other.group == new.group)
        })
    }

    /// Returns whether a refusal may be due only to partitions that are about to be deleted.
    pub(in crate::execution::leader) fn may_lift(
        &self,
        view: &impl View,
        refusal: &Refusal,
    ) -> bool {
        let quota = match refusal {
            Refusal::QuotaExceeded { quota, measure, .. } if measure == "bytes" => Some(quota),
            Refusal::QuotaExceeded { measure, .. } if measure == "partitions" => None,
            Refusal::MemoryFull { .. } | Refusal::TooManyPartitions { .. } => None,
            _ => return false,
        };
        let counts = |group: &str| {
            quota.zip(view.access()).is_none_or(|(quota, access)| {
                let quotas = access.quotas_on(Target::Group(group));
                quotas.iter().any(|it| **it == **quota)
            })
        };
        let is_held = |map: MapId| self.held.values().any(|it| it.map == map);
        let mut maps = view.hidden_maps().into_iter();
        maps.any(|(map, hidden)| counts(&hidden.group) && !is_held(map))
    }

    /// Takes a request whose map is complete.
    pub(in crate::execution::leader) fn take_filled(
        &mut self,
        view: &impl View,
    ) -> Option<(Sender, Request)> {
        let is_filled = |map| view.hidden_map(map).is_some_and(|it| it.reserved == 0);
        let (_, held) = self.held.extract_if(.., |_, it| is_filled(it.map)).next()?;
        Some((held.sender, held.request))
    }

    /// Takes a step once the previous one is applied, so that no write waits behind several. The maps
    /// take turns.
    fn step(&mut self, turn: &mut impl Turn) {
        let (view, (last_map, last_zxid)) = (turn.view(), self.last);
        if !turn.may_execute() || view.base().zxid() < last_zxid {
            return;
        }
        self.held.retain(|session, held| {
            let open = view.session(*session);
            open.is_some_and(|it| it.last_id < held.request.id)
        });
        let mut maps = view.hidden_maps();
        maps.sort_by_key(|(map, _)| *map <= last_map);
        let next = maps.into_iter().find_map(|(map, hidden)| {
            let held = hidden.creator.and_then(|(it, _)| self.held.get(&it));
            let count = STEP_PARTITIONS;
            let Some(creation) = held.filter(|it| it.map == map).and_then(Held::creation) else {
                let stays = hidden.creator.is_some() && mutation::is_on(Mutation::KeepAbandonedMap);
                return (!stays).then_some((map, Effect::SweepMap { map, count }));
            };
            let keys = creation
                .layout
                .keys_from(hidden.partitions as usize, count as usize);
            (hidden.reserved > 0).then_some((map, Effect::FillMap { map, keys }))
        });
        if let Some((map, effect)) = next
            && let Some(stamp) = turn.transact(|builder| builder.effect(effect))
        {
            self.last = (map, stamp.zxid);
        }
    }
}
