//! The requests in a map whose members have followers: owners withdraw them, and operators declare the
//! map's data, and choose among outdated replicas (rules R38, R89).

use folkmoot_client_core::Followers;
use folkmoot_proto::Zxid;
use folkmoot_proto::client::{KernelOperation, Operation};
use folkmoot_proto::group_call::AcceptLoss;
use folkmoot_proto::partition::{
    ChooseReplica, DeclareMap, EnsureMap, MapConfig, MapData, PartitionId, WithdrawFollowers,
    Withdrawal,
};

use super::maps::map_config;
use crate::client::Client;
use crate::client::session::Purpose;
use crate::client::worker::{GROUP, Worker};
use crate::ctx::Ctx;
use crate::dice::Dice;
use crate::invariants::replicas::LEVEL_OF_CATCH_UPS;
use crate::oracle::Oracle;
use crate::wires::ClientId;

/// Returns whether the map of a world begins with followers that report their readiness.
#[must_use]
pub fn has_followers(seed: u64) -> bool {
    let config = map_config(seed);
    config.readiness && config.replicas > 1
}

#[derive(Debug)]
pub(super) struct Store {
    dice: Dice,
    /// In how many of a thousand turns an owner withdraws a ready follower.
    impatience: u64,
}

impl Store {
    /// Returns the part of a client in a world with followers.
    pub(super) fn new(seed: u64, id: ClientId) -> Option<Self> {
        has_followers(seed).then(|| Self {
            dice: Dice::new(seed, &format!("store {}", id.0)),
            impatience: Dice::new(seed, "store").one_of(&[0, 10, 20, 60]),
        })
    }

    /// Withdraws some followers, as the member's copy of the map shows them. A copy is withdrawn more
    /// often, so that its report is on its way meanwhile.
    fn withdraw(&mut self, worker: &Worker) -> Option<Operation> {
        let dice = &mut self.dice;
        let takes_ready = dice.chance(self.impatience);
        if !takes_ready && !dice.chance(self.impatience * 4) {
            return None;
        }
        let mut withdrawals = Vec::new();
        for (partition, token, Followers { list, .. }) in worker.followers() {
            for follower in list {
                if (takes_ready || follower.preparation.is_some()) && dice.chance(400) {
                    withdrawals.push(Withdrawal {
                        partition,
                        token,
                        follower: follower.member,
                        incarnation: follower.incarnation,
                    });
                }
            }
        }
        withdrawals.retain(|it| it.follower != worker.name);
        let call = WithdrawFollowers {
            group: GROUP.to_owned(),
            member: worker.name.clone(),
            withdrawals,
        };
        (!call.withdrawals.is_empty())
            .then(|| KernelOperation::WithdrawFollowers(Box::new(call)).into())
    }

    /// Changes the settings for data. It names the times, because those of a store outlast a world.
    fn declare(&mut self, config: &MapConfig) -> Option<Operation> {
        let dice = &mut self.dice;
        if !dice.chance(2) {
            return None;
        }
        let mut map = EnsureMap::new(GROUP);
        map.settings.offline_delay_ms = Some(config.offline_delay_ms);
        map.settings.prepare_timeout_ms = Some(config.prepare_timeout_ms);
        map.settings.readiness = Some(true);
        let mut data = MapData::default();
        data.holds_data = [None, Some(true), Some(false)][dice.weighted(&[6, 3, 1])];
        data.min_replicas = dice.one_of(&[None, Some(1), Some(1), Some(2), Some(3)]);
        Some(KernelOperation::DeclareMap(Box::new(DeclareMap { map, data })).into())
    }

    /// Names any replica of a partition that waits for its data.
    fn choose(&mut self, oracle: &Oracle) -> Option<Operation> {
        let dice = &mut self.dice;
        if !dice.chance(10) {
            return None;
        }
        let waiting = (oracle.maps.now.iter()).filter(|(_, it)| it.vacancy.is_some());
        let (partition, assignment) = *dice.pick(&Vec::from_iter(waiting))?;
        let member = oracle.maps.name(dice.pick(&assignment.replicas)?.member)?;
        let (loss, member) = (loss_of(vec![*partition]), member.to_owned());
        Some(KernelOperation::ChooseReplica(Box::new(ChooseReplica { loss, member })).into())
    }
}

/// Takes back each choice of a replica, because some members never return.
fn end_choices(oracle: &Oracle) -> Option<Operation> {
    let all = oracle.maps.now.iter();
    let chosen = all.filter(|(_, it)| it.vacancy.as_ref().is_some_and(|it| it.chosen.is_some()));
    let partitions = Vec::from_iter(chosen.map(|(partition, _)| *partition));
    (!partitions.is_empty()).then(|| KernelOperation::AcceptLoss(loss_of(partitions)).into())
}

fn loss_of(partitions: Vec<PartitionId>) -> AcceptLoss {
    AcceptLoss {
        group: GROUP.to_owned(),
        partitions,
        seen: Zxid(u64::MAX),
    }
}

impl Client {
    /// Submits such a request now and then. They count as faults, and so end with those.
    pub(super) fn ask_store(&mut self, ctx: &Ctx, place: usize) {
        let level = ctx.checks.servers.committed().feature_level();
        let store = self.workload.store.as_mut();
        let Some(store) = store.filter(|_| level >= LEVEL_OF_CATCH_UPS) else {
            return;
        };
        let (session, oracle) = (&mut self.sessions[place], &ctx.checks.oracle);
        let operation = match ctx.now < ctx.exchanges.calm_at {
            true => (session.worker.as_ref())
                .and_then(|it| store.withdraw(it))
                .or_else(|| store.declare(&self.workload.map))
                .or_else(|| store.choose(oracle)),
            false => end_choices(oracle),
        };
        if let Some(operation) = operation {
            session.ask(operation, Vec::new(), Purpose::Plain);
        }
    }
}
