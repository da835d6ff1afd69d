//! Repeats recorded calls with another component, without a cluster, and compares the results.
//!
//! Each call is made alone, on the state that the recorded recipe had left. So a first difference
//! does not make all later calls differ.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use folkmoot_proto::effect::Effect;
use folkmoot_proto::{Digest, LogTime, SessionId, Term, WallTime, Zxid};
use serde_json::json;

use super::done::{Done, Likeness};
use super::migration::{Migrations, Upgrade};
use super::recording::{BadRecording, Item, Items, RecordedCall};
use crate::plugin::{BudgetAnswers, Call, GuestCall, PluginRuntime, RecordedCallers};
use crate::state::{
    Key, Lender, Mount, NodeLayout, PathKey, Speculative, Stamp, State, Value, View,
    decode_recorded,
};
use crate::transaction::TransactionBuilder;

/// A recipe that the runtime has compiled.
#[derive(Clone, Copy, Debug)]
pub struct Compiled {
    pub digest: Digest,
    pub layout: NodeLayout,
}

/// Makes the calls of a recording with `candidate`. Returns a report in JSON, like that of a shadow,
/// but with all differences.
///
/// `recorded` stands for the recorded recipe. It converts the nodes back for an earlier candidate,
/// and supplies the state version that a recording of format 1 lacks. Without any state version, the
/// nodes are not migrated, and `recorded_state_version` in the report is null.
///
/// The report depends only on the arguments if the runtime limits calls by fuel alone. An
/// inconsistent recording causes a panic, which is caught after the panic hook has run.
///
/// # Errors
///
/// The recording cannot be read.
pub fn replay(
    recording: &[u8],
    candidate: Compiled,
    recorded: Option<Compiled>,
    plugins: &mut dyn PluginRuntime,
) -> Result<serde_json::Value, BadRecording> {
    // Anyone can write a recording with valid checksums, and its state can break any invariant.
    let compared = AssertUnwindSafe(|| compare(recording, candidate, recorded, plugins));
    catch_unwind(compared).unwrap_or(Err(BadRecording::Inconsistent))
}

fn compare(
    recording: &[u8],
    candidate: Compiled,
    recorded: Option<Compiled>,
    plugins: &mut dyn PluginRuntime,
) -> Result<serde_json::Value, BadRecording> {
    let mut items = Items::parse(recording)?;
    let Some(Item::Begin { bootstrap, mount }) = items.next()? else {
        return Err(BadRecording::Empty);
    };
    let damaged = items.damaged();
    let state = State::new(bootstrap.into()).map_err(|_| damaged)?;
    let mut state = Box::new(Speculative::new(state));
    state.move_to(Zxid::ZERO, LogTime::ZERO);
    let (mut compared, mut fuel, mut differences) = (0_u64, [0, 0], Vec::new());
    let mut known = Arc::new(RecordedCallers::default());
    let mut layout = recorded.map(|recorded| recorded.layout);
    let mut migrations = Migrations::default();
    let mut outside_nodes = BTreeSet::new();
    let mut wall_time = WallTime::ZERO;
    let mut next_budget = BudgetAnswers::default();
    loop {
        let damaged = items.damaged();
        match items.next()? {
            None => break,
            Some(Item::Begin { .. }) => return Err(damaged),
            Some(Item::Records { records }) => {
                for (key, value) in records {
                    let record = decode_recorded(&key, value.as_deref());
                    let (key, value) = record.map_err(|_| damaged)?;
                    state.restore(key, value);
                }
            }
            Some(Item::Directories { directories }) => {
                for (path, directory) in directories {
                    let mut node = state.node(&path).ok_or(damaged)?.to_record();
                    node.directory = directory;
                    let key = Key::Node(PathKey::new(&path));
                    state.restore(key, Some(Value::Node(Box::new(node))));
                }
            }
            Some(Item::Callers {
                has_document,
                callers,
            }) => {
                let known = Arc::make_mut(&mut known);
                known.has_document = has_document;
                known.by_session.extend(callers);
            }
            Some(Item::Layout { layout: next }) => layout = Some(next),
            Some(Item::Capabilities { allowed }) => {
                Arc::make_mut(&mut known).allowed = allowed;
                for key in core::mem::take(&mut outside_nodes) {
                    state.restore(key, None);
                }
            }
            Some(Item::OutsideNodes { records }) => {
                for (key, value) in records {
                    let record = decode_recorded(&key, value.as_deref());
                    let (key, value) = record.map_err(|_| damaged)?;
                    outside_nodes.insert(key.clone());
                    state.restore(key, value);
                }
            }
            Some(Item::Clock { time }) => wall_time = time,
            Some(Item::Budget { answers }) => next_budget = answers,
            Some(Item::Call { call }) => {
                state.move_to(Zxid(call.zxid.0.saturating_sub(1)), call.log_time);
                let active = state.mount(mount).ok_or(damaged)?;
                let with = |recipe: Compiled| Mount {
                    digest: recipe.digest,
                    ..active.clone()
                };
                let from = layout.unwrap_or(candidate.layout);
                let upgrade = Upgrade {
                    from,
                    to: candidate.layout,
                    active: recorded.filter(|recipe| recipe.layout == from).map(with),
                    // No session has this id.
                    operator: SessionId::ZERO,
                };
                let mount = with(candidate);
                let budget = std::mem::take(&mut next_budget);
                let trial = |builder, call: Call<'_>| {
                    migrations.trial(builder, &upgrade, call, &budget, plugins)
                };
                let done;
                (state, done) = repeat(state, &mount, &known, &call, wall_time, trial);
                let Some(done) = done else { continue };
                compared += 1;
                fuel = [fuel[0] + call.done.cost.fuel, fuel[1] + done.cost.fuel];
                match call.done.compare(&done, &call.call) {
                    Likeness::Same => {}
                    Likeness::LayoutOnly => migrations.layout_only += 1,
                    Likeness::Different(difference) => differences.push(difference),
                }
            }
        }
    }
    let [active, candidate] = fuel.map(|fuel| json!({ "fuel": fuel }));
    Ok(json!({
        "compared": compared,
        "different": differences.len(),
        "active": active,
        "candidate": candidate,
        "differences": differences,
        "ignored_bytes": items.rest(),
        "recorded_state_version": layout.map(|layout| layout.state_version),
        "migration": migrations.report(),
    }))
}

/// Makes a recorded call with another component, as the leader does, and undoes its effects.
fn repeat(
    state: Box<Speculative>,
    mount: &Mount,
    callers: &Arc<RecordedCallers>,
    recorded: &RecordedCall,
    wall_time: WallTime,
    trial: impl FnOnce(TransactionBuilder, Call<'_>) -> (TransactionBuilder, Option<Done>),
) -> (Box<Speculative>, Option<Done>) {
    let stamp = Stamp {
        zxid: recorded.zxid,
        log_time: recorded.log_time,
        wall_time,
    };
    let mut builder = TransactionBuilder::new(Lender::default().lend(state), stamp, stamp.log_time);
    let mark = builder.mark();
    if matches!(recorded.call, GuestCall::OnEvent { .. }) {
        let dequeued = builder.effect(Effect::DequeueEvents {
            mount: mount.id,
            count: 1,
        });
        assert!(dequeued.is_ok(), "the first effect fits: {dequeued:?}");
    }
    let call = Call {
        term: Term::ZERO,
        mount,
        session: recorded.session,
        function: recorded.call.clone(),
        recorded: Some(Arc::clone(callers)),
    };
    let (mut builder, done) = trial(builder, call);
    builder.roll_back(mark);
    (builder.into_speculative(), done)
}
