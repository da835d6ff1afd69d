//! Scenarios in which the leader checks the consequences of an upgrade (rule R83).

use folkmoot_core::plugin::MIGRATION_MILLIS_MAX;
use folkmoot_core::state::View as _;
use folkmoot_proto::capability::Capability;
use folkmoot_proto::client::Operation;
use folkmoot_proto::replacement::{ChangePlugin, PluginChanged, ReplacePlugin, Replacement};
use folkmoot_proto::reply::{Outcome, Reply};
use folkmoot_proto::{ErrorKind, RequestId};

use super::leader::{Client, Leader};
use crate::runtime::stocks::{HOLDER, MIGRATION_MS, Stock};

const STOCK: &str = "/stock";
const SPARE: &str = "/spare";
/// A migration and the rest after it.
const ROUND_MS: u64 = 2 * MIGRATION_MS;

/// A leader with the first version at two paths, each with 5 apples.
struct Shop {
    leader: Leader,
    operator: Client,
    customer: Client,
}

/// A request that the operator's client sends until it has a reply.
struct Pending {
    id: RequestId,
    operation: Operation,
}

impl Shop {
    fn new() -> Result<Self, String> {
        let mut leader = Leader::new()?;
        leader.raise_feature_level()?;
        let (mut operator, customer) = (leader.open(1)?, leader.open(2)?);
        for version in Stock::ALL {
            leader.install(&mut operator, version.description().as_bytes())?;
        }
        let mut shop = Self {
            leader,
            operator,
            customer,
        };
        for path in [STOCK, SPARE] {
            let creation = Replacement::new(Stock::First.digest()).only_new();
            shop.passes(ChangePlugin::new(path, creation))?;
            shop.call(path, "apples", "5")?;
        }
        Ok(shop)
    }

    fn call(&mut self, mount: &str, operation: &str, payload: &str) -> Result<(), String> {
        let call = Operation::Invoke {
            mount: mount.to_owned(),
            operation: operation.to_owned(),
            payload: payload.into(),
        };
        self.leader.call_ok(&mut self.customer, call)
    }

    fn prepare(&mut self, operation: impl Into<Operation>) -> Pending {
        let id = self.operator.next;
        self.operator.next = id.next();
        let operation = operation.into();
        Pending { id, operation }
    }

    /// Sends a request once, which must cause this number of migrations. Returns its reply, if it has one.
    fn send(&mut self, pending: &Pending, migrations: u64) -> Result<Option<Reply>, String> {
        let before = self.leader.runtime().migrations;
        let reply = self.attempt(pending)?;
        match self.leader.runtime().migrations - before {
            made if made == migrations => Ok(reply),
            made => Err(format!("a step has {made} migrations, not {migrations}")),
        }
    }

    fn attempt(&mut self, pending: &Pending) -> Result<Option<Reply>, String> {
        self.leader
            .send(&self.operator, pending.id, pending.operation.clone());
        self.leader.run()?;
        Ok(self.leader.reply(&self.operator, pending.id).ok())
    }

    /// Sends a request after each rest, until it has a reply.
    fn finish(&mut self, pending: &Pending) -> Result<Reply, String> {
        for _ in 0..3 {
            self.leader.pause(ROUND_MS);
            if let Some(reply) = self.attempt(pending)? {
                return Ok(reply);
            }
        }
        Err(format!(
            "{:?} has no reply after three steps",
            pending.operation
        ))
    }

    fn request(&mut self, operation: impl Into<Operation>) -> Result<Reply, String> {
        let pending = self.prepare(operation);
        self.finish(&pending)
    }

    fn passes(&mut self, change: ChangePlugin) -> Result<PluginChanged, String> {
        changed(self.request(change)?)
    }

    fn fails(&mut self, change: ChangePlugin, kind: ErrorKind) -> Result<(), String> {
        match self.request(change.clone())? {
            Err(refusal) if refusal.kind() == kind => Ok(()),
            other => Err(format!("{change:?} returns {other:?}, not {kind:?}")),
        }
    }

    /// Checks the plugin and the nodes of [`STOCK`], which are written as `name=value`.
    fn has(&self, version: Stock, expected: &[&str]) -> Result<(), String> {
        let state = self.leader.state();
        let nodes = Vec::from_iter(state.children(STOCK, None, 10).iter().filter_map(|name| {
            let value = state.node(&format!("{STOCK}/{name}"))?.data;
            Some(format!("{name}={}", String::from_utf8_lossy(value)))
        }));
        let digest = state.mount_at(STOCK).map(|mount| mount.digest);
        match digest == Some(version.digest()) && nodes == expected {
            true => Ok(()),
            false => Err(format!(
                "the mount has {digest:?} and {nodes:?}, not {version:?} and {expected:?}"
            )),
        }
    }
}

fn changed(reply: Reply) -> Result<PluginChanged, String> {
    match reply {
        Ok(Outcome::Invoked(json)) => {
            serde_json::from_slice(&json).map_err(|error| error.to_string())
        }
        other => Err(format!("a change returns {other:?}")),
    }
}

fn change(version: Stock) -> ChangePlugin {
    ChangePlugin::new(STOCK, Replacement::new(version.digest()))
}

fn dry_run(path: &str, version: Stock) -> ChangePlugin {
    ChangePlugin::new(path, Replacement::new(version.digest()).dry_run(true))
}

/// A dry run names the obstacle, and the operator can give up the way back.
pub(super) fn an_upgrade_needs_a_way_back_that_works() -> Result<(), String> {
    for flawed in [Stock::OneWay, Stock::Refusing, Stock::Forgetful] {
        let mut shop = Shop::new()?;
        shop.fails(change(flawed), ErrorKind::NoWayBack)?;
        if shop.passes(dry_run(STOCK, flawed))?.obstacle.is_none() {
            return Err(format!("the dry run finds a way back from {flawed:?}"));
        }
        shop.has(Stock::First, &["1-apples=5"])?;
        shop.passes(change(flawed).try_way_back(false))?;
        shop.has(flawed, &["2-apples=5"])?;
    }
    Ok(())
}

/// The mount serves between the steps, and its changes neither disturb the trial nor get lost.
pub(super) fn a_trial_rests_between_its_steps_and_ignores_later_writes() -> Result<(), String> {
    let mut shop = Shop::new()?;
    shop.call(STOCK, "pears", "3")?;
    shop.call(STOCK, "hold", "")?;
    let upgrade = shop.prepare(change(Stock::Evicting).end_grants(true));
    for step in 1..=2 {
        let early = [shop.send(&upgrade, 1)?, shop.send(&upgrade, 0)?];
        if early != [None, None] {
            return Err(format!("step {step} has the replies {early:?}"));
        }
        if step == 1 {
            shop.call(STOCK, "apples", "6")?;
            shop.call(STOCK, "pears", "")?;
            shop.call(STOCK, "plums", "7")?;
            shop.leader
                .call_ok(&mut shop.customer, Operation::CloseSession)?;
        }
        shop.has(Stock::First, &["1-apples=6", "1-plums=7"])?;
        shop.leader.pause(ROUND_MS);
    }
    let result = changed(
        shop.send(&upgrade, 1)?
            .ok_or("the third step has no reply")?,
    )?;
    if result
        .rollback
        .is_none_or(|it| it.budget.is_empty() || !it.other_nodes.is_empty())
    {
        return Err("the result lacks an exact rollback".to_owned());
    }
    shop.has(Stock::Evicting, &["2-apples=6", "2-plums=7"])
}

/// A rollback runs before the next step of a trial, and also when trials have used up the team's time.
pub(super) fn trials_never_delay_a_rollback() -> Result<(), String> {
    let mut shop = Shop::new()?;
    shop.passes(change(Stock::Sound))?;
    shop.leader.pause(ROUND_MS);
    let trial = shop.prepare(dry_run(SPARE, Stock::Sound));
    shop.send(&trial, 1)?;
    let rollback = Operation::from(change(Stock::First));
    let id = shop.leader.ask(&mut shop.customer, rollback.clone());
    shop.leader.run()?;
    shop.leader.pause(ROUND_MS);
    shop.send(&trial, 0)?;
    shop.leader.send(&shop.customer, id, rollback);
    shop.leader.run()?;
    shop.has(Stock::First, &["1-apples=5"])?;
    changed(shop.finish(&trial)?)?;

    shop.passes(change(Stock::Sound))?;
    for _ in 0..10 * MIGRATION_MILLIS_MAX / MIGRATION_MS {
        if let Err(refusal) = shop.request(dry_run(SPARE, Stock::Sound))? {
            if refusal.kind() != ErrorKind::MountThrottled {
                return Err(format!("a dry run fails: {refusal}"));
            }
            shop.passes(change(Stock::First))?;
            return shop.has(Stock::First, &["1-apples=5"]);
        }
    }
    Err("trials have no limit".to_owned())
}

/// Not even force gives the first version such nodes. The released request still asks that version.
pub(super) fn no_plugin_gets_a_newer_layout() -> Result<(), String> {
    let mut shop = Shop::new()?;
    shop.passes(change(Stock::OneWay).try_way_back(false))?;
    let forced = Replacement::new(Stock::First.digest()).force(true);
    let reckless = ChangePlugin::new(STOCK, forced.clone()).try_way_back(false);
    shop.fails(reckless.end_grants(true), ErrorKind::NoMigration)?;
    shop.has(Stock::OneWay, &["2-apples=5"])?;
    let released = shop.request(ReplacePlugin::new(STOCK, forced))?;
    released.map_err(|refusal| refusal.to_string())?;
    shop.has(Stock::First, &["2-apples=5"])
}

/// Force is no consent, and a rollback needs it too.
pub(super) fn a_migration_ends_grants_only_with_consent() -> Result<(), String> {
    needs_consent(Stock::Evicting)?;
    needs_consent(Stock::Revoking)
}

fn needs_consent(version: Stock) -> Result<(), String> {
    let mut shop = Shop::new()?;
    shop.call(STOCK, "hold", "")?;
    shop.passes(change(Stock::First).allow(&Capability::Revoke))?;
    let forced = ChangePlugin::new(STOCK, Replacement::new(version.digest()).force(true));
    shop.fails(forced.clone(), ErrorKind::EndsGrants)?;
    shop.fails(forced.try_way_back(false), ErrorKind::EndsGrants)?;
    let tried = shop.passes(dry_run(STOCK, version))?;
    let holder = [format!("{STOCK}/{HOLDER}")];
    let by_rollback = tried.rollback.as_ref().map(|it| &it.ended_grants);
    if [tried.ended_grants.as_ref(), by_rollback]
        .iter()
        .any(|it| it.is_none_or(|it| it.paths != holder))
    {
        return Err(format!("the dry run does not name the grant: {tried:?}"));
    }
    shop.passes(change(version).end_grants(true))?;
    shop.fails(change(Stock::First), ErrorKind::EndsGrants)?;
    shop.passes(change(Stock::First).end_grants(true))?;
    shop.passes(change(Stock::Sound)).map(drop)
}
