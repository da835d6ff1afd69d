//! Reads an unfinished command line, to find out what its last word stands for.

use clap::{Arg, ArgAction, Command};

/// The names that a word can have in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    Node,
    Group,
    Mount,
    /// `MOUNT/NAME`.
    NameInMount,
    MountOrGroup,
}

/// A command line up to the cursor.
pub(super) struct Line {
    /// The words before the last one, without their quotes.
    before: Vec<String>,
    /// The word at the cursor, which can be empty.
    pub(super) word: String,
    /// The quote that is open at the cursor.
    quote: Option<char>,
    ends_with_backslash: bool,
}

/// The meaning of a line whose last word is a name in the cluster.
pub(super) struct Question {
    pub(super) wanted: Wanted,
    /// The ids and the values of the options.
    pub(super) options: Vec<(String, String)>,
}

impl Line {
    /// Splits a line at spaces, as a shell does. Expands nothing.
    pub(super) fn split(text: &str) -> Self {
        let mut before = Vec::new();
        let mut word: Option<String> = None;
        let mut quote = None;
        let mut is_escaped = false;
        for letter in text.chars() {
            if std::mem::take(&mut is_escaped) {
                if letter != '\n' {
                    word.get_or_insert_default().push(letter);
                }
                continue;
            }
            match (letter, quote) {
                ('\\', None | Some('"')) => is_escaped = true,
                (' ' | '\t' | '\n', None) => before.extend(word.take()),
                ('\'' | '"', None) => {
                    quote = Some(letter);
                    word.get_or_insert_default();
                }
                _ if quote == Some(letter) => quote = None,
                _ => word.get_or_insert_default().push(letter),
            }
        }
        Self {
            before,
            word: word.unwrap_or_default(),
            quote,
            ends_with_backslash: is_escaped,
        }
    }

    /// Returns the question, unless the last word is a command, an option, a file or any other text.
    pub(super) fn question(&self, mut program: Command) -> Option<Question> {
        // This gives each command the global options.
        program.build();
        let mut command = &program;
        let mut names = Vec::new();
        let mut options = Vec::new();
        let mut positionals = 0;
        let mut words = self.before.iter().skip(1);
        while let Some(word) = words.next() {
            if word.starts_with('-') && word != "-" {
                let (option, attached) = find_option(command, word)?;
                let id = option.get_id().to_string();
                if let Some(value) = attached {
                    options.push((id, value.to_owned()));
                    continue;
                }
                for _ in 0..option.get_num_args()?.min_values() {
                    options.push((id.clone(), words.next()?.clone()));
                }
            } else if let Some(inner) = command.find_subcommand(word) {
                names.push(inner.get_name());
                command = inner;
            } else {
                positionals += 1;
            }
        }
        if self.word.starts_with('-') {
            return None;
        }
        let arguments = || command.get_positionals().filter(|it| !it.is_last_set());
        let repeated = arguments().find(|it| matches!(it.get_action(), ArgAction::Append));
        let argument = arguments().nth(positionals).or(repeated)?;
        let wanted = wanted(&names, argument.get_value_names()?.first()?)?;
        Some(Question { wanted, options })
    }

    /// Returns the text that continues the last word to `candidate`, quoted for bash. The cluster's users
    /// choose the names, so no letter of a name may reach the shell as syntax.
    pub(super) fn continuation(&self, candidate: &str) -> Option<String> {
        let mut text = String::new();
        for letter in candidate.strip_prefix(&self.word)?.chars() {
            let is_plain = letter.is_alphanumeric() || "/._-+,%".contains(letter);
            match self.quote {
                _ if is_plain => text.push(letter),
                None => text.extend(['\\', letter]),
                Some('"') if "\"$`\\".contains(letter) => text.extend(['\\', letter]),
                Some(quote @ '"') if letter == '!' => text.extend([quote, '\\', letter, quote]),
                Some(quote) if letter == quote => text.extend([quote, '\\', letter, quote]),
                Some(_) => text.push(letter),
            }
        }
        match self.ends_with_backslash {
            true => text.strip_prefix('\\').map(str::to_owned),
            false => Some(text),
        }
    }
}

/// Returns the last option in a word such as `--context=FILE` or `-vojson`, and its value in that word.
fn find_option<'a>(command: &'a Command, word: &'a str) -> Option<(&'a Arg, Option<&'a str>)> {
    if let Some(long) = word.strip_prefix("--") {
        let (name, value) = long
            .split_once('=')
            .map_or((long, None), |(name, value)| (name, Some(value)));
        let has_name = |option: &&Arg| {
            option.get_long() == Some(name)
                || option
                    .get_all_aliases()
                    .is_some_and(|aliases| aliases.contains(&name))
        };
        return Some((command.get_arguments().find(has_name)?, value));
    }
    let mut letters = word.strip_prefix('-')?.chars();
    loop {
        let letter = letters.next()?;
        let has_letter = |option: &&Arg| {
            option.get_short() == Some(letter)
                || option
                    .get_all_short_aliases()
                    .is_some_and(|aliases| aliases.contains(&letter))
        };
        let option = command.get_arguments().find(has_letter)?;
        match letters.as_str() {
            "" => return Some((option, None)),
            value if option.get_action().takes_values() => return Some((option, Some(value))),
            _ => {}
        }
    }
}

/// Decides by an argument's name in the help, so that new commands are covered too.
fn wanted(command: &[&str], argument: &str) -> Option<Wanted> {
    match (command, argument) {
        // These are files.
        (["auth", ..], _) => None,
        (["revoke"], "PATH") | (_, "MOUNT/NAME") => Some(Wanted::NameInMount),
        (["mount", verb], "PATH") if *verb != "add" => Some(Wanted::Mount),
        (_, "PATH") => Some(Wanted::Node),
        (_, "GROUP") => Some(Wanted::Group),
        (_, "MOUNT") => Some(Wanted::Mount),
        (_, "PATH|GROUP" | "PATH|GROUP|PLUGIN") => Some(Wanted::MountOrGroup),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::commands::Cli;

    #[test]
    fn the_place_of_a_word_decides_what_it_stands_for() {
        for (text, expected) in [
            ("get ", Some(Wanted::Node)),
            ("get /a /", Some(Wanted::Node)),
            ("--endpoints a:1 -vo json ls -R /a", Some(Wanted::Node)),
            ("put --ttl=5 \\\n  '/a b", Some(Wanted::Node)),
            ("mount add /", Some(Wanted::Node)),
            ("mount show /", Some(Wanted::Mount)),
            ("call ", Some(Wanted::Mount)),
            ("lock /l", Some(Wanted::NameInMount)),
            ("consume /q", Some(Wanted::NameInMount)),
            ("member forget w", Some(Wanted::Group)),
            ("partition map ", Some(Wanted::Group)),
            ("plugin logs ", Some(Wanted::MountOrGroup)),
            ("ge", None),
            ("mount ", None),
            ("get --", None),
            ("get --context /", None),
            ("put /a /", None),
            ("put '' /", None),
            ("export /a /", None),
            ("auth apply /", None),
            ("lock /locks/a -- get /", None),
        ] {
            let question = Line::split(&format!("folkmoot {text}")).question(Cli::command());
            assert_eq!(question.map(|it| it.wanted), expected, "{text}");
        }
    }
}
