//! The `folkmoot` command: it runs servers, and is the client of operators and plugin authors.

mod args;
mod auto;
mod backups;
mod commands;
mod components;
mod connect;
mod failure;
mod follow;
mod former_leases;
mod hold;
mod input;
mod own_program;
mod renamed;
mod supervise;
mod ui;

use std::process::ExitCode;

use crate::commands::job::args::Grants;
use crate::commands::plugin::args::Plugin;
use crate::commands::plugin::project::Project;
use crate::commands::{Cli, Command};
use crate::failure::{Code, Failure};
use crate::ui::log;

/// A server often frees memory on another thread than the one that allocated it. With the system's
/// allocator, this took a third of the execution stage's time. jemalloc also reuses the memory that
/// was freed last, which is still in the cache.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Returns unused memory to the system after a second. By default, an idle server would keep it.
///
/// All threads share one arena, and another for large buffers. Otherwise each arena keeps the addresses of its
/// own peak, which resource limits count as used. The state could not reuse them, because any thread can run
/// execution.
#[expect(unsafe_code, reason = "jemalloc reads its options from this symbol")]
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_OPTIONS: &[u8; 79] = match cfg!(target_arch = "aarch64") {
    // With pages of 64 KiB, jemalloc ignores a lower threshold.
    true => b"narenas:1,background_thread:true,dirty_decay_ms:1000,oversize_threshold:262144\0",
    false => b"narenas:1,background_thread:true,dirty_decay_ms:1000,oversize_threshold:65536\0\0",
};

fn main() -> ExitCode {
    if supervise::is_helper() {
        return supervise::run_helper();
    }
    let cli = Cli::from_process();
    if let Command::CompileComponent {
        component,
        compiled,
    } = &cli.command
    {
        // This must run before there are other threads: it limits its own process.
        return folkmoot_host::compile::compile_main(component, compiled);
    }
    if cli.command.has_job() {
        // This must run before there are other threads: they inherit the signal mask.
        supervise::block_signals();
    }
    let logging = log_to_stderr(&cli);
    let format = cli.global.output;
    let command = cli.command.run(&cli.global);
    let result = logging.and_then(|()| run_with_background_runtime(command));
    let exit = result.unwrap_or_else(|failure| {
        let failure = match &cli.path {
            Some(path) => path.explain(failure),
            None => failure,
        };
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
    let failed = |error: std::io::Error| Code::Runtime.because(error);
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

fn log_to_stderr(cli: &Cli) -> Result<(), Failure> {
    let serves = matches!(
        cli.command,
        Command::Server { .. } | Command::Join(_) | Command::Rebuild { .. } | Command::Dev(_)
    );
    let shows_plugin = matches!(
        cli.command,
        Command::Plugin(Plugin::Project(Project::Dev(_)))
    );
    let consumes = matches!(cli.command, Command::Job(Grants::Consume(_)));
    let level = match cli.global.verbose {
        0 if shows_plugin => "warn,folkmoot::plugin=info",
        0 if serves => "warn,folkmoot=info",
        0 if consumes => "folkmoot_client::service=warn",
        0 => "off",
        1 => "warn,folkmoot=info,folkmoot_client=debug,folkmoot_server=debug",
        _ => "debug,quinn=info,quinn_proto=info",
    };
    log::start(level, serves)
}
