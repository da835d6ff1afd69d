//! Numbers as text, for parsers of JSON that round integers from 2^53 on.
//!
//! Hashes are that large, and after an import so can zxids, tokens and the ids of sessions be.

use std::io::{self, Write};

pub(super) use folkmoot_admin::multi::Id;
use serde::Serialize;
use serde_json::Value;
use serde_json::ser::{CompactFormatter, Formatter, Serializer};

/// The largest integer that shares its double with no other one.
const EXACT_MAX: u64 = (1 << 53) - 1;
/// The digits of [`EXACT_MAX`].
const EXACT_DIGITS: usize = 16;

/// Returns JSON in which each key with a large number has a twin `KEY_text`.
pub(super) fn to_json(document: &impl Serialize) -> io::Result<String> {
    let mut json = Vec::new();
    document.serialize(&mut Serializer::with_formatter(&mut json, Twins::default()))?;
    String::from_utf8(json).map_err(io::Error::other)
}

#[derive(Default)]
struct Twins {
    key: String,
    is_in_key: bool,
    /// The present key's number, its array of numbers, or its raw JSON.
    value: Value,
}

impl Formatter for Twins {
    fn begin_object_key<W: ?Sized + Write>(&mut self, out: &mut W, first: bool) -> io::Result<()> {
        self.key.clear();
        self.is_in_key = true;
        CompactFormatter.begin_object_key(out, first)
    }

    fn write_string_fragment<W: ?Sized + Write>(
        &mut self,
        out: &mut W,
        text: &str,
    ) -> io::Result<()> {
        if self.is_in_key {
            self.key.push_str(text);
        }
        CompactFormatter.write_string_fragment(out, text)
    }

    fn end_object_key<W: ?Sized + Write>(&mut self, _: &mut W) -> io::Result<()> {
        (self.is_in_key, self.value) = (false, Value::Null);
        Ok(())
    }

    fn begin_array<W: ?Sized + Write>(&mut self, out: &mut W) -> io::Result<()> {
        self.value = Value::Array(Vec::new());
        CompactFormatter.begin_array(out)
    }

    fn write_u64<W: ?Sized + Write>(&mut self, out: &mut W, number: u64) -> io::Result<()> {
        match &mut self.value {
            Value::Array(items) => items.push(number.into()),
            value => *value = number.into(),
        }
        CompactFormatter.write_u64(out, number)
    }

    /// Raw JSON can contain the data of users, such as an item of a queue. So it gets no further
    /// keys, and has a twin as a whole.
    fn write_raw_fragment<W: ?Sized + Write>(&mut self, out: &mut W, json: &str) -> io::Result<()> {
        let mut numbers = json.split(|c: char| !c.is_ascii_digit());
        if numbers.any(|digits| digits.len() >= EXACT_DIGITS) {
            self.value = serde_json::from_str(json).unwrap_or_default();
        }
        CompactFormatter.write_raw_fragment(out, json)
    }

    fn end_object_value<W: ?Sized + Write>(&mut self, out: &mut W) -> io::Result<()> {
        let mut twin = self.value.take();
        if !self.key.is_empty() && quote_large(&mut twin) {
            write!(out, ",\"{}_text\":{twin}", self.key)?;
        }
        self.key.clear();
        Ok(())
    }
}

/// Replaces large integers by their digits. Returns whether there was one.
fn quote_large(value: &mut Value) -> bool {
    let quote_next = |found: bool, item: &mut Value| quote_large(item) | found;
    match value {
        Value::Array(items) => items.iter_mut().fold(false, quote_next),
        Value::Object(keys) => keys.values_mut().fold(false, quote_next),
        _ => {
            let size = value.as_u64().or(value.as_i64().map(i64::unsigned_abs));
            let is_large = size > Some(EXACT_MAX);
            if is_large {
                *value = Value::String(value.to_string());
            }
            is_large
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use folkmoot_proto::Zxid;
    use serde_json::json;
    use serde_json::value::RawValue;

    use super::*;

    #[test]
    fn only_large_numbers_get_a_twin() {
        let (large, text) = (EXACT_MAX + 1, "9007199254740992");
        let mut document = json!({"a": EXACT_MAX, "b": [{"c": large}], "d": [1, large], "e": text});
        let sent: Value = serde_json::from_str(&to_json(&document).unwrap()).unwrap();
        document["b"][0]["c_text"] = json!(text);
        document["d_text"] = json!([1, text]);
        assert_eq!(sent, document);
    }

    #[test]
    fn a_reply_stays_as_it_is_beside_its_twin() {
        let reply = r#"{"a": -9007199254740993, "b": [2305843009213693953, 1]}"#;
        let twin = r#"{"a":"-9007199254740993","b":["2305843009213693953",1]}"#;
        let raw: &RawValue = serde_json::from_str(reply).unwrap();
        let sent = to_json(&BTreeMap::from([("reply", raw)])).unwrap();
        assert_eq!(sent, format!(r#"{{"reply":{reply},"reply_text":{twin}}}"#));
    }

    #[test]
    fn an_id_is_a_number_or_its_digits() {
        let read = |value: Value| serde_json::from_value::<Id>(value).ok().map(|id| id.0);
        for valid in [json!(u64::MAX), json!(u64::MAX.to_string())] {
            assert_eq!(read(valid), Some(Zxid(u64::MAX)));
        }
        for invalid in ["", "+1", "-1", "1e3", "18446744073709551616"] {
            assert_eq!(read(json!(invalid)), None);
        }
    }
}
