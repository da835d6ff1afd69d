//! Tips for arguments that cannot be parsed, above all for the words of etcdctl, zkCli and consul.

use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Commands that do not exist, separated by commas, and the tip for them. They are in lower case.
const COMMANDS: &[(&str, &str)] = &[
    ("version", "use `folkmoot --version`"),
    (
        "status, health, info, endpoint, alarm, operator, leader, config, cluster health, cluster list, cluster members",
        "to see the servers and their health, use `folkmoot cluster status`",
    ),
    (
        "members, catalog, services",
        "to list the servers, use `folkmoot cluster status`\n\
      to list the instances of a service, use `folkmoot member list GROUP`",
    ),
    (
        "elect, election, campaign",
        r#"to run a command as the leader, use `folkmoot hold /elections acquire '{"name":"NAME","id":"ID"}' -- COMMAND`"#,
    ),
    (
        "semaphore",
        r#"use `folkmoot hold /semaphores acquire '{"name":"NAME"}' -- COMMAND`"#,
    ),
    (
        "unlock, release",
        "a lock is released when its command ends\n\
      to take it away from its holder, use `folkmoot revoke /locks/NAME`",
    ),
    (
        "locks",
        "to list the holders of locks, use `folkmoot mount show /locks`",
    ),
    ("del, rm, remove", "use `folkmoot delete /PATH`"),
    ("deleteall, rmr", "use `folkmoot delete --recursive /PATH`"),
    (
        "kv",
        "omit 'kv': use `folkmoot put /PATH VALUE`, `folkmoot get /PATH` or `folkmoot delete /PATH`",
    ),
    ("cat, read", "use `folkmoot get /PATH`"),
    (
        "list, ls2, keys, tree, getallchildrennumber",
        "use `folkmoot ls /PATH` or `folkmoot ls --recursive /PATH`",
    ),
    ("mk, mkdir", "use `folkmoot create --parents /PATH`"),
    ("exists", "use `folkmoot stat /PATH`"),
    (
        "sync",
        "to read the latest value, use `folkmoot get --linearizable /PATH`",
    ),
    ("addwatch", "use `folkmoot watch --recursive /PATH`"),
    ("multi, transaction", "use `folkmoot txn FILE`"),
    (
        "lease, ttl, session create",
        "for a node with a TTL, use `folkmoot put /PATH VALUE --ttl 60`\n\
      for a node that ends with its session, use `folkmoot create --ephemeral /PATH`\n\
      to list the sessions, use `folkmoot session list`",
    ),
    (
        "snapshot, backup save, backup status, backup restore",
        "to save the state, use `folkmoot backup create FILE`\n\
      to check the file, use `folkmoot backup verify FILE`\n\
      to restore it, see `folkmoot restore --help`",
    ),
    (
        "compact, compaction, defrag",
        "servers compact their data automatically",
    ),
    (
        "user, role, acl, getacl, setacl, setquota, delquota, auth enable, auth disable, auth status, quota set",
        "to print the roles, permissions and quotas, use `folkmoot auth export`\n\
      to replace them, use `folkmoot auth apply FILE`",
    ),
    ("whoami", "use `folkmoot auth whoami`"),
    ("listquota", "use `folkmoot quota list`"),
    ("connect, login, addauth", CONTEXT),
    (
        "tls",
        "to issue a certificate, see `folkmoot certificate --help`",
    ),
    (
        "agent, start, serve, run",
        "to start a local server, use `folkmoot dev`\n\
      to create a cluster, see `folkmoot init --help`",
    ),
    ("reconfig, leave, force-leave", SERVERS),
    ("member add, member promote, member update", MEMBERS),
    ("move-leader", "use `folkmoot cluster transfer`"),
    (
        "check, benchmark",
        "to measure a cluster, see `folkmoot bench --help`",
    ),
    ("install, plugin add", "use `folkmoot plugin install FILE`"),
    ("unmount, umount", "use `folkmoot mount remove /PATH`"),
];

/// Commands, options that they do not have, and the tip. Without commands, a row applies to all.
const OPTIONS: &[(&str, &str, &str)] = &[
    ("get, ls, delete, watch", "--recurse, -recurse", RECURSIVE),
    ("delete, watch", "--prefix", RECURSIVE),
    (
        "get",
        "--keys-only, -keys",
        "use `folkmoot ls --recursive /PATH`",
    ),
    (
        "get",
        "--print-value-only",
        "`folkmoot get /PATH` prints only the value",
    ),
    (
        "get",
        "--consistency",
        "to read the latest value, use `folkmoot get --linearizable /PATH`",
    ),
    (
        "get",
        "--rev",
        "earlier values are not kept\n\
      for the changes after a zxid, use `folkmoot watch /PATH --data --from 42`",
    ),
    (
        "get, ls",
        "-s, -detailed",
        "to print the metadata, use `folkmoot stat /PATH`",
    ),
    (
        "get, ls, stat",
        "-w",
        "to watch the node, use `folkmoot watch /PATH`\n\
      for JSON, use '--output json'",
    ),
    (
        "watch",
        "--rev",
        "for the changes after a zxid, use `folkmoot watch /PATH --from 42`",
    ),
    (
        "put",
        "--lease",
        "for a node with a TTL, use `folkmoot put /PATH VALUE --ttl 60`",
    ),
    (
        "put",
        "-cas, --expect",
        "to write only an unchanged node, use `folkmoot put /PATH VALUE --expect-mzxid 42`",
    ),
    ("create", "-e", "use `folkmoot create --ephemeral /PATH`"),
    ("create", "-s", "use `folkmoot create --sequential /PATH`"),
    (
        "create",
        "-t",
        "for a TTL in seconds, use `folkmoot create --ttl 60 /PATH`",
    ),
    (
        "txn",
        "-i, --interactive",
        "a transaction is JSON: see the example in `folkmoot txn --help`",
    ),
    (
        "lock",
        "--ttl",
        "a lock ends with its session: use `folkmoot lock /locks/NAME --session-timeout 60 -- COMMAND`",
    ),
    (
        "",
        "-w, --write-out, --json",
        "for JSON, use '--output json'",
    ),
    ("", "--cacert, --user, -server", CONTEXT),
];

/// The commands that run another one after `--`, and an example of each.
const JOBS: &[(&str, &str)] = &[
    ("lock", "`folkmoot lock /locks/nightly -- echo hi`"),
    (
        "hold",
        r#"`folkmoot hold /locks acquire '{"name":"nightly"}' -- echo hi`"#,
    ),
    (
        "member join",
        "`folkmoot member join workers --id w1 -- sleep 60`",
    ),
    ("consume", "`folkmoot consume /queues/mail -- cat`"),
];

const CONTEXT: &str = "a context file has the endpoints and the credentials: `folkmoot --context FILE ls`\n\
    without one, use '--endpoints', '--ca', '--certificate' and '--key'";
const RECURSIVE: &str = "to include everything below the node, use '--recursive'";
const SERVERS: &str = "to add, replace or remove a server, see `folkmoot cluster --help`";
const MEMBERS: &str = "a member is one of your processes in a group: see `folkmoot group list`\n\
    for the servers, see `folkmoot cluster status` and `folkmoot cluster --help`";

/// Replaces clap's guesses, which go by spelling, if there is a tip for the mistake. `command` is the
/// part that was recognised, such as `member join`.
pub(super) fn add(mut error: clap::Error, command: &str, words: &[String]) -> clap::Error {
    let known = for_word(&error, command, words).map(str::to_owned);
    if let Some(tip) = known.or_else(|| for_job(&error, command, words)) {
        error.remove(ContextKind::SuggestedSubcommand);
        if error.remove(ContextKind::SuggestedArg).is_some() {
            // The usage repeats the suggested option.
            error.remove(ContextKind::Usage);
        }
        let lines = tip.lines().map(|line| line.to_owned().into()).collect();
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(lines));
    }
    error
}

fn has(list: &str, word: &str) -> bool {
    list.split(", ").any(|listed| listed == word)
}

fn is_version(pair: &[String]) -> bool {
    matches!(pair, [option, value] if option == "-v" && value.parse::<u64>().is_ok())
}

fn is_surplus_word(error: &clap::Error) -> bool {
    let unknown = error.get(ContextKind::InvalidArg);
    unknown.is_some_and(|word| !word.to_string().starts_with('-'))
}

fn for_word(error: &clap::Error, command: &str, words: &[String]) -> Option<&'static str> {
    match error.kind() {
        ErrorKind::InvalidSubcommand => {
            let word = error.get(ContextKind::InvalidSubcommand)?;
            let typed = format!("{command} {word}").trim().to_lowercase();
            let (_, tip) = COMMANDS.iter().find(|(names, _)| has(names, &typed))?;
            Some(tip)
        }
        // In zkCli, `-v` takes a version. Here it is `--verbose`, so that one value is left over.
        ErrorKind::UnknownArgument
            if has("set, delete", command) && words.windows(2).any(is_version) =>
        {
            Some("to compare the version first, use '--expect VERSION'")
        }
        // `watch` needs no command, so only a surplus word shows that one was meant.
        ErrorKind::UnknownArgument if command == "watch" && is_surplus_word(error) => {
            Some("put `--` before a command to run, as in `folkmoot watch /PATH -- cat`")
        }
        // In etcdctl, `--prefix` takes no value.
        ErrorKind::InvalidValue if has("get, ls", command) => {
            let option = error.get(ContextKind::InvalidArg)?.to_string();
            option.starts_with("--prefix").then_some(RECURSIVE)
        }
        ErrorKind::UnknownArgument => {
            let unknown = error.get(ContextKind::InvalidArg)?.to_string();
            let letters = unknown.strip_prefix('-')?;
            let mut names = words.iter().filter_map(|word| word.split('=').next());
            // Of a long option with one dash, clap reports only the first unknown letter.
            let typed = names.find(|name| {
                let has_one_dash = name.starts_with('-') && !name.starts_with("--");
                *name == unknown || (has_one_dash && name.contains(letters))
            })?;
            let (.., tip) = OPTIONS.iter().find(|(commands, options, _)| {
                (commands.is_empty() || has(commands, command)) && has(options, typed)
            })?;
            Some(tip)
        }
        ErrorKind::MissingRequiredArgument => {
            has("member list, member remove", command).then_some(MEMBERS)
        }
        _ => None,
    }
}

fn for_job(error: &clap::Error, command: &str, words: &[String]) -> Option<String> {
    let (_, example) = JOBS.iter().find(|(name, _)| *name == command)?;
    let is_misplaced = matches!(
        error.kind(),
        ErrorKind::UnknownArgument | ErrorKind::MissingRequiredArgument
    );
    if !is_misplaced || error.get(ContextKind::SuggestedArg).is_some() {
        None
    } else if words.iter().any(|word| word == "--") {
        Some(format!("a complete example is {example}"))
    } else {
        Some(format!(
            "put `--` before the command to run, as in {example}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::commands::Cli;

    fn mistake(line: &str) -> Option<ErrorKind> {
        let error = Cli::try_parse_from(line.split_whitespace()).err()?;
        error.use_stderr().then_some(error.kind())
    }

    #[test]
    fn each_suggested_command_is_valid() {
        let tips = COMMANDS.iter().chain(JOBS).map(|(_, tip)| *tip);
        for tip in tips.chain(OPTIONS.iter().map(|(.., tip)| *tip)) {
            for line in tip.split('`').skip(1).step_by(2) {
                assert_eq!(mistake(line), None, "{line}");
            }
        }
    }

    #[test]
    fn no_tip_is_for_a_command_or_an_option_that_exists() {
        for name in COMMANDS.iter().flat_map(|(names, _)| names.split(", ")) {
            let line = format!("folkmoot {name}");
            assert_eq!(mistake(&line), Some(ErrorKind::InvalidSubcommand), "{line}");
        }
        for (commands, options, _) in OPTIONS {
            for command in commands.split(", ") {
                for option in options.split(", ") {
                    let line = format!("folkmoot {command} {option}");
                    assert_eq!(mistake(&line), Some(ErrorKind::UnknownArgument), "{line}");
                }
            }
        }
    }
}
