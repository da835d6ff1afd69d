//! Runs tiny checks in temporary repositories.

use std::os::unix::process::CommandExt as _;
use std::thread;

use folkmoot_test_needs::{Need, available};

use super::checks::check;
use super::*;

struct Repository(PathBuf, Vec<Check>);

impl Repository {
    fn new(name: &str, checks: &[Check]) -> Option<Self> {
        if !available(Need::UtilLinux) {
            return None;
        }
        let path = std::env::temp_dir().join(format!("evidence {name} {}", std::process::id()));
        fs::create_dir_all(path.join(".ci")).unwrap();
        fs::create_dir_all(path.join("target")).unwrap();
        fs::copy(root().join(".ci/env"), path.join(".ci/env")).unwrap();
        fs::write(path.join(".gitignore"), "/target\n").unwrap();
        for line in [
            "init",
            "config user.name test",
            "config user.email test@example.com",
            "config commit.gpgsign false",
            "add .",
            "commit -m first",
        ] {
            git(&path, line).unwrap();
        }
        Some(Self(path, checks.to_vec()))
    }

    fn open(&self) -> Evidence<'_> {
        Evidence::open(&self.0, &self.0.join("target"), &self.1).unwrap()
    }

    fn passes(&self, arguments: &[&str]) {
        self.open().execute(arguments).unwrap();
    }

    fn fails(&self, arguments: &[&str], expected: &str) {
        let error = self.open().execute(arguments).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }

    fn shows(&self, expected: &str) {
        let table = self.open().table().unwrap();
        let words = Vec::from_iter(table.split_whitespace()).join(" ");
        assert!(words.contains(expected), "{table}");
    }

    /// Returns the text that the checks have written to `target/runs`.
    fn runs(&self) -> String {
        fs::read_to_string(self.0.join("target/runs")).unwrap_or_default()
    }
}

impl Drop for Repository {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn wait_until(condition: impl Fn() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < Duration::from_mins(1));
        thread::sleep(POLL_EVERY);
    }
}

fn has_ended(id: &str) -> bool {
    let id: u32 = id.trim().parse().unwrap();
    fs::read_to_string(format!("/proc/{id}/stat")).map_or(true, |stat| stat.contains(") Z "))
}

#[test]
fn a_second_call_continues_and_failures_stay_visible() {
    let checks = [
        check("a", 1, &[], "test -e target/runs; printf a >>target/runs"),
        check("b", 1, &["a"], "printf b >>target/runs"),
        check("c", 1, &[], "printf c >>target/runs; echo \"CI|$CI\"; echo"),
        check("d", 1, &[], "./missing-tool | cat; true"),
    ];
    let Some(repository) = Repository::new("continues", &checks) else {
        return;
    };
    repository.fails(&["c", "e"], "no check e: choose from a, b, c, d");
    repository.fails(&["--table"], "not passed: a, b, c, d");
    repository.fails(&[], "not passed: a, b, d");
    for text in [
        "a | FAILED",
        "b | not run",
        "c | passed |",
        "| CI\\|1 |",
        "status: 127",
    ] {
        repository.shows(text);
    }
    repository.fails(&["b", "c"], "not passed: a, b");
    repository.fails(&["--repaired", "a", " "], "CHECK REASON");
    repository.fails(&["--repaired", "c", "no file"], "c has no failure");
    repository.fails(&["--repaired", "d", "no tool"], "not passed: d");
    repository.shows("d | FAILED (2 failed)");
    assert_eq!(repository.runs(), "c");
    repository.passes(&["--repaired", "a", "no file"]);
    repository.passes(&["b", "c"]);
    repository.passes(&["--table", "b"]);
    assert_eq!(repository.runs(), "cab");
    repository.shows("a | passed (1 failed) |");
    repository.shows("see a.1.log, repaired: no file");
    let evidence = repository.open();
    let saved = |name| fs::read_to_string(evidence.out.join(name)).unwrap();
    assert_eq!(saved("table.md"), evidence.table().unwrap());
    assert_eq!(saved("c.1.log"), "CI|1\n\n");
    fs::write(evidence.out.join("c.1.result"), "passed").unwrap();
    repository.fails(&["c"], "c.1.result is damaged");
}

#[test]
fn a_failure_that_changes_the_tree_stands() {
    let script = "[ -e target/runs ] || { touch target/runs crash; false; }";
    let Some(repository) = Repository::new("stands", &[check("a", 1, &[], script)]) else {
        return;
    };
    repository.fails(&[], "not passed: a");
    fs::remove_file(repository.0.join("crash")).unwrap();
    repository.fails(&[], "not passed: a");
}

#[test]
fn results_belong_to_one_commit() {
    let checks = [
        check("a", 1, &[], "printf a >>target/runs"),
        check("edits", 1, &[], "echo >>.gitignore"),
        check("commits", 1, &[], "git commit --allow-empty -m second"),
    ];
    let Some(repository) = Repository::new("commit", &checks) else {
        return;
    };
    fs::write(repository.0.join("new"), "").unwrap();
    repository.fails(&[], "the tree has changes");
    assert_eq!(repository.runs(), "");
    fs::remove_file(repository.0.join("new")).unwrap();
    repository.fails(&[], "the tree has changes");
    repository.shows("edits | unfinished");
    git(&repository.0, "checkout .").unwrap();
    repository.fails(&["commits"], "HEAD has moved");
    repository.shows("a | not run");
    git(&repository.0, "checkout HEAD~").unwrap();
    repository.shows("a | passed");
    repository.shows("commits | unfinished");
}

#[test]
fn a_check_ends_at_its_limit_and_leaves_no_process() {
    let mut checks = [
        check("hangs", 1, &[], "exec sleep 300"),
        check(
            "leaks",
            1,
            &[],
            "trap '' INT; sleep 300 & echo $! >target/runs",
        ),
    ];
    checks[0].limit = POLL_EVERY;
    let Some(repository) = Repository::new("limit", &checks) else {
        return;
    };
    repository.fails(&[], "not passed: hangs");
    repository.shows("timed out");
    wait_until(|| has_ended(&repository.runs()));
}

#[test]
fn an_interruption_ends_the_processes_and_costs_one_part() {
    const INNER: &str = "TEST_EVIDENCE_REPOSITORY";
    let script = "printf x >>target/parts
        [ $(<target/parts) != xx ] || sh -c 'echo early; echo $$ >target/runs; exec sleep 300'
        cat target/parts";
    let mut checks = [check("soak", 5, &[], script)];
    checks[0].parts = 3;
    if let Some(path) = std::env::var_os(INNER) {
        return Repository(path.into(), checks.into()).passes(&[]);
    }
    let Some(repository) = Repository::new("interrupted", &checks) else {
        return;
    };
    let mut call = Command::new("env")
        .arg("--default-signal")
        .arg(std::env::current_exe().unwrap())
        .arg("an_interruption_ends_the_processes")
        .env(INNER, &repository.0)
        .stdout(std::process::Stdio::null())
        .process_group(0)
        .spawn()
        .unwrap();
    wait_until(|| repository.runs().ends_with('\n'));
    let ctrl_c = format!("kill -INT -- -{}", call.id());
    xtask::run(Command::new("bash").args(["-c", &ctrl_c])).unwrap();
    assert!(!call.wait().unwrap().success());
    wait_until(|| has_ended(&repository.runs()));
    repository.shows("| unfinished, 1 of 3 parts |");
    repository.passes(&[]);
    repository.shows("| passed, 3 of 3 parts |");
    repository.shows("| xxxx |");
    let log = fs::read_to_string(repository.open().out.join("soak.2.log")).unwrap();
    assert!(log.starts_with("early\n"), "{log}");
}

#[test]
fn only_different_checks_run_side_by_side() {
    let waits = "printf a >>target/runs; until grep b target/runs; do sleep 0.1; done";
    let checks = [
        check("b", 1, &[], "printf b >>target/runs"),
        check("a", 1, &[], waits),
    ];
    let Some(repository) = Repository::new("beside", &checks) else {
        return;
    };
    thread::scope(|scope| {
        scope.spawn(|| repository.passes(&["a"]));
        scope.spawn(|| repository.passes(&["a"]));
        wait_until(|| !repository.runs().is_empty());
        repository.passes(&["b"]);
    });
    assert_eq!(repository.runs(), "ab");
}

#[test]
fn the_workflow_runs_each_check_after_its_needs() {
    let workflow = fs::read_to_string(root().join(".github/workflows/evidence.yml")).unwrap();
    let lists = workflow
        .lines()
        .filter_map(|line| line.split_once("- checks: "));
    let mut named = Vec::from_iter(lists.flat_map(|(_, names)| names.split(' ')));
    // Only checks without needs can be needed, because `choose` follows one step.
    let mut available = Vec::new();
    for check in CHECKS {
        assert!(check.needs.iter().all(|need| available.contains(need)));
        available.extend(check.needs.is_empty().then_some(check.name));
        xtask::run(Command::new("bash").args(["-nc", check.script])).unwrap();
    }
    let mut all = Vec::from_iter(CHECKS.iter().map(|check| check.name));
    all.sort_unstable();
    named.sort_unstable();
    assert_eq!(named, all);
}
