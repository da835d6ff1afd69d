//! A child process, its output and its exit code.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Resource, Signal, getrlimit, kill_process, prlimit};
use serde_json::Value;

use crate::{patience, wait_until};

/// The first byte of the lines that only fill a pipe.
const FILLER: u8 = 0;
/// The time limit for reading the rest of the output after a process has exited: its children can
/// keep the pipes open.
const DRAIN: Duration = Duration::from_secs(2);

/// A shell ignores SIGINT for its background jobs, and their children inherit that. A handler that does
/// nothing has the same effect on this process, and is not inherited.
#[expect(unsafe_code, reason = "rustix leaves handlers to the C library")]
fn keep_children_interruptible() {
    extern "C" fn ignore(_: libc::c_int) {}
    // SAFETY: zeros are a valid `sigaction`, and the handler touches nothing.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGINT, std::ptr::null(), &raw mut action);
        if action.sa_sigaction == libc::SIG_IGN {
            libc::signal(libc::SIGINT, ignore as *const () as libc::sighandler_t);
        }
    }
}

/// The result of a process that has exited.
#[derive(Clone, Debug)]
pub struct Ran {
    /// The command line.
    pub what: String,
    /// The exit code; none if a signal killed the process.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Ran {
    /// Asserts that the exit code is 0.
    #[must_use]
    pub fn succeeded(self) -> Self {
        assert_eq!(self.code, Some(0), "{self}");
        self
    }

    /// Parses standard output as one JSON document.
    #[must_use]
    pub fn json(&self) -> Value {
        match serde_json::from_str(&self.stdout) {
            Ok(document) => document,
            Err(error) => panic!("the output is not JSON ({error}): {self}"),
        }
    }

    /// Asserts that the process failed with this exit code and error code, that its error message
    /// contains `message`, and that it printed nothing to standard output.
    pub fn failed(&self, code: i32, name: &str, message: &str) {
        assert_eq!(self.code, Some(code), "{self}");
        let error = self.error();
        assert_eq!(error["error"], name, "{self}");
        assert_eq!(error["exit"], code, "{self}");
        let actual = error["message"].as_str().unwrap_or_default();
        assert!(actual.contains(message), "no {message:?} in {self}");
        assert_eq!(self.stdout, "", "{self}");
    }

    /// Returns the last JSON error on standard error.
    #[must_use]
    pub fn error(&self) -> Value {
        let mut documents = self.stderr.lines().filter_map(|line| {
            let document: Value = serde_json::from_str(line).ok()?;
            document.get("error").is_some().then_some(document)
        });
        match documents.next_back() {
            Some(error) => error,
            None => panic!("no JSON error in {self}"),
        }
    }
}

impl std::fmt::Display for Ran {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "`{}`, which exited with {:?}\n--- stdout\n{}--- stderr\n{}---",
            self.what, self.code, self.stdout, self.stderr
        )
    }
}

/// A running process, which is killed when this is dropped.
#[derive(Debug)]
pub struct Process {
    what: String,
    child: Child,
    stdin: Option<ChildStdin>,
    stdout: Arc<Pipe>,
    stderr: Arc<Pipe>,
    ended: bool,
}

impl Process {
    /// Starts a command without input, and captures its output.
    #[must_use]
    pub fn start(command: &mut Command) -> Self {
        Self::start_on(command, Stdio::null())
    }

    /// Like [`Process::start`], but the command waits for input from [`Process::type_in`].
    #[must_use]
    pub fn start_waiting(command: &mut Command) -> Self {
        Self::start_on(command, Stdio::piped())
    }

    fn start_on(command: &mut Command, stdin: Stdio) -> Self {
        keep_children_interruptible();
        let words = std::iter::once(command.get_program()).chain(command.get_args());
        let what = words
            .map(|word| word.to_string_lossy())
            .collect::<Vec<_>>()
            .join(" ");
        let mut child = command
            .stdin(stdin)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("`{what}` did not start: {error}"));
        let stdout = Pipe::read(child.stdout.take().expect("it was piped"));
        let stderr = Pipe::read(child.stderr.take().expect("it was piped"));
        Self {
            what,
            stdin: child.stdin.take(),
            child,
            stdout,
            stderr,
            ended: false,
        }
    }

    /// Writes the whole input, and closes it.
    pub fn type_in(&mut self, text: &str) {
        let mut stdin = self.stdin.take().expect("an open standard input");
        stdin.write_all(text.as_bytes()).expect("a running process");
    }

    /// Writes a line of input, and expects more to follow.
    pub fn enter(&mut self, line: &str) {
        self.try_enter(line).expect("a running process");
    }

    /// Does the same, and fails if the process has ended.
    pub fn try_enter(&mut self, line: &str) -> std::io::Result<()> {
        let stdin = self.stdin.as_mut().expect("an open standard input");
        writeln!(stdin, "{line}")
    }

    /// The process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Waits for a line on standard output.
    pub fn line(&self, what: &str, is: impl Fn(&str) -> bool) -> String {
        self.line_within(patience(), what, is)
    }

    /// Like [`Process::line`], with another time limit.
    pub fn line_within(&self, limit: Duration, what: &str, is: impl Fn(&str) -> bool) -> String {
        self.wait_for(&self.stdout, limit, what, is)
    }

    /// Waits for a line on standard error.
    pub fn note(&self, what: &str, is: impl Fn(&str) -> bool) -> String {
        self.note_within(patience(), what, is)
    }

    /// Like [`Process::note`], with another time limit.
    pub fn note_within(&self, limit: Duration, what: &str, is: impl Fn(&str) -> bool) -> String {
        self.wait_for(&self.stderr, limit, what, is)
    }

    /// Waits for the first JSON document on standard output for which `find` returns a result.
    pub fn document<T>(&self, what: &str, find: impl Fn(&Value) -> Option<T>) -> T {
        let found = |line: &str| find(&serde_json::from_str(line).ok()?);
        let line = self.line(what, |line| found(line).is_some());
        found(&line).expect("the line was found by this function")
    }

    /// The standard output so far.
    #[must_use]
    pub fn stdout(&self) -> String {
        self.stdout.text()
    }

    /// The complete lines of standard output after the first `bytes`.
    #[must_use]
    pub fn lines_after(&self, bytes: usize) -> String {
        let read = self.stdout.lock();
        let (_, new) = read.whole.split_at(bytes);
        let complete = new.rfind('\n').map_or("", |last| &new[..=last]);
        complete.to_owned()
    }

    /// The standard error so far.
    #[must_use]
    pub fn stderr(&self) -> String {
        self.stderr.text()
    }

    /// Appends all standard error to a file, also the lines that follow.
    pub fn copy_stderr_to(&self, file: &Path) {
        let file = File::options().create(true).append(true).open(file);
        let mut file = file.expect("a writable file");
        let mut text = self.stderr.lock();
        file.write_all(text.whole.as_bytes())
            .expect("a writable file");
        text.copy = Some(file);
    }

    /// Stops reading standard error and fills its pipe, until the result is dropped.
    #[must_use]
    pub fn block_stderr(&self) -> Blocked {
        self.stderr.change(|text| text.is_blocked = true);
        let path = format!("/proc/{}/fd/2", self.id());
        let mut pipe = File::options()
            .write(true)
            .open(path)
            .expect("a running process");
        // The thread waits for room, and takes what the reader has freed before it stopped.
        std::thread::spawn(move || {
            let mut filler = [FILLER; 4096];
            filler[4095] = b'\n';
            (0..64).all(|_| pipe.write_all(&filler).is_ok())
        });
        let is_full = || self.stderr.lock().has_stopped.then_some(());
        wait_until("a blocked pipe", is_full, String::new);
        Blocked(self.stderr.clone())
    }

    fn wait_for(
        &self,
        pipe: &Pipe,
        limit: Duration,
        what: &str,
        is: impl Fn(&str) -> bool,
    ) -> String {
        pipe.wait_for(limit, is).unwrap_or_else(|| {
            panic!(
                "did not find {what} in the output of `{}`\n--- stdout\n{}--- stderr\n{}---",
                self.what,
                self.stdout(),
                self.stderr()
            )
        })
    }

    pub fn signal(&mut self, signal: Signal) {
        assert!(!self.has_ended(), "`{}` has exited", self.what);
        // The id cannot belong to another process: it is kept until this one has been waited for.
        let pid = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw);
        kill_process(pid.expect("a process id"), signal)
            .unwrap_or_else(|error| panic!("cannot signal `{}`: {error}", self.what));
    }

    /// Sets the soft limit of the process's file descriptors.
    pub fn limit_files(&self, files: u64) {
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = Some(files);
        prlimit(Some(Pid::from_child(&self.child)), Resource::Nofile, limit)
            .unwrap_or_else(|error| panic!("cannot limit `{}`: {error}", self.what));
    }

    /// Lets the process allocate only this number of further bytes, as `ulimit -d` does.
    pub fn limit_memory(&self, bytes: u64) {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id()));
        let status = status.expect("the status of a process");
        let mut words = status
            .split_whitespace()
            .skip_while(|word| *word != "VmData:");
        let kib = words.nth(1).and_then(|word| word.parse::<u64>().ok());
        let mut limit = getrlimit(Resource::Data);
        limit.current = Some(kib.expect("the size of its data") * 1024 + bytes);
        prlimit(Some(Pid::from_child(&self.child)), Resource::Data, limit)
            .unwrap_or_else(|error| panic!("cannot limit `{}`: {error}", self.what));
    }

    pub fn has_ended(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(Some(_)))
    }

    /// Waits until the process exits by itself.
    #[must_use]
    pub fn end(self) -> Ran {
        self.end_within(patience())
    }

    /// Like [`Process::end`], with another time limit.
    #[must_use]
    pub fn end_within(mut self, limit: Duration) -> Ran {
        let deadline = Instant::now() + limit;
        let mut pause = Duration::from_millis(1);
        let status = loop {
            match self.child.try_wait().expect("a child can be waited for") {
                Some(status) => break status,
                None if Instant::now() < deadline => std::thread::sleep(pause),
                None => panic!(
                    "`{}` did not exit in time\n--- stdout\n{}--- stderr\n{}---",
                    self.what,
                    self.stdout(),
                    self.stderr()
                ),
            }
            pause = (pause * 2).min(Duration::from_millis(20));
        };
        self.ended = true;
        self.stdout.drain();
        self.stderr.drain();
        Ran {
            what: self.what.clone(),
            code: status.code(),
            stdout: self.stdout(),
            stderr: self.stderr(),
        }
    }

    /// Kills the process with SIGKILL.
    pub fn kill(mut self) -> Ran {
        self.signal(Signal::KILL);
        self.end()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if !self.ended {
            // Errors mean that the process has already exited.
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

/// Keeps a pipe from being read.
#[derive(Debug)]
pub struct Blocked(Arc<Pipe>);

impl Drop for Blocked {
    fn drop(&mut self) {
        self.0
            .change(|text| (text.is_blocked, text.has_stopped) = (false, false));
    }
}

/// The text read from a pipe so far.
#[derive(Debug, Default)]
struct Pipe {
    read: Mutex<Text>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Text {
    whole: String,
    copy: Option<File>,
    closed: bool,
    is_blocked: bool,
    /// The reader has seen `is_blocked`.
    has_stopped: bool,
}

impl Pipe {
    fn read(from: impl Read + Send + 'static) -> Arc<Self> {
        let pipe = Arc::new(Self::default());
        let to = Arc::clone(&pipe);
        std::thread::spawn(move || {
            let mut from = BufReader::new(from);
            let mut line = Vec::new();
            while from
                .read_until(b'\n', &mut line)
                .is_ok_and(|bytes| bytes > 0)
            {
                to.change(|text| {
                    if line[0] != FILLER {
                        text.whole += &String::from_utf8_lossy(&line);
                        if let Some(copy) = &mut text.copy {
                            // A full disk must not block the process's output.
                            let _ = copy.write_all(&line);
                        }
                    }
                    text.has_stopped = text.is_blocked;
                });
                line.clear();
                drop(to.changed.wait_while(to.lock(), |text| text.has_stopped));
            }
            to.change(|text| text.closed = true);
        });
        pipe
    }

    fn change(&self, change: impl FnOnce(&mut Text)) {
        change(&mut self.lock());
        self.changed.notify_all();
    }

    fn lock(&self) -> MutexGuard<'_, Text> {
        self.read.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn text(&self) -> String {
        self.lock().whole.clone()
    }

    /// Waits for a line for which `is` returns true. Returns none if the pipe is closed without
    /// one, or after the time limit.
    fn wait_for(&self, limit: Duration, is: impl Fn(&str) -> bool) -> Option<String> {
        let deadline = Instant::now() + limit;
        let mut text = self.lock();
        loop {
            // While the pipe is open, the last line can be incomplete.
            let complete = match text.closed {
                true => text.whole.as_str(),
                false => text.whole.rsplit_once('\n').map_or("", |(lines, _)| lines),
            };
            if let Some(line) = complete.lines().find(|line| is(line)) {
                return Some(line.to_owned());
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if text.closed || left.is_zero() {
                return None;
            }
            let waited = self.changed.wait_timeout(text, left);
            text = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Waits for the remaining output of a process that has exited.
    fn drain(&self) {
        let text = self.lock();
        let closed = self
            .changed
            .wait_timeout_while(text, DRAIN, |text| !text.closed);
        drop(closed.unwrap_or_else(PoisonError::into_inner));
    }
}
