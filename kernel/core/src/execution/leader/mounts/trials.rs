//! The trials of the way back that are between two steps (rule R83).
//!
//! A mount keeps serving during a trial. The conversion back must nevertheless see exactly what the first
//! migration has left. So a trial keeps that migration's writes, and the former value of each record that
//! other transactions change meanwhile. Nothing of it is replicated: a new leader begins the trial again.

use std::sync::Arc;

use folkmoot_proto::replacement::{ChangePlugin, PluginChanged, TriedRollback};
use folkmoot_proto::{SessionId, Tick};

use crate::mutation::{self, Mutation};
use crate::plugin::team_at;
use crate::state::{Key, Mount, Records, Speculative, Value, View, record_bytes};

/// The size of the former values that a trial can keep.
const FORMER_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// The time after which a trial is dropped if its client has not sent the request again, in milliseconds.
const IDLE_MS: u64 = 10_000;

/// At most one trial of each team, which limits their memory.
#[derive(Debug, Default)]
pub(in crate::execution::leader) struct Trials(Vec<Trial>);

#[derive(Debug)]
struct Trial {
    team: Option<Arc<str>>,
    session: SessionId,
    request: ChangePlugin,
    /// The mount before the change.
    mount: Mount,
    /// On the clock of session deadlines, for which a long migration takes little time.
    asked_at: Tick,
    stage: Stage,
}

#[derive(Debug)]
pub(super) enum Stage {
    /// The conversion back is next.
    Migrated(Migrated),
    /// The real migration is next.
    Passed(TriedRollback),
}

/// A migration that was undone.
#[derive(Debug)]
pub(super) struct Migrated {
    pub(super) result: PluginChanged,
    pub(super) written: Records,
    /// The records that have changed since, as the migration saw them. `None` if they were too large.
    pub(super) former: Option<Records>,
    former_bytes: u64,
}

impl Trials {
    /// Records that a client has sent its request. Returns whether it must wait for another trial.
    pub(super) fn asked(
        &mut self,
        view: &impl View,
        now: Tick,
        session: SessionId,
        request: &ChangePlugin,
    ) -> bool {
        for trial in self.0.iter_mut().filter(|it| it.session == session) {
            trial.asked_at = now;
        }
        self.drop_obsolete(view, now);
        self.0
            .retain(|it| it.session != session || it.request == *request);
        let team = team_at(view, &request.mount);
        self.0
            .iter()
            .any(|it| it.team == team && it.session != session)
    }

    pub(super) fn has_passed(&self, session: SessionId) -> bool {
        let mut own = self.0.iter().filter(|it| it.session == session);
        own.any(|it| matches!(it.stage, Stage::Passed(_)))
    }

    /// Removes a session's trial for its next step. [`Trials::asked`] has dropped that of another request.
    pub(super) fn take(&mut self, session: SessionId) -> Option<Stage> {
        let place = self.0.iter().position(|it| it.session == session)?;
        Some(self.0.swap_remove(place).stage)
    }

    /// Keeps a trial until its next step.
    pub(super) fn keep(
        &mut self,
        view: &impl View,
        now: Tick,
        session: SessionId,
        request: &ChangePlugin,
        stage: Stage,
    ) {
        let Some(mount) = view.mount_at(&request.mount) else {
            panic!("{request:?} is tried without a mount");
        };
        self.0.push(Trial {
            team: team_at(view, &request.mount),
            session,
            request: request.clone(),
            mount: mount.clone(),
            asked_at: now,
            stage,
        });
    }

    /// Keeps the values that the last transaction has replaced.
    pub(in crate::execution::leader) fn committed(&mut self, now: Tick, view: &Speculative) {
        self.drop_obsolete(view, now);
        for trial in &mut self.0 {
            if let Stage::Migrated(migrated) = &mut trial.stage
                && !mutation::is_on(Mutation::TrialSeesLaterWrites)
            {
                migrated.keep_former(view, &trial.mount);
            }
        }
    }

    fn drop_obsolete(&mut self, view: &impl View, now: Tick) {
        self.0.retain(|trial| {
            let mount = view.mount(trial.mount.id);
            mount.is_some_and(|it| it.version == trial.mount.version)
                && view.session(trial.session).is_some()
                && now.millis_since(trial.asked_at) <= IDLE_MS
        });
    }
}

impl Migrated {
    pub(super) fn new(result: PluginChanged, written: Records) -> Self {
        Self {
            result,
            written,
            former: Some(Records::new()),
            former_bytes: 0,
        }
    }

    fn keep_former(&mut self, view: &Speculative, mount: &Mount) {
        let Some(former) = &mut self.former else {
            return;
        };
        let is_new = |key: &Key| concerns(mount, key) && !former.contains_key(key);
        for (key, value) in view.records_before_last(is_new) {
            self.former_bytes += kept_bytes(&key, value.as_ref());
            former.insert(key, value);
        }
        // Most grants and waits come and go within a trial.
        for key in view.last_written() {
            if former.get(key).is_some_and(Option::is_none) && !exists(view, key) {
                self.former_bytes -= kept_bytes(key, None);
                former.remove(key);
            }
        }
        if self.former_bytes > FORMER_BYTES_MAX {
            self.former = None;
        }
    }
}

/// Returns the size of a former value. A session's size in the state includes its replies, which a trial does
/// not keep: any client's large replies could otherwise refuse an upgrade.
fn kept_bytes(key: &Key, value: Option<&Value>) -> u64 {
    match value {
        None | Some(Value::Session(_)) => record_bytes(key, &Value::Present),
        Some(value) => record_bytes(key, value),
    }
}

/// Returns whether a migration of the mount can read or write a record. A session counts its nodes and its
/// waits, so these must all be of the same moment.
fn concerns(mount: &Mount, key: &Key) -> bool {
    match key {
        Key::Node(path) | Key::Attributes(path) => path.is_within(&mount.path),
        Key::Session(_) | Key::Credential(_) | Key::Ending(_) | Key::Wait(_) => true,
        Key::Timer(id, _) | Key::EventQueue(id) | Key::Event(id, _) | Key::Follow(_, id) => {
            *id == mount.id
        }
        _ => false,
    }
}

fn exists(view: &impl View, key: &Key) -> bool {
    match key {
        Key::Node(path) => view.node(path.as_str()).is_some(),
        key => view.value(key).is_some(),
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::{ConnEpoch, LogTime, RequestId, SecretHash, ServerId};

    use super::*;
    use crate::state::Session;

    #[test]
    fn r83_the_replies_of_a_session_do_not_count_for_a_trial() {
        let session = Session {
            id: SessionId(1),
            secret: SecretHash([0; 32]),
            opened: LogTime(0),
            timeout_ms: 10_000,
            epoch: ConnEpoch(1),
            server: ServerId(1),
            last_id: RequestId(8),
            acked_up_to: RequestId::ZERO,
            reply_bytes: 8 * 1024 * 1024,
            completions: 0,
            completion_bytes: 0,
            ephemerals: 0,
            ephemeral_bytes: 0,
            waits: 0,
        };
        let key = Key::Session(session.id);
        let value = Value::Session(Box::new(session));
        assert_eq!(kept_bytes(&key, Some(&value)), kept_bytes(&key, None));
    }
}
