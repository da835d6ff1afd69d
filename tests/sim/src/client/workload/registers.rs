//! The operations on registers, and their records for the linearizability checker.

use folkmoot_proto::client::{
    Comparison, NodesQuery, Operation, Put, Query, ReadOutcome, ReadRefusal, Relation, Selection,
    Step, StepOutcome, Test, TreeOperation, Txn, TxnReply, WatchScope,
};
use folkmoot_proto::codec::Compact as _;

use super::REGISTERS;
use crate::client::session::Purpose;
use crate::ctx::Ctx;
use crate::dice::Dice;
use crate::history::Act;
use crate::seen::Event;

pub(super) fn path(register: usize) -> String {
    format!("/reg/{register}")
}

fn draw(dice: &mut Dice) -> usize {
    dice.below(REGISTERS as u64) as usize
}

/// Decodes the value of a register. A missing one has the value 0.
fn value(data: Option<&[u8]>) -> u64 {
    let bytes = data.and_then(<[u8]>::first_chunk);
    bytes.map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// Returns a set, a put or a compare-and-set of a new value, and records its beginning.
pub(super) fn write(ctx: &mut Ctx, dice: &mut Dice, to: u64) -> (Operation, Purpose) {
    let register = draw(dice);
    let put = Put::new(path(register), to.to_le_bytes());
    if dice.chance(400) {
        return swap(ctx, dice, register, put);
    }
    let place = ctx.history.asked(register, Act::Write(to), ctx.now);
    let operation = match dice.chance(500) {
        true => put.into(),
        false => TreeOperation::set(put.path, put.data, None).into(),
    };
    (operation, Purpose::Register(register, place))
}

/// Returns a transaction that replaces the last value that any client has read, or else reads.
fn swap(ctx: &mut Ctx, dice: &mut Dice, register: usize, put: Put) -> (Operation, Purpose) {
    let mut history = ctx.history.registers[register].iter().rev();
    let last_read = history.find_map(|operation| match operation.act {
        Act::Read(value) if operation.answered.is_some() => Some(value),
        _ => None,
    });
    let from = last_read.unwrap_or(0);
    let path = path(register);
    // Each value is written once, so its version and its `mzxid` stand for it.
    let node = ctx.checks.oracle.tree.now(&path);
    let node = node.filter(|node| value(Some(&node.data)) == from);
    let test = match (node, dice.below(3)) {
        (Some(node), 0) => Test::Mzxid(Relation::Equal, node.mzxid),
        (Some(node), 1) => Test::Version(Relation::Equal, node.version),
        _ => Test::Value(Relation::Equal, from.to_le_bytes().to_vec()),
    };
    let to = value(Some(&put.data));
    let place = ctx.history.asked(register, Act::Swap { from, to }, ctx.now);
    let txn = Txn {
        comparisons: vec![Comparison {
            path: path.clone(),
            test,
        }],
        then: vec![Step::Put(put)],
        otherwise: vec![Step::Get { path }],
    };
    (txn.into(), Purpose::Swap(register, place))
}

/// Records the reply to a compare-and-set. One that has failed counts as a read.
pub(in crate::client) fn swapped(ctx: &mut Ctx, register: usize, place: usize, reply: &[u8]) {
    let reply = TxnReply::from_compact(reply).expect("the log has this reply, which was checked");
    if reply.succeeded {
        ctx.seen.count(Event::RegisterSwapped);
        return ctx.history.done(register, place, ctx.now);
    }
    let [StepOutcome::Read(node)] = reply.outcomes.as_slice() else {
        panic!("a failed compare-and-set has the reply {reply:?}");
    };
    ctx.seen.count(Event::SwapFailed);
    let found = value(node.as_ref().map(|node| node.data.as_slice()));
    ctx.history
        .answered(register, place, Act::Read(found), ctx.now);
}

/// Returns a read of one register, of some or of all, and their numbers.
pub(super) fn query(dice: &mut Dice) -> (Query, Vec<usize>) {
    let (selection, registers) = match dice.below(10) {
        0 => {
            let all = Selection::Tree {
                path: "/reg".to_owned(),
                scope: WatchScope::Children,
                prefix: String::new(),
            };
            (all, (0..REGISTERS).collect())
        }
        1..3 => {
            let some = vec![draw(dice), draw(dice)];
            let paths = some.iter().copied().map(path);
            (Selection::Paths(paths.collect()), some)
        }
        _ => {
            let register = draw(dice);
            let path = path(register);
            return (Query::Get { path }, vec![register]);
        }
    };
    (
        Query::Nodes(Box::new(NodesQuery::new(selection))),
        registers,
    )
}

/// Records the beginning of a linearizable read. Returns each register with the place in its history.
pub(super) fn begin_reads(ctx: &mut Ctx, registers: Vec<usize>) -> Vec<(usize, usize)> {
    let begin = |register| (register, ctx.history.asked(register, Act::Read(0), ctx.now));
    registers.into_iter().map(begin).collect()
}

/// Records the result of a linearizable read.
pub(in crate::client) fn end_reads(
    ctx: &mut Ctx,
    places: &[(usize, usize)],
    result: &Result<ReadOutcome, ReadRefusal>,
) {
    for &(register, place) in places {
        let found = match result {
            Ok(ReadOutcome::Node { data, .. }) => value(Some(data)),
            Ok(ReadOutcome::Nodes(page)) => {
                let nodes = page.nodes().expect("the result was checked");
                let node = nodes.iter().find(|node| node.path == path(register));
                value(node.map(|node| node.data.as_slice()))
            }
            Err(refusal) if refusal.is_access_denied() => return,
            _ => 0,
        };
        ctx.history
            .answered(register, place, Act::Read(found), ctx.now);
    }
    if places.len() > 1 {
        ctx.seen.count(Event::RegistersRead);
    }
}
