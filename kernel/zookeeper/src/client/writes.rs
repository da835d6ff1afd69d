//! Writes, which are repeated after a change of the leader, and their replies.

use folkmoot_core::mutation::{self, Mutation};
use folkmoot_proto::client::{ClientFrame, Operation, Request as Sent, request_bytes};
use folkmoot_proto::limits::REQUEST_BYTES_MAX;
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::zookeeper::WriteOperation;
use folkmoot_proto::{RequestId, Tick, Zxid, zookeeper};

use super::{Answer, Client, Kind, RETRY_MS, UnderWay};
use crate::records::{self, Change};
use crate::{Shared, errors};

/// The pause after a result has found no room, in milliseconds. Each attempt is an entry of the log.
const NO_ROOM_MS: u64 = 2000;

impl Client {
    pub(super) fn begin_change(&mut self, mut change: Change, cx: &mut Shared) -> Kind {
        self.protect_pending(&mut change);
        let write = |operations| {
            Operation::ZooKeeper(Box::new(zookeeper::Write {
                identities: self.identities.clone(),
                operations,
            }))
        };
        let mut operation = write(core::mem::take(&mut change.operations));
        let bytes = request_bytes(&operation, &[]);
        if bytes > REQUEST_BYTES_MAX {
            // The kernel would close the connection, and the client would send the request again.
            operation = write(vec![WriteOperation::Refused(
                folkmoot_proto::released::Refusal::TooLarge {
                    what: "bytes of a request between servers".to_owned(),
                    limit: REQUEST_BYTES_MAX as u64,
                    actual: bytes as u64,
                },
            )]);
        }
        self.write(operation, cx);
        Kind::Write(change)
    }

    pub(super) fn handle_reply(
        &mut self,
        now: Tick,
        id: RequestId,
        zxid: Zxid,
        reply: Reply,
        cx: &mut Shared,
    ) {
        let is_next = |(first, _): &mut (RequestId, Operation)| *first == id;
        if self.writes.unanswered.pop_front_if(is_next).is_none() {
            // A repeated reply.
            return;
        }
        if let Some((_, text)) = self.probe.take_if(|(probe, _)| *probe == id) {
            let is_own = match &reply {
                Ok(Outcome::Invoked(echo)) => echo == text.as_bytes(),
                // The reply of a leader of 0.1.2 or earlier.
                Err(Refusal::MultiRefused { reason, .. }) => reason.contains(&text),
                _ => false,
            };
            return match is_own {
                true => {
                    self.find_waits(cx);
                    self.find_root(cx);
                }
                // The attachment was an old one, and so are the results of calls that came with it.
                false => self.close(cx),
            };
        }
        if let Some((limit, reason)) = reply.as_ref().err().and_then(errors::limit_of) {
            self.report(limit, reason, cx);
        }
        if let Some(login) = self.login.take_if(|login| login.write == Some(id)) {
            return self.end_login(now, *login, reply.err(), cx);
        }
        if let Some(result) = self.results.remove(&id) {
            // The client may only wait for this node. Its next connection gets the result again.
            if reply.as_ref().is_err_and(Refusal::is_internal_error) {
                return self.close(cx);
            }
            let error = reply.map_or_else(|refusal| errors::write_error(&refusal).0, |_| 0);
            let is_refused = error != 0 && error != errors::NODE_EXISTS;
            if is_refused {
                self.postponed.push(result);
            } else if !result.is_grant() {
                self.acknowledge(vec![result.ticket], cx);
            }
            // A client that only waits makes no write, and would never learn that it holds a lock.
            let pause = if is_refused { NO_ROOM_MS } else { RETRY_MS };
            self.keep_again = (!self.postponed.is_empty()).then(|| now.plus_millis(pause));
            return;
        }
        let is_write = |sent: &UnderWay| {
            sent.write == id && !matches!(sent.kind, Kind::Reads(_) | Kind::Local(_))
        };
        // The gateway does not wait for its own writes.
        if let Some(place) = self.under_way.iter().position(is_write)
            && let Some(mut write) = self.under_way.remove(place)
        {
            write.reply = self.take_reply(&mut write, zxid, reply, cx);
            self.under_way.insert(place, write);
        }
    }

    /// Returns the answer to a write, or `None` if another write must follow.
    pub(super) fn take_reply(
        &mut self,
        write: &mut UnderWay,
        zxid: Zxid,
        reply: Reply,
        cx: &mut Shared,
    ) -> Option<Answer> {
        let mut body = Vec::new();
        let mut error = 0;
        if matches!(write.kind, Kind::Call(_)) && reply.is_err() {
            self.pending.remove(&self.result_path(write.write));
        }
        match (&mut write.kind, reply) {
            (Kind::Withdrawal(_), Ok(outcome))
                if outcome == Outcome::Cancelled
                    || mutation::is_on(Mutation::LateWithdrawalConfirmed) => {}
            (Kind::Withdrawal(change), Ok(_))
            | (Kind::Call(change), Err(Refusal::UnknownMount { .. } | Refusal::BadPath { .. })) => {
                // It is an ordinary write: the result has arrived first, or nothing is mounted.
                let change = core::mem::take(change);
                write.kind = self.begin_change(change, cx);
                write.write = self.writes.last;
                return None;
            }
            (Kind::Call(change), Err(refusal))
                if !matches!(
                    refusal,
                    Refusal::Forbidden { .. } | Refusal::AccessDenied(_)
                ) =>
            {
                let call = write.write;
                write.kind = Kind::RefusedCall(core::mem::take(change), call);
                self.create_result(call, Err(refusal), cx);
                write.write = self.writes.last;
                return None;
            }
            (Kind::Call(change), Ok(_)) => {
                records::write_called(change, &self.result_path(write.write), &mut body);
            }
            (Kind::RefusedCall(change, call), Ok(_)) => {
                records::write_called(change, &self.result_path(*call), &mut body);
            }
            (Kind::Write(change), Ok(Outcome::Written(results))) => {
                records::write_results(change, &results, &mut body);
                if let Some(result) = self.postponed.pop() {
                    self.keep(result, cx);
                }
            }
            (Kind::Write(change), Err(refusal)) if change.is_multi => {
                let (code, index) = errors::write_error(&refusal);
                records::write_refused(change, code, index, &mut body);
            }
            (Kind::Write(_), Ok(_)) => error = errors::RUNTIME_INCONSISTENCY,
            (Kind::Close | Kind::CreateRoot, _) => {}
            (_, Err(refusal)) => error = errors::write_error(&refusal).0,
            (Kind::Reads(_) | Kind::Local(_), Ok(_)) => {}
        }
        let zxid = zxid.0;
        Some(Answer { zxid, error, body })
    }

    pub(super) fn write(&mut self, operation: Operation, cx: &mut Shared) {
        self.writes.last = self.writes.last.next();
        let id = self.writes.last;
        self.writes.unanswered.push_back((id, operation));
        self.send_write(self.writes.unanswered.len() - 1, cx);
    }

    pub(super) fn send_write(&self, place: usize, cx: &mut Shared) {
        let first = self.writes.unanswered.front().map(|(id, _)| *id);
        let Some((id, operation)) = self.writes.unanswered.get(place) else {
            return;
        };
        let request = Sent {
            id: *id,
            acked_up_to: RequestId(first.unwrap_or(*id).0 - 1),
            guards: Vec::new(),
            operation: operation.clone(),
        };
        self.to_kernel(ClientFrame::Request(request), cx);
    }

    /// Sends the writes from `next` on again, because they may be lost (rule R2).
    pub(super) fn repeat_writes(&mut self, next: RequestId, cx: &mut Shared) {
        self.writes.again = None;
        for (place, (id, _)) in self.writes.unanswered.iter().enumerate() {
            if *id >= next {
                self.send_write(place, cx);
            }
        }
    }
}
