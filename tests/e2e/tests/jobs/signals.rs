//! Signals for a wrapper without a terminal.

use super::*;

#[test]
fn signals_are_passed_on_unless_they_are_ignored() {
    if !available(Need::UtilLinux) {
        return;
    }
    let site = Site::start();
    let names = [
        "HUP", "INT", "QUIT", "USR1", "USR2", "ALRM", "WINCH", "PIPE", "ABRT", "40",
    ];
    let traps = names
        .map(|name| format!("trap 'echo got {name}' {name}; "))
        .concat();
    let mut holder = site.ready("lock /locks/a", &format!("{traps} echo ready; {IDLE}"));
    for name in names {
        let kill = format!("kill -{name} {}", holder.id());
        let _ = site.sh(&kill).end().succeeded();
        sees(&holder, &format!("got {name}"));
    }
    holder.signal(Signal::TERM);
    let ran = holder.end();
    assert_eq!(ran.code, Some(143), "{ran}");
    assert_eq!(ran.stdout.matches("got").count(), names.len(), "{ran}");

    // A shell starts background commands with SIGINT ignored. They must not keep the lock.
    // The shell waits for a command that it starts just after the signal, so both must have begun.
    let both = "(echo ready; exec sleep 300) & (echo waits; exec sleep 300)";
    let job = format!("{MARK}; (setsid sleep 300 &); {both}");
    let mut holder = site.ready("lock /locks/a", &job);
    sees(&holder, "waits");
    holder.signal(Signal::INT);
    assert_eq!(holder.end().code, Some(130));
    assert!(site.none_left());

    let ran = site.wrap("lock /locks/a", "kill $PPID; sleep 300").end();
    assert_eq!(ran.code, Some(143), "{ran}");

    ignored_signals_stay_ignored(&site);
}

/// The job restores the default actions, so that it would die of a signal that is passed on.
fn ignored_signals_stay_ignored(site: &Site) {
    site.write("job", &format!("trap 'exit 7' USR1; echo ready; {IDLE}"));
    let mut first = site.ready("lock /locks/a", "echo ready; sleep 300");
    let lock = "folkmoot lock /locks/a -- env --default-signal sh job";
    let mut second = site.sh(&format!("trap '' HUP INT TERM; exec {lock}"));
    let ignored = [Signal::HUP, Signal::INT, Signal::TERM];
    second.note("a call that waits", |line| line.contains("the call waits"));
    ignored.into_iter().for_each(|signal| second.signal(signal));
    first.signal(Signal::TERM);
    sees(&second, "ready");
    ignored.into_iter().for_each(|signal| second.signal(signal));
    second.signal(Signal::USR1);
    assert_eq!(second.end().code, Some(7));
}

#[test]
fn a_waiter_that_never_ran_reports_the_reason() {
    if !available(Need::UtilLinux) {
        return;
    }
    let site = Site::start();
    let mut holder = site.ready("lock /locks/a", "echo ready; sleep 300");
    let wait = || {
        let waiter = site.wrap("lock /locks/a", "echo ran");
        waiter.note("a call that waits", |line| line.contains("the call waits"));
        waiter
    };
    let wait_until_empty = |path| {
        let is_empty = || site.cli.children(path).is_empty().then_some(());
        wait_until("the end of a session", is_empty, String::new);
    };
    for (signal, code) in [(Signal::INT, 130), (Signal::TERM, 130), (Signal::HUP, 129)] {
        let mut waiter = wait();
        waiter.signal(signal);
        assert_eq!(waiter.end().code, Some(code));
        assert_eq!(site.cli.children("/locks/queue"), [""; 0]);
    }

    let mut waiter = wait();
    waiter.signal(Signal::STOP);
    wait_until_empty("/locks/queue");
    waiter.signal(Signal::CONT);
    waiter.end().failed(75, "session-ended", "did not run");

    // The lock is granted during the pause, and has expired when the waiter reads the reply.
    let mut waiter = wait();
    waiter.signal(Signal::STOP);
    holder.signal(Signal::TERM);
    wait_until_empty("/locks/queue");
    wait_until_empty("/locks/holders");
    waiter.signal(Signal::CONT);
    waiter.end().failed(75, "session-ended", "did not run");
}

#[test]
fn an_option_keeps_the_grant_after_a_signal() {
    if !available(Need::UtilLinux) {
        return;
    }
    let site = Site::start();
    let keeping = r#"hold /locks acquire {"name":"a"} --keep-on-signal --session-timeout 300"#;
    let _ = site.wrap(keeping, "true").end().succeeded();
    assert!(site.is_free("/locks/a"));

    let mut holder = site.ready(keeping, &format!("{MARK}; echo ready; sleep 300"));
    holder.signal(Signal::TERM);
    assert_eq!(holder.end().code, Some(143));
    assert!(site.none_left());
    assert!(!site.is_free("/locks/a"));

    let ran = site
        .wrap(
            "lock /locks/b --keep-on-signal --session-timeout 300",
            "kill $$",
        )
        .end();
    assert_eq!(ran.code, Some(143), "{ran}");
    assert!(!site.is_free("/locks/b"));
}
