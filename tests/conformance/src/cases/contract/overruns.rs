//! Work that does not end, although its lease has.

use std::thread::sleep;
use std::time::{Duration, Instant};

use folkmoot_client::MapConfig;
use folkmoot_e2e::Signal;

use super::patient;
use super::service::{Ending, Kind, Mounts, Plan, Service};
use crate::cases::groups::{Owner, map_of_one};
use crate::cases::with;
use crate::driver::{Driver, Log, eventually};
use crate::stage::{LONG, Stage, TIMEOUT};
use crate::verdict::{Verdict, ensure, same};

const WORDS: &str = "outlasts its lease";

/// The time for which work may run after its stop, even without a lease.
const GRACE: Duration = Duration::from_secs(1);

/// The time in which a wrong client would log another error.
const AFTERWARDS: Duration = Duration::from_secs(4);

const LOGGED: &str = "an overrun is logged as one error";
const NO_ALARM: &str = "only work that ignores its stop beyond its lease is an overrun";

#[derive(Clone, Copy, Debug)]
enum Work {
    Service(Kind),
    /// The callback that ends the work on a partition.
    Callback,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    Outage,
    Expiry,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Setting {
    Log,
    Exit,
}

fn start(stage: &Stage, setting: Setting) -> Verdict<Driver> {
    let exits = setting == Setting::Exit;
    stage.start(with(patient(TIMEOUT), "exit_on_overrun", exits), None)
}

pub(in crate::cases) fn overrun(stage: &Stage) -> Verdict {
    let mounts = Mounts::new(stage);
    let rows = [
        (Work::Service(Kind::Lead), Loss::Outage, Setting::Log),
        (Work::Service(Kind::Lead), Loss::Expiry, Setting::Exit),
        (Work::Service(Kind::Consume), Loss::Expiry, Setting::Log),
        (Work::Service(Kind::Consume), Loss::Outage, Setting::Exit),
        (Work::Service(Kind::Run), Loss::Expiry, Setting::Log),
        (Work::Service(Kind::Run), Loss::Expiry, Setting::Exit),
        (Work::Callback, Loss::Expiry, Setting::Log),
        (Work::Callback, Loss::Outage, Setting::Exit),
    ];
    stage.each(&rows, |stage, (work, loss, setting)| {
        outlasts_its_lease(stage, &mounts, *work, *loss, *setting)
    })
}

fn outlasts_its_lease(
    stage: &Stage,
    mounts: &Mounts,
    work: Work,
    loss: Loss,
    setting: Setting,
) -> Verdict {
    const EXITS: &str = "with the option, an overrun ends the process with status 70";
    // The leases of the work count from later heartbeats.
    let mut begun = Instant::now();
    let mut client = start(stage, setting)?;
    let mut session = client.session;
    let mut service = None;
    match work {
        Work::Service(kind) => {
            // A service opens a session of its own.
            begun = Instant::now();
            let plan = Plan::new(stage, kind, "endless").at(mounts, LONG);
            let started = service.insert(plan.start(stage, &mut client)?);
            session = started.first_session(&mut client)?;
        }
        Work::Callback => {
            map_of_one(stage, MapConfig::default());
            let mut owner = Owner::join(stage, client, "endless", true)?;
            owner.assigned()?;
            client = owner.client;
        }
    }
    let earliest = match loss {
        Loss::Outage => begun + TIMEOUT * 95 / 100,
        Loss::Expiry => Instant::now() + GRACE * 9 / 10,
    };
    match loss {
        Loss::Outage => client.proxy.cut(),
        Loss::Expiry => stage.must(stage.direct.expire_session_now(session)),
    }
    let is_not_early = || ensure(NO_ALARM, Instant::now() >= earliest, "the alarm came early");

    if setting == Setting::Exit {
        let (status, logs) = client.exit(EXITS, WORDS)?;
        is_not_early()?;
        same(EXITS, status, Some(70))?;
        return is_one_helpful_error(&logs, service.as_ref());
    }
    client.log(LOGGED, WORDS)?;
    is_not_early()?;
    sleep(AFTERWARDS);
    is_one_helpful_error(&client.logged(WORDS)?, service.as_ref())?;
    if let Some(service) = service {
        client.proxy.heal();
        service.end(&mut client, Ending::OwnError);
        service.work("a service continues after an overrun", &mut client, 1)?;
    }
    Ok(())
}

fn is_one_helpful_error(logs: &[Log], service: Option<&Service>) -> Verdict {
    const NAMES: &str = "the error of an overrun names the service and the option";
    let levels = Vec::from_iter(logs.iter().map(|log| log.level.as_str()));
    same(LOGGED, levels, ["error"])?;
    let message = &logs[0].message;
    // Each language has its own spelling.
    let plain = message.to_lowercase().replace('_', "");
    let names_service = match service {
        None => plain.contains("partition"),
        Some(service) if service.kind == Kind::Run => plain.replace("overrun", "").contains("run"),
        Some(service) => message.contains(&service.name),
    };
    ensure(
        NAMES,
        names_service && plain.contains("exitonoverrun"),
        message,
    )
}

#[derive(Clone, Copy, Debug)]
enum Innocent {
    /// Heartbeats extend the leases during a shutdown.
    SlowShutdown,
    /// The work of `run` gets no stop at the end of a lease.
    RunInAnOutage,
    /// The work obeys its stop as soon as its process continues.
    Pause,
}

/// Work runs for longer than a session timeout. A false alarm would end the process.
pub(in crate::cases) fn work_that_is_no_overrun(stage: &Stage) -> Verdict {
    let mounts = Mounts::new(stage);
    let rows = [
        Innocent::SlowShutdown,
        Innocent::RunInAnOutage,
        Innocent::Pause,
    ];
    stage.each(&rows, |stage, row| {
        let mut client = start(stage, Setting::Exit)?;
        let kinds = match row {
            Innocent::RunInAnOutage => &[Kind::Run][..],
            Innocent::SlowShutdown | Innocent::Pause => &Kind::WITH_WORK,
        };
        let mut services = Vec::new();
        for kind in kinds {
            let mut plan = Plan::new(stage, *kind, &format!("{kind:?}")).at(&mounts, TIMEOUT);
            if matches!(row, Innocent::Pause) {
                plan = plan.obeying();
            }
            services.push(plan.start(stage, &mut client)?);
        }
        let verdict = raises_no_alarm(stage, *row, &mut client, &services);
        // After an alarm, the verdict would only be that the adapter has exited.
        same(NO_ALARM, client.logged_before_exit(WORDS).len(), 0).and(verdict)
    })
}

fn raises_no_alarm(
    stage: &Stage,
    row: Innocent,
    client: &mut Driver,
    services: &[Service],
) -> Verdict {
    match row {
        Innocent::SlowShutdown => services.iter().try_for_each(|it| it.shut_down(client))?,
        Innocent::RunInAnOutage => client.proxy.cut(),
        Innocent::Pause => client.signal(Signal::STOP),
    }
    sleep(TIMEOUT + AFTERWARDS);
    match row {
        Innocent::SlowShutdown => services.iter().try_for_each(|service| {
            service.continues(NO_ALARM, client)?;
            service.end(client, Ending::Success);
            service.succeeds("a shutdown succeeds", client)
        }),
        Innocent::RunInAnOutage => services.iter().try_for_each(|service| {
            let stops = client.events(service.id, "stop")?.len();
            same("only a session's end stops the work of `run`", stops, 0)
        }),
        Innocent::Pause => {
            for service in services {
                let session = service.first_session(client)?;
                eventually("a paused session expires", || {
                    Ok(stage.end_of_session(session))
                })?;
            }
            client.signal(Signal::CONT);
            for service in services {
                service.work("a service continues after a loss", client, 1)?;
            }
            sleep(AFTERWARDS);
            client.logged(WORDS).map(drop)
        }
    }
}
