//! Programs under valgrind.

use std::process::Command;

/// Returns a command that runs another one under valgrind, in the same directory and environment.
#[must_use]
pub fn under_valgrind(options: &[&str], plain: &Command) -> Command {
    let mut command = Command::new("valgrind");
    command.arg("--quiet").args(options);
    command.arg(plain.get_program()).args(plain.get_args());
    for (name, value) in plain.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    if let Some(directory) = plain.get_current_dir() {
        command.current_dir(directory);
    }
    command
}
