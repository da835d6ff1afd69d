//! Recorded traces, as text.
//!
//! The first line is `length-ms N`. Every other line is a session, in the order in which the
//! sessions were opened:
//!
//! ```text
//! CLASS ZONE TIMEOUT-MS DIED-MS|- FIRST-MS INTERVAL-MS INTERVAL-MS …
//! ```
//!
//! Times are counted from the beginning of the recording. A single server received all heartbeats,
//! and was the leader. Empty lines, and lines that begin with `#`, are ignored.

use core::fmt;
use core::ops::RangeInclusive;
use core::str::SplitWhitespace;

use crate::detection::trace::{Leaders, Session, Touch, Trace};

/// The longest recording and timeout: a year. A larger number is a time since 1970, by mistake.
const MS_MAX: u64 = 366 * 24 * 3_600_000;
const ZONE_MAX: u64 = 9_999;

/// Decodes a recording.
///
/// # Errors
///
/// The first invalid line.
pub fn read(name: &str, text: &str) -> Result<Trace, RecordingError> {
    let is_content = |(_, text): &(usize, &str)| !text.is_empty() && !text.starts_with('#');
    let lines = (1..).zip(text.lines().map(str::trim)).filter(is_content);
    let mut lines = lines.map(|(line, text)| Words {
        line,
        words: text.split_whitespace(),
    });
    let mut first = lines.next().ok_or(RecordingError::Empty)?;
    if first.word("length-ms")? != "length-ms" {
        return Err(first.error("length-ms"));
    }
    let length_ms = first.number("length-ms", 1..=MS_MAX)?;
    if first.words.next().is_some() {
        return Err(first.error("length-ms"));
    }
    let sessions = lines.map(|words| session(words, length_ms));
    let mut trace = Trace {
        name: name.to_owned(),
        length_ms,
        sessions: sessions.collect::<Result<_, _>>()?,
        leaders: Leaders::default(),
    };
    if trace.sessions.is_empty() {
        return Err(RecordingError::Empty);
    }
    trace.sessions.sort_by_key(Session::opened_ms);
    Ok(trace)
}

fn session(mut words: Words, length_ms: u64) -> Result<Session, RecordingError> {
    let class = words.word("CLASS")?.to_owned();
    let zone = words.number("ZONE", 0..=ZONE_MAX)? as u32;
    let timeout_ms = words.number("TIMEOUT-MS", 1..=MS_MAX)?;
    let died_ms = match words.word("DIED-MS")? {
        "-" => None,
        died => Some(words.parse(died, "DIED-MS", 0..=length_ms)?),
    };
    let mut arrived_ms = words.number("FIRST-MS", 0..=length_ms)?;
    let mut touches = Vec::new();
    loop {
        touches.push(Touch {
            arrived_ms,
            known_ms: arrived_ms,
            server: 0,
        });
        let Some(word) = words.words.next() else {
            break;
        };
        arrived_ms += words.parse(word, "INTERVAL-MS", 0..=length_ms)?;
    }
    Ok(Session {
        class,
        zone,
        timeout_ms,
        died_ms,
        touches,
    })
}

struct Words<'a> {
    line: usize,
    words: SplitWhitespace<'a>,
}

impl<'a> Words<'a> {
    fn word(&mut self, what: &'static str) -> Result<&'a str, RecordingError> {
        self.words.next().ok_or_else(|| self.error(what))
    }

    fn number(
        &mut self,
        what: &'static str,
        range: RangeInclusive<u64>,
    ) -> Result<u64, RecordingError> {
        let word = self.word(what)?;
        self.parse(word, what, range)
    }

    fn parse(
        &self,
        word: &str,
        what: &'static str,
        range: RangeInclusive<u64>,
    ) -> Result<u64, RecordingError> {
        let number = word.parse().ok().filter(|number| range.contains(number));
        number.ok_or_else(|| RecordingError::Number {
            line: self.line,
            what,
            word: word.to_owned(),
            range,
        })
    }

    fn error(&self, what: &'static str) -> RecordingError {
        let line = self.line;
        RecordingError::Field { line, what }
    }
}

/// The reason why a recording is invalid. Lines count from 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordingError {
    /// It has no session.
    Empty,
    /// A field is missing or invalid.
    Field { line: usize, what: &'static str },
    /// A field is not a number in its range.
    Number {
        line: usize,
        what: &'static str,
        word: String,
        range: RangeInclusive<u64>,
    },
}

impl fmt::Display for RecordingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str(
                "the recording has no sessions: write `length-ms N`, and a line for each session",
            ),
            Self::Field { line, what } => {
                write!(f, "line {line} of the recording: missing or invalid {what}")
            }
            Self::Number {
                line,
                what,
                word,
                range,
            } => write!(
                f,
                "line {line} of the recording: {what} is {word:?}, but must be a whole number from \
                 {} to {}",
                range.start(),
                range.end()
            ),
        }
    }
}

impl core::error::Error for RecordingError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recording_is_decoded() {
        let text = "# a\nlength-ms 9000\n\nweb\t1 2000 5000 100 400 410\nbatch 0 2000 - 50 \n\n";
        let trace = read("r", text).unwrap();
        assert_eq!(trace.length_ms, 9_000);
        let [batch, web] = &trace.sessions[..] else {
            panic!("{trace:?}")
        };
        assert_eq!((batch.zone, web.zone), (0, 1));
        assert_eq!((batch.died_ms, web.died_ms), (None, Some(5_000)));
        let arrived: Vec<u64> = web.touches.iter().map(|touch| touch.arrived_ms).collect();
        assert_eq!(arrived, [100, 500, 910]);
    }

    #[test]
    fn errors_name_the_line_and_the_field() {
        for (text, expected) in [
            ("", "no sessions"),
            ("length-ms 5\n", "no sessions"),
            (
                "web 5",
                "line 1 of the recording: missing or invalid length-ms",
            ),
            ("length-ms x", "line 1 of the recording: length-ms is"),
            (
                "length-ms 9\n\nweb 0 2000 soon",
                "line 3 of the recording: DIED-MS",
            ),
            ("length-ms 9\nweb 0", "TIMEOUT-MS"),
            ("length-ms 9\nweb 0 0 - 1", "TIMEOUT-MS"),
            ("length-ms 9\nweb 4294967295 1 - 1", "ZONE"),
            ("length-ms 9\nweb 0 1 -", "FIRST-MS"),
            ("length-ms 9\nweb 0 1 - 1798000000000", "FIRST-MS"),
            ("length-ms 9\nweb 0 1 - 5 x", "INTERVAL-MS"),
        ] {
            let error = read("r", text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
