//! The commands `get`, `set`, `create`, `delete`, `ls`, `stat`, `watch`, `import` and `call`.

pub(crate) mod args;
pub(crate) mod call;
mod import;
mod progress;
mod watch;

use std::io::Read;

use folkmoot_admin::nodes::{Children, Content, Metadata};
use folkmoot_client::{
    NodeKind, ReadError, ReadRefusal, Refusal, Session, SessionState, Stat, WriteError,
};

use crate::args::{Format, Global, for_plugin};
use crate::connect::{self, Interrupts, with_session};
use crate::failure::{Code, Failure, NO_CLUSTER};
use crate::ui::{At, Changed, Output, note};
use args::{Create, Guards, Node, ReadOptions};
use call::Call;

pub(crate) async fn run(global: &Global, command: Node, out: Output) -> Result<(), Failure> {
    let input = input(&command)?;
    let interrupts = match &command {
        Node::Import(options) if options.follows() => Interrupts::HandledByCommand,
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
            let (path, version) = (&path, written.version);
            let text = format!("version {version}");
            out.print_at(&text, written.zxid, Changed::Value { path, version })
        }
        Node::Create(arguments) => create(session, arguments, input, out).await,
        Node::Delete {
            path,
            expect,
            guards,
        } => {
            let zxid = writer(session, &guards).delete(&path, expect).await?;
            let path = &path;
            out.print_at(&format!("deleted {path}"), zxid, Changed::Node { path })
        }
        Node::Ls { path, read } => {
            let read = reader(session, read).children(&path).await?;
            let (zxid, path, children) = (read.zxid, &path, &read.names);
            let facts = Children { path, children };
            out.print_lines(children, &At { zxid, facts })
        }
        Node::Stat { path, read } => match reader(session, read).exists(&path).await? {
            Some(stat) => out.print_lines(lines(&stat), &Metadata { path: &path, stat }),
            None => Err(ReadError::Refused(ReadRefusal::NoNode { path }).into()),
        },
        Node::Watch(arguments) => watch::run(session, arguments, out).await,
        Node::Import(options) => import::run(global, session, &options, out).await,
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
    out.print_at("", node.zxid, Content::new(path, &node.data, node.stat))
}

fn lines(stat: &Stat) -> [String; 10] {
    let owner = stat.ephemeral_owner.map(|owner| owner.to_string());
    [
        format!("czxid            {}", stat.czxid),
        format!("mzxid            {}", stat.mzxid),
        format!("pzxid            {}", stat.pzxid),
        format!("ctime_ms         {}", stat.ctime),
        format!("mtime_ms         {}", stat.mtime),
        format!("version          {}", stat.version),
        format!("cversion         {}", stat.cversion),
        format!("ephemeral_owner  {}", owner.as_deref().unwrap_or("none")),
        format!("num_children     {}", stat.num_children),
        format!("data_length      {}", stat.data_length),
    ]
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
    let path = &created.path;
    out.print_at(path, created.zxid, Changed::Node { path })?;
    if create.ephemeral {
        note("the node exists until this command is interrupted");
        let ended = SessionState::Ended { expired: false };
        session.state_changes().wait_for(ended).await;
        let text = format!("the session has ended, and {path} was deleted with it");
        return Err(Code::SessionEnded.because(text).with_exit(NO_CLUSTER));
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
    match options.linearizable {
        true => session.linearizable(),
        false => session.clone(),
    }
}

fn writer(session: &Session, options: &Guards) -> Session {
    let guards = options.guards.iter().cloned();
    guards.fold(session.clone(), |session, guard| session.guarded_by(guard))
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
