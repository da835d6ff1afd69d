//! Jobs in an interactive shell, on a pseudo-terminal.

use super::*;

/// The keys Ctrl-C and Ctrl-Z.
const INTERRUPT: &str = "\x03";
const SUSPEND: &str = "\x1a";

const LOCK: &str = "folkmoot lock /locks/a --session-timeout 120";

/// Starts a command on a new terminal, which does not echo the input.
fn on_terminal(site: &Site, command: &str) -> Process {
    let command = format!("stty -echo; exec {command}");
    let mut script = site.command(&["script", "--quiet", "--return", "-c", &command, "/dev/null"]);
    Process::start_waiting(script.env("SHELL", "/bin/sh").env("TERM", "dumb"))
}

fn shell(site: &Site) -> Process {
    let mut shell = on_terminal(site, "bash --norc --noediting +o history -i");
    shell.enter("echo shell is up");
    sees(&shell, "shell is up");
    shell
}

#[test]
fn a_job_uses_the_terminal_like_any_command() {
    if !available(Need::UtilLinux) || !available(Need::Script) {
        return;
    }
    let site = Site::start();
    let mut shell = shell(&site);

    // A password prompt in the middle of a pipeline, and then a pager at its end.
    site.write(
        "ask",
        "echo password >&2; read word < /dev/tty; echo $(cat) $word; read line < go",
    );
    site.write(
        "pager",
        "read text; echo \"page $text\"; read key < /dev/tty; echo \"key $key\" | tee go",
    );
    shell.enter(&format!(
        "mkfifo go; echo data | {LOCK} -- sh ask | sh pager; echo piped $?"
    ));
    sees(&shell, "password");
    shell.enter("secret");
    sees(&shell, "page data secret");
    shell.enter("q");
    sees(&shell, "key q");
    sees(&shell, "piped 0");

    // Ctrl-Z also pauses a daemon, and Ctrl-C ends it.
    let daemon = "setsid sh -c 'echo daemon=$$; exec sleep 300' &";
    site.write(
        "job",
        &format!("{MARK}; {daemon} while read line; do echo \"read $line\"; done"),
    );
    shell.enter(&format!("{LOCK} -- sh job"));
    let daemon = id_of(&shell, "daemon");
    shell.enter(SUSPEND);
    shell.line("a stopped job", |line| line.contains("Stopped"));
    wait_until_paused(daemon, true);
    shell.enter("fg");
    wait_until_paused(daemon, false);
    shell.enter("more");
    sees(&shell, "read more");
    shell.enter(INTERRUPT);
    site.wait_until_none_left();
    shell.enter("echo interrupted $?");
    sees(&shell, "interrupted 130");

    // A job in the background pauses when it reads, and reads after `fg`.
    shell.enter(&format!(
        "{LOCK} -- sh -c 'read line; echo \"late $line\"' & echo wrapper=$!"
    ));
    wait_until_paused(id_of(&shell, "wrapper"), true);
    // The shell sees the pause only when all threads have stopped. Before that, `fg` continues nothing.
    shell.enter("until [ \"$(jobs -s)\" ]; do sleep 0.1; done; fg\ninput");
    sees(&shell, "late input");
    shell.enter("exit");
    let _ = shell.end().succeeded();

    // Without a shell that could continue the job, Ctrl-Z has no effect.
    let job =
        "sh -c 'trap \"echo continued\" CONT; echo ready; until read a && [ \"$a\" ]; do :; done'";
    let mut alone = on_terminal(&site, &format!("{LOCK} -- timeout --foreground 300 {job}"));
    sees(&alone, "ready");
    alone.enter(SUSPEND);
    sees(&alone, "continued");
    alone.enter("end");
    let _ = alone.end().succeeded();
}

#[test]
fn a_signal_arrives_once_at_a_terminal() {
    if !available(Need::UtilLinux) || !available(Need::Script) {
        return;
    }
    let site = Site::start();
    let traps = ["INT", "TERM", "USR1"].map(|name| format!("trap 'echo got {name}' {name}; "));
    let job = format!(
        "{} trap 'exit 7' ALRM; echo keeper=$PPID; {IDLE}",
        traps.concat()
    );
    site.write("job", &job);
    let mut shell = shell(&site);
    // The wrapper is paused at first, so that a second signal cannot merge with the first. A shell
    // stands between it and the interactive one, which would otherwise take the terminal back.
    shell.enter(&format!(
        "sh -c 'trap : INT TERM; {LOCK} -- sh job; echo ended $?'"
    ));
    let wrapper = parent_of(parent_of(id_of(&shell, "keeper")));
    send(wrapper, Signal::STOP);
    wait_until_paused(wrapper, true);
    shell.enter(INTERRUPT);
    sees(&shell, "got INT");
    send_to_group(parent_of(wrapper), Signal::TERM);
    sees(&shell, "got TERM");
    send(wrapper, Signal::CONT);
    send(wrapper, Signal::USR1);
    sees(&shell, "got USR1");
    send(wrapper, Signal::ALARM);
    sees(&shell, "ended 7");
    assert_eq!(
        shell.stdout().matches("got ").count(),
        3,
        "{}",
        shell.stdout()
    );

    // A paused process of the group must react too. The shell forks no more after its line, because a
    // process that begins after the signal does not get it.
    site.write(
        "job",
        &format!("{MARK}; sleep 300 & kill -STOP $!; echo paused=$!; exec sleep 300"),
    );
    shell.enter(&format!("{LOCK} -- sh job &"));
    let paused = id_of(&shell, "paused");
    wait_until_paused(paused, true);
    send_to_group(stat(paused, 2).unwrap().parse().unwrap(), Signal::TERM);
    site.wait_until_none_left();

    // The job shares the wrapper's process group, but its keeper does not.
    let daemon = "setsid sh -c 'echo daemon=$$; exec sleep 300' &";
    site.write("job", &format!("{MARK}; {daemon} sleep 300"));
    shell.enter(&format!("{LOCK} -- sh job &"));
    id_of(&shell, "daemon");
    shell.enter("kill -9 %%");
    site.wait_until_none_left();
}
