//! `folkmoot auth`: identities, and the document with their rights.

pub(crate) mod args;

use std::path::Path;

use folkmoot_admin::access::{Report, Revocable, files, in_use, items_of_role};
use folkmoot_admin::inspect::sessions::read_failure;
use folkmoot_admin::{Admin, issued};
use folkmoot_client::Session;
use folkmoot_client::access::{AccessControl, Decision, Proof};
use folkmoot_proto::Digest;
use folkmoot_proto::access::{ROOT, Right, Rights, Target};

use crate::args::{Format, Global};
use crate::commands::audit::print_document;
use crate::commands::cluster::certificate::{as_root_despite_context, authority_directory};
use crate::commands::session::{shortened, time};
use crate::connect::{self, Interrupts};
use crate::failure::{Failure, REFUSED};
use crate::ui::{Output, note};
use args::{Auth, AuthCommand, CanI};

/// Runs the command, and returns its exit code.
pub(crate) async fn run(global: &Global, auth: &Auth, out: Output) -> Result<u8, Failure> {
    match &auth.command {
        AuthCommand::Apply { paths, dry_run } => {
            let wanted = files::read_access(paths, &note)?;
            let apply = async |admin: &Admin<'_>, session: &Session| {
                admin.apply_revoking(session, &wanted, *dry_run).await
            };
            print_report(connected(global, auth, apply).await?, &[], out)?;
        }
        AuthCommand::Revoke {
            secrets,
            unseen,
            dry_run,
        } => {
            let authority = authority_directory(global, auth.authority.clone());
            let issued = authority
                .and_then(|directory| issued::list(&directory, &drop))
                .unwrap_or_default();
            for name in secrets.iter().filter(|name| Path::new(name).is_file()) {
                if issued.iter().any(|listed| listed.identity == *name) {
                    note(format!(
                        "warning: {name} is taken as a file: for the identity, use --unseen"
                    ));
                }
            }
            let secrets = secrets.iter().map(|secret| Revocable::find(secret));
            let mut secrets = secrets.collect::<Result<Vec<_>, _>>()?;
            secrets.extend(unseen.iter().cloned().map(Revocable::UnseenName));
            let revoke = async |admin: &Admin<'_>, session: &Session| {
                admin
                    .revoke_listing_unknown(session, &secrets, &issued, *dry_run)
                    .await
            };
            let (report, unknown) = connected(global, auth, revoke).await?;
            print_report(report, &unknown, out)?;
        }
        AuthCommand::Token {
            identity,
            valid_for,
        } => {
            valid_for.warning().into_iter().for_each(note);
            let issue = async |admin: &Admin<'_>, session: &Session| {
                admin.issue_token(session, identity, valid_for.time).await
            };
            let new = connected(global, auth, issue).await?;
            out.print(&new.token, &new)?;
            let until = time(new.expires_ms);
            note(format!(
                "this token of {identity} is valid until {until}, and cannot be printed again"
            ));
        }
        AuthCommand::Export => {
            connected(global, auth, async |_, own| export(own, out).await).await?
        }
        AuthCommand::Whoami => {
            connected(global, auth, async |_, own| whoami(own, out).await).await?
        }
        AuthCommand::Sessions => {
            connected(global, auth, async |_, own| sessions(own, out).await).await?;
        }
        AuthCommand::CanI(question) => {
            let decision = decide(global, auth, question).await?;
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

/// Runs `body` with a session, which is that of `root` with `--authority`.
async fn connected<T>(
    global: &Global,
    auth: &Auth,
    body: impl AsyncFnOnce(&Admin<'_>, &Session) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let config = connect::config(&as_root_despite_context(global, auth.authority.as_deref())?)?;
    let admin = Admin {
        config: config.clone(),
        context: None,
        note: &note,
    };
    let body = async |session: &Session| body(&admin, session).await;
    connect::with_session_of(global, config, Interrupts::End, body).await
}

#[derive(serde::Serialize)]
struct Printed<'a> {
    #[serde(flatten)]
    report: &'a Report,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unknown_hashes: Vec<String>,
}

fn print_report(report: Report, unknown: &[Digest], out: Output) -> Result<(), Failure> {
    let unknown_hashes = Vec::from_iter(unknown.iter().map(Digest::to_string));
    let changes = report.changes.iter();
    let known = changes.filter(|change| !unknown_hashes.contains(&change.item));
    let mut lines: Vec<_> = known.map(ToString::to_string).collect();
    for hash in unknown {
        lines.push(format!(
            "blocks {hash}, which matches no known key or token"
        ));
    }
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
    let printed = Printed {
        report: &report,
        unknown_hashes,
    };
    out.print_lines(lines, &printed)?;
    if out.format == Format::Text {
        let warnings = report.warnings.iter();
        warnings.for_each(|warning| note(format!("warning: {warning}")));
    }
    report.refused.map_or(Ok(()), Err)
}

async fn export(session: &Session, out: Output) -> Result<(), Failure> {
    print_document(AccessControl::new(session).export().await?, out)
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
        let items = items_of_role(role).join(", ");
        facts.push(("role", format!("{name}: {items}")));
    }
    if own.version == 0 || own.credential.identity == ROOT {
        let rights = Rights::new(None, &own.credential.identity);
        let reason = rights.explain(Right::Manage, Target::Path("/")).reason;
        facts.push(("rights", reason));
    }
    let lines = facts.iter().map(|(name, fact)| format!("{name:<10}{fact}"));
    out.print_lines(lines, &own)
}

async fn sessions(session: &Session, out: Output) -> Result<(), Failure> {
    let mut sessions = session
        .linearizable()
        .sessions()
        .await
        .map_err(read_failure)?;
    sessions.retain(|info| info.id != session.id());
    let headings = ["IDENTITY", "SESSIONS", "CUT OFF", "KEY OR TOKEN", "HOSTS"];
    out.list(headings, &in_use(sessions), |used| {
        let hash = used.proof.hash().map(|hash| hash.to_string());
        let hosts = Vec::from_iter(used.hosts.iter().map(String::as_str));
        [
            used.identity.clone(),
            used.sessions.to_string(),
            used.cut.to_string(),
            hash.unwrap_or_default(),
            shortened(&hosts.join(" "), 80),
        ]
    })
}

async fn decide(global: &Global, auth: &Auth, question: &CanI) -> Result<Decision, Failure> {
    let (identity, right) = (question.identity.as_deref(), question.right);
    if let Some(identity) = identity.filter(|_| !question.file.is_empty()) {
        let access = files::read_access(&question.file, &note)?;
        let target = Target::parse(&question.target).map_err(Failure::configuration)?;
        return Ok(Rights::new(Some(&access), identity).explain(right, target));
    }
    let explain = async |_: &Admin<'_>, session: &Session| {
        let control = AccessControl::new(session);
        Ok(control.explain(identity, right, &question.target).await?)
    };
    connected(global, auth, explain).await
}
