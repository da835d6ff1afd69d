//! Commands own partitions through `member join --partitions`, and members stop and return.
//!
//! A worker locks a file for each partition that it works on. The kernel frees the lock when the
//! last process of that work has ended, so a worker that cannot take it has seen two owners.

use std::time::{Duration, Instant};

use folkmoot_e2e::{Cli, Cluster, Process, Signal, wait_until};
use folkmoot_test_needs::{Need, available};
use serde_json::Value;

use crate::support::{idle_member, start_script, wait_for_member, words};

/// Prints its events. Its work ignores SIGTERM, and leaves the session and the process group.
const WORKER: &str = r#"
work() {
    exec 9>>"$FOLKMOOT_GROUP.$partition"
    flock --nonblock 9 || exec echo "two owners of $partition"
    trap '' TERM
    echo "works on $key $token $guard"
    exec setsid sleep 300
}
while read -r event partition token key guard <&3; do
    echo "$event $key"
    case $event in
    prepare) echo "ready $partition $token" >&4 ;;
    assigned) work & eval "pid_$partition=$!"; echo "load $partition 7" >&4 ;;
    revoked | lost)
        RELEASE
        eval "kill -9 \$pid_$partition; wait \$pid_$partition"
        echo "released $partition $token" >&4 ;;
    esac
done"#;

/// Starts a worker that runs `release` before it stops the work on a partition.
fn worker(cli: &Cli, arguments: &str, release: &str) -> Process {
    let join = format!("member join {arguments} --partitions");
    start_script(cli, &join, &WORKER.replace("RELEASE", release))
}

/// Waits until a worker works on a partition, and returns the token and the guard.
fn works(worker: &Process, key: &str) -> (u64, String) {
    let begins = format!("works on {key}");
    let line = worker.line(&begins, |line| {
        line.starts_with(&begins) || line.starts_with("two owners")
    });
    match words(&line)[..] {
        ["works", "on", _, token, guard] => (token.parse().unwrap(), guard.to_owned()),
        _ => panic!("{line}"),
    }
}

fn wait_until_joined(cli: &Cli, group: &str, id: &str) {
    let live = || cli.children(&format!("/folkmoot/groups/{group}/live"));
    let has_joined = || live().iter().position(|other| other == id);
    wait_until("a member that has joined", has_joined, String::new);
}

fn is_stopped(worker: Process, error: &str, advice: &str) {
    let mut ran = worker.end();
    ran.stdout.clear();
    ran.failed(75, error, advice);
}

fn run(cli: &Cli, command: &str) {
    cli.run_ok(&words(command));
}

#[test]
fn partitions_move_between_commands() {
    if !available(Need::UtilLinux) {
        return;
    }
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    run(&cli, "create /data none");
    run(
        &cli,
        "partition create g --name=-a.b:c --offline-delay 3600",
    );
    let first = worker(&cli, "g --id a", "");
    let (token, guard) = works(&first, "-a.b:c");
    run(&cli, &format!("set /data a --guard {guard}"));

    let mut second = worker(&cli, "g --id b --grace 0.1", "");
    wait_until_joined(&cli, "g", "b");
    run(&cli, "partition move g 0 b");
    assert!(works(&second, "-a.b:c").0 > token);
    first.line("the revoke", |line| line == "revoked -a.b:c");
    let late = cli.run(&["set", "/data", "late", "--guard", &guard]);
    late.failed(1, "guard-failed", "");

    // A clean stop does not wait for the offline delay.
    let before = first.stdout().len();
    second.signal(Signal::TERM);
    assert_eq!(second.end().code, Some(143));
    let has_it = || first.lines_after(before).contains("works on").then_some(());
    wait_until("the return of the partition", has_it, || first.stdout());

    // A split ends the token of the whole.
    run(&cli, "partition create halves --ranges 1 --readiness false");
    let owner = worker(&cli, "halves --id a", "");
    works(&owner, "0000000000000000-ffffffffffffffff");
    run(&cli, "partition split halves 0");
    let lost = "lost 0000000000000000-ffffffffffffffff";
    owner.line("the end of the whole", |line| line == lost);
    works(&owner, "8000000000000000-ffffffffffffffff");

    // The standard streams are the command's.
    let join = "member join streams --id a --partitions -- head -n 1";
    let mut echo = Process::start_waiting(&mut cli.command(&words(join)));
    echo.enter("through");
    assert_eq!(echo.end().succeeded().stdout, "through\n");
}

/// Prints its events, and passes its standard input on as replies.
const DIRECTED: &str = r#"
while read -r event partition token key last; do
    case $event in
    prepare) echo "ready $partition $token" >&4 ;;
    revoked | lost) echo "released $partition $token" >&4 ;;
    esac
    case $event in
    split | merged) echo "$event $partition $last" ;;
    *) echo "$event $partition" ;;
    esac
done <&3 &
exec cat >&4"#;

#[test]
fn a_command_follows_the_life_of_its_replica() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let directed = |group: &str, id: &str| {
        let join = format!("member join {group} --id {id} --partitions -- sh -c");
        let arguments = [words(&join), vec![DIRECTED]].concat();
        Process::start_waiting(&mut cli.command(&arguments))
    };
    let hears = |worker: &Process, event: &str, times: usize| {
        let count = || worker.stdout().lines().filter(|it| *it == event).count();
        let has_heard = || (count() >= times).then_some(());
        wait_until(event, has_heard, || worker.stdout());
    };
    run(&cli, "partition create g --ranges 1 --replicas 2");
    let mut a = directed("g", "a");
    hears(&a, "assigned 0", 1);
    let mut b = directed("g", "b");
    hears(&b, "follow 0", 1);

    b.enter("unready 0");
    hears(&b, "prepare 0", 2);
    hears(&b, "follow 0", 2);

    let c = directed("g", "c");
    b.enter("give-back 0");
    hears(&c, "follow 0", 1);
    hears(&b, "dropped 0", 1);

    a.enter("failed 0");
    hears(&a, "lost 0", 1);
    hears(&a, "dropped 0", 1);
    hears(&c, "assigned 0", 1);
    let map = Process::start(&mut cli.command(&words("partition map g"))).end();
    assert!(map.stdout.contains("a has reported a failure"), "{map}");

    // The partition lacks a replica, so the member that gave it back gets it again.
    hears(&b, "follow 0", 3);
    run(&cli, "partition split g 0");
    hears(&b, "split 0 1,2", 1);

    // The cluster merges no range that one of its members has given back, so this needs another map.
    run(&cli, "partition create h --ranges 1 --replicas 2");
    let c = directed("h", "c");
    hears(&c, "assigned 0", 1);
    let mut b = directed("h", "b");
    hears(&b, "follow 0", 1);
    run(&cli, "partition split h 0");
    hears(&b, "split 0 1,2", 1);
    hears(&c, "split 0 1,2", 1);
    run(&cli, "partition merge h 1 2");
    for worker in [&b, &c] {
        hears(worker, "merged 1 3", 1);
        hears(worker, "merged 2 3", 1);
    }
    hears(&c, "assigned 3", 1);
    assert!(!c.stdout().contains("dropped"), "{}", c.stdout());

    // This line has crossed both changes.
    b.enter("unready 0");
    hears(&b, "prepare 3", 1);
}

#[test]
fn a_new_member_serves_before_its_first_regular_heartbeat() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    run(&cli, "partition create g --name p --readiness false");
    let regular = Instant::now() + Duration::from_secs(300) / 5;
    let join = "member join g --id a --partitions --session-timeout 300";
    let worker = start_script(&cli, join, "cat <&3");
    worker.line("the partition", |line| line.starts_with("assigned"));
    assert!(Instant::now() < regular);
}

/// Prints its events, and replies to `prepare` only if there is no owner to copy from.
const STORE: &str = r#"
echo joined
while read -r event partition token key last <&3; do
    case $event in
    assigned) echo "$event $key" ;;
    *) echo "$event $key $last" ;;
    esac
    case $event in
    source) source=$token ;;
    prepare) [ $source != 0 ] || echo "ready $partition $token" >&4 ;;
    esac
done"#;

#[test]
fn a_command_learns_which_data_it_has_and_where_to_copy_from() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let store = |id: &str| {
        let options = "--partitions --data-events --restart-delay 3600";
        start_script(
            &cli,
            &format!("member join g --id {id} --address {id}:1 {options}"),
            STORE,
        )
    };
    let prints = |worker: &Process, lines: &str| {
        let has_printed = || worker.stdout().contains(lines).then_some(());
        wait_until(lines, has_printed, || worker.stdout());
    };
    let mut a = store("a");
    prints(&a, "joined");
    run(&cli, "partition create g --name p --replicas 2");
    prints(&a, "started - -\ndata p empty\nsource - -\nprepare p -\n");
    prints(&a, "assigned p");
    let b = store("b");
    prints(&b, "started - -\ndata p empty\nsource a a:1\nprepare p -\n");

    a.signal(Signal::TERM);
    assert_eq!(a.end().code, Some(143));
    prints(&b, "cancelled p -\n");
    let a = store("a");
    prints(
        &a,
        "held p -\nstarted - -\ndata p current\nsource - -\nprepare p -\n",
    );
    prints(&a, "assigned p");
}

/// Prints its events, never ends a copy, and withdraws each follower.
const WITHDRAWS: &str = r#"
while read -r event partition token fourth fifth rest <&3; do
    echo "$event $fourth $fifth $rest"
    case $event in
    source) source=$token ;;
    prepare) [ $source != 0 ] || echo "ready $partition $token" >&4 ;;
    follower) follower="$partition $token $fifth" ;;
    followers) [ -z "$follower" ] || {
        until [ -e go ]; do sleep 0.1; done
        echo "withdraw $follower 7" >&4
        follower=
    } ;;
    esac
done"#;

#[test]
fn a_command_gets_its_followers_with_their_tickets_and_withdraws_one() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let directory = tempfile::TempDir::new().expect("a directory");
    let go = directory.path().join("go");
    let script = WITHDRAWS.replace("-e go", &format!("-e '{}'", go.display()));
    let store = |id: &str| {
        let options = "--partitions --data-events --follower-events";
        let join = format!("member join g --id {id} --address {id}:1 {options}");
        start_script(&cli, &join, &script)
    };
    run(&cli, "partition create g --name p --replicas 2");
    let a = store("a");
    a.line("the first list", |line| line.trim() == "followers p 2");
    let b = store("b");
    let ticket = b.line("the ticket", |line| line.starts_with("ticket"));
    let follower = a.line("the follower", |line| line.starts_with("follower b"));
    let listed = format!(" {} b:1", words(ticket.trim())[2]);
    assert!(follower.ends_with(&listed), "{follower} lacks {ticket}");

    std::fs::write(&go, "").expect("a file");
    a.line("the result", |line| line.trim() == "withdrawn 7 recorded");
    b.line("the end of the copy", |line| line.starts_with("cancelled"));
}

#[test]
fn work_has_ended_before_the_next_owner_begins() {
    if !available(Need::UtilLinux) {
        return;
    }
    let mut cluster = Cluster::start(1);
    let cli = cluster.cli();
    // The grace period is longer than the lease, so only the lease can end the work in time.
    let options = "--grace 300";
    let cases = ["hung", "paused", "paused-in-release", "cut-off"].map(|group| {
        let map = "--name p --offline-delay 0 --revoke-timeout 0";
        run(&cli, &format!("partition create {group} {map}"));
        let first = worker(&cli, &format!("{group} --id a {options}"), "sleep 300");
        (group, first)
    });
    let [hung, mut paused, mut late, cut_off] = cases.map(|(group, first)| {
        works(&first, "p");
        let next = worker(&cli, &format!("{group} --id b"), "");
        wait_until_joined(&cli, group, "b");
        (first, next)
    });

    run(&cli, "partition move hung 0 b");
    paused.0.signal(Signal::STOP);
    run(&cli, "partition move paused-in-release 0 b");
    late.0.line("the revoke", |line| line == "revoked p");
    late.0.signal(Signal::STOP);
    for (_, next) in [&hung, &paused, &late] {
        works(next, "p");
    }
    is_stopped(hung.0, "not-released", "partition 0");
    for (mut first, _) in [paused, late] {
        first.signal(Signal::CONT);
        let ran = first.end();
        assert_eq!(ran.code, Some(75), "{ran}");
    }

    cluster.process(1).signal(Signal::STOP);
    is_stopped(cut_off.0, "session-lost", "not renewed");
    let file = cli
        .command(&[])
        .get_current_dir()
        .unwrap()
        .join("cut-off.0");
    std::fs::File::open(file).unwrap().try_lock().unwrap();
}

#[test]
fn a_command_that_breaks_the_format_gets_advice() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    let lines = [
        ("echo done 1 2", "begin each line"),
        ("echo ready 0", "`ready PARTITION TOKEN`"),
        ("echo ready 0 1", "reply once to each `prepare`"),
        ("echo released 0 1", "reply once to each `revoked`"),
        ("printf '\\377\\n'", "begin each line"),
        ("printf %0257d 0", "within 256 bytes"),
    ];
    for (line, advice) in lines {
        let script = format!("{line} >&4; exec sleep 300");
        let ran = start_script(&cli, "member join g --id a --partitions", &script).end();
        ran.failed(2, "bad-line", advice);
    }

    for group in ["deaf", "mute", "plain"] {
        run(&cli, &format!("partition create {group} --ranges 1"));
    }
    let deaf = idle_member(&cli, "deaf --id a --partitions --read-timeout 0.5");
    let join = "member join mute --id a --partitions";
    let mute = start_script(&cli, join, "cat <&3");
    let plain = idle_member(&cli, "plain --id a");
    is_stopped(deaf, "not-reading", "--read-timeout");
    mute.note("advice", |line| line.contains("`ready PARTITION TOKEN`"));
    plain.note("advice", |line| line.contains("plain --readiness false"));

    let listed = cli.run(&["member", "list", "typo"]).succeeded();
    assert!(listed.stderr.contains("typo does not exist"), "{listed}");
    assert_eq!(cli.run(&["member", "list", "plain"]).stderr, "");
}

#[test]
fn a_restart_takes_its_place_again() {
    if !available(Need::UtilLinux) {
        return;
    }
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    run(&cli, "partition create g --name p --offline-delay 3600");
    let first = worker(&cli, "g --id a --session-timeout 12", "");
    let (token, _) = works(&first, "p");
    let other = worker(&cli, "g --id b", "");
    wait_until_joined(&cli, "g", "b");

    // A live process keeps its id.
    let twin = worker(&cli, "g --id a --wait 0.5", "").end();
    twin.failed(1, "member-in-use", &format!("process {}", first.id()));

    let mut second = worker(&cli, "g --id a --restart-delay 3600 --grace 0.1", "");
    // This is the rest of three timeouts of the first session. Three of its own would be 30 s.
    second.note("progress", |line| {
        (31..=36).any(|left| line.contains(&format!("waiting up to {left} s")))
    });
    first.kill();
    let (next, _) = works(&second, "p");
    assert!(next > token);

    second.signal(Signal::TERM);
    assert_eq!(second.end().code, Some(143));
    assert!(works(&worker(&cli, "g --id a", ""), "p").0 > next);
    assert_eq!(other.stdout(), "");
}

#[test]
fn only_a_clean_stop_ends_the_offline_delay() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    for (id, script, delay) in [
        ("finished", "true", Value::from(0)),
        ("terminated", "kill $$", Value::from(0)),
        ("failed", "exit 3", Value::Null),
    ] {
        let _ = start_script(&cli, &format!("member join workers --id {id}"), script).end();
        wait_for_member(&cli, id, |it| {
            it["state"] == "gone" && it["restart_delay_ms"] == delay
        });
    }
}
