//! The commands for nodes, and `call`.

pub(crate) mod args;
pub(crate) mod call;
mod delete;
mod export;
mod input;
mod load;
mod subtree;
mod txn;
mod watch;
mod write;

use std::time::Duration;

use folkmoot_admin::nodes::{Children, Content, Metadata};
use folkmoot_client::{ReadError, Session, Stat, WallTime};
use serde::Serialize;

use crate::args::{Format, Global, for_plugin};
use crate::commands::migration::{import, to_snapshot};
use crate::commands::session::time;
use crate::connect::{Interrupts, with_session_or_stale};
use crate::failure::{Failure, no_node};
use crate::ui::{At, Changed, Output};
use args::{Guards, Node, ReadOptions};
use call::Call;

pub(crate) async fn run(global: &Global, command: Node, out: Output) -> Result<(), Failure> {
    // Input is read before a session is opened, so that you can take your time to type it, and can
    // interrupt.
    let input = match &command {
        Node::Txn { file, guards } => return txn::run(global, file, guards, out).await,
        Node::Import(import::Import {
            file: Some(file),
            load,
            ..
        }) => return load::run(global, file, load, out).await,
        other => input::value(other)?,
    };
    let interrupts = match &command {
        Node::Import(options) if options.follows() => Interrupts::HandledByCommand,
        _ => Interrupts::End,
    };
    let is_local_read = matches!(&command, Node::Get { read, .. } | Node::Ls { read, .. } | Node::Stat { read, .. } if !read.linearizable);
    let body = async |session: &Session, out: Output| match command {
        Node::Get {
            path,
            recursive,
            read,
        } => match recursive {
            true => subtree::get(&reader(session, read), &path, out).await,
            false => get(&reader(session, read), &path, out).await,
        },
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
        Node::Create(create) => {
            let session = writer(session, &create.guards);
            write::create(&session, &create, &input, global.typed_timeout, out).await
        }
        Node::Put(put) => write::put(&writer(session, &put.guards), &put, &input, out).await,
        Node::Delete(delete) => delete::run(&writer(session, &delete.guards), &delete, out).await,
        Node::Txn { .. } => unreachable!("it opens its own session"),
        Node::Ls {
            path,
            recursive,
            read,
        } => match recursive {
            true => subtree::list(&reader(session, read), &path, out).await,
            false => list(&reader(session, read), &path, out).await,
        },
        Node::Stat { path, read } => stat(&reader(session, read), &path, out).await,
        Node::Watch(arguments) => watch::run(session, arguments, out).await,
        Node::Export {
            path,
            file,
            options,
            reopen,
        } => match &options.to_snapshot {
            None if reopen => to_snapshot::reopen(session, &path, out).await,
            Some(to) => to_snapshot::run(global, session, &path, to, &options, out).await,
            None => export::run(session, &path, file.as_deref(), out).await,
        },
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
                times_out: true,
            };
            call.run(&writer(session, &guards), global, out).await
        }
    };
    with_session_or_stale(global, interrupts, is_local_read, body).await
}

async fn get(session: &Session, path: &str, out: Output) -> Result<(), Failure> {
    let node = session.get(path).await?;
    if out.format == Format::Text {
        return out.raw(&node.data, b"");
    }
    out.print_at("", node.zxid, Content::new(path, &node.data, node.stat))
}

async fn list(session: &Session, path: &str, out: Output) -> Result<(), Failure> {
    let read = session.children(path).await?;
    let (zxid, children) = (read.zxid, &read.names);
    let facts = Children { path, children };
    out.print_lines(children, &At { zxid, facts })
}

#[derive(Serialize)]
struct Described<'a> {
    #[serde(flatten)]
    metadata: Metadata<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
}

async fn stat(session: &Session, path: &str, out: Output) -> Result<(), Failure> {
    // In this order, a node that expires in between is not shown as a permanent one.
    let ttl = match session.ttl(path).await {
        // An identity can see the stats of some nodes that it may not read.
        Err(ReadError::Refused(refusal)) if refusal.is_access_denied() => None,
        ttl => ttl?,
    };
    let stat = session.exists(path).await?.ok_or_else(|| no_node(path))?;
    let (metadata, ttl_ms) = (Metadata { path, stat }, ttl.map(millis));
    out.print_lines(lines(&stat, ttl_ms), &Described { metadata, ttl_ms })
}

fn lines(stat: &Stat, ttl_ms: Option<u64>) -> [String; 11] {
    let owner = stat.ephemeral_owner.map(|owner| owner.to_string());
    let ttl = ttl_ms.map(|millis| {
        let end = time(WallTime(stat.mtime.0.saturating_add(millis)));
        match stat.num_children {
            0 => format!("{millis} (until {end})"),
            _ => format!("{millis} (until {end}, and while it has children)"),
        }
    });
    [
        format!("czxid            {}", stat.czxid),
        format!("mzxid            {}", stat.mzxid),
        format!("pzxid            {}", stat.pzxid),
        format!("ctime_ms         {} ({})", stat.ctime, time(stat.ctime)),
        format!("mtime_ms         {} ({})", stat.mtime, time(stat.mtime)),
        format!("version          {}", stat.version),
        format!("cversion         {}", stat.cversion),
        format!("ephemeral_owner  {}", owner.as_deref().unwrap_or("none")),
        format!("num_children     {}", stat.num_children),
        format!("data_length      {}", stat.data_length),
        format!("ttl_ms           {}", ttl.as_deref().unwrap_or("none")),
    ]
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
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
