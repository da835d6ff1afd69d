//! The list of the certificates that an authority has issued: one line of JSON for each, beside `ca.key`.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use folkmoot_io::certificate::{JOIN_SUBJECT, OWN_SCHEME};
use folkmoot_proto::access::JOIN;
use folkmoot_proto::{Digest, WallTime};
use serde::{Deserialize, Serialize};
use x509_parser::extensions::GeneralName;

use crate::pki::since_epoch;
use crate::{Failure, Notes};

pub(crate) const FILE: &str = "issued.jsonl";

/// A certificate in the list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Listed {
    /// The identity of a client, `server ID`, or `issuer of server ID` for a join token.
    pub identity: String,
    /// The hash by which its key is revoked.
    pub key: Digest,
    pub issued_ms: WallTime,
    pub expires_ms: WallTime,
}

impl Listed {
    fn new(certificate: &[u8]) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let names = parsed.subject_alternative_name().ok()?;
        let named = match names.and_then(|names| names.value.general_names.first()) {
            Some(GeneralName::URI(uri)) => uri.strip_prefix(OWN_SCHEME),
            _ => None,
        };
        let subject = parsed.subject().iter_common_name().next()?.as_str().ok()?;
        let identity = match (named, subject.strip_prefix(JOIN_SUBJECT)) {
            (None, Some(server)) => format!("{JOIN}:{}", server.trim()),
            _ => named.unwrap_or(subject).to_owned(),
        };
        let expires = u64::try_from(parsed.validity().not_after.timestamp()).ok()?;
        Some(Self {
            identity,
            key: Digest::sha256(parsed.public_key().raw),
            issued_ms: WallTime(since_epoch().as_millis().try_into().ok()?),
            expires_ms: WallTime(expires * 1000),
        })
    }
}

/// Adds certificates to the list in each directory that has the authority's key.
#[derive(Debug, Default)]
pub(crate) struct Register {
    pub(crate) directories: Vec<PathBuf>,
    warning: OnceLock<String>,
}

impl Register {
    /// A failure causes only a warning: an authority can be on a read-only medium.
    pub(crate) fn add(&self, certificate: &[u8]) {
        for file in self.directories.iter().map(|at| at.join(FILE)) {
            if let Err(error) = append(&file, certificate) {
                let _ = self.warning.set(format!(
                    "warning: cannot write {} ({error}), so `folkmoot certificate list` will lack \
                     the new certificates: record them yourself",
                    file.display()
                ));
            }
        }
    }

    /// Reports if a certificate could not be added.
    pub(crate) fn warn(&self, note: Notes<'_>) {
        self.warning.get().cloned().into_iter().for_each(note);
    }
}

fn append(file: &Path, certificate: &[u8]) -> io::Result<()> {
    let listed = Listed::new(certificate).ok_or(io::ErrorKind::InvalidData)?;
    let mut line = serde_json::to_string(&listed)? + "\n";
    let mut file = OpenOptions::new()
        .read(true)
        .append(true)
        .create(true)
        .open(file)?;
    // Appending is not atomic on NFS.
    file.lock()?;
    // A crash can have left a part of a line.
    let mut last = *b"\n";
    file.read_at(&mut last, file.metadata()?.len().saturating_sub(1))?;
    if last != *b"\n" {
        line.insert(0, '\n');
    }
    file.write_all(line.as_bytes())?;
    file.sync_all()
}

/// Returns the certificates of the authority in a directory, oldest first.
pub fn list(authority: &Path, note: Notes<'_>) -> Result<Vec<Listed>, Failure> {
    let file = authority.join(FILE);
    let content = match fs::read(&file) {
        Err(error)
            if error.kind() == io::ErrorKind::NotFound && authority.join("ca.key").exists() =>
        {
            note("this authority has no list yet: earlier releases kept none".to_owned());
            Vec::new()
        }
        content => content.map_err(|error| Failure::file(&file, &error))?,
    };
    let mut all = Vec::new();
    for (number, line) in (1..).zip(String::from_utf8_lossy(&content).lines()) {
        match serde_json::from_str(line) {
            Ok(listed) => all.push(listed),
            Err(_) if line.trim().is_empty() => {}
            Err(_) => note(format!(
                "warning: line {number} of {} is damaged",
                file.display()
            )),
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::time::Duration;

    use folkmoot_proto::ServerId;

    use super::*;
    use crate::certificates::{issue_server_with_notes, key_hash};
    use crate::init::{Plan, SEGMENT_BYTES, create};
    use crate::pki::Authority;

    fn cluster(authority: Option<&Path>) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        let mut plan = Plan::new(&["1=a:1/2".parse().unwrap()], SEGMENT_BYTES);
        plan.authority = authority.map(Path::to_owned);
        create(&plan, directory.path(), |_| Ok(())).unwrap();
        directory
    }

    #[test]
    fn each_copy_of_an_authority_lists_each_kind_of_certificate() {
        let (first, long) = (cluster(None), "x".repeat(100));
        let (authority, end) = (
            Authority::load(first.path()).unwrap(),
            Duration::from_secs(1 << 32),
        );
        authority.client_until(Some(&long), Some(end)).unwrap();
        authority.join(ServerId(4), end).unwrap();
        authority.delegate(ServerId(4)).unwrap();
        let second = cluster(Some(first.path()));
        for directory in [&first, &second] {
            let all = list(directory.path(), &|note| panic!("{note}")).unwrap();
            let names = Vec::from_iter(all.iter().map(|it| it.identity.as_str()));
            assert_eq!(
                names,
                [
                    "client",
                    "server 1",
                    &long,
                    "join:4",
                    "issuer of server 4",
                    "client",
                    "server 1"
                ]
            );
            assert_eq!(Ok(all[0].key), key_hash(&first.path().join("client.pem")));
            assert_eq!(all[2].expires_ms, WallTime(1000 << 32));
        }
    }

    #[test]
    fn concurrent_commands_lose_nothing_and_a_failure_only_warns() {
        let (directory, notes) = (cluster(None), Mutex::new(Vec::new()));
        let (at, note) = (directory.path(), |text| notes.lock().unwrap().push(text));
        let issue = |id: u64| {
            issue_server_with_notes(at, ServerId(id), &at.join(id.to_string()), &note).unwrap()
        };
        fs::write(at.join(FILE), "{\"torn").unwrap();
        std::thread::scope(|scope| {
            for id in 1..=8 {
                scope.spawn(move || issue(id));
            }
        });
        assert_eq!(list(at, &note).unwrap().len(), 8);
        // Permissions would not stop root.
        fs::remove_file(at.join(FILE)).unwrap();
        fs::create_dir(at.join(FILE)).unwrap();
        assert!(issue(9).key.exists());
        let notes: Vec<String> = notes.into_inner().unwrap();
        assert!(
            notes[0].contains("line 1 of") && notes[1].contains("cannot write"),
            "{notes:?}"
        );
    }
}
