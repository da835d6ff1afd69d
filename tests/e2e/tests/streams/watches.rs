//! Streams outlast their sessions, and print each event once.

use folkmoot_e2e::{Address, Cli, Cluster, Process, Ran, Signal, wait_until};
use serde_json::Value;

use super::{documents, fill_history, pause_and_expire, with_short_history};
use crate::support::{idle_member, wait_for_member, words};

fn watch(cli: &Cli, arguments: &str) -> Process {
    let process = cli.start(&words(&format!("watch {arguments}")));
    process.note("the watch", |line| line.starts_with("watching"));
    process
}

/// Returns these fields of each result of `jq '.changes[]'`.
fn changes(ran: &Ran, pointers: &[&str]) -> Vec<String> {
    let describe = |change: &Value| {
        let fields = pointers
            .iter()
            .filter_map(|at| change.pointer(at)?.as_str());
        Vec::from_iter(fields).join(" ")
    };
    let of_line = |line: &Value| line["changes"].as_array().expect("changes").clone();
    let lines = documents(&ran.stdout);
    let all = lines.iter().flat_map(of_line);
    all.map(|change| describe(&change)).collect()
}

fn assert_compacted(process: Process) {
    let ran = process.end();
    assert_eq!(ran.code, Some(1), "{ran}");
    assert_eq!(ran.error()["error"], "compacted", "{ran}");
    assert!(ran.stderr.contains("--resync"), "{ran}");
}

#[test]
fn a_zxid_of_another_cluster_does_not_look_like_an_outage() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let line = "watch /a --from 99999999 --count 1 --timeout 3";
    let refused = cli.run(&words(line));
    refused.failed(1, "compacted", "has not reached 99999999");
    let resynced = cli.run(&words(&format!("{line} --resync"))).succeeded();
    assert_eq!(changes(&resynced, &["/change", "/path"]), ["reset /a"]);
    assert!(resynced.stderr.contains("has not reached"), "{resynced}");
}

#[test]
fn a_watch_prints_each_change_once_across_sessions_and_an_outage() {
    let mut cluster = Cluster::start(1);
    let cli = cluster.cli();
    cli.run_ok(&words("put /colour red"));
    let mut watcher = watch(&cli, "/colour --read --data --count 4 --timeout 3");
    pause_and_expire(&cli, &mut watcher);
    cli.run_ok(&words("put /colour blue"));
    cli.run_ok(&words("put /colour green"));
    watcher.signal(Signal::CONT);
    watcher.line("the missed change", |line| line.contains("green"));

    pause_and_expire(&cli, &mut watcher);
    cli.run_ok(&words("put /colour black"));
    cluster.kill(1);
    watcher.signal(Signal::CONT);
    cluster.start_server(1);
    cli.run_ok(&words("delete /colour"));

    let ran = watcher.end().succeeded();
    let expected = ["is red", "set blue", "set green", "set black", "deleted "];
    assert_eq!(changes(&ran, &["/change", "/data"]), expected);
    let first = &documents(&ran.stdout)[0];
    assert_eq!(first["change"], "is", "the released keys stay: {first}");
    assert_eq!(first["data"], "red");
}

#[test]
fn a_gap_ends_a_watch_unless_it_may_read_again() {
    let cluster = with_short_history();
    let cli = cluster.cli();
    let first = cli.ask(&words("put -p /app/old 1"))["zxid"].to_string();
    let mut strict = watch(&cli, "/app -r");
    let mut lenient = watch(&cli, "/app -r --resync --count 2");
    pause_and_expire(&cli, &mut strict);
    pause_and_expire(&cli, &mut lenient);
    cli.run_ok(&words("delete /app/old"));
    cli.run_ok(&words("put /app/new 2"));
    fill_history(&cli);
    strict.signal(Signal::CONT);
    lenient.signal(Signal::CONT);
    assert_compacted(strict);

    lenient.line("the snapshot", |line| line.contains("/app/new"));
    let late = format!("watch /app -r --from {first} --resync --count 1");
    let late = cli.run(&words(&late)).succeeded();
    cli.run_ok(&words("put /app/new 3"));
    let expected = ["reset /app", "is /app", "is /app/new", "set /app/new"];
    assert_eq!(changes(&late, &["/change", "/path"]), expected[..3]);
    let lenient = lenient.end().succeeded();
    assert_eq!(changes(&lenient, &["/change", "/path"]), expected);
}

#[test]
fn no_stream_continues_in_a_restored_cluster() {
    let addresses = [Address::free()];
    let mut former = Cluster::init_at(tempfile::tempdir().unwrap(), &addresses, &[]).start_all();
    let cli = former.cli();
    cli.run_ok(&words("backup create saved"));
    let mut streams = [watch(&cli, "/a --resync"), watch(&cli, "/a -- cat")];
    streams[1].line("the first run", |line| line.contains("nodes"));
    streams[0].signal(Signal::STOP);
    former.kill(1);

    let authority = former.folder().to_string_lossy().into_owned();
    let backup = former.folder().with_file_name("saved");
    let restore = [
        "restore",
        backup.to_str().unwrap(),
        "--authority",
        &authority,
    ];
    let restored = Cluster::create_at(tempfile::tempdir().unwrap(), &addresses, &restore);
    let restored = restored.start_all();
    restored.cli().run_ok(&words("put /a restored"));
    streams[0].signal(Signal::CONT);
    for stream in streams {
        let ran = stream.end();
        assert_eq!(ran.code, Some(3), "{ran}");
        assert!(ran.stderr.contains("belongs to cluster"), "{ran}");
        assert!(!ran.stdout.contains("/a"), "{ran}");
    }
}

#[test]
fn a_member_watch_prints_the_changes_that_it_has_missed() {
    let cluster = with_short_history();
    let cli = cluster.cli();
    let mut member = idle_member(&cli, "workers --id w1 --session-timeout 60");
    let start = |options: &str| {
        let watcher = cli.start(&words(&format!("member watch workers {options}")));
        watcher.line("the member", |line| line.contains("w1"));
        watcher
    };
    let fields = ["/change", "/id", "/member/state"];
    let mut watcher = start("--count 2");
    pause_and_expire(&cli, &mut watcher);
    cli.run_ok(&words("member drain workers w1"));
    cli.run_ok(&words("member undrain workers w1"));
    watcher.signal(Signal::CONT);
    let expected = ["is w1 alive", "set w1 draining", "set w1 alive"];
    assert_eq!(changes(&watcher.end().succeeded(), &fields), expected);

    let mut strict = start("");
    let mut lenient = start("--resync --count 2");
    pause_and_expire(&cli, &mut strict);
    pause_and_expire(&cli, &mut lenient);
    member.signal(Signal::TERM);
    wait_for_member(&cli, "w1", |member| member["state"] == "gone");
    cli.run_ok(&words("member remove workers w1"));
    let _next = idle_member(&cli, "workers --id w2 --session-timeout 60");
    fill_history(&cli);
    strict.signal(Signal::CONT);
    lenient.signal(Signal::CONT);
    assert_compacted(strict);
    let ran = lenient.end().succeeded();
    let expected = ["is w1 alive", "created w2 alive", "deleted w1"];
    assert_eq!(changes(&ran, &fields), expected);
    let lines = documents(&ran.stdout);
    assert_eq!(lines[1]["member"]["id"], "w2", "the released keys stay");
    assert_eq!(lines[2]["removed"], "w1");
}

#[test]
fn maps_and_figures_of_plugins_are_shown_across_sessions() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    cli.run_ok(&words("partition create workers --ranges 1"));
    for command in ["partition map workers --watch", "plugin top"] {
        let mut stream = cli.start(&words(command));
        stream.line("the first document", |_| true);
        pause_and_expire(&cli, &mut stream);
        let before = stream.stdout().len();
        stream.signal(Signal::CONT);
        stream.note("a new session", |line| line.contains("with a new session"));
        let more = || stream.lines_after(before).find('\n');
        wait_until("another document", more, || stream.stderr());
    }
}
