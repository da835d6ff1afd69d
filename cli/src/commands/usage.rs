//! Reports mistakes in the arguments.

use std::collections::BTreeSet;
use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue};
use folkmoot_io::escape;

use crate::failure::{self, Failure};

/// Prints the help or the mistake, and exits.
pub(super) fn exit(error: clap::Error, program: &Command) -> ! {
    let error = escaped(without_hidden_tips(error, program));
    if !error.use_stderr() || !wants_json() {
        error.exit();
    }
    let text = error.render().to_string();
    let failure = Failure::configuration(text.trim_start_matches("error: ").trim_end());
    failure::report_json(&failure);
    std::process::exit(failure.exit.into())
}

/// Finds `--output json` among arguments that cannot be parsed.
fn wants_json() -> bool {
    let arguments = std::env::args_os().take_while(|argument| argument != "--");
    let arguments: Vec<_> = arguments.collect();
    let is_joined = |one: &OsString| {
        ["--output=json", "-ojson", "-o=json"]
            .iter()
            .any(|of| one == of)
    };
    let is_pair = |two: &[OsString]| two == ["--output", "json"] || two == ["-o", "json"];
    arguments.iter().any(is_joined) || arguments.windows(2).any(is_pair)
}

/// Removes the tips that name hidden commands and options, or former names.
fn without_hidden_tips(mut error: clap::Error, program: &Command) -> clap::Error {
    let command = std::env::args_os().skip(1).fold(program, |command, word| {
        command.find_subcommand(word).unwrap_or(command)
    });
    let options = command.get_arguments().chain(program.get_arguments());
    let options = options.filter(|of| !of.is_hide_set());
    let options = options.filter_map(|of| Some(format!("--{}", of.get_long()?)));
    let commands = command.get_subcommands().filter(|of| !of.is_hide_set());
    let commands = commands
        .map(Command::get_name)
        .chain(["help", "--help", "--version"]);
    let shown: BTreeSet<_> = options.chain(commands.map(str::to_owned)).collect();
    for kind in [ContextKind::SuggestedSubcommand, ContextKind::SuggestedArg] {
        let mut names = match error.remove(kind) {
            Some(ContextValue::Strings(names)) => names,
            Some(ContextValue::String(name)) => vec![name],
            _ => continue,
        };
        names.retain(|name| shown.contains(name));
        if !names.is_empty() {
            error.insert(kind, ContextValue::Strings(names));
        } else if kind == ContextKind::SuggestedArg {
            // The usage repeats the suggested option.
            error.remove(ContextKind::Usage);
        }
    }
    error
}

/// Escapes the arguments that an error repeats.
fn escaped(mut error: clap::Error) -> clap::Error {
    let texts = error.context().filter_map(|(kind, value)| match value {
        ContextValue::String(text) => Some((kind, escape::line(text).into_owned())),
        _ => None,
    });
    for (kind, text) in texts.collect::<Vec<_>>() {
        if error.get(kind) != Some(&ContextValue::String(text.clone())) {
            error.insert(kind, ContextValue::String(text));
            // Its suggestion repeats the argument.
            error.remove(ContextKind::Suggested);
        }
    }
    error
}
