//! Sizes and durations as people type them, in options and in configuration files.
//!
//! A bare number has the unit that the option or the key documents. The functions that take a
//! `Deserializer` are for `#[serde(deserialize_with)]`.

use std::fmt;
use std::time::Duration;

use serde::de::{Deserializer, Error, Unexpected, Visitor};

/// Text that is not a size or a duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnitError {
    /// The text is not a size.
    #[error("{0:?} is not a size: write a number of bytes, or a size such as 512KiB or 64MiB")]
    Size(String),
    /// The text is not a duration.
    #[error(
        "{0:?} is not a duration: write a number of {1}, or a duration such as 500ms, 5s or 2h"
    )]
    Duration(String, Unit),
    /// The duration has a fraction of the unit in which it is kept.
    #[error("{0:?} is not a whole number of {1}: round it")]
    Fraction(String, Unit),
    /// The value does not fit its type.
    #[error("{0:?} is too large")]
    TooLarge(String),
}

/// The unit of a duration that is written as a bare number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// Milliseconds.
    Millis,
    /// Seconds.
    Seconds,
    /// Minutes.
    Minutes,
    /// Hours.
    Hours,
}

impl Unit {
    fn length(self) -> Duration {
        match self {
            Self::Millis => Duration::from_millis(1),
            Self::Seconds => Duration::from_secs(1),
            Self::Minutes => Duration::from_secs(60),
            Self::Hours => Duration::from_secs(3600),
        }
    }
}

impl fmt::Display for Unit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Millis => "milliseconds",
            Self::Seconds => "seconds",
            Self::Minutes => "minutes",
            Self::Hours => "hours",
        })
    }
}

/// Returns the bytes of a size such as `4096`, `64MiB` or `1.5 GB`. `MB` and `M` are powers of ten.
pub fn parse_size<T: TryFrom<u64>>(text: &str) -> Result<T, UnitError> {
    let plain = plain(text);
    let bytes = match (plain.parse::<u64>(), plain.parse::<bytesize::ByteSize>()) {
        (Ok(bytes), _) => Some(bytes),
        // The library saturates.
        (_, Ok(size)) => Some(size.as_u64()).filter(|bytes| *bytes < u64::MAX),
        (_, Err(_)) => return Err(UnitError::Size(text.to_owned())),
    };
    bytes
        .and_then(|bytes| bytes.try_into().ok())
        .ok_or_else(|| UnitError::TooLarge(text.to_owned()))
}

/// Returns a duration such as `500ms`, `1.5s` or `1h 30m`. A bare number counts `bare`.
pub fn parse_duration(text: &str, bare: Unit) -> Result<Duration, UnitError> {
    let plain = plain(text);
    let duration = match (plain.parse::<u32>(), plain.parse::<f64>()) {
        (Ok(count), _) => bare.length().checked_mul(count),
        (_, Ok(count)) => Duration::try_from_secs_f64(count * bare.length().as_secs_f64()).ok(),
        _ => humantime::parse_duration(&plain).ok(),
    };
    duration.ok_or_else(|| UnitError::Duration(text.to_owned(), bare))
}

/// Returns a duration as a whole number of `unit`, which is also the unit of a bare number.
pub fn parse_count<T: TryFrom<u64>>(text: &str, unit: Unit) -> Result<T, UnitError> {
    let count = match plain(text).parse::<u64>() {
        Ok(count) => Some(count),
        Err(_) => {
            let nanos = parse_duration(text, unit)?.as_nanos();
            if !nanos.is_multiple_of(unit.length().as_nanos()) {
                return Err(UnitError::Fraction(text.to_owned(), unit));
            }
            u64::try_from(nanos / unit.length().as_nanos()).ok()
        }
    };
    count
        .and_then(|count| count.try_into().ok())
        .ok_or_else(|| UnitError::TooLarge(text.to_owned()))
}

/// Removes what does not change the meaning. In lower case, `5M` is five minutes and not months.
fn plain(text: &str) -> String {
    text.trim().replace('_', "").to_lowercase()
}

/// Reads a number of bytes, or a size such as `"64MiB"`.
pub fn bytes<'de, D: Deserializer<'de>, T: TryFrom<u64>>(from: D) -> Result<T, D::Error> {
    parse_size(&from.deserialize_any(NumberOrText)?).map_err(D::Error::custom)
}

/// Reads the same as [`bytes`]. The field also needs `#[serde(default)]`.
pub fn optional_bytes<'de, D: Deserializer<'de>, T: TryFrom<u64>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    bytes(from).map(Some)
}

/// Reads a number of milliseconds, or a duration such as `"5s"`.
pub fn millis<'de, D: Deserializer<'de>, T: TryFrom<u64>>(from: D) -> Result<T, D::Error> {
    count(from, Unit::Millis)
}

/// Reads a number of minutes, or a duration such as `"1h"`.
pub fn minutes<'de, D: Deserializer<'de>, T: TryFrom<u64>>(from: D) -> Result<T, D::Error> {
    count(from, Unit::Minutes)
}

fn count<'de, D: Deserializer<'de>, T: TryFrom<u64>>(from: D, unit: Unit) -> Result<T, D::Error> {
    parse_count(&from.deserialize_any(NumberOrText)?, unit).map_err(D::Error::custom)
}

struct NumberOrText;

impl Visitor<'_> for NumberOrText {
    type Value = String;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a number that is not negative, or a number with its unit in quotes")
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<String, E> {
        Ok(number.to_string())
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<String, E> {
        match number {
            0.. => Ok(number.to_string()),
            _ => Err(E::invalid_value(Unexpected::Signed(number), &self)),
        }
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<String, E> {
        Ok(number.to_string())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<String, E> {
        Ok(text.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_as_people_type_them() {
        for text in ["67108864", "67_108_864", "64MiB", " 64 mib ", "64Mi"] {
            assert_eq!(parse_size(text), Ok(64_u64 << 20), "{text}");
        }
        assert_eq!(parse_size("1.5kB"), Ok(1500_u64));
        for text in ["", "-1", "MiB", "1,5MiB", "5s", "nan", "99999999999PiB"] {
            assert!(parse_size::<u64>(text).is_err(), "{text}");
        }
        assert!(parse_size::<u32>("4GiB").is_err());
    }

    #[test]
    fn a_bare_number_keeps_its_unit() {
        for text in ["90000", "90s", "1.5m", "1M 30S", "90 seconds", "90000.0"] {
            assert_eq!(parse_count(text, Unit::Millis), Ok(90_000_u32), "{text}");
        }
        assert_eq!(parse_count("1h", Unit::Minutes), Ok(60_u32));
        assert_eq!(
            parse_duration("0.25", Unit::Seconds),
            Ok(Duration::from_millis(250))
        );
        for text in ["", "-1", "nan", "inf", "1,5s", "5MiB", "90s"] {
            assert!(parse_count::<u64>(text, Unit::Minutes).is_err(), "{text}");
        }
    }
}
