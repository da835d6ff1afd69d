//! Commands that run while their key or their right is taken away.

use folkmoot_e2e::{Cli, Process};

use super::{apply, denied, permitted, user};
use crate::support::{cluster_with, start_script, words};

const ROLE: &str = "[role.app]\nmembers = ['app']\ncall = ['/locks']\nread = ['/a', '/b']";

/// Starts a watch, and waits until it is in place.
fn watch(cli: &Cli, path: &str) -> Process {
    let process = cli.start(&["watch", path]);
    process.note("the watch", |line| line.starts_with("watching"));
    process
}

#[test]
fn a_revoked_holder_stops_before_the_next_one_starts() {
    let cluster = cluster_with(&[("lock", "/locks")]);
    apply(&cluster, ROLE);
    let cli = cluster.cli();
    let (leaked, other) = (
        user(&cluster, "app", "leaked"),
        user(&cluster, "app", "other"),
    );
    permitted(&other, &["lock /locks/a -- true"]);
    // With this timeout, only the revocation can end the watch in time.
    let watcher = leaked.start(&words("watch /a --session-timeout 300"));
    watcher.note("the watch", |line| line.starts_with("watching"));
    let job = "trap 'echo stopped >> order; exit' TERM; echo runs; sleep 600 & wait";
    let holder = start_script(&leaked, "lock /locks/a --session-timeout 9", job);
    holder.line("the job", |line| line == "runs");
    let waiter = start_script(&other, "lock /locks/a", "echo next >> order; cat order");
    waiter.note("the wait", |line| line.contains("waits"));

    let tried = cli.ask(&words("auth revoke leaked/client.pem --dry-run"));
    assert_eq!(tried["cut"], 2, "{tried}");
    let revoked = cli.ask(&words("auth revoke leaked/client.key"));
    assert_eq!(revoked["sessions"], tried["sessions"]);
    cli.run_ok(&["create", "/a"]);
    watcher.end().failed(1, "access-denied", "revoked key");
    denied(&leaked, &[("get /a", "revoked key")]);
    let session = revoked["sessions"][0]["session"].to_string();
    let shown = cli.text(&["session", "show", &session]);
    assert!(
        shown.contains("cut off     app uses a revoked key"),
        "{shown}"
    );

    assert_eq!(waiter.end().succeeded().stdout, "stopped\nnext\n");
    let lost = holder.end();
    assert_eq!(lost.code, Some(75), "{lost}");
    assert!(lost.stderr.contains("revoked key"), "{lost}");
}

#[test]
fn only_the_watch_that_has_lost_its_right_ends() {
    let cluster = cluster_with(&[]);
    apply(&cluster, ROLE);
    let app = user(&cluster, "app", "app");
    let (lost, kept) = (watch(&app, "/a"), watch(&app, "/b"));
    apply(&cluster, &ROLE.replace("'/a', ", ""));
    permitted(&cluster.cli(), &["create /a", "create /b"]);
    lost.end().failed(1, "access-denied", "needs read");
    kept.line("the event", |line| line.contains("created"));
}
