//! The commands `get`, `set`, `create`, `delete`, `ls`, `stat`, `watch`, `import` and `call`.

pub(crate) mod args;
pub(crate) mod call;
mod import;
mod watch;

use std::io::Read;

use folkmoot_client::{
    NodeKind, ReadError, ReadRefusal, Refusal, Session, SessionState, WriteError,
};
use serde_json::json;

use crate::args::{Format, Global, for_plugin};
use crate::connect::{self, Interrupts, with_session};
use crate::failure::{Failure, NO_CLUSTER};
use crate::ui::{self, Output};
use args::{Create, Guards, Node, ReadOptions};
use call::Call;

pub(crate) async fn run(global: &Global, command: Node, out: Output) -> Result<(), Failure> {
    let input = input(&command)?;
    let interrupts = match command {
        Node::Import(_) => Interrupts::HandledByCommand,
        _ => Interrupts::End,
    };
    let body = async |session: &Session| match command {
        Node::Get { path, read } => get(&reader(session, read), &path, out).await,
        Node::Set {
            path,
            expect,
            guards,
            ..
        } => {
            let written = writer(session, &guards).set(&path, input, expect).await?;
            let document =
                json!({ "path": path, "version": written.version, "zxid": written.zxid });
            out.print(&format!("version {}", written.version), &document)
        }
        Node::Create(arguments) => create(session, arguments, input, out).await,
        Node::Delete {
            path,
            expect,
            guards,
        } => {
            let zxid = writer(session, &guards).delete(&path, expect).await?;
            out.print(
                &format!("deleted {path}"),
                &json!({ "path": path, "zxid": zxid }),
            )
        }
        Node::Ls { path, read } => {
            let children = reader(session, read).children(&path).await?;
            let document =
                json!({ "path": path, "children": children.names, "zxid": children.zxid });
            out.print_lines(&children.names, &document)
        }
        Node::Stat { path, read } => match reader(session, read).exists(&path).await? {
            Some(stat) => out.print_lines(
                ui::stat_text(&stat).lines(),
                &ui::stat_document(&path, &stat),
            ),
            None => Err(ReadError::Refused(ReadRefusal::NoNode { path }).into()),
        },
        Node::Watch(arguments) => watch::run(session, arguments, out).await,
        Node::Import(options) => import::run(session, &options, out).await,
        Node::Call {
            mount,
            operation,
            wait,
            guards,
            ..
        } => {
            let call = Call {
                mount,
                operation,
                payload: for_plugin(input),
                wait,
            };
            call.run(&writer(session, &guards), connect::timeout(global), out)
                .await
        }
    };
    with_session(global, interrupts, body).await
}

async fn get(session: &Session, path: &str, out: Output) -> Result<(), Failure> {
    let node = session.get(path).await?;
    if out.format == Format::Text {
        return out.raw(&node.data, b"");
    }
    let (key, text) = ui::value(&node.data);
    let stat = ui::stat_document(path, &node.stat);
    out.print(
        "",
        &json!({ "path": path, key: text, "stat": stat, "zxid": node.zxid }),
    )
}

async fn create(
    session: &Session,
    create: Create,
    data: Vec<u8>,
    out: Output,
) -> Result<(), Failure> {
    let kind = NodeKind {
        ephemeral: create.ephemeral,
        sequential: create.sequential,
    };
    if create.parents {
        create_parents(session, &create.path).await?;
    }
    let writer = writer(session, &create.guards);
    let created = writer.create(&create.path, data, kind).await?;
    let document = json!({ "path": created.path, "zxid": created.zxid });
    out.print(&created.path, &document)?;
    if create.ephemeral {
        ui::note("the node exists until this command is interrupted");
        let ended = SessionState::Ended { expired: false };
        session.state_changes().wait_for(ended).await;
        let text = format!(
            "the session has ended, and {} was deleted with it",
            created.path
        );
        return Err(Failure::new(NO_CLUSTER, "session-ended", text));
    }
    Ok(())
}

async fn create_parents(session: &Session, path: &str) -> Result<(), Failure> {
    for (end, _) in path.match_indices('/').filter(|(end, _)| *end > 0) {
        let parent = path.get(..end).unwrap_or_default();
        match session
            .create(parent, Vec::new(), NodeKind::PERSISTENT)
            .await
        {
            Ok(_) | Err(WriteError::Refused(Refusal::NodeExists { .. })) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn reader(session: &Session, options: ReadOptions) -> Session {
    if options.linearizable {
        session.linearizable()
    } else {
        session.clone()
    }
}

fn writer(session: &Session, options: &Guards) -> Session {
    options
        .guards
        .iter()
        .fold(session.clone(), |session, guard| {
            session.guarded_by(guard.clone())
        })
}

/// Returns the value or payload of a command. This is read before a session is opened, so that you
/// can take your time to type it, and can interrupt.
fn input(command: &Node) -> Result<Vec<u8>, Failure> {
    let text = match command {
        Node::Set { value, .. } => match &value.file {
            Some(file) => return std::fs::read(file).map_err(|error| Failure::file(file, &error)),
            None => value.value.as_deref().unwrap_or_default(),
        },
        Node::Create(create) => &create.value,
        Node::Call { payload, .. } => payload,
        _ => "",
    };
    if text != "-" {
        return Ok(text.into());
    }
    let mut bytes = Vec::new();
    let read = std::io::stdin().lock().read_to_end(&mut bytes);
    read.map_err(|error| Failure::configuration(format!("cannot read stdin: {error}")))?;
    Ok(bytes)
}
