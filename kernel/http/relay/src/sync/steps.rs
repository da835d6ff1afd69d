//! The steps of one wish: the write that each version becomes, and what its reply means.
//!
//! Attempts with the same version can differ, because the client can give the wish up between them. Only one
//! is executed (rule R2), so the kind of the reply, and not the present request, shows which step was taken.

use std::collections::BTreeMap;

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::client::{Guard, Operation, request_bytes};
use folkmoot_proto::group::GroupOperation;
use folkmoot_proto::limits::REQUEST_BYTES_MAX;
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::{ErrorKind, RequestId, Zxid};
use serde::Deserialize as _;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use super::mark::{Mark, Phase, Receipt, Timer, Wait};
use super::{Hold, Membership, Subject, Wish, WishState};

/// The pause after the first temporary refusal, in milliseconds. It doubles [`DOUBLINGS`] times.
const FIRST_PAUSE: u64 = 25;
const DOUBLINGS: u32 = 5;
/// The pause after a bug of the leader. Each panic costs the leader the instances of all plugins.
const BUG_PAUSE: u64 = 5000;
/// The pause before the result of a hold's wait is acknowledged. A short hold is released first, so that the
/// next waiter need not wait for another commit.
const ACKNOWLEDGEMENT_PAUSE: u64 = 1000;
/// The failed releases after which an outcome counts as the cause of a plugin's fault.
const OUTCOME_FAULTS_MAX: u32 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Begin,
    Cancel(RequestId),
    Release,
    Acknowledge,
}

/// A wish, with the mark that it has after the replies so far.
#[derive(Debug)]
pub(super) struct Progress<'a> {
    pub(super) wish: &'a Wish,
    pub(super) mark: Mark,
    pub(super) result: Option<(Zxid, Reply)>,
    /// Whether an earlier wish must end first. The leave of a former member would end this one's membership.
    pub(super) is_blocked: bool,
    pub(super) clock_ms: u64,
}

impl<'a> Progress<'a> {
    pub(super) fn new(wish: &'a Wish, is_blocked: bool, clock_ms: u64) -> Self {
        Self {
            wish,
            mark: wish.mark.clone(),
            result: None,
            is_blocked,
            clock_ms,
        }
    }

    pub(super) fn timer(&self, lasts: u64) -> Timer {
        Timer {
            began: self.clock_ms,
            lasts,
        }
    }

    fn is_wanted(&self) -> bool {
        let is_taken = self.mark.is_revoked && mutation::is_on(Mutation::RevokedGrantReleased);
        self.wish.is_wanted && !is_taken
    }

    fn must_release(&self) -> bool {
        match self.mark.phase {
            Phase::Held => !self.is_wanted(),
            Phase::Surplus => true,
            Phase::New | Phase::Repeated | Phase::Over => false,
        }
    }

    fn has_something_to_release(&self) -> bool {
        match &self.wish.subject {
            Subject::Hold(hold) => hold.release.is_some() && !self.mark.grants.is_empty(),
            // The session can have joined again since.
            Subject::Member(_) => !self.mark.is_lost,
            Subject::Write(_) => false,
        }
    }

    fn step(&self) -> Option<Step> {
        let mark = &self.mark;
        if let Some(wait) = mark.wait {
            let is_given_up = mark.phase == Phase::New && !self.is_wanted();
            let cancels = !wait.is_cancelled && !mutation::is_on(Mutation::UnwantedWaitStays);
            return (is_given_up && cancels).then_some(Step::Cancel(wait.request));
        }
        if mark.phase == Phase::New && self.is_wanted() && !self.is_blocked {
            Some(Step::Begin)
        } else if self.must_release() && self.has_something_to_release() {
            Some(Step::Release)
        } else {
            (!mark.results.is_empty()).then_some(Step::Acknowledge)
        }
    }

    /// Returns whether a step is due.
    pub(super) fn needs_version(&self) -> bool {
        let may_skip_pause = !self.is_wanted() && self.mark.failures == 0;
        self.step().is_some() && (self.mark.pause.is_none() || may_skip_pause)
    }

    /// Returns the write for the wish's version. Later versions wait for this one, so it uses up its number even if
    /// there is nothing to do.
    pub(super) fn write(&self) -> (Operation, Vec<Guard>) {
        let write = self.intended().filter(|it| excess(it).is_none());
        write.unwrap_or((Operation::Sync, Vec::new()))
    }

    fn intended(&self) -> Option<(Operation, Vec<Guard>)> {
        let operation = match (self.step()?, &self.wish.subject) {
            (Step::Cancel(request), _) => Operation::CancelWait { request },
            (Step::Acknowledge, _) => Operation::AcknowledgeCompletions {
                tickets: self.mark.results.clone(),
            },
            (_, Subject::Write(write)) => return write.clone(),
            (Step::Begin, Subject::Hold(hold)) => {
                let left_ms = self.mark.patience.map(|it| it.left(self.clock_ms));
                hold.call(&hold.operation, hold.argument_within(left_ms))
            }
            (Step::Release, Subject::Hold(hold)) => {
                let argument = hold.release_argument(self.mark.grants.first()?, self.outcome());
                hold.call(hold.release.as_ref()?, argument)
            }
            (Step::Begin, Subject::Member(it)) => it.operation(GroupOperation::Join {
                spec: it.spec.clone(),
                predecessor: it.predecessor,
            }),
            (Step::Release, Subject::Member(it)) => it.operation(GroupOperation::Leave),
        };
        Some((operation, Vec::new()))
    }

    fn outcome(&self) -> Option<&str> {
        let Subject::Hold(hold) = &self.wish.subject else {
            return None;
        };
        let is_sent = self.mark.phase == Phase::Held && !self.mark.omits_outcome;
        hold.outcome.as_deref().filter(|_| is_sent)
    }

    /// Handles the reply to the wish's version.
    pub(super) fn handle_reply(&mut self, request: RequestId, zxid: Zxid, reply: &Reply) {
        self.mark.pause = None;
        match (reply, &mut self.mark.wait) {
            (Ok(Outcome::Acknowledged), _) => self.mark.results.clear(),
            (Ok(Outcome::Cancelled | Outcome::AlreadyCompleted), Some(wait)) => {
                wait.is_cancelled = true;
            }
            (Err(refusal), Some(_)) => self.pause(refusal),
            (Ok(_), Some(_)) | (Ok(Outcome::Cancelled | Outcome::AlreadyCompleted), None) => {}
            (Ok(Outcome::Synced), None) => {
                let is_write = matches!(self.wish.subject, Subject::Write(_));
                if let Some(refusal) = self.intended().as_ref().and_then(excess) {
                    self.conclude(zxid, &Err(refusal));
                } else if is_write && self.step() == Some(Step::Begin) {
                    // This server or another one has found it malformed.
                    self.conclude(zxid, reply);
                }
            }
            (Ok(Outcome::Waiting(ticket)), None) => {
                self.mark.wait = Some(Wait {
                    request,
                    ticket: *ticket,
                    is_cancelled: false,
                });
                self.result = Some((zxid, reply.clone()));
            }
            (_, None) => self.conclude(zxid, reply),
        }
    }

    /// Handles the result of the wait that the last step has begun.
    pub(super) fn handle_result(&mut self, zxid: Zxid, reply: &Reply) {
        let Some(wait) = self.mark.wait.take() else {
            return;
        };
        self.mark.results.push(wait.ticket);
        self.mark.failures = 0;
        self.mark.pause = None;
        self.conclude(zxid, reply);
        if self.mark.phase == Phase::Held && self.mark.failures == 0 {
            self.mark.pause = Some(self.timer(ACKNOWLEDGEMENT_PAUSE));
        }
    }

    fn conclude(&mut self, zxid: Zxid, reply: &Reply) {
        match (self.mark.phase, reply) {
            (Phase::New, _) => self.begun(zxid, reply),
            (Phase::Held | Phase::Surplus, Ok(_)) => self.released(zxid, reply),
            (_, Err(refusal)) if self.must_release() => self.not_released(zxid, refusal),
            // The step was an acknowledgement.
            (_, Err(refusal)) if is_temporary(refusal) => self.pause(refusal),
            (_, Err(_)) => self.mark.results.clear(),
            (Phase::Repeated | Phase::Over, Ok(_)) => {}
        }
    }

    fn begun(&mut self, zxid: Zxid, reply: &Reply) {
        let is_abandoned = !self.is_wanted() && mutation::is_on(Mutation::LateGrantKept);
        let is_held = match (&self.wish.subject, reply) {
            (Subject::Hold(_), Ok(Outcome::Invoked(reply))) => {
                self.mark.grants = receipts(reply);
                !self.mark.grants.is_empty() && !is_abandoned
            }
            (Subject::Member(_), Ok(_)) => {
                self.mark.joined = zxid;
                true
            }
            _ => false,
        };
        self.mark.phase = if is_held { Phase::Held } else { Phase::Over };
        self.result = Some((zxid, reply.clone()));
    }

    fn not_released(&mut self, zxid: Zxid, refusal: &Refusal) {
        let has_outcome = self.outcome().is_some();
        let is_fault = matches!(refusal, Refusal::PluginFault { .. });
        let is_spent = has_outcome && is_fault && self.mark.failures >= OUTCOME_FAULTS_MAX - 1;
        if is_temporary(refusal) && !is_spent && !mutation::is_on(Mutation::ReleaseGivesUp) {
            self.pause(refusal);
        } else if has_outcome && refusal.rejection_code() != Some(ErrorKind::NotHolder.code()) {
            self.mark.omits_outcome = true;
        } else {
            return self.released(zxid, &Err(refusal.clone()));
        }
        if self.mark.phase == Phase::Held {
            self.result = Some((zxid, Err(refusal.clone())));
        }
    }

    /// Records that the first grant or the membership has ended, or that no repetition can end it.
    fn released(&mut self, zxid: Zxid, reply: &Reply) {
        let mark = &mut self.mark;
        mark.failures = 0;
        match mark.phase {
            Phase::Surplus => mark.repeats = mark.repeats.saturating_sub(1),
            _ => self.result = Some((zxid, reply.clone())),
        }
        // A lock that does not count refuses the second release.
        if reply.is_ok() && mark.repeats > 0 {
            mark.phase = Phase::Surplus;
        } else if mark.grants.len() > 1 {
            mark.grants.remove(0);
            mark.repeats = 0;
            mark.phase = Phase::Held;
        } else {
            self.end();
        }
    }

    pub(super) fn end(&mut self) {
        self.mark.phase = Phase::Over;
        self.mark.grants.clear();
        self.mark.repeats = 0;
        self.mark.patience = None;
    }

    /// Ends a hold that has no grant of its own.
    pub(super) fn fail(&mut self, refusal: Refusal) {
        self.end();
        self.result = Some((Zxid::ZERO, Err(refusal)));
    }

    fn pause(&mut self, refusal: &Refusal) {
        let lasts = match refusal.is_internal_error() {
            true => BUG_PAUSE,
            false => FIRST_PAUSE << self.mark.failures.min(DOUBLINGS),
        };
        self.mark.pause = Some(self.timer(lasts));
        self.mark.failures = self.mark.failures.saturating_add(1);
    }

    /// Ends a wish that needs no step for that. Its version must be answered.
    pub(super) fn end_if_idle(&mut self) {
        let has_nothing = self.mark.is_unbegun() || self.mark.phase == Phase::Repeated;
        let is_releasing = self.has_something_to_release() || self.mark.wait.is_some();
        if has_nothing && !self.is_wanted() {
            self.fail(Refusal::WaitCancelled);
        } else if self.must_release() && !is_releasing {
            self.end();
        }
    }

    pub(super) fn state(&self) -> WishState {
        let mark = &self.mark;
        let is_member = matches!(self.wish.subject, Subject::Member(_));
        match mark.phase {
            Phase::Surplus | Phase::Over => WishState::Ended,
            _ if !self.wish.is_wanted => WishState::Ending,
            Phase::New | Phase::Repeated => WishState::Waiting,
            Phase::Held if mark.is_lost => WishState::Lost,
            Phase::Held if mark.is_revoked => WishState::Revoked,
            Phase::Held if is_member && mark.incarnation.is_none() => WishState::Waiting,
            Phase::Held => WishState::Held,
        }
    }
}

impl Hold {
    fn call(&self, operation: &str, argument: Vec<u8>) -> Operation {
        Operation::call(self.mount.clone(), operation.to_owned(), argument)
    }

    /// Returns the argument, with what is left of its time limit after the wait for another hold of the session.
    fn argument_within(&self, left_ms: Option<u64>) -> Vec<u8> {
        let shortened = left_ms.and_then(|left_ms| {
            let mut keys: BTreeMap<String, Box<RawValue>> =
                serde_json::from_slice(&self.argument).ok()?;
            keys.insert("wait_ms".to_owned(), to_raw_value(&left_ms).ok()?);
            serde_json::to_vec(&keys).ok()
        });
        shortened.unwrap_or_else(|| self.argument.clone())
    }

    fn release_argument(&self, receipt: &Receipt, outcome: Option<&str>) -> Vec<u8> {
        let mut keys = self.release_with.clone();
        keys.insert("token".to_owned(), receipt.token.0.into());
        keys.insert("guard".to_owned(), receipt.guard.as_str().into());
        let mut json = Value::Object(keys).to_string();
        // The outcome stays unparsed, so that no number loses digits.
        if let Some(outcome) = outcome {
            json.insert_str(1, &format!("\"outcome\":{outcome},"));
        }
        json.into_bytes()
    }

    pub(super) fn guard(&self, receipt: &Receipt) -> Guard {
        Guard {
            path: format!("{}/{}", self.mount.trim_end_matches('/'), receipt.guard),
            token: receipt.token,
        }
    }
}

impl Membership {
    fn operation(&self, operation: GroupOperation) -> Operation {
        Operation::Group {
            group: self.member.group.clone(),
            member: self.member.id.clone(),
            operation,
        }
    }
}

/// Returns the grant that a reply is, or else those in its lists, such as the deliveries of a queue.
fn receipts(reply: &[u8]) -> Vec<Receipt> {
    let reply: Value = serde_json::from_slice(reply).unwrap_or_default();
    let receipt = |value: &Value| {
        Receipt::deserialize(value)
            .ok()
            .filter(|_| value.is_object())
    };
    if let Some(only) = receipt(&reply) {
        return vec![only];
    }
    let values = reply.as_object().into_iter().flat_map(|keys| keys.values());
    let items = values.filter_map(Value::as_array).flatten();
    items.filter_map(receipt).collect()
}

/// Returns the refusal of a write for which the server would close the stream.
fn excess((operation, guards): &(Operation, Vec<Guard>)) -> Option<Refusal> {
    let bytes = request_bytes(operation, guards);
    (bytes > REQUEST_BYTES_MAX).then(|| Refusal::TooLarge {
        what: "bytes of a request".to_owned(),
        limit: REQUEST_BYTES_MAX as u64,
        actual: bytes as u64,
    })
}

/// Returns whether a step that frees something must be repeated. A fault or a bug can depend on the state, or
/// be gone with the next plugin or leader.
fn is_temporary(refusal: &Refusal) -> bool {
    let is_fault = matches!(refusal, Refusal::PluginFault { .. });
    refusal.is_retryable() || is_fault || refusal.is_internal_error()
}
