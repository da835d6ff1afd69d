//! The text of users stays text, and their files and values are read as they save and type them.

use std::fs;
use std::path::Path;

use folkmoot_e2e::{Cli, Cluster, Process, guest, wait_until};
use serde_json::json;

use crate::support::words;

/// A colour, a line of its own, another direction of the text, and markup.
const HOSTILE: &str = "\u{1b}[31m\nforged\u{9b}\u{202e}<b>";
/// The part of it that names and paths can contain.
const NAME: &str = "a\u{202e}b";

fn assert_harmless(text: &str) {
    let is_harmless =
        !text.contains(['\u{1b}', '\u{9b}', '\u{202e}']) && !text.contains("\nforged");
    assert!(is_harmless && text.contains("202e"), "{text:?}");
}

#[test]
fn no_output_passes_on_the_control_characters_of_users() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let (path, meta) = (format!("/{NAME}"), format!("key={HOSTILE}"));
    let (counter, name) = (guest("counter"), format!("c{HOSTILE}"));
    cli.run_ok(&[
        "plugin",
        "install",
        &counter.to_string_lossy(),
        "--name",
        &name,
    ]);
    cli.run_ok(&["mount", "add", "/counter", &name]);
    cli.run_ok(&["create", &path, HOSTILE]);
    let join = [
        "member", "join", "g", "--id", "w1", "--zone", NAME, "--meta", &meta,
    ];
    let _member = cli.start(&[&join[..], &["--", "sleep", "600"]].concat());
    let members = || cli.run(&["member", "list", "g"]).stdout;
    wait_until("a member", || members().find("key"), members);
    cli.run_ok(&["partition", "create", "g", "--ranges", "1"]);
    cli.run_ok(&["partition", "set", "g", "0", "--label", NAME]);
    let arguments = json!({ HOSTILE: 1 }).to_string();
    cli.run_ok(&["call", "/counter", "add", "{\"amount\": 1}"]);
    let option = format!("--{HOSTILE}");
    for command in [
        &["ls", "/"][..],
        &["watch", &path, "--read", "--data", "--count", "0"],
        &["member", "list", "g"],
        &["member", "watch", "g", "--count", "0"],
        &["plugin", "list"],
        &["plugin", "top", "--once"],
        &["mount", "list"],
        &["mount", "show", "/counter"],
        &["mount", "upgrade", "/counter", &name, "--dry-run"],
        &["partition", "map", "g", "--svg", "map.svg"],
        &["partition", "explain", "g", "0"],
        &["call", "/counter", "add", &arguments],
        &["get", HOSTILE],
        &["ls", &option],
    ] {
        let output = |format| {
            let all = [&["--output", format], command].concat();
            let ran = Process::start(&mut cli.command(&all)).end();
            ran.stdout + &ran.stderr
        };
        assert_harmless(&(output("text") + &output("json")));
    }
    let picture = cluster.folder().with_file_name("map.svg");
    assert_harmless(&fs::read_to_string(picture).expect("a picture"));
    assert_eq!(cli.value(&path), HOSTILE);
    assert_eq!(cli.text(&["get", &path]).trim_end(), HOSTILE);
}

#[test]
fn the_name_of_a_recording_stays_text_and_no_figure_is_invented() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let file = format!("{HOSTILE}.txt");
    let short = "length-ms 1000\nweb 0 2000 - 10 400\n";
    fs::write(home.path().join(&file), windows(short)).expect("a writable file");
    let simulate = ["detector", "simulate", "--traces", "none", "--plots", "."];
    let table = Cli::at_home(home.path()).text(&[&simulate[..], &["--recording", &file]].concat());
    assert_harmless(&table);
    assert!(!table.contains("NaN"), "{table}");
    let plot = fs::read_to_string(home.path().join("detection.svg")).expect("a picture");
    assert_harmless(&plot);
    assert!(!plot.contains("<b>"), "{plot}");
}

/// Returns a text as `>` of Windows PowerShell writes it.
fn windows(text: &str) -> Vec<u8> {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn save_on_windows(file: &Path) {
    let text = fs::read_to_string(file).expect("a text file");
    fs::write(file, windows(&text)).expect("a writable file");
}

#[test]
fn a_cluster_works_with_files_that_were_saved_on_windows() {
    let cluster = Cluster::init(3);
    for file in [
        "context.toml",
        "ca.pem",
        "ca.key",
        "client.pem",
        "client.key",
    ] {
        save_on_windows(&cluster.folder().join(file));
    }
    // The other servers require the same bootstrap entry.
    for file in [
        "server.toml",
        "bootstrap.json",
        "ca.pem",
        "server.pem",
        "server.key",
    ] {
        save_on_windows(&cluster.server_folder(1).join(file));
    }
    let cluster = cluster.start_all();
    let cli = cluster.cli();
    let file = |name: &str| cluster.folder().with_file_name(name);
    fs::write(file("detector.json"), windows("{}\n")).expect("a writable file");
    let set = ["detector", "set", "--default", "fixed-timeout"];
    cli.run_ok(&[&set[..], &["--configure", "detector.json"]].concat());
    cli.run_ok(&["plugin", "check", "phi-accrual", "--config", "\u{feff}{}"]);
    cli.run_ok(&["plugin", "check", "lock", "--config", "\u{feff}{}"]);
    cli.run(&["plugin", "check", "lock", "--config", "[]"])
        .failed(1, "bad-configuration", "want object");
    cli.run(&["plugin", "check", "counter", "--config", "{}"])
        .failed(1, "bad-configuration", "takes no configuration");
    cli.run_ok(&["call", "/counter", "add", "\u{feff}{\"amount\": 1}"]);
    let pasted = cli.run(&["call", "/counter", "add", "{\n\u{201c}amount\u{201d}: 1}"]);
    assert!(pasted.stderr.contains("typographic quotation"), "{pasted}");
    cli.run_ok(&["cluster", "upgrade-check"]);
    let add = ["cluster", "add", "127.0.0.1:1/2", "--valid-for", "10m"];
    cli.run_ok(&[&add[..], &["--segment-bytes", "8MiB"]].concat());
    save_on_windows(&file("server-4.join"));
    cli.run_ok(&["join", "server-4.join", "--only-files"]);
    let config = fs::read_to_string(file("server-4/server.toml")).expect("a file");
    assert!(config.contains("segment_bytes = 8388608"), "{config}");
}

#[test]
fn empty_variables_are_not_set_and_durations_have_units() {
    let cluster = Cluster::start(1);
    let cli = cluster
        .cli()
        .with("FOLKMOOT_ENDPOINTS", "")
        .with("FOLKMOOT_CA", "");
    let timeouts = ["--timeout", "1m", "--session-timeout", "20000ms"];
    cli.run_ok(&[&["ls", "/"][..], &timeouts].concat());
}

#[test]
fn a_time_without_a_zone_is_local_time() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let cli = Cli::at_home(home.path()).with("TZ", "CET-1CEST,M3.5.0,M10.5.0/3");
    let restore = words("restore . --servers 1=127.0.0.1:1/2 --out new");
    let at = |time| cli.run(&[&restore[..], &["--to-time", time]].concat());
    let read = at("2026-12-24 18:00");
    assert!(read.stderr.contains("2026-12-24T17:00:00Z"), "{read}");
    let twice = at("2026-10-25 02:30");
    assert!(twice.stderr.contains("the clocks change"), "{twice}");
}

#[test]
fn the_help_omits_deprecated_and_internal_options() {
    let home = tempfile::tempdir().unwrap();
    let cli = folkmoot_e2e::Cli::at_home(home.path());
    for (command, hidden) in [
        (&["lock", "--help"][..], "--revoke"),
        (&["bench", "--help"], "replan"),
        (&["cluster", "upgrade-check", "--help"], "--present"),
    ] {
        let help = cli.text(command);
        assert!(help.contains("Usage:") && !help.contains(hidden), "{help}");
    }
}
