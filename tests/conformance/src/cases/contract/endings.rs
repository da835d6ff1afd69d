//! Each service, with each result of its work, at each moment of a stop, an outage and a shutdown.
//!
//! A *story* is a list of steps. It has an adapter of its own, in which one service runs for each
//! kind and each result. [`expected`] is the contract.

use std::thread::sleep;
use std::time::Duration;

use folkmoot_e2e::Signal;
use folkmoot_e2e::proxy::Traffic;

use self::Step::{Cut, Delete, End, Expire, Heal, Jeopardy, PausedEnd, Revoke, Shutdown};
use super::service::{Ending, Kind, Mounts, Plan, Service, is_closed};
use super::{patient, with_millis};
use crate::driver::{Driver, eventually};
use crate::stage::{LONG, Stage, TIMEOUT};
use crate::verdict::{Verdict, all, ensure, in_row, same};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Takes the leaderships and the items away, and waits for the stops.
    Revoke,
    /// Deletes the node of a leadership, and does not wait for the stop.
    Delete,
    /// Ends the sessions, and waits for the stops.
    Expire,
    /// Begins an outage.
    Cut,
    /// Waits until the outage has caused the stops.
    Jeopardy,
    Heal,
    /// Gives each service its signal.
    Shutdown,
    /// Lets the work return.
    End,
    /// Pauses the process beyond jeopardy. The work then returns at the same time as its stop is due.
    PausedEnd,
}

pub(in crate::cases) fn ends_without_a_stop(stage: &Stage) -> Verdict {
    tell(stage, &[&[End], &[Cut, End, Heal]])
}

pub(in crate::cases) fn ends_after_a_loss(stage: &Stage) -> Verdict {
    let stories: [&[Step]; _] = [
        &[Revoke, End],
        &[Delete, End],
        &[Expire, End],
        &[Cut, Jeopardy, End, Heal],
        &[Cut, Jeopardy, Heal, End],
        &[PausedEnd, Heal],
    ];
    tell(stage, &stories)
}

pub(in crate::cases) fn ends_after_a_shutdown(stage: &Stage) -> Verdict {
    let stories: [&[Step]; _] = [
        &[Shutdown, End],
        &[Cut, Shutdown, End],
        &[Expire, Shutdown, End],
        &[Cut, Jeopardy, Shutdown, End],
    ];
    tell(stage, &stories)
}

/// What a service does after its work has returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reaction {
    Continues,
    Succeeds,
    ReturnsTheError,
}

/// Returns the reaction that the contract demands, and the rule that demands it.
fn expected(story: Story, kind: Kind, ending: Ending) -> (Reaction, &'static str) {
    use Reaction::{Continues, ReturnsTheError, Succeeds};
    match (story.has_loss(), story.has_shutdown(), kind, ending) {
        (true, false, ..) => (Continues, "a service continues after a loss"),
        (true, true, ..) => (Succeeds, "a shutdown after a loss succeeds"),
        (false, false, Kind::Consume, _) => (Continues, "a consumer continues after each item"),
        (false, false, _, Ending::Success) => (Succeeds, "finished work ends its service"),
        (false, _, Kind::Lead | Kind::Run, Ending::OwnError) => {
            (ReturnsTheError, "a service returns an own error")
        }
        (false, false, ..) => (Continues, "a service repeats after a curable error"),
        (false, true, ..) => (Succeeds, "a shutdown succeeds"),
    }
}

#[derive(Clone, Copy)]
struct Story<'a>(&'a [Step]);

impl Story<'_> {
    fn has(self, step: Step) -> bool {
        self.0.contains(&step)
    }

    fn has_loss(self) -> bool {
        [Revoke, Delete, Expire, Jeopardy, PausedEnd]
            .iter()
            .any(|step| self.has(*step))
    }

    fn has_shutdown(self) -> bool {
        self.has(Shutdown)
    }

    fn ends_in_an_outage(self) -> bool {
        self.has(Cut) && !self.has(Heal)
    }

    /// Returns whether the story can happen to this work.
    fn applies_to(self, kind: Kind, ending: Ending) -> bool {
        if self.has(Delete) {
            // The work fails as it does after a refused write.
            return kind == Kind::Lead && ending == Ending::OwnError;
        }
        let is_stopped = match kind {
            Kind::Lead => self.has_loss() || self.has_shutdown(),
            Kind::Consume => self.has_loss() && !self.has(PausedEnd),
            Kind::Run | Kind::Join => self.has(Expire) || self.has_shutdown() && !self.has_loss(),
        };
        is_stopped || !self.has_loss() && ending != Ending::Cancellation
    }
}

fn tell(stage: &Stage, stories: &[&[Step]]) -> Verdict {
    let mounts = Mounts::new(stage);
    stage.each(stories, |stage, steps| {
        let mut play = Play::start(stage, &mounts, Story(steps))?;
        for step in *steps {
            play.take(*step)?;
        }
        play.judge()
    })
}

/// A story in progress.
struct Play<'a> {
    stage: &'a Stage<'a>,
    story: Story<'a>,
    client: Driver,
    rows: Vec<(Service, Ending)>,
}

impl<'a> Play<'a> {
    fn start(stage: &'a Stage, mounts: &Mounts, story: Story<'a>) -> Verdict<Self> {
        use Ending::{Cancellation, CurableError, OwnError, Success};
        let session_timeout = if story.has_loss() { TIMEOUT } else { LONG };
        let shutdown_timeout = match story.ends_in_an_outage() {
            true => Duration::from_secs(2),
            false => LONG,
        };
        let open = patient(session_timeout);
        let open = with_millis(open, "shutdown_timeout_ms", shutdown_timeout);
        let mut client = stage.start(open, None)?;
        let mut rows = Vec::new();
        for kind in Kind::WITH_WORK {
            for ending in [Success, OwnError, CurableError, Cancellation] {
                if story.applies_to(kind, ending) {
                    let plan = Plan::new(stage, kind, &format!("{kind:?}-{ending:?}"));
                    let plan = plan.at(mounts, session_timeout * 2 / 3);
                    rows.push((plan.start(stage, &mut client)?, ending));
                }
            }
        }
        Ok(Self {
            stage,
            story,
            client,
            rows,
        })
    }

    /// Calls `act` for each row, until one fails.
    fn for_each(&mut self, act: impl Fn(&Service, Ending, &mut Driver) -> Verdict) -> Verdict {
        let mut rows = self.rows.iter();
        rows.try_for_each(|(it, ending)| in_row(&it.name, act(it, *ending, &mut self.client)))
    }

    fn take(&mut self, step: Step) -> Verdict {
        let stage = self.stage;
        match step {
            Revoke => self.for_each(|service, _, client| service.revoke(stage, client))?,
            Delete => self.for_each(|service, _, client| {
                let node = service.guard(stage, client)?.path;
                stage.must(stage.direct.delete(&node, None));
                Ok(())
            })?,
            Expire => self.for_each(|service, _, client| service.expire(stage, client))?,
            Cut => self.client.proxy.cut(),
            Jeopardy => {}
            Heal => self.client.proxy.heal(),
            Shutdown => self.for_each(|service, _, client| service.shut_down(client))?,
            End => {
                if self.story.has_shutdown() {
                    // A client that does not wait for its work would close the sessions in this time.
                    sleep(Duration::from_secs(2));
                }
                self.for_each(|service, _, client| keeps_its_session(stage, service, client))?;
                self.end();
            }
            PausedEnd => {
                self.client.signal(Signal::STOP);
                sleep(TIMEOUT * 3 / 4);
                // Otherwise, a heartbeat could end the jeopardy before the work returns.
                self.client.proxy.replies(Traffic::Hold);
                self.end();
                self.client.signal(Signal::CONT);
            }
        }
        self.for_each(|service, _, client| match step {
            Revoke | Expire | Jeopardy => service.stop("a loss stops the work", client),
            Shutdown => service.stop_by_shutdown(client),
            End | PausedEnd => service.returning(client),
            Delete | Cut | Heal => Ok(()),
        })
    }

    fn end(&mut self) {
        for (service, ending) in &self.rows {
            service.end(&mut self.client, *ending);
        }
    }

    fn judge(mut self) -> Verdict {
        let rows = std::mem::take(&mut self.rows);
        for (service, ending) in &rows {
            in_row(&service.name, self.judge_reaction(service, *ending))?;
        }
        all(rows.iter().map(|(service, ending)| {
            let verdict = self.judge_log(service, *ending);
            in_row(
                &service.name,
                verdict.and(self.judge_cluster(service, *ending)),
            )
        }))
    }

    fn judge_reaction(&mut self, service: &Service, ending: Ending) -> Verdict {
        let (reaction, rule) = expected(self.story, service.kind, ending);
        let client = &mut self.client;
        match reaction {
            Reaction::Succeeds => service.succeeds(rule, client),
            Reaction::ReturnsTheError => {
                let reply = service.reply(rule, client)?;
                let message = reply["error"]["message"].as_str().unwrap_or_default();
                ensure(rule, message.contains(&service.failure()), &reply)
            }
            Reaction::Continues if service.kind == Kind::Consume => {
                self.judge_next_item(rule, service, ending)
            }
            Reaction::Continues => service.work(rule, client, 1).map(drop),
        }
    }

    /// An item comes again unless its work has succeeded without a stop.
    fn judge_next_item(&mut self, rule: &str, service: &Service, ending: Ending) -> Verdict {
        let mut item = "first";
        if ending == Ending::Success && !self.story.has_loss() {
            item = "next";
            service.put(self.stage, item);
        }
        let next = service.work(rule, &mut self.client, 1)?;
        same("only finished work is acknowledged", &next["item"], item)
    }

    fn judge_log(&mut self, service: &Service, ending: Ending) -> Verdict {
        const RULE: &str = "an error that is not returned is logged";
        let (reaction, _) = expected(self.story, service.kind, ending);
        let must_be_logged = match ending {
            Ending::OwnError => reaction != Reaction::ReturnsTheError,
            Ending::CurableError => reaction == Reaction::Continues,
            Ending::Success | Ending::Cancellation => false,
        };
        let is_logged = !self.client.logged(&service.failure())?.is_empty();
        ensure(RULE, is_logged || !must_be_logged, "no line has its text")
    }

    fn judge_cluster(&mut self, service: &Service, ending: Ending) -> Verdict {
        const CLOSES: &str = "a service closes the session of work that has ended";
        let (reaction, _) = expected(self.story, service.kind, ending);
        let is_consumer = service.kind == Kind::Consume;
        let can_expire = self.story.has_loss() && !self.story.has(Revoke);
        let keeps_session = is_consumer && reaction == Reaction::Continues;
        let gave_up = self.story.has(Cut) && reaction != Reaction::Continues;
        if can_expire || keeps_session || gave_up {
            return Ok(());
        }
        let session = service.first_session(&mut self.client)?;
        eventually(CLOSES, || Ok(is_closed(self.stage, session).then_some(())))?;
        if is_consumer {
            let left = u64::from(ending != Ending::Success);
            same(
                "only finished work is acknowledged",
                service.items(self.stage),
                left,
            )?;
        }
        Ok(())
    }
}

fn keeps_its_session(stage: &Stage, service: &Service, client: &mut Driver) -> Verdict {
    const RULE: &str = "a service waits for its work, and keeps its session open";
    service.continues(RULE, client)?;
    let session = service.first_session(client)?;
    ensure(RULE, !is_closed(stage, session), "the session is closed")
}
