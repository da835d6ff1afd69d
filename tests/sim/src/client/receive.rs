//! Everything that a client receives. Each frame is compared with the committed log before the
//! client library handles it, and so is everything that the library then reports to the program.

use folkmoot_client_core::{Answer, MapEvent, Output, ReadAnswer, WatchError, WatchEvent};
use folkmoot_core::execution::ConnectionId;
use folkmoot_proto::access::Right;
use folkmoot_proto::client::{
    ControlReply, Guard, MOVING, NotAdmitted, Operation, Query, ReadRefusal, ServerFrame, WatchEnd,
};
use folkmoot_proto::frame::to_bytes;
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::{ConnEpoch, ReadId, RequestId, SessionId, Tick, WatchId, Zxid};

use super::Client;
use super::session::{Hold, Purpose, Session, Wanted};
use super::watcher::Watcher;
use super::worker::GROUP;
use super::workload::registers;
use crate::ctx::Ctx;
use crate::runtime::Known;
use crate::seen::Event;
use crate::violation::{Checked, Violation, violation};
use crate::wires::{Down, Up};

impl Client {
    /// Handles a message, or keeps it until the client is no longer paused.
    pub(crate) fn receive(
        &mut self,
        ctx: &mut Ctx,
        connection: ConnectionId,
        down: Down,
    ) -> Checked {
        if self.paused {
            self.held.push_back((connection, down));
            return Ok(());
        }
        if !self.links.received(ctx.now, connection) {
            return Ok(());
        }
        match down {
            Down::Lost => self.lose_link(ctx, connection),
            Down::StreamClosed(stream) => {
                let mut sessions = self.sessions.iter();
                if let Some(place) = sessions.position(|session| session.stream() == Some(stream)) {
                    self.leave(ctx, place);
                }
            }
            Down::Control(reply) => self.control(ctx, connection, reply)?,
            Down::Frame(stream, frame) => {
                let mut sessions = self.sessions.iter();
                if let Some(place) = sessions.position(|session| session.stream() == Some(stream)) {
                    let taken = to_bytes(&frame).map_or(0, |bytes| bytes.len());
                    ctx.send_up(connection, Up::Drained(stream, taken));
                    self.frame(ctx, place, connection, frame)?;
                }
            }
        }
        self.send_all(ctx);
        Ok(())
    }

    fn control(&mut self, ctx: &mut Ctx, connection: ConnectionId, reply: ControlReply) -> Checked {
        let ControlReply::HeartbeatAck { sequence, sessions } = reply else {
            return Ok(());
        };
        let heartbeats = self.links.heartbeats(connection);
        let Some(sent) = heartbeats.and_then(|beats| beats.acknowledged(sequence)) else {
            return Ok(());
        };
        let tick = self.clock.tick(ctx.now);
        for (id, position) in sessions {
            let is_attached = |session: &Session| {
                let attachment = session.attachment.filter(|at| at.connection == connection);
                session.id == Some(id) && attachment.is_some_and(|at| at.epoch.is_some())
            };
            if let Some(place) = self.sessions.iter().position(is_attached) {
                if self.sessions[place]
                    .attachment
                    .is_some_and(|it| it.epoch == Some(MOVING))
                {
                    ctx.seen.count(Event::RenewedWhileMoving);
                }
                let core = &mut self.sessions[place].core;
                core.handle_heartbeat_ack(tick, sent, position);
                self.carry_out(ctx, place)?;
            }
        }
        ctx.claims_changed = true;
        Ok(())
    }

    fn frame(
        &mut self,
        ctx: &mut Ctx,
        place: usize,
        connection: ConnectionId,
        frame: ServerFrame,
    ) -> Checked {
        let Some(server) = self.links.server(connection) else {
            return Ok(());
        };
        let session = &mut self.sessions[place];
        session.inspect(ctx, &frame)?;
        let tick = self.clock.tick(ctx.now);
        let taken = session.core.handle_frame(tick, server, frame);
        taken.map_err(|error| {
            violation!("protocol", "session {:?} at {server}: {error}", session.id)
        })?;
        self.carry_out(ctx, place)
    }

    /// Handles the output of a session's state machine.
    pub(super) fn carry_out(&mut self, ctx: &mut Ctx, place: usize) -> Checked {
        self.sessions[place].tend_grants(ctx);
        while let Some(output) = self.sessions[place].core.poll_output() {
            let session = &mut self.sessions[place];
            let tick = self.clock.tick(ctx.now);
            let Some(output) = session.grants.filter(tick, &mut session.core, output) else {
                session.tend_grants(ctx);
                continue;
            };
            match output {
                Output::Answer(answer) => self.answered(ctx, place, answer)?,
                Output::Waits(id) => {
                    ctx.seen.count(Event::WaitBegun);
                    if let Some(asked) = session.asked.get_mut(&id) {
                        asked.waits = true;
                    }
                }
                Output::NoResponse { id, .. } => {
                    session.asked.remove(&id);
                }
                Output::ReadAnswer(answer) => {
                    session.read_answered(ctx, &self.identity.credential.identity, answer)?
                }
                Output::ReadUnanswered { id, .. } => {
                    session.reads.remove(&id);
                }
                Output::Watch(id, news) => session.watch_received(ctx, id, news)?,
                Output::Map(map, MapEvent::Through(zxid)) if map.group == GROUP => {
                    self.map_received(ctx, place, zxid)?;
                }
                // `check_refusal` has compared its frame with the documents of its server.
                Output::Map(map, MapEvent::Refused { .. }) => {
                    session.map_denied(&map.group);
                    ctx.claims_changed = true;
                }
                Output::Map(..) => {}
                Output::Owner(key, event) => {
                    if let Some(worker) = &mut session.worker {
                        worker.handle(ctx, key, event)?;
                    }
                }
                Output::Attached {
                    session: id,
                    epoch,
                    timeout_ms,
                } => {
                    ctx.seen.count(match session.id {
                        Some(_) => Event::SessionMoved,
                        None => Event::SessionOpened,
                    });
                    session.id = Some(id);
                    self.register(tick, place, (id, epoch), timeout_ms);
                }
                Output::Moving {
                    session: id,
                    timeout_ms,
                } => {
                    self.register(tick, place, (id, MOVING), timeout_ms);
                }
                Output::Heartbeat { timeout_ms } => {
                    if let Some(attached) =
                        session.id.zip(session.attachment.and_then(|it| it.epoch))
                    {
                        self.register(tick, place, attached, timeout_ms);
                    }
                }
                Output::Lease(view) => session.lease_changed(ctx, view),
                Output::Move { .. } => self.leave(ctx, place),
                Output::OpenRefused(_) => ctx.claims_changed = true,
                // Like the library, the client ends its heartbeats. The cluster may have refused to
                // close the session, which must then expire.
                Output::Ended { .. } => {
                    ctx.claims_changed = true;
                    self.leave(ctx, place);
                }
            }
        }
        Ok(())
    }

    /// Includes a session in the heartbeats of its connection.
    fn register(
        &mut self,
        tick: Tick,
        place: usize,
        (id, epoch): (SessionId, ConnEpoch),
        timeout_ms: u32,
    ) {
        if let Some(attachment) = &mut self.sessions[place].attachment {
            attachment.epoch = Some(epoch);
            if let Some(heartbeats) = self.links.heartbeats(attachment.connection) {
                heartbeats.attach(tick, id, epoch, timeout_ms);
            }
        }
    }

    /// Checks the outcome of a request, and hands it to the program.
    fn answered(&mut self, ctx: &mut Ctx, place: usize, answer: Answer) -> Checked {
        let Answer { id, zxid, reply } = answer;
        let session = &mut self.sessions[place];
        let Some(session_id) = session.id else {
            return Ok(());
        };
        let Some(asked) = session.asked.remove(&id) else {
            let facts =
                format!("request {id} of session {session_id} has a second outcome: {reply:?}");
            return Err(Violation::new("exactly_once", facts));
        };
        ctx.checks.outcome((session_id, id), zxid, &reply)?;
        self.learn(ctx, place, asked.purpose, (zxid, reply));
        Ok(())
    }

    /// Applies an outcome to the program's state.
    fn learn(
        &mut self,
        ctx: &mut Ctx,
        place: usize,
        purpose: Purpose,
        (zxid, reply): (Zxid, Reply),
    ) {
        match &reply {
            Err(Refusal::GuardFailed { .. }) => ctx.seen.count(Event::StaleTokenRefused),
            Err(Refusal::TooLarge { .. }) => ctx.seen.count(Event::CapReached),
            Err(Refusal::WaitCancelled) => ctx.seen.count(Event::WaitCancelled),
            Err(_) => ctx.seen.count(Event::Refused),
            Ok(_) => {}
        }
        match (purpose, reply) {
            (Purpose::Setup, reply) => self.workload.set_up(&reply),
            (Purpose::Register(register, operation), Ok(_)) => {
                ctx.history.done(register, operation, ctx.now);
            }
            (Purpose::Swap(register, operation), Ok(Outcome::Invoked(reply))) => {
                registers::swapped(ctx, register, operation, &reply);
            }
            (Purpose::Acquire(wanted), Ok(Outcome::Invoked(grant))) => {
                self.granted(ctx, place, wanted, grant);
            }
            // The session's waits may all wait for this participant, which then can never leave. Like
            // a program that fails, the client ends its session.
            (
                Purpose::Release(hold),
                Err(
                    Refusal::TooLarge { .. }
                    | Refusal::MemoryFull { .. }
                    | Refusal::QuotaExceeded { .. },
                ),
            ) if hold.wanted.recipe == Known::Barrier && !self.sessions[place].closing => {
                self.sessions[place].ask(Operation::CloseSession, Vec::new(), Purpose::Plain);
                ctx.claims_changed = true;
            }
            // A rejection by the plugin means that the grant has ended. After any other refusal, it
            // still lasts.
            (Purpose::Release(hold), Err(refusal))
                if !matches!(refusal, Refusal::Rejected { .. })
                    && !self.sessions[place].closing =>
            {
                let session = &mut self.sessions[place];
                session.released.remove(&hold.key());
                session.holds.push(hold);
                ctx.claims_changed = true;
            }
            (Purpose::Take, Ok(Outcome::Invoked(reply))) => {
                self.workload.delivered(ctx, &reply);
            }
            (Purpose::Join, reply) => self.joined(ctx, place, zxid, reply.is_ok()),
            (Purpose::Leave(incarnation), Err(_)) => self.stayed(ctx, place, incarnation),
            (Purpose::Report, _) => self.reported(place),
            (_, Ok(Outcome::MountAccepted(_))) => ctx.seen.count(Event::MountChecked),
            (_, Ok(Outcome::SessionClosed)) => ctx.seen.count(Event::SessionClosed),
            _ => {}
        }
    }

    /// Records what was granted to a session.
    fn granted(&mut self, ctx: &mut Ctx, place: usize, wanted: Wanted, grant: Vec<u8>) {
        let session = &mut self.sessions[place];
        let Some(guard) = guard_of(wanted.recipe, &grant) else {
            return;
        };
        let hold = Hold {
            wanted,
            guard,
            grant,
        };
        // A session that acquires an exclusive lock again gets the same grant.
        let is_old = session.closing || session.released.contains(&hold.key());
        if is_old || session.holds.contains(&hold) {
            return;
        }
        ctx.seen.count(match hold.wanted.recipe {
            Known::Semaphore => Event::PermitsAcquired,
            Known::Election => Event::CandidateElected,
            Known::Barrier => Event::BarrierEntered,
            _ => Event::LockAcquired,
        });
        if hold.wanted.recipe != Known::Barrier && self.dice.chance(600) {
            session.follow(self.clock.tick(ctx.now), &hold);
        }
        session.holds.push(hold);
        ctx.claims_changed = true;
    }
}

impl Session {
    /// Compares a frame with the committed log and with the frames before it.
    fn inspect(&mut self, ctx: &mut Ctx, frame: &ServerFrame) -> Checked {
        match frame {
            ServerFrame::Attached { session, zxid, .. } => {
                if *zxid < self.last_seen {
                    let facts = format!(
                        "session {session}, which has seen zxid {}, is attached at zxid {zxid}",
                        self.last_seen
                    );
                    return Err(Violation::new("sessions", facts));
                }
                self.last_seen = *zxid;
            }
            ServerFrame::Reply { id, zxid, reply } => {
                let Some(session) = self.id else {
                    return Ok(());
                };
                ctx.checks.replied((session, *id), *zxid, reply)?;
                self.reflects(ctx, *zxid, |(request, _)| *id >= request)?;
                self.answered = self.answered.max(*id);
                if let Some(sent) = self.sent.remove(id) {
                    ctx.checks.real_time.written(sent.floor, *zxid)?;
                    ctx.seen.count(Event::Replied);
                    if sent.times > 1 {
                        ctx.seen.count(Event::Retried);
                    }
                }
            }
            ServerFrame::Completion {
                ticket,
                id,
                zxid,
                reply,
            } => {
                let Some(session) = self.id else {
                    return Ok(());
                };
                ctx.checks
                    .completed((session, *id, *ticket), *zxid, reply)?;
                self.reflects(ctx, *zxid, |_| false)?;
                ctx.seen.count(Event::WaitCompleted);
                if ctx.checks.survived(*ticket) {
                    ctx.seen.count(Event::WaitSurvived);
                }
            }
            ServerFrame::ReadReply { id, zxid, result } => {
                let after = self.read_after.get(id).copied().unwrap_or_default();
                if self.answered < after
                    && !matches!(
                        result,
                        Err(ReadRefusal::NoLeader | ReadRefusal::BehindWatch)
                    )
                {
                    let facts = format!(
                        "read {id} must follow request {after}, but is answered after request {}",
                        self.answered
                    );
                    return Err(Violation::new("reads", facts));
                }
                let earlier_page = match frame.is_page_with_more() {
                    true => self.pages.insert(*id, *zxid),
                    false => self.pages.remove(id),
                };
                if result.is_ok() {
                    if let Some(earlier) = earlier_page.filter(|earlier| earlier != zxid) {
                        let facts = format!("read {id} has pages of zxids {earlier} and {zxid}");
                        return Err(Violation::new("reads", facts));
                    }
                    // The first page has passed this check. A watch that has begun since then comes after the read.
                    if earlier_page.is_none() {
                        self.reflects(ctx, *zxid, |(_, read)| *id >= read)?;
                    }
                }
            }
            ServerFrame::NotAdmitted { reason, .. } => {
                ctx.seen.count(Event::NotAdmitted);
                if *reason == NotAdmitted::Overloaded {
                    ctx.seen.count(Event::Overloaded);
                }
            }
            ServerFrame::Rewind { .. } => ctx.seen.count(Event::Rewind),
            ServerFrame::WatchEnded { reason, .. } => match reason {
                WatchEnd::Compacted { .. } => ctx.seen.count(Event::WatchCompacted),
                WatchEnd::TooSlow { .. } => ctx.seen.count(Event::WatchTooSlow),
                _ => {}
            },
            ServerFrame::Map(update) => {
                self.last_seen = self.last_seen.max(update.through);
                ctx.checks.real_time.seen(update.through);
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks a reply that reflects `zxid`. No event up to there may still be on its way to a watch
    /// that is in place, or to one that was sent before the request (`begun`, rule R28).
    fn reflects(
        &mut self,
        ctx: &mut Ctx,
        zxid: Zxid,
        begun: impl Fn((RequestId, ReadId)) -> bool,
    ) -> Checked {
        for (watch, watcher) in &self.watches {
            if watcher.in_place || watcher.begun.is_some_and(&begun) {
                ctx.checks.watch_complete(*watch, watcher, zxid)?;
            }
        }
        ctx.checks.map_complete(self.worker.as_ref(), zxid)?;
        self.last_seen = self.last_seen.max(zxid);
        ctx.checks.real_time.seen(zxid);
        Ok(())
    }

    fn read_answered(&mut self, ctx: &mut Ctx, identity: &str, answer: ReadAnswer) -> Checked {
        let ReadAnswer { id, zxid, result } = answer;
        self.read_after.remove(&id);
        let Some(read) = self.reads.remove(&id) else {
            let facts = format!("read {id} has a second result: {result:?}");
            return Err(Violation::new("reads", facts));
        };
        if self.replaced_reads.remove(&id) {
            return Ok(());
        }
        if let Err(
            ReadRefusal::TooManyViews | ReadRefusal::TooManyReads | ReadRefusal::InternalError,
        ) = result
        {
            return Ok(());
        }
        // The check of frames covers the results that depend on rights.
        let rules = ctx.checks.oracle.documents.at(zxid);
        let is_hidden = |path| {
            !rules.permits(identity, Right::Read, path)
                || ctx.checks.oracle.hides_from_unnamed(self.id, path, zxid)
        };
        if matches!(&read.query, Query::Get { path } | Query::Exists { path } | Query::Children { path, .. } if is_hidden(path))
        {
            return Ok(());
        }
        let asked = (self.id.unwrap_or_default(), &read.query);
        ctx.checks.read(asked, (read.floor, zxid), &result)?;
        ctx.seen.count(match read.linearizable {
            true => Event::LinearizableRead,
            false => Event::LocalRead,
        });
        registers::end_reads(ctx, &read.registers, &result);
        Ok(())
    }

    fn watch_received(&mut self, ctx: &mut Ctx, id: WatchId, news: WatchEvent) -> Checked {
        let Some(watcher) = self.watches.get_mut(&id) else {
            return Ok(());
        };
        let through = match news {
            WatchEvent::Began(zxid) => {
                // A snapshot brings its zxid with its nodes.
                if !watcher.wants_snapshot {
                    watcher.position.get_or_insert(zxid);
                }
                return Ok(());
            }
            WatchEvent::Snapshot { zxid, nodes } => {
                ctx.checks.watch_snapshot(id, watcher, zxid, &nodes)?;
                zxid
            }
            WatchEvent::Events { zxid, changes } => {
                ctx.checks.watch_received(id, watcher, zxid, &changes)?;
                ctx.seen.count(Event::WatchEvents);
                zxid
            }
            WatchEvent::Progress(zxid) => {
                ctx.checks.watch_complete(id, watcher, zxid)?;
                zxid
            }
            WatchEvent::Ended(error) => {
                if let Some(watcher) = self.watches.remove(&id) {
                    self.watch_again(watcher, &error);
                }
                return Ok(());
            }
        };
        watcher.position = watcher.position.max(Some(through));
        watcher.in_place = true;
        self.last_seen = self.last_seen.max(through);
        Ok(())
    }

    /// Starts an ended watch again: from its position, or with a snapshot if its events are no
    /// longer kept.
    fn watch_again(&mut self, watcher: Watcher, error: &WatchError) {
        let position = match error {
            WatchError::Compacted { .. } => None,
            error if error.is_retryable() => watcher.position,
            _ => return,
        };
        let what = (watcher.path, watcher.scope);
        self.watch(Watcher::new(what, position, true));
    }
}

/// Returns the guard in the reply of a recipe that grants something.
pub(crate) fn guard_of(recipe: Known, grant: &[u8]) -> Option<Guard> {
    let grant: serde_json::Value = serde_json::from_slice(grant).ok()?;
    Some(Guard {
        path: format!("{}/{}", recipe.mount(), grant["guard"].as_str()?),
        token: Zxid(grant["token"].as_u64()?),
    })
}
