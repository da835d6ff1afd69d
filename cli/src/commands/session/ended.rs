//! Sessions that have ended, and why.

use folkmoot_client::{EndedSession, Session, SessionId};

use super::{read_failure, time};
use crate::failure::{Code, Failure};
use crate::ui::Output;

pub(super) async fn list(session: &Session, limit: usize, out: Output) -> Result<(), Failure> {
    let sessions = session
        .ended_sessions(None, limit)
        .await
        .map_err(read_failure)?;
    let headings = facts(&EndedSession::default()).map(|(name, _)| name.to_uppercase());
    let row = |ended: &EndedSession| facts(ended).map(|(_, fact)| fact);
    out.list(headings.each_ref().map(String::as_str), &sessions, row)
}

pub(super) async fn show(session: &Session, id: SessionId, out: Output) -> Result<(), Failure> {
    let Some(ended) = session.ended_session(id).await.map_err(read_failure)? else {
        return Err(Code::UnknownSession.because(format!(
            "session {id} is not open, and this server does not remember its end: see `folkmoot \
             session list`, with or without --ended"
        )));
    };
    let timeout = f64::from(ended.timeout_ms) / 1000.0;
    let details = [
        ("why", ended.explanation.clone()),
        ("zxid", ended.zxid.to_string()),
        ("opened", ended.opened.map(time).unwrap_or_default()),
        ("timeout", format!("{timeout} s")),
        ("server", ended.server.to_string()),
        ("address", ended.process.address.clone().unwrap_or_default()),
        ("ephemerals", ended.ephemerals.to_string()),
        ("waits", ended.waits.to_string()),
    ];
    let paths = ended.paths.iter().map(|path| ("lost", path.clone()));
    let facts = facts(&ended).into_iter().chain(details).chain(paths);
    let facts = facts.filter(|(_, fact)| !fact.is_empty());
    out.print_lines(
        facts.map(|(name, fact)| format!("{name:<12}{fact}")),
        &ended,
    )
}

fn facts(ended: &EndedSession) -> [(&'static str, String); 7] {
    let process = &ended.process;
    let host = process.host.as_ref().or(process.address.as_ref());
    let pid = process.pid.map(|pid| pid.to_string());
    [
        ("session", ended.id.to_string()),
        ("identity", ended.identity.clone().unwrap_or_default()),
        ("host", host.cloned().unwrap_or_default()),
        ("pid", pid.unwrap_or_default()),
        ("program", process.program.clone().unwrap_or_default()),
        ("ended", time(ended.ended)),
        ("cause", ended.cause.name().to_owned()),
    ]
}
