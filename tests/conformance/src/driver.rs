//! A running adapter, as a case sees it.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use folkmoot_client::SessionId;
use folkmoot_e2e::proxy::Proxy;
use folkmoot_e2e::{PATIENCE, Process, Signal};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::verdict::{Fault, Verdict, ensure, same};

/// The bounds of the pause between two checks of a condition. It grows with the wait, because many
/// checks send a request.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The characters of a line that a transcript keeps.
const LINE_MAX: usize = 300;

/// The commands, replies and events of all adapters of a case, for its report.
#[derive(Clone, Debug)]
pub(crate) struct Transcript {
    begun: Instant,
    text: Arc<Mutex<String>>,
}

impl Transcript {
    pub(crate) fn new() -> Self {
        Self {
            begun: Instant::now(),
            text: Arc::default(),
        }
    }

    fn add(&self, process: u32, arrow: char, line: &str) {
        let at = self.begun.elapsed().as_secs_f64();
        let line = format!("{at:8.3} {process} {arrow} {line:.LINE_MAX$}\n");
        self.text.lock().expect("no earlier panic").push_str(&line);
    }

    pub(crate) fn text(&self) -> String {
        self.text.lock().expect("no earlier panic").clone()
    }
}

/// Calls `look` until it returns a result. The rule is broken after [`PATIENCE`].
pub(crate) fn eventually<T>(
    rule: &str,
    mut look: impl FnMut() -> Verdict<Option<T>>,
) -> Verdict<T> {
    let begun = Instant::now();
    loop {
        match look()? {
            Some(found) => return Ok(found),
            None if begun.elapsed() > PATIENCE => {
                return Err(Fault::new(rule, "it never happened"));
            }
            None => std::thread::sleep((begun.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX)),
        }
    }
}

/// The id of a command, and of the object that it has created.
pub(crate) type Id = u64;

#[derive(Debug)]
pub(crate) struct Driver {
    /// The adapter, until [`Driver::exit`] has returned.
    process: Option<Process>,
    pid: u32,
    pub(crate) proxy: Proxy,
    pub(crate) session: SessionId,
    /// The time at which the reply to `open` was read.
    pub(crate) opened: Instant,
    pub(crate) has_thread_per_command: bool,
    transcript: Transcript,
    commands: Id,
    lines: Vec<Value>,
    read_bytes: usize,
}

impl Driver {
    pub(crate) fn open(
        process: Process,
        proxy: Proxy,
        transcript: Transcript,
        open: Value,
    ) -> Verdict<Self> {
        let mut this = Self {
            pid: process.id(),
            process: Some(process),
            proxy,
            session: SessionId(0),
            opened: Instant::now(),
            has_thread_per_command: false,
            transcript,
            commands: 0,
            lines: Vec::new(),
            read_bytes: 0,
        };
        let opened = this.ok(open)?;
        this.has_thread_per_command = opened["thread_per_command"] == true;
        this.session = SessionId(number(&opened["session"])?);
        this.opened = Instant::now();
        Ok(this)
    }

    fn process(&mut self) -> &mut Process {
        self.process.as_mut().expect("an adapter")
    }

    pub(crate) fn signal(&mut self, signal: Signal) {
        self.transcript.add(self.pid, '!', &format!("{signal:?}"));
        self.process().signal(signal);
    }

    /// Waits until the adapter exits by itself. Returns its exit status, and its log lines with these words.
    pub(crate) fn exit(mut self, rule: &str, words: &str) -> Verdict<(Option<i32>, Vec<Log>)> {
        eventually(rule, || Ok(self.process().has_ended().then_some(())))?;
        let ran = self.process.take().expect("an adapter").end();
        self.parse(&ran.stdout[self.read_bytes..])?;
        self.record_stderr(&ran.stderr);
        Ok((ran.code, logs(&self.lines, words)))
    }

    fn record_stderr(&self, stderr: &str) {
        for line in stderr.lines() {
            self.transcript.add(self.pid, '!', line);
        }
    }

    /// Counts the entries of one of the adapter's directories in `/proc`.
    pub(crate) fn resources(&self, directory: &str) -> usize {
        let path = format!("/proc/{}/{directory}", self.pid);
        std::fs::read_dir(path).expect("a process").count()
    }

    /// Sends a command, and does not wait for its reply.
    pub(crate) fn begin(&mut self, mut command: Value) -> Id {
        self.commands += 1;
        command["id"] = self.commands.into();
        let line = command.to_string();
        self.transcript.add(self.pid, '<', &line);
        // The case then fails for lack of the reply, and shows the adapter's output. A panic would hide all results.
        if self.process().try_enter(&line).is_err() {
            self.transcript.add(self.pid, '!', "the adapter has ended");
        }
        self.commands
    }

    fn parse(&mut self, new: &str) -> Verdict {
        self.read_bytes += new.len();
        for line in new.lines() {
            self.transcript.add(self.pid, '>', line);
            let parsed = serde_json::from_str(line);
            let parsed: Value =
                parsed.map_err(|error| Fault::new("an adapter writes JSON", error))?;
            ensure(
                "an error has a code",
                parsed["error"]["code"] != "adapter",
                line,
            )?;
            self.lines.push(parsed);
        }
        Ok(())
    }

    fn read(&mut self) -> Verdict<&[Value]> {
        let read_bytes = self.read_bytes;
        let new = self.process().lines_after(read_bytes);
        self.parse(&new)?;
        match self.process().has_ended() {
            true => Err(Fault::new(
                "an adapter keeps running",
                self.process().stderr(),
            )),
            false => Ok(&self.lines),
        }
    }

    /// Returns the line with the reply to a command, if it has arrived.
    pub(crate) fn reply_so_far(&mut self, id: Id) -> Verdict<Option<Value>> {
        Ok(self.read()?.iter().find(|line| line["id"] == id).cloned())
    }

    /// Waits for the line with the reply to a command.
    pub(crate) fn reply(&mut self, id: Id) -> Verdict<Value> {
        eventually("a command ends", || self.reply_so_far(id))
    }

    /// Waits until a command has succeeded, and returns its result.
    pub(crate) fn finish(&mut self, id: Id) -> Verdict<Value> {
        let reply = self.reply(id)?;
        let result = reply.get("ok").cloned();
        result.ok_or_else(|| Fault::new("a valid command succeeds", reply))
    }

    /// Runs a command that must succeed.
    pub(crate) fn ok(&mut self, command: Value) -> Verdict<Value> {
        let id = self.begin(command);
        self.finish(id)
    }

    /// Runs a command that must create an object.
    pub(crate) fn object(&mut self, command: Value) -> Verdict<Id> {
        let id = self.begin(command);
        self.finish(id).map(|_| id)
    }

    /// Runs a command that must fail with this code, for certain and for good.
    pub(crate) fn refused(&mut self, rule: &str, command: Value, code: &str) -> Verdict {
        let id = self.begin(command);
        let error = &self.reply(id)?["error"];
        let actual = json!([error["code"], error["retryable"], error["outcome_unknown"]]);
        same(rule, actual, json!([code, false, false]))
    }

    /// Checks that a command has no reply, although a later one has had a round trip.
    pub(crate) fn still_waits(&mut self, rule: &str, id: Id) -> Verdict {
        self.ok(json!({"op": "get", "path": "/"}))?;
        same(rule, self.reply_so_far(id)?, None)
    }

    /// Returns the events of this name that an object has had so far.
    pub(crate) fn events(&mut self, of: Id, name: &str) -> Verdict<Vec<Value>> {
        let lines = self.read()?.iter();
        let events = lines.filter(|line| line["of"] == of && line["event"] == name);
        Ok(events.cloned().collect())
    }

    /// Waits for the first event of this name.
    pub(crate) fn event(&mut self, rule: &str, of: Id, name: &str) -> Verdict<Value> {
        eventually(rule, || Ok(self.events(of, name)?.into_iter().next()))
    }

    /// Returns the library's log lines so far that contain these words.
    pub(crate) fn logged(&mut self, words: &str) -> Verdict<Vec<Log>> {
        Ok(logs(self.read()?, words))
    }

    /// Does the same as [`Driver::logged`], even if the adapter has exited.
    pub(crate) fn logged_before_exit(&mut self, words: &str) -> Vec<Log> {
        let _ = self.read();
        logs(&self.lines, words)
    }

    /// Waits for the first log line that contains these words.
    pub(crate) fn log(&mut self, rule: &str, words: &str) -> Verdict<Log> {
        eventually(rule, || Ok(self.logged(words)?.into_iter().next()))
    }

    /// Returns whether the client lets the holder of a grant work.
    pub(crate) fn safe(&mut self, grant: Id) -> Verdict<Value> {
        Ok(self.ok(json!({"op": "safe", "of": grant}))?["safe"].take())
    }

    /// Checks that a grant is safe, and always was. Otherwise, a later `stop` would prove nothing.
    pub(crate) fn undisturbed(&mut self, grant: Id) -> Verdict {
        const RULE: &str = "heartbeats keep a grant safe";
        same(RULE, self.safe(grant)?, true)?;
        same(RULE, self.events(grant, "stop")?.len(), 0)
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if self.process.is_some() {
            let _ = self.read();
            let stderr = self.process().stderr();
            self.record_stderr(&stderr);
            if let Some(ended) = self.process.take_if(Process::has_ended) {
                let end = match ended.end().code {
                    Some(code) => format!("the adapter has exited with {code}"),
                    None => "a signal has ended the adapter".to_owned(),
                };
                self.transcript.add(self.pid, '!', &end);
            }
        }
    }
}

/// A warning or an error in the library's log.
#[derive(Debug, Deserialize)]
pub(crate) struct Log {
    pub(crate) level: String,
    pub(crate) message: String,
}

fn logs(lines: &[Value], words: &str) -> Vec<Log> {
    let events = lines.iter().filter(|line| line["event"] == "log");
    let logs = events.map(|event| Log::deserialize(event).expect("a log line"));
    Vec::from_iter(logs.filter(|log| log.message.contains(words)))
}

pub(crate) fn number(value: &Value) -> Verdict<u64> {
    let number = value.as_u64();
    number.ok_or_else(|| Fault::new("a reply has its number", value))
}
