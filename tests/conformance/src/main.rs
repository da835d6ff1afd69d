//! `cargo xtask conformance`, and the adapter of the Rust client.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand};
use folkmoot_conformance::{
    Api, CASES, Case, Language, Program, Transport, adapter, check, matrix, wrong,
};

/// Run the conformance suite.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask conformance", disable_help_subcommand = true)]
struct Arguments {
    /// Run only the cases whose names contain one of these.
    #[arg(value_name = "CASE")]
    names: Vec<String>,
    /// Test only this client.
    #[arg(long)]
    client: Option<Api>,
    /// Run this program in place of the client's adapter, for example to test a client of your own.
    #[arg(long, value_name = "PROGRAM", requires = "client")]
    adapter: Option<PathBuf>,
    /// Use only this way to the servers.
    #[arg(long)]
    transport: Option<Transport>,
    /// Run only the combinations that `cargo xtask test --all` runs.
    #[arg(long)]
    sample: bool,
    /// Run each case with a wrong client, and check that it fails for the expected reason.
    #[arg(long, conflicts_with_all = ["client", "transport", "sample"])]
    wrong: bool,
    /// Print the commands, replies and events of all cases, not only of those that fail.
    #[arg(long, conflicts_with = "wrong")]
    verbose: bool,
    #[command(subcommand)]
    role: Option<Role>,
}

#[derive(Debug, Subcommand)]
enum Role {
    /// Be the adapter of the Rust client.
    #[command(hide = true)]
    Adapter,
}

fn main() -> ExitCode {
    let Arguments {
        names,
        client,
        adapter: given,
        transport,
        sample,
        wrong,
        verbose,
        role,
    } = Arguments::parse();
    if let Some(Role::Adapter) = role {
        adapter::run();
        return ExitCode::SUCCESS;
    }
    let is_unknown = |name: &&String| !CASES.iter().any(|case| case.name.contains(*name));
    if let Some(case) = names.iter().find(is_unknown) {
        let names: Vec<_> = CASES.iter().map(|known| known.name).collect();
        let message = format!(
            "no case matches `{case}`: choose from\n  {}",
            names.join("\n  ")
        );
        Arguments::command()
            .error(clap::error::ErrorKind::InvalidValue, message)
            .exit();
    }
    let is_named =
        |case: &&Case| names.is_empty() || names.iter().any(|name| case.name.contains(name));
    let passed = if wrong {
        wrong::check(&Vec::from_iter(CASES.iter().filter(is_named)))
    } else {
        let installed = Language::installed();
        let mut cells = if sample {
            matrix::sample()
        } else {
            matrix::all()
        };
        cells.retain(|cell| {
            is_named(&cell.case)
                && client.map_or(installed.contains(&cell.api.language()), |api| {
                    api == cell.api
                })
                && transport.is_none_or(|transport| transport == cell.transport)
        });
        if cells.is_empty() {
            let message = "no combination matches these options: leave one out";
            Arguments::command()
                .error(clap::error::ErrorKind::ArgumentConflict, message)
                .exit();
        }
        let program = |api: Api| {
            given
                .as_deref()
                .map_or_else(|| api.adapter(), Program::given)
        };
        check(&cells, program, verbose)
    };
    ExitCode::from(u8::from(!passed))
}
