//! The output on stderr. A server writes it on a thread of its own, so that a reader that hangs or
//! has gone costs lines, and nothing else.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::collections::HashMap;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{LazyLock, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use folkmoot_io::escape;
use folkmoot_server::{ProblemKind, Problems};
use serde_json::{Map, Value};
use tracing::callsite::Identifier;
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;

use crate::failure::Failure;
use crate::ui::{log_json, to_value};

/// The lines that wait for a slow reader.
const LINES_MAX: usize = 1024;
/// A queued line of text is cut at this length, so that the queue needs at most 16 MiB.
const LINE_BYTES_MAX: usize = 16 << 10;
/// The time after which a write counts as blocked. The end of the process waits as long.
const PATIENCE: Duration = Duration::from_secs(1);
/// One place in the code logs this many warnings in [`REPEAT_WINDOW`].
const REPEATS_MAX: u64 = 10;
const REPEAT_WINDOW: Duration = Duration::from_mins(1);
const PLUGINS: &str = "folkmoot::plugin";
/// The output of plugins has a limit of its own, and an operator needs each loss of data.
const UNLIMITED_TARGETS: [&str; 2] = [PLUGINS, "folkmoot_server::execution::losses"];

/// The failures of this process's server, among them those of the log.
pub(crate) static PROBLEMS: LazyLock<Problems> = LazyLock::new(Problems::default);
static QUEUE: OnceLock<SyncSender<Queued>> = OnceLock::new();
static IS_JSON: AtomicBool = AtomicBool::new(false);
/// The lines that were lost since the last one that was written.
static LOST: AtomicU64 = AtomicU64::new(0);
/// Rises before and after each write, so it is odd during one.
static WRITES: AtomicU64 = AtomicU64::new(0);
/// The last panic that was left out of the log. It may be the one that ends the process.
static PANIC_LEFT_OUT: Mutex<Option<String>> = Mutex::new(None);

enum Queued {
    Line(String),
    /// Dropped when all earlier lines are written.
    Mark(#[expect(dead_code, reason = "its end is the signal")] SyncSender<()>),
}

/// Sets up the log with a default filter. If the process `serves`, no later output can block it,
/// and all of it can be JSON.
pub(crate) fn start(filter: &str, serves: bool) -> Result<(), Failure> {
    if serves {
        IS_JSON.store(wants_json()?, Ordering::Relaxed);
        start_writer();
    }
    let filter = EnvFilter::try_from_env("FOLKMOOT_LOG").unwrap_or_else(|_| EnvFilter::new(filter));
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(Events::default())
        .with_ansi(false);
    match is_json() {
        true => log.json().flatten_event(true).init(),
        false => log.init(),
    }
    Ok(())
}

fn wants_json() -> Result<bool, Failure> {
    let format = std::env::var_os("FOLKMOOT_LOG_FORMAT").unwrap_or_default();
    match &*format.to_string_lossy() {
        "" | "text" => Ok(false),
        "json" => Ok(true),
        other => Err(Failure::configuration(format!(
            "FOLKMOOT_LOG_FORMAT is {other:?}: set it to text or json"
        ))),
    }
}

pub(crate) fn is_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}

fn start_writer() {
    let (queue, queued) = mpsc::sync_channel(LINES_MAX);
    let thread = std::thread::Builder::new().name("log-output".to_owned());
    // Without a thread, the server cannot start either, and says so directly.
    if thread.spawn(move || write_queued(&queued)).is_err() || QUEUE.set(queue).is_err() {
        return;
    }
    // The default hook writes to stderr itself.
    let places = Mutex::<HashMap<String, Repeats>>::default();
    std::panic::set_hook(Box::new(move |panic| {
        // A server survives some panics, and a client can then repeat one without end.
        let place = panic
            .location()
            .map(ToString::to_string)
            .unwrap_or_default();
        let mut places = places.lock().unwrap_or_else(PoisonError::into_inner);
        let end = places
            .entry(place.clone())
            .or_default()
            .admit(Instant::now());
        drop(places);
        let (thread, message) = (std::thread::current(), panic.payload_as_str().unwrap_or(""));
        let thread = thread.name().unwrap_or("");
        let text = format!("thread '{thread}' panicked at {place}: {message}");
        let Some(end) = end else {
            *PANIC_LEFT_OUT
                .lock()
                .unwrap_or_else(PoisonError::into_inner) = Some(text);
            return;
        };
        let error = |text: &str| line(Level::ERROR, text);
        error(&(text + &end));
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            backtrace.to_string().lines().for_each(error);
        }
    }));
}

/// Prints `text` as one line, whatever it contains, and whatever the filter is. Only JSON shows the
/// level.
pub(crate) fn line(level: Level, text: &str) {
    print(formatted(level, text));
}

/// Prints the error that ends the process, as a line of a log in JSON.
pub(crate) fn failure_as_json(failure: &Failure) {
    if let Value::Object(fields) = to_value(failure) {
        print(log_json::line(Level::ERROR, "", fields));
    }
}

fn formatted(level: Level, text: &str) -> String {
    match is_json() {
        true => log_json::line(level, text, Map::new()),
        false => escape::line(text).to_string(),
    }
}

fn print(mut text: String) {
    let Some(queue) = QUEUE.get() else {
        // The command continues even if stderr is closed.
        let _ = write(&text);
        return;
    };
    if !is_json() {
        text = text[..text.floor_char_boundary(LINE_BYTES_MAX)].to_owned();
    }
    if queue.try_send(Queued::Line(text)).is_err() {
        lose("its reader does not keep up");
    }
}

fn write(line: &str) -> io::Result<()> {
    io::stderr().write_all(format!("{line}\n").as_bytes())
}

fn write_queued(queued: &Receiver<Queued>) {
    for item in queued {
        let Queued::Line(text) = item else { continue };
        WRITES.fetch_add(1, Ordering::Relaxed);
        match write(&text) {
            Ok(()) => {
                PROBLEMS.end(ProblemKind::LogOutput, "");
                if let lost @ 1.. = LOST.swap(0, Ordering::Relaxed) {
                    let text = format!("{lost} lines of this log were lost");
                    let _ = write(&formatted(Level::WARN, &text));
                }
            }
            Err(error) => lose(error),
        }
        WRITES.fetch_add(1, Ordering::Relaxed);
    }
}

fn lose(cause: impl std::fmt::Display) {
    LOST.fetch_add(1, Ordering::Relaxed);
    report(cause);
}

fn report(cause: impl std::fmt::Display) {
    let message = format!(
        "the log cannot be written ({cause}): check the program or the disk that receives stderr"
    );
    PROBLEMS.begin(ProblemKind::LogOutput, "", message);
}

/// Reports each write that blocks. Never returns.
pub(crate) async fn watch_writes() {
    let (mut before, mut reported) = (0, 0);
    loop {
        tokio::time::sleep(PATIENCE).await;
        let now = WRITES.load(Ordering::Relaxed);
        if now % 2 == 1 && now == before && now != reported {
            report("its reader does not read");
            reported = now;
        } else if now != reported && LOST.load(Ordering::Relaxed) == 0 {
            // The write may have ended just before it was reported.
            PROBLEMS.end(ProblemKind::LogOutput, "");
        }
        before = now;
    }
}

/// Waits until the queued lines are written, unless that takes too long.
pub(crate) fn flush() {
    let left_out = PANIC_LEFT_OUT.lock().map(|mut text| text.take());
    if let Ok(Some(text)) = left_out {
        line(
            Level::ERROR,
            &format!("{text} (the last one that was left out)"),
        );
    }
    let (mark, passed) = mpsc::sync_channel(0);
    if QUEUE
        .get()
        .is_some_and(|queue| queue.try_send(Queued::Mark(mark)).is_ok())
    {
        let _ = passed.recv_timeout(PATIENCE);
    }
}

/// Receives the events of `tracing`, and leaves out repeated warnings.
#[derive(Default)]
struct Events(Mutex<HashMap<Identifier, Repeats>>);

impl MakeWriter<'_> for Events {
    type Writer = Event;

    fn make_writer(&self) -> Event {
        Event::ending_with(Some(String::new()))
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Event {
        if *event.level() > Level::WARN || UNLIMITED_TARGETS.contains(&event.target()) {
            let mut writer = self.make_writer();
            writer.keeps_lines = event.target() == PLUGINS;
            return writer;
        }
        let mut places = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let repeats = places.entry(event.callsite()).or_default();
        Event::ending_with(repeats.admit(Instant::now()))
    }
}

/// The warnings from one place in the code.
#[derive(Default)]
struct Repeats {
    since: Option<Instant>,
    count: u64,
}

impl Repeats {
    /// Counts a warning. Returns the end of its line, or `None` if it is left out.
    fn admit(&mut self, now: Instant) -> Option<String> {
        if self.since.is_none_or(|since| now >= since + REPEAT_WINDOW) {
            let left_out = self.count.saturating_sub(REPEATS_MAX);
            (self.since, self.count) = (Some(now), 1);
            return Some(match left_out {
                0 => String::new(),
                _ => format!(" ({left_out} earlier lines of this kind were left out)"),
            });
        }
        self.count += 1;
        match self.count {
            ..REPEATS_MAX => Some(String::new()),
            REPEATS_MAX => Some(" (more lines of this kind are left out for a minute)".to_owned()),
            _ => None,
        }
    }
}

/// One event, which is printed when it is dropped.
struct Event {
    text: Vec<u8>,
    /// `None` if the event is left out.
    end: Option<String>,
    /// Whether the text can be a traceback.
    keeps_lines: bool,
}

impl Event {
    const fn ending_with(end: Option<String>) -> Self {
        let text = Vec::new();
        Self {
            text,
            end,
            keeps_lines: false,
        }
    }
}

impl Write for Event {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.text.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Event {
    fn drop(&mut self) {
        if let Some(end) = &self.end {
            let text = String::from_utf8_lossy(&self.text);
            let text = text.strip_suffix('\n').unwrap_or(&text);
            match is_json() {
                true => print(log_json::event(text, end)),
                false if self.keeps_lines => print(escape::lines(text).join("\n")),
                false => line(Level::INFO, &format!("{text}{end}")),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_warnings_are_left_out_and_counted() {
        let (mut repeats, start) = (Repeats::default(), Instant::now());
        let printed: Vec<_> = (0..25).filter_map(|_| repeats.admit(start)).collect();
        assert_eq!(printed.len(), 10);
        assert!(printed[8].is_empty() && printed[9].contains("are left out"));
        let later = repeats.admit(start + REPEAT_WINDOW).unwrap();
        assert!(later.contains("15 earlier lines"), "{later}");
        assert_eq!(repeats.admit(start + REPEAT_WINDOW).unwrap(), "");
    }
}
