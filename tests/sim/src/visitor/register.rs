//! A register that all visitors write, read and watch, with several requests in flight.
//!
//! Writes, and reads behind a `sync`, are recorded in the history, which must be linearizable. The
//! outcome of a request stays unknown if its connection is lost, or if it fails for another reason
//! than its version.

use std::collections::VecDeque;

use folkmoot_proto::Zxid;
use folkmoot_proto::access::ZOOKEEPER;

use super::{CREATE, NODE_EXISTS, new_node, number, text};
use crate::client::REGISTERS;
use crate::ctx::Ctx;
use crate::dice::Dice;
use crate::history::Act;
use crate::invariants::watch_order::{self, Armed};
use crate::seen::Event;
use crate::violation::{Checked, Violation};

pub(super) const PATH: &str = "/register";
pub(crate) const KERNEL_PATH: &str = "/zk/register";
/// The position in the history, behind the registers of other clients.
pub(crate) const PLACE: usize = REGISTERS;

const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const SYNC: i32 = 9;
const SET_WATCHES: i32 = 101;
const BAD_VERSION: i64 = -103;
/// The version of a write that replaces any other.
const ANY: i32 = -1;

/// The offset of the body in a reply, and those of two fields in a stat.
const BODY: usize = 16;
const MZXID: usize = 8;
const VERSION: usize = 32;

/// The kind and the body of a request.
pub(super) type Request = (i32, Vec<u8>);

/// A request without a reply. `operation` is its position in the history.
#[derive(Debug)]
enum Asked {
    Create,
    Write {
        operation: usize,
        expected: i32,
    },
    Sync,
    Read {
        operation: Option<usize>,
        watches: bool,
    },
    SetWatches,
}

/// One visitor's use of the register.
#[derive(Debug)]
pub(super) struct Register {
    dice: Dice,
    pub(super) identity: String,
    /// The last value that the visitor has sent. Its upper half distinguishes the visitors.
    value: u64,
    exists: bool,
    /// The version in the last reply.
    version: i32,
    watch: Option<Armed>,
    asked: VecDeque<Asked>,
}

impl Register {
    pub(super) fn new(seed: u64, visitor: usize) -> Self {
        Self {
            dice: Dice::new(seed, &format!("register of visitor {visitor}")),
            identity: ZOOKEEPER.to_owned(),
            value: (visitor as u64) << 32,
            exists: false,
            version: 0,
            watch: None,
            asked: VecDeque::new(),
        }
    }

    /// Returns up to three new operations. They wait for all earlier ones, because the cost of the
    /// search for a linearizable order is exponential in the number of concurrent operations.
    pub(super) fn requests(&mut self, ctx: &mut Ctx) -> Vec<Request> {
        let mut requests = Vec::new();
        if !self.asked.is_empty() || !self.dice.chance(100) {
            return requests;
        }
        if !self.exists {
            self.asked.push_back(Asked::Create);
            return vec![(CREATE, new_node(PATH, Some(&[0; 8]), 0))];
        }
        let mut version = self.version;
        for _ in 0..self.dice.between(1, 3) {
            if self.dice.chance(500) {
                let expected = if self.dice.chance(250) { ANY } else { version };
                requests.push(self.write(ctx, expected));
                version += 1;
                continue;
            }
            let mut operation = None;
            if self.dice.chance(600) {
                operation = Some(ctx.history.asked(PLACE, Act::Read(0), ctx.now));
                self.asked.push_back(Asked::Sync);
                requests.push((SYNC, text(PATH)));
            }
            let watches = self.dice.chance(700);
            self.asked.push_back(Asked::Read { operation, watches });
            requests.push((GET_DATA, [text(PATH), vec![watches.into()]].concat()));
        }
        requests
    }

    fn write(&mut self, ctx: &mut Ctx, expected: i32) -> Request {
        self.value += 1;
        let operation = ctx.history.asked(PLACE, Act::Write(self.value), ctx.now);
        self.asked.push_back(Asked::Write {
            operation,
            expected,
        });
        let body = [text(PATH), text(self.value.to_le_bytes())].concat();
        (SET_DATA, [&body[..], &expected.to_be_bytes()].concat())
    }

    /// Returns the first request of a new connection, which resumes the watch after zxid `seen`.
    pub(super) fn resume(&mut self, seen: i64) -> Option<Request> {
        self.watch?;
        self.asked.push_back(Asked::SetWatches);
        // One watch of a value, none of a missing node and none of children.
        let watches = [&1_i32.to_be_bytes()[..], &text(PATH), &[0; 8]].concat();
        Some((SET_WATCHES, [&seen.to_be_bytes()[..], &watches].concat()))
    }

    pub(super) fn disconnected(&mut self) {
        self.asked.clear();
    }

    /// Ends the watch with its session. The next session may be one of a restored cluster, which
    /// lacks the register.
    pub(super) fn expired(&mut self) {
        self.watch = None;
        self.exists = false;
    }

    /// Handles the event of the watch.
    pub(super) fn notified(&mut self, ctx: &mut Ctx) -> Checked {
        ctx.seen.count(match self.asked.front() {
            Some(Asked::SetWatches) => Event::VisitorMissedEvent,
            _ => Event::VisitorEvent,
        });
        watch_order::notified(&ctx.checks.oracle, &self.identity, self.watch.take())
    }

    /// Checks the zxid of any reply that the visitor receives.
    pub(super) fn check_watch(&self, ctx: &Ctx, zxid: Zxid) -> Checked {
        watch_order::replied(&ctx.checks.oracle, &self.identity, self.watch, zxid)
    }

    /// Handles the reply to the oldest request.
    pub(super) fn answered(
        &mut self,
        ctx: &mut Ctx,
        zxid: Zxid,
        error: i64,
        frame: &[u8],
    ) -> Checked {
        let asked = self.asked.pop_front().expect("a request for each reply");
        match (asked, error) {
            (Asked::Create, 0 | NODE_EXISTS) => self.exists = true,
            (
                Asked::Write {
                    operation,
                    expected,
                },
                0,
            ) => {
                self.version = number(frame, BODY + VERSION, 4) as i32;
                if expected != ANY && self.version != expected + 1 {
                    return Err(wrong_version(expected, "succeeds", zxid));
                }
                ctx.seen.count(Event::VisitorWrote);
                ctx.history.done(PLACE, operation, ctx.now);
            }
            (
                Asked::Write {
                    operation,
                    expected,
                },
                BAD_VERSION,
            ) => {
                let node = ctx.checks.oracle.tree.at(KERNEL_PATH, zxid);
                let other = node.filter(|node| expected != ANY && node.version != expected as u64);
                let other = other.ok_or_else(|| wrong_version(expected, "is refused", zxid))?;
                // The refused write has only read the register, so that nobody may read its value.
                let read = Act::Read(value(&other.data));
                ctx.seen.count(Event::VisitorRefused);
                ctx.history.answered(PLACE, operation, read, ctx.now);
            }
            (Asked::Read { operation, watches }, 0) => {
                let (data, stat) = frame[BODY + 4..].split_at(8);
                self.version = number(stat, VERSION, 4) as i32;
                let mzxid = Zxid(number(stat, MZXID, 8).cast_unsigned());
                self.check_watch(ctx, mzxid)?;
                if watches {
                    let path = KERNEL_PATH;
                    self.watch = Some(Armed { path, mzxid });
                }
                if let Some(operation) = operation {
                    ctx.seen.count(Event::VisitorSynced);
                    let read = Act::Read(value(data));
                    ctx.history.answered(PLACE, operation, read, ctx.now);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn value(data: &[u8]) -> u64 {
    u64::from_le_bytes(data.try_into().expect("a value of 8 bytes"))
}

fn wrong_version(expected: i32, outcome: &str, zxid: Zxid) -> Violation {
    let facts = format!("a write that expects version {expected} wrongly {outcome} at zxid {zxid}");
    Violation::new("visitor_version", facts)
}
