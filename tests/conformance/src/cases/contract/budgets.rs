//! The time for which a shutdown waits for the cluster, and the sessions that a service leaves behind.

use std::thread::sleep;
use std::time::{Duration, Instant};

use folkmoot_client::{MapConfig, Zxid};
use folkmoot_e2e::proxy::Traffic;
use serde_json::json;

use super::service::{Ending, Kind, Mounts, Plan, Service, gets_closed, is_closed};
use super::{patient, with_millis};
use crate::cases::groups::{join, map_of_one};
use crate::cases::{acquire, granted, holder, touch, with};
use crate::driver::{Driver, Id, eventually};
use crate::stage::{LONG, Stage, TIMEOUT};
use crate::verdict::{Verdict, ensure, in_row, same};

/// The default of the shutdown timeout.
const DEFAULT: Duration = Duration::from_secs(5);

/// The shutdown timeout of cases in which steps must succeed. It leaves a busy machine 8 s after [`BRIEF`].
const AMPLE: Duration = Duration::from_secs(10);

/// An outage that a shutdown must wait for.
const BRIEF: Duration = Duration::from_secs(2);

/// The words of the warning that the shutdown timeout has passed.
const SPENT: &str = "shutdown timeout";

const LIMITED: &str = "a shutdown waits for the cluster only for its timeout";
const OWN_TIME: &str = "the time of work does not count against the shutdown timeout";

/// Idle services begin to wait for the cluster at their signal, and busy ones after their work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Services {
    Busy,
    BusyAndIdle,
}

fn start_with(stage: &Stage, shutdown_timeout: Duration) -> Verdict<Driver> {
    let open = with_millis(patient(LONG), "shutdown_timeout_ms", shutdown_timeout);
    stage.start(open, None)
}

/// Starts a leader, a consumer with an item, and a `run` whose work leaves its group at its end.
fn busy_services(stage: &Stage, mounts: &Mounts, client: &mut Driver) -> Verdict<Vec<Service>> {
    let start = |kind| {
        let plan = Plan::new(stage, kind, &format!("busy-{kind:?}"));
        plan.at(mounts, LONG).in_group(stage).start(stage, client)
    };
    Kind::WITH_WORK.into_iter().map(start).collect()
}

/// Starts a member, a standby of the busy leader, and a consumer without an item.
fn idle_services(stage: &Stage, mounts: &Mounts, client: &mut Driver) -> Verdict<Vec<Service>> {
    let member = Plan::new(stage, Kind::Join, "idle").in_group(stage);
    let mut services = vec![member.start(stage, client)?];
    for (plan, mount) in [
        (Plan::new(stage, Kind::Lead, "busy-Lead"), &mounts.elections),
        (Plan::new(stage, Kind::Consume, "idle"), &mounts.queues),
    ] {
        let service = plan.at(mounts, LONG).without_item().begin(stage, client);
        let queue = format!("{mount}/queue");
        eventually("an idle service waits in the cluster", || {
            let waiters = stage.created(&queue).map(|_| stage.children(&queue));
            Ok(waiters
                .into_iter()
                .flatten()
                .find(|node| node.contains(&service.name)))
        })?;
        services.push(service);
    }
    Ok(services)
}

/// A process with every kind of service shuts down while no server answers. Its work ends one service
/// after the other, so a timeout for each would add up.
pub(in crate::cases) fn shutdown_in_an_outage(stage: &Stage) -> Verdict {
    let mounts = Mounts::new(stage);
    stage.each(&[Services::Busy, Services::BusyAndIdle], |stage, which| {
        shares_one_timeout(stage, &mounts, *which)
    })
}

fn shares_one_timeout(stage: &Stage, mounts: &Mounts, which: Services) -> Verdict {
    const SHARED: &str = "all services and the close share one shutdown timeout";
    let mut client = stage.start(patient(LONG), None)?;
    client.object(json!({"op": "cache", "path": stage.root()}))?;
    let mut services = busy_services(stage, mounts, &mut client)?;
    if which == Services::BusyAndIdle {
        services.splice(0..0, idle_services(stage, mounts, &mut client)?);
    }
    client.proxy.cut();
    let begun = Instant::now();
    for service in &services {
        service.shut_down(&mut client)?;
    }

    // The time of each service, and then that of the close.
    let mut waits = Vec::new();
    for service in &services {
        let ending = Instant::now();
        if !client.events(service.id, "work")?.is_empty() {
            service.stop_by_shutdown(&mut client)?;
            service.end(&mut client, Ending::Success);
        }
        in_row(&service.name, service.succeeds(LIMITED, &mut client))?;
        waits.push(ending.elapsed());
    }
    let closing = Instant::now();
    let close = client.begin(json!({"op": "close_client"}));
    eventually(LIMITED, || client.reply_so_far(close))?;
    waits.push(closing.elapsed());

    let total = begun.elapsed();
    let detail = format!("the steps took {waits:?}");
    let full_waits = waits.iter().filter(|wait| **wait >= DEFAULT * 9 / 10);
    ensure(SHARED, full_waits.count() <= 1, &detail)?;
    ensure(LIMITED, total < DEFAULT * 3, &detail)?;
    ensure(
        "a shutdown waits 5 s by default",
        total >= DEFAULT * 9 / 10,
        &detail,
    )?;
    let warnings = client.logged(SPENT)?.len();
    same("a shutdown that gives up logs one warning", warnings, 1)
}

/// The work outlasts the shutdown timeout, and ends shortly before the outage does.
pub(in crate::cases) fn slow_work_in_a_shutdown(stage: &Stage) -> Verdict {
    stage.each(
        &[Slow::Services, Slow::Callback],
        |stage, slow| match slow {
            Slow::Services => slow_services(stage),
            Slow::Callback => slow_callback(stage),
        },
    )
}

/// The work that a shutdown waits for.
#[derive(Clone, Copy, Debug)]
enum Slow {
    Services,
    /// That of an owner, at the close of its client.
    Callback,
}

fn slow_services(stage: &Stage) -> Verdict {
    let mut client = start_with(stage, AMPLE)?;
    let services = busy_services(stage, &Mounts::new(stage), &mut client)?;
    client.proxy.requests(Traffic::Hold);
    for service in &services {
        service.shut_down(&mut client)?;
        service.stop_by_shutdown(&mut client)?;
    }
    sleep(AMPLE + BRIEF);
    for service in &services {
        service.end(&mut client, Ending::Success);
    }
    wait_for_the_cluster(OWN_TIME, stage, &mut client, &services)
}

fn slow_callback(stage: &Stage) -> Verdict {
    let mut client = start_with(stage, AMPLE)?;
    let owner = slow_owner(stage, &mut client)?;
    // Go closes all sessions at once, and the wait of an idle one would use up the timeout.
    client.ok(json!({"op": "close"}))?;
    client.proxy.requests(Traffic::Hold);
    let close = client.begin(json!({"op": "close_client"}));
    client.event("a close stops an owner", owner, "revoked")?;
    sleep(AMPLE + BRIEF);
    same(OWN_TIME, client.events(owner, "lost")?.len(), 0)?;
    client.ok(json!({"op": "proceed", "of": owner}))?;
    sleep(BRIEF);
    same(OWN_TIME, client.reply_so_far(close)?, None)?;
    client.proxy.heal();
    client.finish(close).map(drop)
}

/// Starts an owner on the client's session, whose callback `revoked` waits for `proceed`.
fn slow_owner(stage: &Stage, client: &mut Driver) -> Verdict<Id> {
    map_of_one(stage, MapConfig::default());
    let session = client.object(json!({"op": "session"}))?;
    let member = client.object(with(join(stage, "owner"), "of", session))?;
    let owner = client.object(json!({"op": "own", "of": member, "slow": true}))?;
    client.event("a member gets its partition", owner, "assigned")?;
    Ok(owner)
}

/// Ends the outage a moment after the work of these services. They must wait, and end in order.
fn wait_for_the_cluster(
    rule: &str,
    stage: &Stage,
    client: &mut Driver,
    services: &[Service],
) -> Verdict {
    sleep(BRIEF);
    for service in services {
        in_row(&service.name, service.continues(rule, client))?;
    }
    client.proxy.heal();
    for service in services {
        service.succeeds(rule, client)?;
        let session = service.first_session(client)?;
        in_row(&service.name, gets_closed(rule, stage, session))?;
        if service.kind == Kind::Consume {
            same(rule, service.items(stage), 0)?;
        }
    }
    Ok(())
}

/// One service shuts down in an outage, while the rest of the process continues.
pub(in crate::cases) fn later_shutdown(stage: &Stage) -> Verdict {
    const OTHERS: &str = "a shutdown does not hurry the work that continues";
    const FRESH: &str = "a later shutdown has its own timeout";
    let mounts = Mounts::new(stage);
    let locks = stage.mount("lock", "");
    let mut client = start_with(stage, AMPLE)?;
    let member = Plan::new(stage, Kind::Join, "first").in_group(stage);
    let member = member.start(stage, &mut client)?;
    let later = busy_services(stage, &mounts, &mut client)?;
    let lock = |name| with(acquire(&locks, name), "by_client", true);
    let (kept, token) = granted(&mut client, lock("kept"))?;
    let (released, _) = granted(&mut client, lock("released"))?;

    client.proxy.requests(Traffic::Hold);
    member.shut_down(&mut client)?;
    let others = [
        client.begin(json!({"op": "release", "of": released})),
        client.begin(json!({"op": "close"})),
    ];
    member.succeeds(LIMITED, &mut client)?;
    sleep(BRIEF);
    for command in others {
        same(OTHERS, client.reply_so_far(command)?, None)?;
    }
    client.proxy.heal();
    for command in others {
        client.finish(command)?;
    }
    same(
        OTHERS,
        stage.created(&holder(&locks, "kept")),
        Some(Zxid(token)),
    )?;
    same(OTHERS, client.safe(kept)?, true)?;
    same(OTHERS, stage.created(&holder(&locks, "released")), None)?;

    client.proxy.requests(Traffic::Hold);
    for service in &later {
        service.shut_down(&mut client)?;
    }
    for service in &later {
        service.stop_by_shutdown(&mut client)?;
        service.end(&mut client, Ending::Success);
    }
    wait_for_the_cluster(FRESH, stage, &mut client, &later)
}

/// The servers are down for longer than a lease, which the sessions survive.
pub(in crate::cases) fn former_session(stage: &Stage) -> Verdict {
    stage.apart(|stage| {
        const CLOSES: &str = "a service closes its former session after an outage";
        const KEEPS: &str = "a session stays open while its work runs";
        let mut client = stage.client_with(TIMEOUT)?;
        let failing = Plan::new(stage, Kind::Run, "failing").start(stage, &mut client)?;
        let working = Plan::new(stage, Kind::Run, "working").start(stage, &mut client)?;
        let servers = stage.cluster().running();
        for server in &servers {
            stage.cluster().kill(*server);
        }
        failing.end(&mut client, Ending::CurableError);
        sleep(TIMEOUT + BRIEF);
        for server in servers {
            stage.cluster().start_server(server);
        }
        gets_closed(CLOSES, stage, failing.first_session(&mut client)?)?;
        failing.work(CLOSES, &mut client, 1)?;
        touch(stage, &mut client)?;
        let session = working.first_session(&mut client)?;
        ensure(KEEPS, !is_closed(stage, session), "it is closed")
    })
}
