//! No process of a job outlives its grant.

use super::*;

/// Processes that try to get away. Each creates a file once it has.
const ESCAPES: &str = r#"
rm -f away-*
(setsid sh -c 'touch away-1; exec sleep 300' &)
env -i PATH="$PATH" sh -c 'trap "" TERM HUP INT; touch away-2; exec sleep 300' &
bash -c 'set -m; (touch away-3; exec sleep 300) &'
sleep 300 & kill -STOP $!
for i in $(seq 3000); do [ -e away-1 -a -e away-2 -a -e away-3 ] && break; sleep 0.02; done
"#;

/// A process that replaces itself with a child, `$1` times.
const HOPPER: &str = r#"
trap '' TERM
if [ "$1" -gt 0 ]; then sh hopper $(($1 - 1)) & else touch last-hop; fi
"#;

fn escaping_job() -> String {
    format!("{MARK}; {ESCAPES} echo keeper=$PPID; echo ready; sleep 300; echo done")
}

#[test]
fn the_grant_lasts_until_the_last_process_has_ended() {
    if !available(Need::UtilLinux) {
        return;
    }
    let site = Site::start();
    let _ = site.sh("mkfifo go").end().succeeded();
    let go = || drop(site.sh("echo > go").end().succeeded());

    // The command exits, and leaves a daemon.
    let daemon = "(setsid timeout 300 sh -c 'read line < go; echo finished' &)";
    let holder = site.ready(
        "lock /locks/a",
        &format!("{MARK}; {daemon}; echo ready; exit 7"),
    );
    holder.note("the daemon", |line| {
        line.contains("waiting for") && line.contains("(timeout)")
    });
    let next = site.successor("/locks/a");
    go();
    let ran = holder.end();
    assert_eq!(
        (ran.code, ran.stdout.as_str()),
        (Some(7), "ready\nfinished\n")
    );
    let _ = next.end().succeeded();

    // SIGTERM ends the shell at once, and a worker in another session takes its time.
    let slow = "trap 'echo stopping; timeout 300 cat go; echo finished; exit' TERM";
    site.write("worker", &format!("{slow}; echo ready; {IDLE}"));
    let job = format!("{MARK}; sleep 300 & kill -STOP $!; setsid sh worker; echo done");
    let mut holder = site.ready("lock /locks/a --grace 0", &job);
    holder.signal(Signal::TERM);
    sees(&holder, "stopping");
    let next = site.successor("/locks/a");
    go();
    let ran = holder.end();
    assert_eq!(ran.code, Some(143), "{ran}");
    assert!(ran.stdout.ends_with("finished\n"), "{ran}");
    let _ = next.end().succeeded();

    // A member ends with its command.
    let job = format!("{MARK}; {ESCAPES} exit 7");
    let ran = site.wrap("member join g --id a --grace 0.2", &job).end();
    assert_eq!(ran.code, Some(7), "{ran}");
    assert!(site.none_left());
}

#[test]
fn no_process_survives_a_kill_of_its_supervisors() {
    if !available(Need::UtilLinux) {
        return;
    }
    let site = Site::start();
    let job = escaping_job();

    site.write("hopper", HOPPER);
    let hopping = format!("{MARK}; setsid sh hopper 20000; {job}");
    site.ready("lock /locks/wrapper", &hopping).kill();
    site.wait_until_none_left();
    assert!(!site.file("last-hop").exists());

    let member = site.ready("member join g --id a", &job);
    send_to_group(member.id(), Signal::KILL);
    site.wait_until_none_left();

    // Any one of the three is enough. The others are paused first, so that they cannot react.
    for survivor in ["wrapper", "sentry", "keeper"] {
        let holder = site.ready(&format!("lock /locks/only-{survivor}"), &job);
        let keeper = id_of(&holder, "keeper");
        let all = [
            ("wrapper", holder.id()),
            ("sentry", parent_of(keeper)),
            ("keeper", keeper),
        ];
        let victims = all.iter().filter(|(name, _)| *name != survivor);
        for signal in [Signal::STOP, Signal::KILL] {
            victims.clone().rev().for_each(|(_, id)| send(*id, signal));
        }
        site.wait_until_none_left();
        if survivor == "wrapper" {
            assert_eq!(holder.end().error()["error"], "keeper-killed");
            assert!(site.is_free("/locks/only-wrapper"));
        }
    }

    // Without any of them, the kernel still kills the command's process group.
    let job = format!("{MARK}; sleep 300 & echo keeper=$PPID; wait");
    let holder = site.wrap("lock /locks/all", &job);
    let keeper = id_of(&holder, "keeper");
    let sentry = parent_of(keeper);
    send_to_group(holder.id(), Signal::STOP);
    wait_until_paused(sentry, true);
    wait_until_paused(holder.id(), true);
    send(keeper, Signal::KILL);
    send_to_group(holder.id(), Signal::KILL);
    site.wait_until_none_left();
}

#[test]
fn a_child_that_the_wrapper_inherits_is_not_part_of_the_job() {
    if !available(Need::UtilLinux) {
        return;
    }
    let site = Site::start();
    site.write("job", &escaping_job());
    let bystander = "sleep 300 >/dev/null 2>&1 & echo bystander=$!";
    let holder = site.sh(&format!(
        "{bystander}; exec folkmoot lock /locks/a -- sh job"
    ));
    let bystander = id_of(&holder, "bystander");
    send(id_of(&holder, "keeper"), Signal::KILL);
    assert_eq!(holder.end().code, Some(137));
    assert!(site.none_left());
    assert_eq!(stat(bystander, 0).as_deref(), Some("S"));
    send(bystander, Signal::KILL);
    assert!(site.is_free("/locks/a"));
}

#[test]
fn no_process_survives_the_lease() {
    if !available(Need::UtilLinux) {
        return;
    }
    let mut site = Site::start();
    let job = escaping_job();

    // The wrapper cannot act, and the grace period is longer than the lease.
    for (signal, lock) in [(Signal::STOP, "/locks/a"), (Signal::TSTP, "/locks/b")] {
        let options = format!("lock {lock} --grace 300");
        let mut holder = site.ready(&options, &job);
        let next = site.successor(lock);
        holder.signal(signal);
        let _ = next.end().succeeded();
        holder.signal(Signal::CONT);
        let ran = holder.end();
        assert_eq!(ran.error()["error"], "grant-lost", "{ran}");
        assert_eq!(ran.code, Some(75), "{ran}");
    }

    // The cluster does not answer.
    let options = "--session-timeout 8 --grace 0.2 --timeout 6";
    let holder = site.ready(&format!("lock /locks/c {options}"), &job);
    let member = site.ready(&format!("member join g --id a {options}"), &job);
    let waiter = site.wrap(&format!("lock /locks/c {options}"), "echo ran");
    waiter.note("a call that waits", |line| line.contains("the call waits"));
    site.cluster.process(1).signal(Signal::STOP);
    for (wrapper, error) in [(holder, "grant-lost"), (member, "session-lost")] {
        let ran = wrapper.end();
        assert_eq!(ran.error()["error"], error, "{ran}");
        assert_eq!(ran.code, Some(75), "{ran}");
    }
    assert!(site.none_left());
    waiter.end().failed(75, "no-answer", "did not run");
}
