//! `folkmoot completions` and `man`: the help for shells and for `man`, from the definitions of the
//! commands.

pub(crate) mod candidates;
mod line;

use std::path::{Path, PathBuf};

use clap::builder::Resettable::Reset;
use clap::{Arg, Command, Id};
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};
use serde::Serialize;

use crate::args::Format;
use crate::failure::Failure;
use crate::ui::Output;

#[derive(Serialize)]
struct Script {
    shell: String,
    script: String,
}

#[derive(Serialize)]
struct Pages {
    files: Vec<String>,
}

pub(crate) fn completions(program: Command, shell: Shell, out: Output) -> Result<(), Failure> {
    // The names of a new command must be static.
    let mut program = without_hidden(Box::leak(Box::new(program)));
    // The generator would panic at a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program, "folkmoot", &mut script);
    let script = with_cluster(shell, String::from_utf8_lossy(&script).into_owned());
    if out.format == Format::Text {
        return out.raw(script.as_bytes(), b"");
    }
    let shell = shell.to_string();
    out.print("", &Script { shell, script })
}

/// Makes a generated script ask `folkmoot complete-line` for the names in the cluster.
fn with_cluster(shell: Shell, generated: String) -> String {
    let before_generated = |function: &str| {
        let renamed = format!("{function}\n_folkmoot_definitions() {{");
        generated.replacen("_folkmoot() {", &renamed, 1)
    };
    match shell {
        Shell::Bash => before_generated(include_str!("cluster.bash")),
        Shell::Zsh => before_generated(include_str!("cluster.zsh")),
        Shell::Fish => generated + include_str!("cluster.fish"),
        _ => generated,
    }
}

/// Copies a command without its hidden commands and options, which the generators would offer.
fn without_hidden(command: &'static Command) -> Command {
    // The relations of an option can name a hidden one.
    let unrelated = |option: &Arg| {
        let option = option.clone().conflicts_with(Reset::<Id>);
        let option = option.requires(Reset::<Id>).group(Reset::<Id>);
        option.required_unless_present(Reset::<Id>)
    };
    let options = command.get_arguments().filter(|of| !of.is_hide_set());
    let commands = command.get_subcommands().filter(|of| !of.is_hide_set());
    Command::new(command.get_name())
        .about(command.get_about().cloned().unwrap_or_default())
        .version(command.get_version())
        .args(options.map(unrelated))
        .subcommands(commands.map(without_hidden))
}

/// Writes a page for the program and for each of its commands.
pub(crate) fn man(program: Command, directory: &Path, out: Output) -> Result<(), Failure> {
    folkmoot_admin::files::create_directory(directory)?;
    let mut program = program.disable_help_subcommand(true);
    program.build();
    let (mut left, mut files) = (vec![&program], Vec::new());
    while let Some(command) = left.pop() {
        left.extend(command.get_subcommands().filter(|of| !of.is_hide_set()));
        files.push(write_page(command, directory)?.display().to_string());
    }
    files.sort();
    let text = format!("wrote {} pages to {}", files.len(), directory.display());
    out.print(&text, &Pages { files })
}

fn write_page(command: &Command, directory: &Path) -> Result<PathBuf, Failure> {
    let source = concat!("folkmoot ", env!("CARGO_PKG_VERSION"));
    // A date would make packages differ from build to build.
    let page = Man::new(command.clone().after_help(None::<&str>))
        .date("\"\"")
        .source(source)
        .manual("Folkmoot manual");
    // The generator would join the lines of examples and of exit codes.
    let mut notes = Roff::new();
    if let Some(text) = command.get_after_help() {
        notes.control("SH", ["NOTES"]).control("nf", []);
        for line in text.to_string().lines() {
            notes.text([roman(line)]);
        }
        notes.control("fi", []);
    }
    let (file, mut text) = (directory.join(page.get_filename()), Vec::new());
    let written = page.render(&mut text).and_then(|()| {
        notes.to_writer(&mut text)?;
        std::fs::write(&file, text)
    });
    written.map_err(|error| Failure::file(&file, &error))?;
    Ok(file)
}
