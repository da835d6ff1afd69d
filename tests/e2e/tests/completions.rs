//! The completion of paths, groups and mounts, in real shells.

use std::fs;
use std::net::{TcpListener, UdpSocket};
use std::process::Command;
use std::time::{Duration, Instant};

use folkmoot_e2e::{Cli, Cluster, Process, free_ports, program};
use folkmoot_test_needs::{Need, available};
use serde_json::json;

use crate::support::words;

/// A name that a shell would split, expand and execute.
const ODD: &str = r#"/odd/a b:'"$(id)!\*"#;

/// For each shell, a program that prints the candidates for the line `$TYPED`, which ends with `$WORD`.
const BASH: &str = r#"source ./bash; COMP_LINE=$TYPED; COMP_POINT=${#TYPED}
    _folkmoot folkmoot "$WORD" ""; printf '%s\n' "${COMPREPLY[@]}""#;
const ZSH: &str = r#"compdef() { }; compadd() { print -rl -- ${@[${@[(i)--]}+1,-1]} }; source ./zsh
    words=(${(z)${TYPED%$WORD}} "$WORD"); CURRENT=$#words; PREFIX=$WORD; _folkmoot; true"#;
const FISH: &str = r#"source ./fish; complete --do-complete "$TYPED""#;

/// Runs a program in a shell that has the environment of `cli`, and `folkmoot` in its path.
fn in_shell(cli: &Cli, shell: &str, script: &str, variables: [(&str, &str); 2]) -> String {
    let generator = cli.command(&[]);
    let home = generator.get_current_dir().unwrap();
    fs::write(home.join(shell), cli.text(&["completions", shell])).unwrap();
    let mut command = Command::new(shell);
    for (name, value) in generator.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    let programs = program("folkmoot").with_file_name("");
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    command.current_dir(home).env("PATH", path).envs(variables);
    // Otherwise, fish reads all man pages in the background.
    command.args((shell == "fish").then_some("--no-config"));
    let ran = Process::start(command.args(["-c", script]))
        .end()
        .succeeded();
    assert_eq!(ran.stderr, "", "{variables:?}");
    ran.stdout
}

fn complete(cli: &Cli, (shell, script): (&str, &str), line: &str) -> Vec<String> {
    let word = line.rsplit(' ').next().unwrap();
    let typed = format!("folkmoot {line}");
    let printed = in_shell(cli, shell, script, [("TYPED", &typed), ("WORD", word)]);
    let lines = printed.lines().filter(|line| !line.is_empty());
    lines.map(str::to_owned).collect()
}

fn cluster_with_names() -> Cluster {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    for path in ["/app/colour", "/app/count", "/apple", ODD] {
        cli.run_ok(&["put", "--parents", path, "x"]);
    }
    cli.run_ok(&words("partition create shards --ranges 1"));
    cli.run_ok(&words("mount add /locks lock"));
    cluster
}

fn assert_completes(cli: &Cli, shell: (&str, &str)) {
    for (line, expected) in [
        ("get /ap", &["/app", "/apple"][..]),
        ("get /app", &["/app", "/apple"]),
        ("put /app/", &["/app/colour", "/app/count"]),
        ("delete -r /od", &["/odd", "/odd/"]),
        ("member list ", &["shards"]),
        ("mount show /", &["/locks"]),
        ("lock /l", &["/locks/"]),
        // The machine has these files.
        ("get /us", &[]),
        ("get /usr/", &[]),
    ] {
        // A busy machine can need more than the usual second.
        let line = format!("--timeout 30 {line}");
        assert_eq!(complete(cli, shell, &line), expected, "{}: {line}", shell.0);
    }
}

#[test]
fn bash_completes_paths_groups_and_mounts() {
    let cluster = cluster_with_names();
    let cli = cluster.cli();
    assert_completes(&cli, ("bash", BASH));
    // The first thousand names have a longer beginning in common than all of them.
    let many = (0..1000)
        .map(|number| format!("/many/a{number}"))
        .chain(["/many/b".to_owned()]);
    let many = many.map(|path| json!({"op": "put", "path": path, "data": "", "parents": true}));
    let file = cluster.folder().join("many.json");
    fs::write(
        &file,
        json!({"operations": Vec::from_iter(many)}).to_string(),
    )
    .unwrap();
    cli.run_ok(&["txn", &file.to_string_lossy()]);
    let offered = |word: &str| complete(&cli, ("bash", BASH), &format!("--timeout 30 get {word}"));
    assert_eq!(offered("/many/")[..2], ["/many/", "/many/a0"]);
    assert_eq!(offered("/many/b"), ["/many/b"]);

    // Bash must read each candidate as the name. It replaces only the text after a quote or a colon.
    for (kept, word, closing) in [
        ("", "/odd/", ""),
        ("", r"/odd/a\", ""),
        (r"/odd/a\ b:", "", ""),
        ("'", "/odd/", "'"),
        ("\"", "/odd/", "\""),
    ] {
        let typed = format!("folkmoot --timeout 30 get {kept}{word}");
        let variables = [("TYPED", typed.as_str()), ("WORD", word)];
        let candidate = in_shell(&cli, "bash", BASH, variables);
        let echo = format!("printf %s {kept}{}{closing}", candidate.trim_end());
        assert_eq!(in_shell(&cli, "bash", &echo, variables), ODD, "{typed}");
    }
}

#[test]
fn zsh_and_fish_complete_paths_groups_and_mounts() {
    if !available(Need::ZshAndFish) {
        return;
    }
    let cluster = cluster_with_names();
    for shell in [("zsh", ZSH), ("fish", FISH)] {
        assert_completes(&cluster.cli(), shell);
    }
}

#[test]
fn completion_asks_the_cluster_of_the_line_and_is_silent_without_one() {
    let cluster = Cluster::start(1);
    cluster.cli().run_ok(&["put", "/app", "x"]);
    let home = tempfile::tempdir().unwrap();
    let cli = Cli::at_home(home.path());
    let offered = |options: &str| complete(&cli, ("bash", BASH), &format!("get {options} /a"));
    assert_eq!(offered(""), [""; 0]);
    let context = cluster.folder().join("context.toml");
    let context = format!("--context={}", context.display());
    assert_eq!(offered(&format!("{context} --timeout 30")), ["/app"]);

    let silent = format!("127.0.0.1:{}", free_ports(1)[0]);
    let _udp = UdpSocket::bind(&silent).unwrap();
    let _tcp = TcpListener::bind(&silent).unwrap();
    let began = Instant::now();
    assert_eq!(offered(&format!("{context} --endpoints {silent}")), [""; 0]);
    // Any other command waits for ten seconds.
    assert!(began.elapsed() < Duration::from_secs(8));
}
