//! `folkmoot audit document`.

use std::path::PathBuf;

use folkmoot_admin::access::{files, first_document};
use folkmoot_proto::access::Exported;
use folkmoot_proto::{ErrorKind, Zxid};
use folkmoot_server::{AuditPoint, Progress, UnknownDocument};

use super::{Files, wall_time};
use crate::args::{Format, Moment};
use crate::failure::{Code, Failure};
use crate::ui::{Output, note};

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Directories or URLs that `[audit]` names on the servers, or copies of them.
    #[arg(required = true, value_name = "DIR")]
    directories: Vec<PathBuf>,
    /// A zxid, or a time such as 2026-12-24T18:00Z. A change at that point is included. [default: the last line]
    #[arg(long, value_name = "POINT", value_parser = point)]
    at: Option<Point>,
}

#[derive(Clone, Copy, Debug)]
enum Point {
    Zxid(u64),
    Time(Moment),
}

fn point(text: &str) -> Result<Point, String> {
    let zxid = text.parse().map(Point::Zxid);
    let point = zxid.or_else(|_| text.parse().map(Point::Time));
    point.map_err(|reason| format!("it is neither a zxid nor a time: {reason}"))
}

pub(super) async fn run(
    Options { directories, at }: Options,
    progress: Progress<'_>,
    out: Output,
) -> Result<(), Failure> {
    let (from, at) = match at {
        Some(Point::Zxid(zxid)) => (Some(zxid), Some(AuditPoint::Zxid(Zxid(zxid)))),
        Some(Point::Time(time)) => (None, Some(AuditPoint::Time(wall_time(time)))),
        None => (None, None),
    };
    let reader = Files { directories, from }.open(progress).await?;
    let found = reader.document(at).await.map_err(|error| match error {
        UnknownDocument::Flawed { .. } | UnknownDocument::Differing { .. } => {
            Code::AuditFlawed.because(error)
        }
        _ => Code::from(ErrorKind::NotAudited).because(error),
    })?;
    for flaw in &found.flaws {
        note(format!("warning: {}", flaw.message));
    }
    let access = found
        .document
        .decode()
        .map_err(|error| Code::from(ErrorKind::NotAudited).because(error))?;
    let had = match &access {
        Some(access) => format!("version {} of the access document", access.version()),
        None => "no access document: this one permits the same".to_owned(),
    };
    note(format!(
        "at zxid {}, cluster {} had {had}",
        found.zxid, found.cluster
    ));
    print_document(Exported::new(access.as_ref()), out)
}

/// Prints a document in the form that `auth apply` reads.
pub(crate) fn print_document(mut exported: Exported, out: Output) -> Result<(), Failure> {
    let document = (exported.versioned.document).get_or_insert_with(first_document);
    match out.format {
        Format::Json => out.print("", &exported),
        // Escapes for terminals would change the names in a file.
        Format::Text => {
            let text = files::access_to_toml(document.clone(), exported.revocations)?;
            out.raw(text.as_bytes(), b"")
        }
    }
}
