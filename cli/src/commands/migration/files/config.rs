//! Reads a `zoo.cfg`, and the flags for Java in the scripts beside it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use folkmoot_io::text;

use super::reader::{list, wrong};
use crate::failure::Failure;

const FILE_BYTES_MAX: u64 = 1024 * 1024;
/// The files from which ZooKeeper's and Debian's start scripts take variables.
const SCRIPTS: [&str; 3] = ["environment", "zookeeper-env.sh", "java.env"];
const PASS_DIRECTORIES: &str = "pass the directories with --from-snapshot and --data-log-dir";

/// A key with its value, which can be secret.
pub(super) struct Setting {
    pub(super) file: PathBuf,
    pub(super) key: String,
    pub(super) value: String,
}

pub(super) struct Config {
    pub(super) path: PathBuf,
    properties: BTreeMap<String, String>,
}

/// Returns whether a file is a configuration of ZooKeeper, under any name.
pub(crate) fn is_config(path: &Path) -> bool {
    path.is_file()
        && (path.extension().is_some_and(|end| end == "cfg") || Config::read(path).is_ok())
}

impl Config {
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let path = match path.is_dir() {
            true => path.join("zoo.cfg"),
            false => path.to_owned(),
        };
        let properties = properties(&read_text(&path)?);
        let config = Self { path, properties };
        match config.value("dataDir") {
            Some(_) => Ok(config),
            None => Err(wrong(
                &config.path,
                "the file sets no dataDir: pass ZooKeeper's zoo.cfg",
            )),
        }
    }

    fn value(&self, key: &str) -> Option<&str> {
        self.properties
            .get(key)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    /// Returns `dataDir` and `dataLogDir`, or `None` if this machine has no files there.
    ///
    /// A relative path begins at ZooKeeper's working directory, which no file records. Exactly one of
    /// the usual ones must fit.
    pub(super) fn directories(&self) -> Result<Option<(PathBuf, PathBuf)>, Failure> {
        let data = self.value("dataDir").unwrap_or_default();
        let logs = self.value("dataLogDir").unwrap_or(data);
        let beside = |name| self.path.with_file_name(name);
        let has = |path: &Path, kind| {
            // The reason why a directory is unreadable is reported later.
            list(path, kind).map_or(path.try_exists().unwrap_or(true), |files| !files.is_empty())
        };
        let mut found = Vec::new();
        for base in [beside("."), beside(".."), beside("../bin"), PathBuf::new()] {
            let pair = (resolved(&base.join(data)), resolved(&base.join(logs)));
            let has_files = has(&pair.0, "snapshot") || (pair.0.exists() && has(&pair.1, "log"));
            if has_files && !found.contains(&pair) {
                found.push(pair);
            }
        }
        found.sort_by_key(|(_, logs)| !logs.exists());
        if let [one, other, ..] = &found[..]
            && (one.0 != other.0 || other.1.exists())
        {
            let both = if one.0 == other.0 {
                [&one.1, &other.1]
            } else {
                [&one.0, &other.0]
            };
            let [one, other] = both.map(|path| path.display());
            let problem = format!("a relative path can mean {one} or {other}: make it absolute");
            return Err(wrong(&self.path, problem));
        }
        Ok(found.into_iter().next())
    }

    pub(super) fn lacks_files(&self) -> Failure {
        let data = self.value("dataDir").unwrap_or_default();
        // A backslash at the end of the line appends the next setting, which can be secret.
        let data = data.split('=').next().unwrap_or_default();
        let problem = format!("no snapshot is in its dataDir {data:?}: also {PASS_DIRECTORIES}");
        wrong(&self.path, problem)
    }

    /// Returns the values of the keys `server.N`.
    pub(super) fn servers(&self) -> Vec<String> {
        let dynamic = self
            .value("dynamicConfigFile")
            .map(Path::new)
            .and_then(|path| {
                let beside = self.path.with_file_name(path.file_name()?);
                Some(properties(
                    &read_text(&beside).or_else(|_| read_text(path)).ok()?,
                ))
            });
        servers(dynamic.as_ref().unwrap_or(&self.properties))
    }

    /// Returns the addresses for clients, of this server and of the others.
    pub(super) fn addresses(&self) -> Vec<String> {
        let join = |bound: &str, host: &str, port: &str| {
            let is_any = bound.chars().all(|c| "0.:[]".contains(c));
            let host = if is_any { host } else { bound }.trim_matches(['[', ']']);
            match host.contains(':') {
                true => format!("[{host}]:{port}"),
                false => format!("{host}:{port}"),
            }
        };
        let port = self.value("clientPort").or(self.value("secureClientPort"));
        let bound = self
            .value("clientPortAddress")
            .or(self.value("secureClientPortAddress"));
        let mut all = Vec::from_iter(port.map(|port| join(bound.unwrap_or(""), "127.0.0.1", port)));
        // Each is HOST:PORT:PORT[:ROLE][;[ADDRESS:]PORT].
        for server in self.servers() {
            let host = server
                .split_once("]:")
                .filter(|_| server.starts_with('['))
                .or(server.split_once(':'));
            if let (Some((host, _)), Some(client)) = (host, server.split(';').nth(1).or(port)) {
                let (bound, port) = client.rsplit_once(':').unwrap_or(("", client));
                all.push(join(bound.trim(), host, port.trim()));
            }
        }
        all
    }

    /// Returns the flags in the scripts, and then the properties, which override them.
    pub(super) fn settings(&self) -> Result<Vec<Setting>, Failure> {
        let mut settings = Vec::new();
        let mut add = |file: &Path, key: &str, value: &str| {
            settings.push(Setting {
                file: file.to_owned(),
                key: key.to_owned(),
                value: value.to_owned(),
            });
        };
        let scripts = SCRIPTS.map(|name| self.path.with_file_name(name));
        for script in scripts.iter().filter(|script| script.is_file()) {
            for line in read_text(script)?.replace("\\\n", "").lines() {
                for word in line
                    .split_whitespace()
                    .take_while(|word| !word.starts_with('#'))
                {
                    let word = word.replace(['"', '\'', '\\'], "");
                    let flag = word
                        .split_once("-D")
                        .and_then(|(_, flag)| flag.split_once('='));
                    if let Some((key, value)) = flag {
                        add(script, key, value.trim_end_matches([';', ')', '}']));
                    }
                }
            }
        }
        for (key, value) in &self.properties {
            add(&self.path, key, value);
        }
        // A server without the setting has longer sessions than the gateway.
        if self.value("tickTime").is_none() && !self.addresses().is_empty() {
            add(&self.path, "tickTime", "3000");
        }
        Ok(settings)
    }
}

pub(super) fn servers(properties: &BTreeMap<String, String>) -> Vec<String> {
    let listed = properties
        .iter()
        .filter(|(key, _)| key.starts_with("server."));
    listed.map(|(_, value)| value.clone()).collect()
}

pub(super) fn resolved(path: &Path) -> PathBuf {
    fs::canonicalize(path).unwrap_or_else(|_| path.to_owned())
}

fn read_text(path: &Path) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    let size = read.map_err(|error| Failure::file(path, &error))? as u64;
    // Latin-1 is Java's encoding of properties.
    let latin = || String::from_iter(bytes.iter().copied().map(char::from));
    match text::decode(&bytes).or_else(|_| text::decode(latin().as_bytes())) {
        Ok(text) if size <= FILE_BYTES_MAX => Ok(text),
        _ => Err(wrong(
            path,
            "the file is not a text of at most 1 MiB: pass ZooKeeper's zoo.cfg",
        )),
    }
}

/// Parses the format of `java.util.Properties`, and trims the values as ZooKeeper does.
pub(super) fn properties(text: &str) -> BTreeMap<String, String> {
    let mut properties = BTreeMap::new();
    let mut lines = text.lines().map(str::trim_start);
    let ends_with_escape =
        |text: &str| text.chars().rev().take_while(|c| *c == '\\').count() % 2 == 1;
    while let Some(line) = lines.next() {
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        let mut line = line.to_owned();
        while ends_with_escape(&line) {
            line.pop();
            line += lines.next().unwrap_or_default();
        }
        let separators = line.match_indices(|c: char| c == '=' || c == ':' || c.is_whitespace());
        let mut halves = separators.map(|(at, _)| line.split_at(at));
        let (key, rest) = halves
            .find(|(key, _)| !ends_with_escape(key))
            .unwrap_or((&line, ""));
        let value = rest.trim_start().strip_prefix(['=', ':']).unwrap_or(rest);
        properties.insert(unescaped(key), unescaped(value));
    }
    properties
}

fn unescaped(text: &str) -> String {
    let (mut units, mut rest) = (Vec::new(), text.encode_utf16());
    while let Some(unit) = rest.next() {
        if unit != u16::from(b'\\') {
            units.push(unit);
        } else if let Some(unit) = rest.next() {
            units.push(match u8::try_from(unit) {
                Ok(b't') => 0x09,
                Ok(b'n') => 0x0a,
                Ok(b'f') => 0x0c,
                Ok(b'r') => 0x0d,
                Ok(b'u') => {
                    let digits = String::from_utf16_lossy(&Vec::from_iter(rest.by_ref().take(4)));
                    u16::from_str_radix(&digits, 16).unwrap_or(0xfffd)
                }
                _ => unit,
            });
        }
    }
    String::from_utf16_lossy(&units).trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_file_names_addresses() {
        for (text, addresses) in [
            ("server.1=a:1:2", ""),
            ("clientPort=7\nserver.1=a:1:2", "127.0.0.1:7 a:7"),
            ("clientPort=7\nclientPortAddress=::1", "[::1]:7"),
            (
                "server.1=[::2]:1:2;0.0.0.0:8\nserver.2=a:1:2;b:9",
                "[::2]:8 b:9",
            ),
        ] {
            let config = Config {
                path: PathBuf::new(),
                properties: properties(text),
            };
            assert_eq!(config.addresses().join(" "), addresses);
        }
    }

    #[test]
    fn properties_have_the_syntax_of_java() {
        for (text, value) in [
            ("  a = /b c \t", "/b c"),
            ("a:/b", "/b"),
            ("a\t/b", "/b"),
            ("a=1\na=2\n#a=3\n !a=4", "2"),
            ("# c \\\na=/b\\\n   /c\\", "/b/c"),
            ("a=C\\:\\\\b\\\\\nc=1", "C:\\b\\"),
            ("a=\\u00e9 # b", "é # b"),
            ("a==b\na\\=c=d", "=b"),
        ] {
            assert_eq!(properties(text)["a"], value, "{text}");
        }
    }
}
