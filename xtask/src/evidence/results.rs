//! The files with the results of one commit, and their table.

use std::fs;
use std::path::{Path, PathBuf};

use xtask::Result;

use super::checks::Check;

const DETAIL_CHARS_MAX: usize = 160;

/// One finished run of a script.
struct Attempt {
    has_passed: bool,
    seconds: u64,
    detail: String,
    /// The fault of the machine that has caused a failure, from `NAME.NUMBER.repaired`.
    repair: Option<String>,
}

/// The attempts of one check. Each has the files `NAME.NUMBER.result` and `NAME.NUMBER.log`.
pub(super) struct Results<'a> {
    out: &'a Path,
    check: &'a Check,
    attempts: Vec<Attempt>,
}

impl<'a> Results<'a> {
    pub(super) fn read(out: &'a Path, check: &'a Check) -> Result<Self> {
        let mut results = Self {
            out,
            check,
            attempts: Vec::new(),
        };
        while let file = results.next_file("result")
            && file.try_exists()?
        {
            let repair = fs::read_to_string(results.next_file("repaired")).ok();
            let attempt = parse(&fs::read_to_string(&file)?, repair);
            let damaged = || format!("{} is damaged: delete it", file.display());
            results.attempts.push(attempt.ok_or_else(damaged)?);
        }
        Ok(results)
    }

    fn next_file(&self, ending: &str) -> PathBuf {
        let (name, number) = (self.check.name, self.attempts.len() + 1);
        self.out.join(format!("{name}.{number}.{ending}"))
    }

    pub(super) fn unfinished_log(&self) -> PathBuf {
        self.next_file("unfinished.log")
    }

    pub(super) fn passed_parts(&self) -> usize {
        self.attempts.iter().filter(|one| one.has_passed).count()
    }

    pub(super) fn has_passed(&self) -> bool {
        self.failure().is_none() && self.passed_parts() >= self.check.parts
    }

    /// Returns the log of a failure that stands. Another try has other seeds and timings, so its
    /// success would prove nothing.
    pub(super) fn failure(&self) -> Option<PathBuf> {
        let stands = |one: &Attempt| !one.has_passed && one.repair.is_none();
        let number = self.attempts.iter().position(stands)? + 1;
        Some(self.out.join(format!("{}.{number}.log", self.check.name)))
    }

    /// Records that the machine has caused the failure, so that the check can run again.
    pub(super) fn repair(self, reason: &str) -> Result<()> {
        let name = self.check.name;
        let log = self.failure();
        let log = log.ok_or_else(|| format!("{name} has no failure: run it without --repaired"))?;
        let reason = Vec::from_iter(reason.split_whitespace()).join(" ");
        replace(&log.with_extension("repaired"), &reason)
    }

    /// Records the attempt that has written the unfinished log.
    pub(super) fn record(&mut self, failure: Option<&str>, seconds: u64) -> Result<()> {
        let line = last_line(&self.unfinished_log())?;
        let (word, detail) = match failure {
            None => ("passed", line),
            Some(failure) => ("failed", format!("{failure}; {line}")),
        };
        fs::rename(self.unfinished_log(), self.next_file("log"))?;
        replace(
            &self.next_file("result"),
            &format!("{word} {seconds} {detail}\n"),
        )?;
        eprintln!(
            "== {}: {word} after {}: {detail}",
            self.check.name,
            time(seconds)
        );
        self.attempts.push(Attempt {
            has_passed: failure.is_none(),
            seconds,
            detail,
            repair: None,
        });
        Ok(())
    }

    pub(super) fn row(&self) -> String {
        let (Check { name, parts, .. }, last) = (self.check, self.attempts.last());
        let mut result = String::from(match last {
            _ if self.has_passed() => "passed",
            _ if self.failure().is_some() => "FAILED",
            None if !self.unfinished_log().exists() => "not run",
            _ => "unfinished",
        });
        if *parts > 1 {
            result += &format!(", {} of {parts} parts", self.passed_parts());
        }
        let mut detail = last.map(|last| last.detail.clone()).unwrap_or_default();
        let failures = (1..).zip(&self.attempts).filter(|(_, one)| !one.has_passed);
        let logs = Vec::from_iter(failures.map(|(number, one)| match &one.repair {
            Some(reason) => format!("{name}.{number}.log, repaired: {reason}"),
            None => format!("{name}.{number}.log"),
        }));
        if !logs.is_empty() {
            result += &format!(" ({} failed)", logs.len());
            detail += &format!(" (see {})", logs.join("; "));
        }
        let time = time(self.attempts.iter().map(|one| one.seconds).sum());
        row([name, &result, &time, &detail.replace('|', "\\|")])
    }
}

fn parse(text: &str, repair: Option<String>) -> Option<Attempt> {
    let mut words = text.strip_suffix('\n')?.splitn(3, ' ');
    Some(Attempt {
        has_passed: words.next()? == "passed",
        seconds: words.next()?.parse().ok()?,
        detail: words.next()?.to_owned(),
        repair,
    })
}

pub(super) fn row([check, result, time, detail]: [&str; 4]) -> String {
    format!("| {check:13} | {result:22} | {time:7} | {detail} |\n")
}

pub(super) fn time(seconds: u64) -> String {
    format!(
        "{}:{:02}:{:02}",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60
    )
}

pub(super) fn last_line(log: &Path) -> Result<String> {
    let bytes = fs::read(log)?;
    let text = String::from_utf8_lossy(&bytes);
    let line = text.trim_end().rsplit(['\n', '\r']).next();
    let visible = line.unwrap_or_default().chars().filter(|c| !c.is_control());
    Ok(visible.take(DETAIL_CHARS_MAX).collect())
}

/// Writes a file atomically.
pub(super) fn replace(file: &Path, text: &str) -> Result<()> {
    let partial = file.with_extension("new");
    fs::write(&partial, text)?;
    fs::File::open(&partial)?.sync_all()?;
    Ok(fs::rename(partial, file)?)
}
