//! The values of options as people type them: durations, sizes, guards, paths, points in time, and JSON.

use std::str::FromStr;
use std::time::Duration;

use chrono::{DateTime, FixedOffset, Local, NaiveDateTime, SecondsFormat, TimeZone as _, Utc};
use folkmoot_io::text;
use folkmoot_io::units::{self, Unit, UnitError};
use folkmoot_proto::limits::Limits;

/// Parses a duration. A bare number counts seconds.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    duration_expecting(text, "0 to 1000000 seconds")
}

/// Parses a duration whose range the cluster checks. Only a value that no option takes fails here,
/// so that scripts get the cluster's error code for the others.
pub(crate) fn cluster_duration<const MIN_MS: u64, const MAX_MS: u64>(
    text: &str,
) -> Result<Duration, String> {
    duration_expecting(text, &range(MIN_MS, MAX_MS))
}

/// Does the same for the timeout of a session, in seconds.
pub(super) fn session_seconds(text: &str) -> Result<f64, String> {
    let limits = Limits::default();
    let (min_ms, max_ms) = (limits.session_timeout_min_ms, limits.session_timeout_max_ms);
    let usual = range(min_ms.into(), max_ms.into());
    let expected = format!("{usual}, unless the cluster has other limits");
    duration_expecting(text, &expected).map(|duration| duration.as_secs_f64())
}

fn range(min_ms: u64, max_ms: u64) -> String {
    format!("{} to {} seconds", min_ms as f64 / 1e3, max_ms as f64 / 1e3)
}

fn duration_expecting(text: &str, expected: &str) -> Result<Duration, String> {
    let duration = units::parse_duration(text, Unit::Seconds).map_err(|error| error.to_string())?;
    match duration.as_secs_f64() {
        ..=1e6 => Ok(duration),
        _ => Err(format!("expected {expected}")),
    }
}

pub(crate) fn seconds(text: &str) -> Result<f64, String> {
    duration(text).map(|duration| duration.as_secs_f64())
}

/// Parses a duration of 1 to `MAX` units, and returns their number.
fn count<const MAX: u64>(text: &str, unit: Unit) -> Result<u64, String> {
    match units::parse_count(text, unit).map_err(|error| error.to_string())? {
        count if (1..=MAX).contains(&count) => Ok(count),
        _ => Err(format!("expected 1 to {MAX} {unit}")),
    }
}

pub(crate) fn whole_seconds<const MAX: u64>(text: &str) -> Result<u64, String> {
    count::<MAX>(text, Unit::Seconds)
}

/// The time for which a new certificate or token is valid.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lifetime {
    pub(crate) time: Duration,
    has_unit: bool,
}

impl Lifetime {
    pub(crate) fn parse<const MAX: u64>(text: &str) -> Result<Self, String> {
        Ok(Self {
            time: Duration::from_secs(whole_seconds::<MAX>(text)?),
            has_unit: text.contains(char::is_alphabetic),
        })
    }

    /// Returns a warning for a bare number, because other tools count days.
    pub(crate) fn warning(self) -> Option<String> {
        let count = self.time.as_secs();
        let text =
            format!("warning: --valid-for {count} means {count} seconds: for days, write {count}d");
        (!self.has_unit).then_some(text)
    }
}

pub(crate) fn whole_hours<const MAX: u64>(text: &str) -> Result<u64, String> {
    count::<MAX>(text, Unit::Hours)
}

pub(crate) fn size<T: TryFrom<u64>>(text: &str) -> Result<T, UnitError> {
    units::parse_size(text)
}

pub(crate) fn guard(text: &str) -> Result<folkmoot_client::Guard, String> {
    let (path, token) = text.rsplit_once('=').ok_or("expected PATH=TOKEN")?;
    let token = token
        .parse()
        .map_err(|_| format!("{token:?} is not a fencing token"))?;
    Ok(folkmoot_client::Guard {
        path: path.to_owned(),
        token: folkmoot_client::Zxid(token),
    })
}

/// Parses the top of a subtree, which can end with a slash.
pub(crate) fn top(text: &str) -> Result<folkmoot_proto::NodePath, folkmoot_proto::PathError> {
    let trimmed = text.strip_suffix('/').filter(|rest| rest.len() > 1);
    trimmed.unwrap_or(text).parse()
}

/// Returns the arguments or the configuration of a plugin. JSON with a byte order mark or in UTF-16
/// becomes plain JSON. All else keeps its bytes, because a plugin can have any format.
pub(crate) fn for_plugin(bytes: Vec<u8>) -> Vec<u8> {
    let is_json = |bytes: &[u8]| serde_json::from_slice::<serde::de::IgnoredAny>(bytes).is_ok();
    match text::exact_json(bytes.clone()) {
        Ok(json) if is_json(&json) && !is_json(&bytes) && json.contains(&b'{') => json,
        _ => bytes,
    }
}

/// Returns the reason why a text is not JSON, with its line.
pub(crate) fn json_error(bytes: &[u8]) -> Option<String> {
    let text = match text::decode(bytes) {
        Ok(text) => text,
        Err(error) => return Some(error.to_string()),
    };
    let error = serde_json::from_str::<serde::de::IgnoredAny>(&text).err()?;
    let line = text.lines().nth(error.line().saturating_sub(1));
    Some(format!("{error}{}", text::hint(line.unwrap_or_default())))
}

/// Parses an option as [`for_plugin`] does: a shell keeps the mark in `"$(cat FILE)"`.
pub(crate) fn plugin_text(text: &str) -> Result<String, std::string::FromUtf8Error> {
    String::from_utf8(for_plugin(text.into()))
}

/// A point in time, such as `2026-12-24 18:00` or `2026-12-24T18:00:00Z`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Moment {
    time: DateTime<FixedOffset>,
    /// It was given without a zone.
    is_local: bool,
}

impl Moment {
    pub(crate) fn to_utc(self) -> DateTime<Utc> {
        self.time.to_utc()
    }

    /// Describes how a time without a zone was read.
    pub(crate) fn reading(self) -> Option<String> {
        let utc = self.to_utc().to_rfc3339_opts(SecondsFormat::AutoSi, true);
        self.is_local.then(|| {
            format!(
                "the time has no zone, and is read as this machine's local time: {}, which is {utc}",
                self.time
            )
        })
    }
}

impl<'de> serde::Deserialize<'de> for Moment {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = String::deserialize(from)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

impl FromStr for Moment {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let upper = text.trim().to_uppercase();
        let plain = upper
            .replace("UTC", "Z")
            .replace("GMT", "Z")
            .replace('T', " ");
        let plain = match plain.contains(' ') {
            true => plain,
            false => format!("{plain} 00:00"),
        };
        for format in ["%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%d %H:%M"] {
            // A year of two digits would be one of the first century.
            if plain.find('-') != Some(4) {
                break;
            }
            if let Ok(time) = DateTime::parse_from_str(&plain, &format!("{format} %#z")) {
                let is_local = false;
                return Ok(Self { time, is_local });
            }
            if let Ok(time) = NaiveDateTime::parse_from_str(&plain, format) {
                let time = Local.from_local_datetime(&time).single().ok_or(
                    "the clocks change at this local time: add its zone, such as +01:00, or Z for UTC",
                )?;
                let (time, is_local) = (time.fixed_offset(), true);
                return Ok(Self { time, is_local });
            }
        }
        Err(
            "expected a local time such as \"2026-12-24 18:00\", or one with a zone such as \
             2026-12-24T18:00:00Z or 2026-12-24T18:00+01:00"
                .to_owned(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_with_a_zone_has_many_forms() {
        for text in [
            "2026-12-24T18:00:00Z",
            "2026-12-24t18:00z",
            "2026-12-24 18:00 UTC",
            "2026-12-24 18:00:00.000+00:00",
            "2026-12-24 19:00:00 +0100",
            "2026-12-24T13:00-05",
        ] {
            let moment: Moment = text.parse().expect(text);
            assert_eq!(moment.to_utc().to_rfc3339(), "2026-12-24T18:00:00+00:00");
            assert_eq!(moment.reading(), None);
        }
        for text in ["2026-12-24", "2026-12-24 18:00", "2026-12-24T18:00:00"] {
            assert!(text.parse::<Moment>().expect(text).is_local);
        }
        for text in [
            "",
            "18:00",
            "01/02/2026 18:00",
            "26-12-24 18:00",
            "2026-12-24 18:00 CET",
        ] {
            assert!(text.parse::<Moment>().is_err(), "{text}");
        }
    }

    #[test]
    fn only_json_changes_on_its_way_to_a_plugin() {
        assert_eq!(for_plugin("\u{feff}{}\r\n".into()), b"{}\n");
        for bytes in [
            &b"{}\r\n"[..],
            b"1\0",
            b"\xff\xfe\x01",
            "\u{feff}a".as_bytes(),
        ] {
            assert_eq!(for_plugin(bytes.into()), bytes);
        }
    }
}
