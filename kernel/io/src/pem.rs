//! Certificates and keys in PEM, as tools write them and as people paste them.
//!
//! Encodings, indentation, line breaks and text around the sections do not matter (RFC 7468 §2).

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::text;

/// The reason why a file has no usable certificate or key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    /// No section has the expected label.
    #[error("it contains no {wanted} in PEM{}", only(found))]
    Missing {
        /// `certificate` or `private key`.
        wanted: &'static str,
        /// The labels of the other sections.
        found: Vec<String>,
    },
    /// The file is in DER or PKCS#12.
    #[error(
        "it is binary (DER or PKCS#12), and not PEM: convert it with `openssl x509 -inform der`, \
         `openssl pkey -inform der` or `openssl pkcs12 -nodes`"
    )]
    Binary,
    /// A section has no end, or invalid Base64.
    #[error("the section that begins in line {line} is incomplete or damaged: copy it again")]
    Damaged {
        /// The number of the line, from 1.
        line: usize,
    },
    /// The key needs a password.
    #[error("the key is encrypted: decrypt it with `openssl pkey`")]
    Encrypted,
    /// The key is on the curve P-521.
    #[error("the key is on the curve P-521, which is not supported: {SUPPORTED}")]
    P521,
    /// The key has another type or size, or is damaged.
    #[error("the key is damaged, or its type or size is not supported: {SUPPORTED}")]
    Unsupported,
}

const SUPPORTED: &str = "use P-256, P-384, Ed25519, or RSA with 2048 to 4096 bits";
/// The identifier of the curve P-521 in DER (RFC 5480 §2.1.1.1).
const P521: [u8; 7] = [0x06, 0x05, 0x2b, 0x81, 0x04, 0x00, 0x23];

fn only(labels: &[String]) -> String {
    match labels {
        [] => String::new(),
        labels => format!(", only {}", labels.join(" and ")),
    }
}

/// Returns all certificates of a file; there is at least one.
pub fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let sections = sections(file, "certificate", &["CERTIFICATE"])?;
    sections.iter().map(Section::decode).collect()
}

/// Returns the first key of a file, in PKCS#8, PKCS#1 or SEC1. The TLS library can sign with it.
pub fn key(file: &[u8]) -> Result<PrivateKeyDer<'static>, PemError> {
    const ENCRYPTED: &str = "ENCRYPTED PRIVATE KEY";
    let labels = [
        "PRIVATE KEY",
        "RSA PRIVATE KEY",
        "EC PRIVATE KEY",
        ENCRYPTED,
    ];
    let section = sections(file, "private key", &labels)?.swap_remove(0);
    // The older formats have a header instead (RFC 1421 §4.6.1.1).
    if section.label == ENCRYPTED || section.body.contains(",ENCRYPTED") {
        return Err(PemError::Encrypted);
    }
    let key: PrivateKeyDer<'static> = section.decode()?;
    match rustls::crypto::ring::sign::any_supported_type(&key) {
        Ok(_) => Ok(key),
        Err(_) if key.secret_der().windows(P521.len()).any(|of| of == P521) => Err(PemError::P521),
        Err(_) => Err(PemError::Unsupported),
    }
}

struct Section {
    line: usize,
    label: String,
    /// The text between the boundaries, without white space.
    body: String,
}

impl Section {
    fn decode<T: PemObject>(&self) -> Result<T, PemError> {
        let Self { line, label, body } = self;
        let strict = format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
        T::from_pem_slice(strict.as_bytes()).map_err(|_| PemError::Damaged { line: *line })
    }
}

/// Returns the sections with one of the labels; there is at least one.
fn sections(file: &[u8], wanted: &'static str, labels: &[&str]) -> Result<Vec<Section>, PemError> {
    let plain = text::plain(file);
    let text = String::from_utf8_lossy(&plain);
    let (mut sections, mut found) = (Vec::new(), Vec::new());
    let mut parts = text.split("-----BEGIN ");
    let mut next_line = 1 + parts.next().unwrap_or_default().matches('\n').count();
    for part in parts {
        let line = next_line;
        next_line += part.matches('\n').count();
        let (label, rest) = part.split_once("-----").unwrap_or((part, ""));
        let end = rest.split_once(&format!("-----END {label}-----"));
        match (labels.contains(&label), end) {
            (true, None) => return Err(PemError::Damaged { line }),
            (true, Some((body, _))) => sections.push(Section {
                line,
                label: label.to_owned(),
                body: body.split_whitespace().collect(),
            }),
            (false, Some(_)) => found.push(label.to_owned()),
            (false, None) => {}
        }
    }
    // DER begins with the tag of a sequence.
    let is_der = file.first() == Some(&0x30) && str::from_utf8(file).is_err();
    found.dedup();
    match sections.is_empty() {
        false => Ok(sections),
        true if is_der => Err(PemError::Binary),
        true => Err(PemError::Missing { wanted, found }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn section(label: &str, body: &str) -> String {
        format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n")
    }

    #[test]
    fn the_layout_of_a_file_does_not_matter() {
        let one = section("CERTIFICATE", "AQID\nBAUG");
        let two = one.repeat(2);
        for file in [
            format!("\u{feff}{one}\u{feff}{one}").into_bytes(),
            two.replace('\n', " \r\n\t  ").into_bytes(),
            two.replace('\n', " ").into_bytes(),
            one.trim_end().repeat(2).into_bytes(),
            two.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            [b"friendlyName: M\xfcller\n", two.as_bytes()].concat(),
        ] {
            let expected = CertificateDer::from(vec![1, 2, 3, 4, 5, 6]);
            assert_eq!(certificates(&file), Ok(vec![expected; 2]), "{file:?}");
        }
    }

    #[test]
    fn each_refusal_names_its_cause() {
        let cut = format!(
            "{}-----BEGIN CERTIFICATE-----\nAQ",
            section("CERTIFICATE", "AQID")
        );
        assert_eq!(
            certificates(cut.as_bytes()),
            Err(PemError::Damaged { line: 4 })
        );
        assert_eq!(certificates(&[0x30, 0x82, 1, 2]), Err(PemError::Binary));
        let request = certificates(section("CERTIFICATE REQUEST", "AQID").as_bytes());
        assert_eq!(
            request.expect_err("a request").to_string(),
            "it contains no certificate in PEM, only CERTIFICATE REQUEST"
        );
        for (label, body, error) in [
            ("ENCRYPTED PRIVATE KEY", "AQID", PemError::Encrypted),
            (
                "RSA PRIVATE KEY",
                "Proc-Type: 4,ENCRYPTED\n\nAQID",
                PemError::Encrypted,
            ),
            ("EC PRIVATE KEY", "BgUrgQQAIw==", PemError::P521),
            ("PRIVATE KEY", "AQID", PemError::Unsupported),
            ("PRIVATE KEY", "A?ID", PemError::Damaged { line: 1 }),
        ] {
            assert_eq!(key(section(label, body).as_bytes()), Err(error));
        }
    }
}
