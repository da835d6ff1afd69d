//! The help of `folkmoot` itself: the first commands to try, and all commands in groups.

use clap::Command;

const FIRST_STEPS: &str = "  folkmoot dev                              # Start a local server.
  folkmoot put /greeting hello              # In another terminal: write a node,
  folkmoot get /greeting                    # read it,
  folkmoot lock /locks/nightly -- echo hi   # and run a command under a lock.";

/// The headings and their commands. Clap has only one heading for all subcommands.
const GROUPS: [(&str, &str); 8] = [
    (
        "Nodes",
        "get put create set delete ls stat watch txn export import",
    ),
    (
        "Locks, queues and sessions",
        "lock hold revoke consume session",
    ),
    ("Groups and partitions", "group member partition detector"),
    ("Plugins", "plugin mount call"),
    ("Servers", "dev init server join rebuild cluster"),
    ("Backups", "backup restore"),
    ("Security and quotas", "auth certificate audit quota"),
    ("Tools", "bench completions man"),
];

/// Replaces the layout of the help. Man pages and completions use the definitions without it.
pub(crate) fn with_overview(program: Command) -> Command {
    let bold = *program.get_styles().get_header();
    let group = |(heading, names)| format!("{bold}{heading}:{bold:#}\n{}", list(&program, names));
    let groups = GROUPS.map(group).join("\n");
    program.help_template(format!(
        "{{about}}\n\n\
         {bold}Try it:{bold:#}\n{FIRST_STEPS}\n\n\
         {{usage-heading}} {{usage}}\n\n\
         {groups}\n\
         Run `folkmoot help COMMAND` for the arguments and options of a command.\n\n\
         {bold}Options:{bold:#}\n{{options}}{{after-help}}"
    ))
}

/// Returns the commands with their summaries, which clap wraps to the width of the terminal.
fn list(program: &Command, names: &'static str) -> String {
    let commands = names.split(' ').filter_map(|name| {
        let summary = program.find_subcommand(name)?.get_about()?;
        Some(Command::new(name).about(summary.clone()))
    });
    let mut group = Command::new("group")
        .subcommands(commands)
        .disable_help_subcommand(true)
        .max_term_width(super::HELP_COLUMNS_MAX)
        .help_template("{subcommands}");
    group.render_help().ansi().to_string()
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};

    use super::*;
    use crate::commands::Cli;

    #[test]
    fn each_visible_command_is_in_exactly_one_group() {
        let program = Cli::command();
        let visible = program.get_subcommands().filter(|of| !of.is_hide_set());
        let mut visible: Vec<_> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<_> = GROUPS.iter().flat_map(|(_, of)| of.split(' ')).collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }

    #[test]
    fn the_first_steps_are_valid() {
        for line in FIRST_STEPS.lines() {
            let words = line.split_whitespace().take_while(|word| *word != "#");
            Cli::try_parse_from(words).expect(line);
        }
    }
}
