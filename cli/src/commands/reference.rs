//! Generates `docs/reference/commands.md` from the definitions of the commands.

#![cfg(test)]

use std::collections::BTreeMap;

use clap::{Arg, ArgAction, Command, CommandFactory as _};

const INTRODUCTION: &str = "\
# Commands

<!-- Generated from cli/src/commands: FOLKMOOT_GOLDEN=write cargo test -p folkmoot page_of_commands -->

`folkmoot COMMAND --help` has more details. SECONDS can also be a duration such as `500ms` or `2m`, and BYTES a size such as `64MiB`.
Results go to stdout, errors and notes to stderr. [Error and exit codes](errors.md) have their own page.

## Global options
";

/// The length up to which a description is easier to read again than to look up. That of a
/// positional argument, such as "Name of the group.", is obvious instead.
const SHORT_BYTES: usize = 40;

struct Page {
    text: String,
    /// The command that has each description first.
    described: BTreeMap<String, String>,
}

impl Page {
    fn add_subcommands(&mut self, parent: &Command, prefix: &str) {
        for command in parent.get_subcommands().filter(|sub| !sub.is_hide_set()) {
            let name = format!("{prefix}{}", command.get_name());
            let level = if prefix.is_empty() { "##" } else { "###" };
            let positionals = command.get_positionals().map(|argument| match argument {
                _ if argument.is_last_set() => format!(" -- {}", form(argument)),
                _ if argument.is_required_set() => format!(" {}", form(argument)),
                _ => format!(" [{}]", form(argument)),
            });
            let usage: String = positionals.collect();
            let summary = command.get_about().unwrap();
            self.text += &format!("\n{level} `{name}{usage}`\n\n{summary}.\n");
            self.add_arguments(command, &name);
            self.add_subcommands(command, &format!("{name} "));
        }
    }

    fn add_arguments(&mut self, command: &Command, name: &str) {
        let mut list = String::new();
        let mut shared: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for argument in command.get_arguments().filter(|arg| !arg.is_hide_set()) {
            let (form, meaning) = (format!("`{}`", form(argument)), meaning(argument));
            let item = format!("- {form}: {meaning}\n");
            let first = self.described.entry(item.clone()).or_insert(name.into());
            if first != name && meaning.len() > SHORT_BYTES {
                shared.entry(first.clone()).or_default().push(form);
            } else if first == name || !argument.is_positional() {
                list += &item;
            }
        }
        for (first, forms) in shared {
            list += &format!("- {}: As for `{first}`.\n", forms.join(", "));
        }
        if !list.is_empty() {
            self.text += &format!("\n{list}");
        }
    }
}

/// Returns an argument as you type it.
fn form(argument: &Arg) -> String {
    let values = argument.get_value_names().unwrap_or_default().join(" ");
    match (argument.get_long(), argument.get_action()) {
        (None, ArgAction::Append) => format!("{values}..."),
        (None, _) => values,
        (Some(long), action) if !action.takes_values() => format!("--{long}"),
        (Some(long), _) if argument.is_require_equals_set() => format!("--{long}[={values}]"),
        (Some(long), _) => format!("--{long} {values}"),
    }
}

fn meaning(argument: &Arg) -> String {
    let help = argument.get_help().unwrap().to_string();
    // Some help texts end with a default in brackets.
    let (help, default) = help.split_once(". [").unwrap_or((&help, ""));
    let mut sentences = vec![help.trim_end_matches('.').to_owned()];
    if let Some((first, rest)) = default.trim_end_matches(']').split_at_checked(1) {
        sentences.push(first.to_uppercase() + rest);
    }
    let mut choices = argument.get_possible_values();
    choices.retain(|choice| !choice.is_hide_set());
    if !choices.is_empty() && argument.get_action().takes_values() {
        let names: Vec<_> = choices.iter().map(|choice| choice.get_name()).collect();
        sentences.push(format!("Values: `{}`", names.join("`, `")));
    }
    let defaults = argument.get_default_values().iter();
    let defaults = defaults.filter(|value| !value.is_empty());
    sentences.extend(defaults.map(|value| format!("Default: `{}`", value.display())));
    let variable = argument.get_env();
    sentences.extend(variable.map(|name| format!("Variable: `{}`", name.display())));
    sentences.extend(
        argument
            .get_short()
            .map(|short| format!("Short: `-{short}`")),
    );
    if argument.is_required_set() && !argument.is_positional() {
        sentences.push("Required".to_owned());
    }
    sentences.join(". ") + "."
}

#[test]
fn the_page_of_commands_is_current() {
    let program = super::Cli::command();
    let mut page = Page {
        text: INTRODUCTION.to_owned(),
        described: BTreeMap::new(),
    };
    page.add_arguments(&program, "folkmoot");
    page.add_subcommands(&program, "");
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/commands.md");
    if std::env::var_os("FOLKMOOT_GOLDEN").is_some_and(|value| value == "write") {
        std::fs::write(path, &page.text).unwrap();
    }
    let is_current = std::fs::read_to_string(path).unwrap() == page.text;
    assert!(is_current, "run this test with FOLKMOOT_GOLDEN=write");
}
