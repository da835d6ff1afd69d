//! A relay that the tests drive with calls, frames and time.

use super::*;

/// A relay, and its outputs since the last input.
#[derive(Default)]
pub(super) struct Bench {
    pub(super) relay: Relay,
    pub(super) now: Tick,
    pub(super) calls: u64,
    pub(super) outputs: Vec<Output>,
}

impl Bench {
    pub(super) fn step(&mut self, input: impl FnOnce(&mut Relay, Tick)) -> &mut Self {
        input(&mut self.relay, self.now);
        self.outputs = std::iter::from_fn(|| self.relay.poll_output()).collect();
        self
    }

    pub(super) fn submit(&mut self, call: Call) -> &mut Self {
        self.calls += 1;
        let id = CallId(self.calls);
        self.step(|relay, now| relay.submit(now, id, call))
    }

    pub(super) fn ask_as(&mut self, key: SessionKey, ask: Ask) -> &mut Self {
        self.submit(Call::Session(key, ask))
    }

    pub(super) fn ask_locally(&mut self, ask: Ask) -> &mut Self {
        self.submit(Call::Local(KEY.secret, ask))
    }

    pub(super) fn ask(&mut self, ask: Ask) -> &mut Self {
        self.ask_as(KEY, ask)
    }

    pub(super) fn frame(&mut self, frame: ServerFrame) -> &mut Self {
        self.step(|relay, now| relay.handle_frame(now, STREAM, frame))
    }

    pub(super) fn attach(&mut self, last_id: u64) -> &mut Self {
        self.frame(attached(KEY, last_id))
    }

    pub(super) fn reply(&mut self, id: u64, outcome: Outcome) -> &mut Self {
        self.frame(ServerFrame::Reply {
            id: RequestId(id),
            zxid: Zxid(100 + id),
            reply: Ok(outcome),
        })
    }

    pub(super) fn read(&mut self, id: u64, result: Result<ReadOutcome, ReadRefusal>) -> &mut Self {
        let (id, zxid) = (ReadId(id), Zxid(1));
        self.frame(ServerFrame::ReadReply { id, zxid, result })
    }

    pub(super) fn confirm(&mut self, id: u64, waits: u32) -> &mut Self {
        let mut info = SessionInfo::default();
        info.waits = waits;
        self.read(id, Ok(ReadOutcome::Sessions(vec![info])))
    }

    pub(super) fn ack(
        &mut self,
        sequence: u64,
        sessions: Vec<(SessionId, Option<Zxid>)>,
    ) -> &mut Self {
        let ack = ControlReply::HeartbeatAck { sequence, sessions };
        self.step(|relay, now| relay.handle_control(now, ack))
    }

    pub(super) fn pass(&mut self, millis: u64) -> &mut Self {
        self.now = self.now.plus_millis(millis);
        self.step(Relay::handle_timeout)
    }

    pub(super) fn responses(&self) -> Vec<Result<Response, Failure>> {
        let responses = self.outputs.iter().filter_map(|output| match output {
            Output::Respond(_, result) => Some(result.clone()),
            _ => None,
        });
        responses.collect()
    }

    pub(super) fn requests(&self) -> Vec<Request> {
        let requests = self.outputs.iter().filter_map(|output| match output {
            Output::Send(_, ClientFrame::Request(request)) => Some(request.clone()),
            _ => None,
        });
        requests.collect()
    }

    pub(super) fn numbers(&self) -> Vec<u64> {
        self.requests().iter().map(|request| request.id.0).collect()
    }

    /// Begins a heartbeat of a member, and answers its reads.
    pub(super) fn beat_of_member(&mut self, first_read: u64) -> &mut Self {
        let (members, grants) = (vec![member()], Vec::new());
        self.ask(Ask::Heartbeat(Interests {
            members,
            grants,
            seen: None,
        }));
        if first_read == 1 {
            self.attach(0);
        }
        self.reads_of_member(first_read)
    }

    pub(super) fn reads_of_member(&mut self, first_read: u64) -> &mut Self {
        let stat = Stat {
            czxid: INCARNATION,
            ephemeral_owner: Some(KEY.id),
            ..Stat::default()
        };
        let path = String::new();
        self.read(first_read, Err(ReadRefusal::NoNode { path }))
            .read(first_read + 1, Ok(ReadOutcome::Exists(Some(stat))))
    }

    pub(super) fn renewal(&self) -> Renewal {
        match self.responses().as_slice() {
            [Ok(Response::Renewed(renewal))] => renewal.clone(),
            other => panic!("{other:?}"),
        }
    }
}
