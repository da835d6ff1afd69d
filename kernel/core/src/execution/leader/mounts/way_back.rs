//! The steps with which the leader tries the way back from an upgrade (rule R83).
//!
//! ```text
//!  migrate, undo ── rest ──► convert back, compare, undo ── rest ──► migrate, commit
//! ```
//!
//! Each step has one migration. Until the last one, the request consumes no id, so its client sends it again.
//! A dry run ends with the second step.

use folkmoot_proto::SessionId;
use folkmoot_proto::client::Request;
use folkmoot_proto::replacement::{ChangePlugin, PluginChanged, TriedRollback};
use folkmoot_proto::reply::{Outcome, Refusal, Reply};

use super::replacement::{Change, Payer, Takeover, ended_grants};
use super::round_trip::{self, Differences, Returned};
use super::trials::{Migrated, Stage};
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::mutation::{self, Mutation};
use crate::plugin::PluginRuntime;
use crate::state::{Mount, Node, Records, View, is_within};
use crate::transaction::capabilities::Amendment;
use crate::transaction::groups::json;
use crate::transaction::{Mark, TransactionBuilder};

/// The maximum length of an obstacle. A rejection can have any length.
const OBSTACLE_BYTES_MAX: usize = 4096;

/// The result of a conversion back.
enum Verdict {
    Works(TriedRollback),
    Fails {
        obstacle: String,
        /// `None` if the conversion has not run to its end.
        rollback: Option<TriedRollback>,
    },
}

impl Leader {
    /// Returns whether a request needs a further step of its trial.
    pub(in crate::execution::leader) fn needs_trial(
        &self,
        view: &impl View,
        session: SessionId,
        request: &Request,
    ) -> bool {
        Change::requested_by(&request.operation).is_some_and(|it| it.tried(view).is_some())
            && !self.executor.trials.has_passed(session)
    }

    /// Takes that step, which leaves no effects. Returns no reply if the request continues.
    pub(in crate::execution::leader) fn advance_trial(
        &mut self,
        cx: &mut Context,
        mut builder: TransactionBuilder,
        session: SessionId,
        request: &Request,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Option<Reply>) {
        let change = Change::requested_by(&request.operation);
        let Some((change, call)) = change.and_then(|it| Some((it, it.tried(builder.view())?)))
        else {
            panic!("{request:?} needs no trial");
        };
        let mark = builder.mark();
        let (mut builder, next) = match self.executor.trials.take(session) {
            Some(Stage::Migrated(mut migrated)) => {
                migrated.result.replaced.zxid = builder.stamp().zxid;
                let records = migrated.former.map(|former| [former, migrated.written]);
                let (builder, verdict) =
                    self.convert_back(cx, builder, session, call, records, plugins);
                (builder, conclude(call, migrated.result, verdict))
            }
            _ => self.migrate_forth(cx, builder, session, change, plugins),
        };
        builder.roll_back(mark);
        match next {
            Next::Reply(reply) => (builder, Some(reply)),
            Next::Step(stage) => {
                let active = self.executor.active();
                let trials = &mut self.executor.trials;
                trials.keep(builder.view(), active, session, call, stage);
                (builder, None)
            }
        }
    }

    fn migrate_forth(
        &mut self,
        cx: &mut Context,
        mut builder: TransactionBuilder,
        session: SessionId,
        change: Change<'_>,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Next) {
        let mark = builder.mark();
        let (builder, result) =
            self.make_change(cx, builder, session, change, Payer::Team, plugins);
        let fitting = result.and_then(|result| {
            cx.check_fits(&builder, session, &Ok(Outcome::Mounted))?;
            Ok(result)
        });
        let next = match fitting {
            Ok(result) => {
                let written = builder.records_since(&mark);
                Next::Step(Stage::Migrated(Migrated::new(result, written)))
            }
            Err(refusal) => Next::Reply(Err(refusal)),
        };
        (builder, next)
    }

    /// Makes a rollback on the state that the first step has left. The `records` lead from the present state
    /// to that before the first step, and from there to that after it.
    fn convert_back(
        &mut self,
        cx: &mut Context,
        mut builder: TransactionBuilder,
        session: SessionId,
        call: &ChangePlugin,
        records: Option<[Records; 2]>,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Verdict) {
        let Some([former, written]) = records else {
            let obstacle = "the mount changes too fast to try it".to_owned();
            return (builder, Verdict::unfinished(obstacle));
        };
        let Some(present) = builder.view().mount_at(&call.mount).cloned() else {
            panic!("{call:?} is tried without a mount");
        };
        let rollback = Takeover {
            mount: Mount {
                version: builder.stamp().zxid,
                ..present
            },
            amendment: Amendment::default(),
            payer: Payer::AdmittedTrial,
        };
        builder.assume(former);
        let original = builder.mark();
        builder.assume(written);
        let migrated = builder.mark();
        let (builder, budget) = self.take_over(cx, builder, session, rollback, plugins);
        let verdict = match budget {
            Ok(budget) => {
                let Differences { lost, other } = differences(&builder, &original, &call.mount);
                let rollback = TriedRollback::new(budget, ended_grants(&builder, &migrated), other);
                match lost.is_empty() || mutation::is_on(Mutation::WayBackMayLoseData) {
                    true => Verdict::Works(rollback),
                    false => Verdict::Fails {
                        obstacle: format!(
                            "the conversion back loses or changes the data of {lost}"
                        ),
                        rollback: Some(rollback),
                    },
                }
            }
            Err(refusal) => Verdict::unfinished(describe_failure(&refusal)),
        };
        (builder, verdict)
    }
}

/// The end of a step.
enum Next {
    Step(Stage),
    Reply(Reply),
}

impl Verdict {
    const fn unfinished(obstacle: String) -> Self {
        Self::Fails {
            obstacle,
            rollback: None,
        }
    }
}

fn describe_failure(refusal: &Refusal) -> String {
    let mut text = refusal.to_string();
    text.truncate(text.floor_char_boundary(OBSTACLE_BYTES_MAX));
    format!("the conversion back fails ({text})")
}

/// Decides what follows the conversion back. `result` is that of the first step.
fn conclude(call: &ChangePlugin, mut result: PluginChanged, verdict: Verdict) -> Next {
    match verdict {
        Verdict::Works(rollback) if !call.replacement.dry_run => {
            return Next::Step(Stage::Passed(rollback));
        }
        Verdict::Works(rollback) => result.rollback = Some(rollback),
        Verdict::Fails { obstacle, rollback } => match call.accept_obstacle(obstacle) {
            Ok(obstacle) => (result.obstacle, result.rollback) = (Some(obstacle), rollback),
            Err(refusal) => return Next::Reply(Err(refusal)),
        },
    }
    Next::Reply(Ok(Outcome::Invoked(json(&result))))
}

/// Compares the nodes of the mount at `root` with those at the mark.
fn differences(builder: &TransactionBuilder, original: &Mark, root: &str) -> Differences {
    let nodes = builder.nodes_at(original).into_iter();
    let nodes = nodes.filter(|(path, _)| is_within(path, root));
    let nodes = nodes.filter_map(|(path, before)| {
        let after = builder.view().node(path);
        let token = |node: &Option<Node>| node.as_ref().map(|it| it.stat.czxid);
        let is_grant = [&before, &after]
            .into_iter()
            .flatten()
            .any(Node::is_ephemeral);
        // The result lists the grants that end, and no migration can restore one.
        (!is_grant || token(&before) == token(&after)).then(|| Returned {
            path,
            before: before.map(|node| node.data),
            after: after.map(|node| node.data),
        })
    });
    round_trip::compare(root, nodes)
}
