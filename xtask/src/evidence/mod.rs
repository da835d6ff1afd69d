//! `cargo xtask evidence`: runs the slow checks on one commit, and prints one table.

mod checks;
mod process;
mod results;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use xtask::{Result, root, target_directory};

use checks::{CHECKS, Check};
use process::Script;
use results::{Results, last_line, replace, row, time};

const POLL_EVERY: Duration = Duration::from_millis(100);
/// The interval of the lines of progress, and of the looks at the tree during a check.
const REPORT_EVERY: Duration = Duration::from_secs(30);

pub(crate) fn execute(arguments: &[String]) -> Result<()> {
    let arguments = Vec::from_iter(arguments.iter().map(String::as_str));
    Evidence::open(root(), &target_directory(), CHECKS)?.execute(&arguments)
}

struct Evidence<'a> {
    root: &'a Path,
    checks: &'a [Check],
    commit: String,
    /// The directory of this commit's results.
    out: PathBuf,
}

impl<'a> Evidence<'a> {
    fn open(root: &'a Path, target: &Path, checks: &'a [Check]) -> Result<Self> {
        let commit = git(root, "rev-parse HEAD")?;
        let out = target.join("evidence").join(&commit);
        Ok(Self {
            root,
            checks,
            commit,
            out,
        })
    }

    fn execute(&self, arguments: &[&str]) -> Result<()> {
        if arguments.contains(&"--repaired") {
            return match arguments {
                ["--repaired", name, reason] if !reason.trim().is_empty() => {
                    self.require_commit()?;
                    Results::read(&self.out, self.find(name)?)?.repair(reason)?;
                    self.execute(&[name])
                }
                _ => Err("name one check and the machine's fault: --repaired CHECK REASON".into()),
            };
        }
        let names = arguments.iter().copied().filter(|name| *name != "--table");
        let chosen = self.choose(names.collect())?;
        if arguments.contains(&"--table") {
            print!("{}", self.table()?);
        } else {
            self.require_commit()?;
            fs::create_dir_all(&self.out)?;
            let ended = chosen.iter().try_for_each(|name| self.complete(name));
            print!("{}", self.save_table()?);
            eprintln!("\nThe table and the logs are in {}.", self.out.display());
            ended?;
        }
        match self.not_passed(&chosen)? {
            None => Ok(()),
            Some(names) => Err(format!("these checks have not passed: {names}").into()),
        }
    }

    fn find(&self, name: &str) -> Result<&'a Check> {
        let found = self.checks.iter().find(|check| check.name == name);
        found.ok_or_else(|| {
            let all = Vec::from_iter(self.checks.iter().map(|check| check.name)).join(", ");
            format!("there is no check {name}: choose from {all}").into()
        })
    }

    /// Returns these checks and those that they need, in the table's order. No name stands for all.
    fn choose(&self, mut names: Vec<&str>) -> Result<Vec<&'static str>> {
        for name in names.clone() {
            names.extend(self.find(name)?.needs);
        }
        let all = self.checks.iter().map(|check| check.name);
        Ok(all
            .filter(|name| names.is_empty() || names.contains(name))
            .collect())
    }

    fn not_passed(&self, names: &[&str]) -> Result<Option<String>> {
        let mut open = Vec::new();
        for &name in names {
            if !Results::read(&self.out, self.find(name)?)?.has_passed() {
                open.push(name);
            }
        }
        Ok((!open.is_empty()).then(|| open.join(", ")))
    }

    /// Runs the remaining parts of a check, until one fails.
    fn complete(&self, name: &str) -> Result<()> {
        let check = self.find(name)?;
        if let Some(needed) = self.not_passed(check.needs)? {
            eprintln!("== {name}: not run, because it needs {needed}");
            return Ok(());
        }
        let lock = self.lock(name)?;
        let mut results = Results::read(&self.out, check)?;
        if let Some(log) = results.failure() {
            eprintln!(
                "== {name}: has failed on this commit: see {}",
                log.display()
            );
            eprintln!(
                "   Commit a fix. If only the machine was at fault, pass --repaired {name} REASON."
            );
            return Ok(());
        }
        for part in results.passed_parts() + 1..=check.parts {
            self.require_commit()?;
            let (log, began) = (results.unfinished_log(), Instant::now());
            eprintln!(
                "== {name}, part {part} of {}: {}",
                check.parts,
                log.display()
            );
            let failure = self.attempt(check, &log, &lock)?;
            // A failure counts also if it has left a file in the tree.
            if failure.is_none() {
                self.require_commit()?;
            }
            results.record(failure.as_deref(), began.elapsed().as_secs())?;
            self.save_table()?;
            if failure.is_some() {
                break;
            }
        }
        Ok(())
    }

    /// Runs a check's script once. Returns the reason if it fails.
    fn attempt(&self, check: &Check, log: &Path, lock: &File) -> Result<Option<String>> {
        // The output of an interrupted attempt can show a failure.
        let output = File::options().create(true).append(true).open(log)?;
        let mut script = Script::start(check.script, self.root, &self.out, output, lock)?;
        let (began, mut report_at) = (Instant::now(), REPORT_EVERY);
        while began.elapsed() < check.limit {
            if let Some(status) = script.status()? {
                return Ok((!status.success()).then(|| status.to_string()));
            }
            if began.elapsed() >= report_at {
                self.require_commit()?;
                eprintln!("   {} {}", time(report_at.as_secs()), last_line(log)?);
                report_at += REPORT_EVERY;
            }
            std::thread::sleep(POLL_EVERY);
        }
        Ok(Some("timed out".to_owned()))
    }

    /// Waits for a lock. All commits share it, as they share the target directory.
    fn lock(&self, name: &str) -> Result<File> {
        let file = File::create(self.out.with_file_name(format!("{name}.lock")))?;
        if file.try_lock().is_err() {
            eprintln!("== {name}: waiting for another call");
            file.lock()?;
        }
        Ok(file)
    }

    fn require_commit(&self) -> Result<()> {
        let commit = &self.commit;
        if git(self.root, "rev-parse HEAD")? != *commit {
            return Err(format!("HEAD has moved: check out {commit} to continue").into());
        }
        match git(self.root, "status --porcelain --untracked-files=normal")?.as_str() {
            "" => Ok(()),
            changes => Err(format!("the tree has changes: commit or undo them\n{changes}").into()),
        }
    }

    fn table(&self) -> Result<String> {
        let mut table = format!("Evidence for commit {}\n\n", self.commit);
        table.extend([["check", "result", "time", "detail"], ["---"; 4]].map(row));
        for check in self.checks {
            table += &Results::read(&self.out, check)?.row();
        }
        Ok(table)
    }

    fn save_table(&self) -> Result<String> {
        let _lock = self.lock("table")?;
        let table = self.table()?;
        replace(&self.out.join("table.md"), &table)?;
        Ok(table)
    }
}

fn git(root: &Path, arguments: &str) -> Result<String> {
    let mut git = Command::new("git");
    git.arg("--no-optional-locks").args(arguments.split(' '));
    let output = git.current_dir(root).output();
    let output = output.map_err(|error| format!("git did not start: {error}"))?;
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(format!("`git {arguments}` failed: {}", error.trim_end()).into());
    }
    Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
}
