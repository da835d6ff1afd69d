//! The help, completions, man pages and errors of usage, which need no cluster.

use std::fs;
use std::process::Command;

use folkmoot_e2e::{Cli, Process};
use folkmoot_test_needs::{Need, available};

use crate::support::words;

#[test]
fn the_help_begins_with_what_to_try_and_groups_the_commands() {
    let home = tempfile::tempdir().unwrap();
    let cli = Cli::at_home(home.path()).with("FOLKMOOT_CONTEXT", "context.toml");
    let bare = Process::start(&mut cli.command(&[])).end();
    assert_eq!(bare.code, Some(2));
    let asked = ["--help", "-h", "help"].map(|word| cli.text(&[word]));
    for help in asked.iter().chain([&bare.stderr]) {
        let parts = [
            "folkmoot dev",
            "Usage:",
            "Nodes:\n  get ",
            "Servers:\n  dev ",
            "--endpoints",
            "Exit codes:",
        ];
        assert!(parts.map(|part| help.find(part).expect(part)).is_sorted());
        assert!(!help.contains("compile-component"), "{help}");
    }
    assert!(!cli.text(&["mount", "--help"]).contains("Nodes:"));
}

#[test]
fn bash_completes_commands_and_options_but_no_hidden_ones() {
    let home = tempfile::tempdir().unwrap();
    let cli = Cli::at_home(home.path());
    for shell in ["zsh", "fish", "elvish", "powershell", "bash"] {
        let script = cli.text(&["completions", shell]);
        assert!(script.contains("keep-existing"), "{shell}");
        assert!(!script.contains("compile-component"), "{shell}");
        fs::write(home.path().join(shell), script).unwrap();
    }
    let complete = |line: &str| {
        let script = r#"source ./bash; COMP_WORDS=(folkmoot "$@"); COMP_CWORD=$#
            function=$(complete -p folkmoot); function=${function#*-F }
            ${function%% *} folkmoot "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[*]}""#;
        let mut bash = Command::new("bash");
        bash.current_dir(home.path()).args(["-c", script, "-"]);
        let ran = Process::start(bash.args(words(line))).end().succeeded();
        ran.stdout.trim_end().to_owned()
    };
    assert_eq!(complete("comp"), "completions");
    assert_eq!(complete("mount op"), "operations");
    assert_eq!(complete("put --tt"), "--ttl");
    assert_eq!(complete("put --output j"), "json");
    assert_eq!(complete("init --mem"), "");
}

#[test]
fn each_command_has_a_man_page() {
    let home = tempfile::tempdir().unwrap();
    let written = Cli::at_home(home.path()).ask(&["man", "man1"]);
    let files = written["files"].to_string();
    assert!(files.contains("man1/folkmoot-mount-add.1"), "{files}");
    assert!(!files.contains("compile-component"), "{files}");
    if !available(Need::Groff) {
        return;
    }
    let mut groff = Command::new("groff");
    let groff = groff.args(["-man", "-Tascii", "-P-cbou", "-ww"]);
    let page = groff.arg(home.path().join("man1/folkmoot-txn.1")).output();
    let page = page.expect("groff");
    assert_eq!(String::from_utf8_lossy(&page.stderr), "");
    let page = String::from_utf8_lossy(&page.stdout);
    for part in ["folkmoot txn [", "--guard", "\"idle\"}],\n"] {
        assert!(page.contains(part), "no {part:?} in {page}");
    }
}

#[test]
fn errors_of_usage_are_json_on_request_and_suggest_nothing_hidden() {
    let home = tempfile::tempdir().unwrap();
    let cli = Cli::at_home(home.path());
    let message = |line: &str| {
        let ran = cli.run(&words(line));
        ran.failed(2, "configuration", "");
        ran.error()["message"].as_str().unwrap().to_owned()
    };
    assert!(message("get").contains("<PATH>"));
    assert!(message("completion").contains("'completions'"));
    assert!(message("get / --recursiv").contains("'--recursive'"));
    assert!(!message("compile").contains("compile-component"));
    assert!(!message("member forge").contains("forget"));
    assert!(!message("init --member").contains("--members"));
    assert!(cli.run(&["--help"]).succeeded().stdout.contains("Usage:"));
}
