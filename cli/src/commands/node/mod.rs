//! The commands for nodes, and `call`.

pub(crate) mod args;
pub(crate) mod call;
mod delete;
mod expected;
mod export;
mod input;
mod load;
mod read;
mod subtree;
mod txn;
mod watch;
mod write;

use folkmoot_client::Session;

use crate::args::{Global, for_plugin};
use crate::commands::migration::{import, to_snapshot};
use crate::connect::{Interrupts, with_session_or_stale};
use crate::failure::Failure;
use crate::ui::Output;
use args::{Get, Guards, Ls, Node, ReadOptions};
use call::Call;

pub(crate) async fn run(global: &Global, command: Node, out: Output) -> Result<(), Failure> {
    // Input is read before a session is opened, so that you can take your time to type it, and can
    // interrupt.
    let input = match &command {
        Node::Watch(arguments) => return watch::run(global, arguments, out).await,
        Node::Txn { file, guards } => return txn::run(global, file, guards, out).await,
        Node::Import(import::Import {
            file: Some(file),
            load,
            delete,
            ..
        }) => return load::run(global, file, load, *delete, out).await,
        other => input::value(other)?,
    };
    let interrupts = match &command {
        Node::Import(options) if options.follows() => Interrupts::HandledByCommand,
        _ => Interrupts::End,
    };
    let read_options = match &command {
        Node::Get(Get { read, .. }) | Node::Ls(Ls { read, .. }) | Node::Stat { read, .. } => {
            Some(*read)
        }
        _ => None,
    };
    let is_local_read = read_options.is_some_and(|read| !read.linearizable);
    let global = &Global {
        prefers_stale: read_options.is_some_and(|read| read.stale),
        ..global.clone()
    };
    let body = async |session: &Session, out: Output| match command {
        Node::Get(get) => read::get(&reader(session, get.read), &get, out).await,
        Node::Set(set) => write::set(&writer(session, &set.guards), &set, input, out).await,
        Node::Create(create) => {
            let session = writer(session, &create.guards);
            write::create(&session, &create, &input, global.typed_timeout, out).await
        }
        Node::Put(put) => write::put(&writer(session, &put.guards), &put, input, out).await,
        Node::Delete(delete) => delete::run(&writer(session, &delete.guards), &delete, out).await,
        Node::Txn { .. } => unreachable!("it opens its own session"),
        Node::Ls(ls) => read::list(&reader(session, ls.read), &ls, out).await,
        Node::Stat { path, read } => read::stat(&reader(session, read), &path, out).await,
        Node::Watch(_) => unreachable!("it opens its own sessions"),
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
