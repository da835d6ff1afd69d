//! The `folkmoot` command: it runs servers, and is the client of operators and plugin authors.

mod args;
mod commands;
mod connect;
mod failure;
mod renamed;
mod supervise;
mod ui;

use std::process::ExitCode;
use std::time::Duration;

use folkmoot_proto::ServerId;

use crate::args::{Cli, Cluster, Command};
use crate::commands::backup::{self, restore};
use crate::commands::cluster::{self, certificate, init, servers};
use crate::commands::job::{self, revoke};
use crate::commands::node::Call;
use crate::commands::node::{self, import, watch};
use crate::commands::partition::args::Partition;
use crate::commands::plugin::{self, project, record, shadow, top};
use crate::commands::server::{self, dev, join};
use crate::commands::{bench, detector, member, partition, session};
use crate::connect::{Interrupts, with_session};
use crate::failure::{CONFIGURATION, Failure};
use crate::supervise::with_supervisor;
use crate::ui::{Output, log, note};

/// A server often frees memory on another thread than the one that allocated it. With the system's
/// allocator, this took a third of the execution thread's time. jemalloc also reuses the memory that
/// was freed last, which is still in the cache.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Returns unused memory to the system after a second. By default, an idle server would keep it.
#[expect(unsafe_code, reason = "jemalloc reads its options from this symbol")]
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_OPTIONS: &[u8; 43] = b"background_thread:true,dirty_decay_ms:1000\0";

fn main() -> ExitCode {
    if supervise::is_helper() {
        return supervise::run_helper();
    }
    let mut cli = Cli::from_process();
    if let Command::Lock(lock) = &cli.command
        && let Some(revoke) = lock.as_revoke()
    {
        cli.command = Command::Revoke(revoke);
    }
    if let Command::CompileComponent {
        component,
        compiled,
    } = &cli.command
    {
        // This must run before there are other threads: it limits its own process.
        return folkmoot_host::compile::compile_main(component, compiled);
    }
    if let Command::Lock(_) | Command::Hold(_) | Command::Member(args::Member::Join(_)) =
        &cli.command
    {
        // This must run before there are other threads: they inherit the signal mask.
        supervise::block_signals();
    }
    log_to_stderr(&cli);
    let format = cli.global.output;
    let exit = run_with_background_runtime(run(cli)).unwrap_or_else(|failure| {
        failure::report(&failure, format);
        failure.exit
    });
    log::flush();
    ExitCode::from(exit)
}

/// Runs a command on this thread, and its background tasks on another one, so that heartbeats are
/// sent even while the command is blocked on its output or on a disk. Does not wait for the tasks
/// at the end.
fn run_with_background_runtime(
    command: impl Future<Output = Result<u8, Failure>>,
) -> Result<u8, Failure> {
    let failed = |error: std::io::Error| Failure::new(CONFIGURATION, "runtime", error);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(failed)?;
    let handle = runtime.handle().clone();
    let (end, ended) = tokio::sync::oneshot::channel::<()>();
    let tasks = std::thread::Builder::new().name("tasks".to_owned());
    let tasks = tasks
        .spawn(move || {
            // Nothing is ever sent: this returns when the sender is dropped.
            let _ = runtime.block_on(ended);
            runtime.shutdown_background();
        })
        .map_err(failed)?;
    let result = handle.block_on(command);
    drop(end);
    let _ = tasks.join();
    result
}

async fn run(cli: Cli) -> Result<u8, Failure> {
    let out = Output {
        format: cli.global.output,
    };
    let global = cli.global;
    match cli.command {
        Command::Init(arguments) => init::run(&arguments, out)?,
        Command::Server {
            config,
            never_started,
        } => server::run(&config, never_started).await?,
        Command::Join(options) => join::run(&global, options).await?,
        Command::Rebuild { config, only_files } => {
            servers::rebuild(&global, &config, only_files).await?;
        }
        Command::Dev(arguments) => dev::run(arguments).await?,
        Command::Plugin(args::Plugin::Project(command)) => {
            project::run(&global, &command, out).await?;
        }
        Command::Partition(Partition::Simulate(arguments)) => {
            partition::simulate(&arguments, out)?;
        }
        Command::Detector(detector::Detector::Simulate(arguments)) => {
            detector::simulate(&arguments, out)?;
        }
        Command::Detector(command) => {
            let body = async |session: &_| detector::operate(session, &global, command, out).await;
            with_session(&global, Interrupts::End, body).await?;
        }
        Command::Plugin(args::Plugin::Top(options)) => {
            let config = connect::config(&global)?;
            let body = async |session: &_| top::run(session, &config, &options, out).await;
            with_session(&global, Interrupts::End, body).await?;
        }
        Command::Plugin(args::Plugin::Shadow(options)) => {
            let body = async |session: &_| shadow::run(session, &options, out).await;
            with_session(&global, Interrupts::HandledByCommand, body).await?;
        }
        Command::Plugin(args::Plugin::Record(options)) => {
            let body = async |session: &_| record::run(session, &options, out).await;
            with_session(&global, Interrupts::HandledByCommand, body).await?;
        }
        Command::Import(options) => {
            let body = async |session: &_| import::run(session, &options, out).await;
            with_session(&global, Interrupts::HandledByCommand, body).await?;
        }
        Command::Bench(arguments) => bench::run(&global, &arguments, out).await?,
        Command::Backup(command) => backup::run(&global, command, out).await?,
        Command::Restore(options) => {
            let reading = options.to_time.and_then(args::Moment::reading);
            reading.into_iter().for_each(note);
            restore::run(&options, out).await?;
        }
        Command::Certificate(options) => certificate::issue(&global, &options, out)?,
        Command::Cluster(command) => match command {
            Cluster::Status => cluster::status(&global, out).await?,
            Cluster::UpgradeCheck => cluster::check_upgrade(&global, out).await?,
            Cluster::Add(options) => servers::add(&global, options, None, out).await?,
            Cluster::Replace { server, by } => {
                servers::add(&global, by, Some(ServerId(server)), out).await?;
            }
            Cluster::Remove {
                server,
                accept_fewer_failures,
            } => servers::remove(&global, ServerId(server), accept_fewer_failures, out).await?,
            Cluster::Move { server, to } => {
                servers::move_server(&global, ServerId(server), to, out).await?;
            }
            Cluster::RotateCertificates { authority } => {
                certificate::rotate(&global, authority, out).await?;
            }
            Cluster::Transfer { to } => {
                servers::transfer(&global, to.map(ServerId), out).await?;
            }
        },
        Command::Lock(arguments) => {
            let body = async |supervisor: &mut _| job::lock(supervisor, arguments).await;
            return with_supervisor(&global, body).await;
        }
        Command::Hold(arguments) => {
            let body = async |supervisor: &mut _| job::hold(supervisor, arguments).await;
            return with_supervisor(&global, body).await;
        }
        Command::Member(args::Member::Join(arguments)) => {
            let body = async |supervisor: &mut _| member::join(supervisor, arguments).await;
            return with_supervisor(&global, body).await;
        }
        command => {
            let (input, timeout) = (node::input(&command)?, connect::timeout(&global));
            let body = async |session: &_| operate(session, command, input, timeout, out).await;
            with_session(&global, Interrupts::End, body).await?;
        }
    }
    Ok(0)
}

/// Runs the commands that consist of one request in a session.
async fn operate(
    session: &folkmoot_client::Session,
    command: Command,
    input: Vec<u8>,
    timeout: Duration,
    out: Output,
) -> Result<(), Failure> {
    match command {
        Command::Get { path, read } => node::get(session, &path, read, out).await,
        Command::Set {
            path,
            expect,
            guards,
            value: _,
        } => node::set(session, &path, input, expect, &guards.guards, out).await,
        Command::Create(arguments) => node::create(session, arguments, input, out).await,
        Command::Delete {
            path,
            expect,
            guards,
        } => node::delete(session, &path, expect, &guards.guards, out).await,
        Command::Ls { path, read } => node::list(session, &path, read, out).await,
        Command::Stat { path, read } => node::stat(session, &path, read, out).await,
        Command::Watch(arguments) => watch::run(session, arguments, out).await,
        Command::Call {
            mount,
            operation,
            wait,
            guards,
            payload: _,
        } => {
            let call = Call {
                mount,
                operation,
                payload: input,
                wait: wait.map(Duration::from_secs_f64),
            };
            call.run(session, &guards.guards, timeout, out).await
        }
        Command::Plugin(command) => plugin::plugin(session, command, out).await,
        Command::Mount(command) => plugin::mount(session, command, out).await,
        Command::Revoke(arguments) => revoke::run(session, &arguments, out).await,
        Command::Session(command) => session::run(session, command, out).await,
        Command::Member(command) => member::operate(session, command, out).await,
        Command::Partition(command) => partition::operate(session, command, out).await,
        Command::Init(_)
        | Command::Import(_)
        | Command::Bench(_)
        | Command::Server { .. }
        | Command::Dev(_)
        | Command::Join(_)
        | Command::Rebuild { .. }
        | Command::Backup(_)
        | Command::Restore(_)
        | Command::Certificate(_)
        | Command::Lock(_)
        | Command::Hold(_)
        | Command::Detector(_)
        | Command::Cluster(_)
        | Command::CompileComponent { .. } => Ok(()),
    }
}

fn log_to_stderr(cli: &Cli) {
    let serves = matches!(
        cli.command,
        Command::Server { .. } | Command::Join(_) | Command::Rebuild { .. } | Command::Dev(_)
    );
    let shows_plugin = matches!(
        cli.command,
        Command::Plugin(args::Plugin::Project(project::Project::Dev(_)))
    );
    let level = match cli.global.verbose {
        0 if shows_plugin => "warn,folkmoot::plugin=info",
        0 if serves => "warn,folkmoot=info",
        0 => "off",
        1 => "warn,folkmoot=info,folkmoot_client=debug,folkmoot_server=debug",
        _ => "debug,quinn=info,quinn_proto=info",
    };
    log::start(level, serves);
}
