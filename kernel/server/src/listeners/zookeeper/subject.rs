//! The name of a client's certificate, as Java's `X500Principal.getName()` prints it (RFC 2253).
//! ZooKeeper's access control lists contain these names, and compare them as texts.
//!
//! A parser of whole certificates can refuse one that TLS has verified, so this reads only the subject.

use core::fmt::Write as _;

/// The tag of the optional version at the beginning of a certificate.
const VERSION: u8 = 0xa0;

/// The attributes that have a name. All others are printed as numbers, with their values in hex.
const NAMES: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// A value in DER.
#[derive(Clone, Copy)]
struct Value<'a> {
    tag: u8,
    content: &'a [u8],
    /// The tag, the length and the content.
    encoded: &'a [u8],
}

/// Returns the name of a certificate, such as `CN=ann,O=Example\, Inc.`. A verified one has a name.
pub(super) fn distinguished_name(certificate: &[u8]) -> Option<String> {
    let signed = *values(values(certificate)?.first()?.content)?.first()?;
    let fields = values(signed.content)?;
    // The serial number, the algorithm, the issuer and the validity come first.
    let subject = fields
        .iter()
        .skip_while(|field| field.tag == VERSION)
        .nth(4)?;
    Some(name(subject.content).unwrap_or_else(|| hex(subject.encoded)))
}

fn name(subject: &[u8]) -> Option<String> {
    let mut parts = Vec::new();
    for together in values(subject)?.iter().rev() {
        let together = values(together.content)?.into_iter().map(attribute);
        parts.push(together.collect::<Option<Vec<_>>>()?.join("+"));
    }
    Some(parts.join(","))
}

fn attribute(pair: Value<'_>) -> Option<String> {
    let [kind, value] = values(pair.content)?[..] else {
        return None;
    };
    let number = dotted(kind.content)?;
    let name = NAMES.iter().find(|(known, _)| *known == number);
    Some(match (name, text(value)) {
        (Some((_, name)), Some(text)) => format!("{name}={}", escaped(&text)),
        (Some((_, name)), None) => format!("{name}={}", hex(value.encoded)),
        (None, _) => format!("{number}={}", hex(value.encoded)),
    })
}

/// Decodes a string as Java 25 does; Java 17 takes all kinds for UTF-8. Both replace invalid bytes,
/// which would give two subjects the same name.
fn text(value: Value<'_>) -> Option<String> {
    const UTF8: u8 = 12;
    const PRINTABLE: u8 = 19;
    const TELETEX: u8 = 20;
    const IA5: u8 = 22;
    const GENERAL: u8 = 27;
    const BMP: u8 = 30;
    match (value.tag, value.content.as_chunks()) {
        (UTF8, _) => String::from_utf8(value.content.to_vec()).ok(),
        (PRINTABLE | TELETEX | IA5 | GENERAL, _) => {
            Some(value.content.iter().copied().map(char::from).collect())
        }
        (BMP, (pairs, [])) => {
            let units = pairs.iter().copied().map(u16::from_be_bytes);
            char::decode_utf16(units).collect::<Result<_, _>>().ok()
        }
        _ => None,
    }
}

fn escaped(text: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let start = text.len() - text.trim_start_matches(BLANKS).len();
    let inner = start..text.trim_end_matches(BLANKS).len();
    let mut escaped = String::new();
    for (at, c) in text.char_indices() {
        match c {
            '\0' => escaped.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(c) || !inner.contains(&at) => escaped.extend(['\\', c]),
            _ => escaped.push(c),
        }
    }
    escaped
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold("#".to_owned(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// Returns an object identifier as numbers with dots. The largest in use are UUIDs, with 128 bits.
fn dotted(identifier: &[u8]) -> Option<String> {
    let is_last = |byte: &u8| byte & 0x80 == 0;
    identifier.last().filter(|byte| is_last(byte))?;
    let mut numbers = Vec::new();
    for bytes in identifier.split_inclusive(is_last) {
        let append = |sum: u128, byte: &u8| Some(sum.checked_mul(128)? | u128::from(byte & 0x7f));
        let number = bytes.iter().try_fold(0, append)?;
        numbers.push(match numbers.is_empty() {
            // The first two numbers share their bytes.
            true if number < 80 => format!("{}.{}", number / 40, number % 40),
            true => format!("2.{}", number - 80),
            false => number.to_string(),
        });
    }
    Some(numbers.join("."))
}

/// Splits bytes into the values that they consist of.
fn values(mut bytes: &[u8]) -> Option<Vec<Value<'_>>> {
    let mut values = Vec::new();
    while let [tag, first, rest @ ..] = bytes {
        let (length, rest) = match usize::from(*first) {
            length @ ..0x80 => (length, rest),
            long => {
                let (digits, rest) = rest.split_at_checked(long - 0x80)?;
                let append = |sum: usize, digit: &u8| Some(sum.checked_mul(256)? | *digit as usize);
                (digits.iter().try_fold(0, append)?, rest)
            }
        };
        let (content, rest) = rest.split_at_checked(length)?;
        values.push(Value {
            tag: *tag,
            content,
            encoded: bytes.get(..bytes.len() - rest.len())?,
        });
        bytes = rest;
    }
    bytes.is_empty().then_some(values)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    /// Each line has a subject in hex, and the name that Java 25 prints for it, in JSON.
    #[test]
    fn names_are_those_of_java() {
        for line in include_str!("subjects.txt").lines() {
            let (subject, expected) = line.split_once(' ').expect("two columns");
            let byte = |at| u8::from_str_radix(&subject[at..at + 2], 16).expect("hex");
            let subject: Vec<_> = (0..subject.len()).step_by(2).map(byte).collect();
            let expected: String = serde_json::from_str(expected).expect("a text");
            let content = values(&subject).expect("DER")[0].content;
            assert_eq!(name(content), Some(expected));
        }
    }

    #[test]
    fn invalid_texts_keep_different_names() {
        let name_with_byte = |byte| name(&[0x31, 10, 0x30, 8, 6, 3, 0x55, 4, 3, 12, 1, byte]);
        assert_eq!(name_with_byte(0xfe).as_deref(), Some("CN=#0c01fe"));
        assert_eq!(name_with_byte(0xff).as_deref(), Some("CN=#0c01ff"));
    }

    #[test]
    fn a_certificate_with_a_long_subject_has_its_name() {
        let unit = "u".repeat(20_000);
        let mut parameters = CertificateParams::default();
        let subject = &mut parameters.distinguished_name;
        subject.push(DnType::CommonName, "a, b");
        subject.push(DnType::OrganizationalUnitName, unit.as_str());
        let certificate = parameters.self_signed(&KeyPair::generate().expect("a key"));
        let name = distinguished_name(certificate.expect("a certificate").der());
        assert_eq!(name, Some(format!("OU={unit},CN=a\\, b")));
    }
}
