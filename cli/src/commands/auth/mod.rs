//! `folkmoot auth`: identities, and the document with their rights.

pub(crate) mod args;

use folkmoot_admin::access::{Report, files, first_document, items_of_role};
use folkmoot_client::Session;
use folkmoot_client::access::{AccessControl, Decision, Proof};
use folkmoot_proto::access::{Access, ROOT, Right, Rights, Target};

use crate::args::{Format, Global};
use crate::commands::cluster::admin;
use crate::connect::{Interrupts, with_session};
use crate::failure::{Failure, REFUSED};
use crate::ui::{Output, note};
use args::{Auth, AuthCommand, CanI};

/// Runs the command, and returns its exit code.
pub(crate) async fn run(global: &Global, arguments: Auth, out: Output) -> Result<u8, Failure> {
    match arguments.command {
        AuthCommand::Apply { paths, dry_run } => {
            let wanted = files::read(&paths, &note)?;
            let admin = admin(global)?;
            let apply =
                async |session: &Session| admin.apply_access(session, &wanted, dry_run).await;
            print_report(with_session(global, Interrupts::End, apply).await?, out)?;
        }
        AuthCommand::Export => {
            let body = async |session: &Session| export(session, out).await;
            with_session(global, Interrupts::End, body).await?;
        }
        AuthCommand::Whoami => {
            let body = async |session: &Session| whoami(session, out).await;
            with_session(global, Interrupts::End, body).await?;
        }
        AuthCommand::CanI(question) => {
            let decision = decide(global, &question).await?;
            let (answer, exit) = match decision.permitted {
                true => ("yes", 0),
                false => ("no", REFUSED),
            };
            out.print(&format!("{answer}: {}", decision.reason), &decision)?;
            return Ok(exit);
        }
    }
    Ok(0)
}

fn print_report(report: Report, out: Output) -> Result<(), Failure> {
    let mut lines: Vec<_> = report.changes.iter().map(ToString::to_string).collect();
    for cut in &report.sessions {
        lines.push(format!("cuts off session {}: {}", cut.session, cut.reason));
    }
    if let more @ 1.. = report.cut.saturating_sub(report.sessions.len() as u64) {
        lines.push(format!("cuts off {more} more sessions"));
    }
    let version = report.version;
    lines.push(match (report.applied, report.changes.is_empty()) {
        (true, _) => format!("applied version {version}"),
        (false, true) => format!("version {version} is unchanged"),
        (false, false) => "dry run: nothing was changed".to_owned(),
    });
    out.print_lines(lines, &report)?;
    if out.format == Format::Text {
        let warnings = report.warnings.iter();
        warnings.for_each(|warning| note(format!("warning: {warning}")));
    }
    report.refused.map_or(Ok(()), Err)
}

async fn export(session: &Session, out: Output) -> Result<(), Failure> {
    let mut present = AccessControl::new(session).document().await?;
    let document = present.document.get_or_insert_with(first_document);
    match out.format {
        Format::Json => out.print("", &present),
        // Escapes for terminals would change the names in a file.
        Format::Text => out.raw(files::to_toml(document.clone())?.as_bytes(), b""),
    }
}

async fn whoami(session: &Session, out: Output) -> Result<(), Failure> {
    let own = AccessControl::new(session).whoami().await?;
    let mut facts = vec![("identity", own.credential.identity.clone())];
    match own.credential.proof {
        Proof::None => {}
        Proof::Key(hash) => facts.push(("key", hash.to_string())),
        Proof::Token(hash) => facts.push(("token", hash.to_string())),
    }
    for (name, role) in &own.roles {
        facts.push((
            "role",
            format!("{name}: {}", items_of_role(role).join(", ")),
        ));
    }
    if own.version == 0 || own.credential.identity == ROOT {
        let rights = Rights::of(None, &own.credential.identity);
        let reason = rights.explain(Right::Manage, Target::Path("/")).reason;
        facts.push(("rights", reason));
    }
    let lines = facts.iter().map(|(name, fact)| format!("{name:<10}{fact}"));
    out.print_lines(lines, &own)
}

async fn decide(global: &Global, question: &CanI) -> Result<Decision, Failure> {
    let (identity, right) = (question.identity.as_deref(), question.right);
    if let Some(identity) = identity.filter(|_| !question.file.is_empty()) {
        let access = Access::new(1, files::read(&question.file, &note)?);
        let access = access.map_err(Failure::configuration)?;
        let target = Target::parse(&question.target).map_err(Failure::configuration)?;
        return Ok(Rights::of(Some(&access), identity).explain(right, target));
    }
    let explain = async |session: &Session| {
        let control = AccessControl::new(session);
        Ok(control.explain(identity, right, &question.target).await?)
    };
    with_session(global, Interrupts::End, explain).await
}
