//! Collects the lines and the faults of plugins, and answers their readers.

use folkmoot_proto::access::{Right, Team};
use folkmoot_proto::client::{
    PluginLine, PluginLineKind, PluginLogQuery, ReadOutcome, ReadRefusal, log_place, log_target,
};
use folkmoot_proto::{Digest, SessionId, Term};

use super::Leader;
use crate::access::rights_of;
use crate::execution::context::Context;
use crate::inspection::LogOwners;
use crate::plugin::Called;
use crate::policy::client::{Asker, Question};
use crate::state::{Mount, View};

/// The code with which recipes in Python and JavaScript report an exception and its traceback.
const EXCEPTION: &str = "exception";

/// Keeps the lines of a recipe's call, and its fault.
pub(super) fn keep_call(
    cx: &mut Context,
    view: &impl View,
    (term, mount): (Term, &Mount),
    called: &Called,
) {
    let own = called
        .lines
        .iter()
        .map(|text| (PluginLineKind::Log, text.clone()));
    let dropped = (called.dropped_lines > 0).then(|| {
        let text = format!("{} further lines of this call", called.dropped_lines);
        (PluginLineKind::Dropped, text)
    });
    let fault = match &called.result {
        Err(fault) => Some(fault.to_string()),
        Ok(Err(it)) if it.code == EXCEPTION => Some(format!("{EXCEPTION}: {}", it.message)),
        Ok(_) => None,
    };
    let fault = fault.map(|text| (PluginLineKind::Fault, text));
    let lines = Vec::from_iter(own.chain(dropped).chain(fault));
    if !lines.is_empty() {
        let owners = owners_at(view, &mount.path);
        keep(
            cx,
            (term, &owners),
            (mount.path.as_str(), mount.digest),
            lines,
        );
    }
}

fn owners_at(view: &impl View, place: &str) -> LogOwners {
    let (access, target) = (view.access(), log_target(place));
    LogOwners {
        team: access.and_then(|it| it.target_team(target)),
        managers: access.and_then(|it| it.target_managers(target)),
    }
}

fn keep(
    cx: &mut Context,
    (term, owners): (Term, &LogOwners),
    (place, digest): (&str, Digest),
    lines: impl IntoIterator<Item = (PluginLineKind, String)>,
) {
    for (kind, text) in lines {
        let line = PluginLine::new(cx.now().wall, (place.to_owned(), digest), kind, text);
        cx.plugin_logs.add(term, owners, line);
    }
}

impl Leader {
    /// Keeps lines of a policy that is in use. One on trial must not fill the log of the group.
    pub(in crate::execution) fn keep_policy_lines(
        &self,
        cx: &mut Context,
        question: &Question,
        kind: PluginLineKind,
        lines: Vec<String>,
    ) {
        let group = match question.asker {
            Asker::Detector(choice) => self.jobs.detection.group_with(choice),
            Asker::Map(map) => cx.overlay().map(map).map(|map| map.group.as_str()),
            Asker::Request(_) | Asker::Shadow(_) => None,
        };
        if let Some(place) = group.map(log_place) {
            let owners = owners_at(cx.overlay(), &place);
            let lines = lines.into_iter().map(|text| (kind, text));
            keep(
                cx,
                (self.term(), &owners),
                (place.as_str(), question.digest),
                lines,
            );
        }
    }

    /// Lines can contain the data of users, so they need the same right as a recording (rule R54).
    pub(super) fn read_log(
        &self,
        cx: &Context,
        session: SessionId,
        query: &PluginLogQuery,
    ) -> Result<ReadOutcome, ReadRefusal> {
        // A session that has ended, or is not applied here yet, would count as `client`.
        cx.state().session(session).ok_or(ReadRefusal::NoLeader)?;
        let rights = rights_of(cx.state(), session);
        let may_read = |place: &str, managers: Option<&Team>| {
            rights.has(Right::Manage, log_target(place))
                && owners_at(cx.state(), place).managers.as_ref() == managers
        };
        let page = cx.plugin_logs.read(self.term(), query, may_read);
        Ok(ReadOutcome::PluginLog(Box::new(page)))
    }
}
