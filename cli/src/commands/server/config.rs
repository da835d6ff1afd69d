//! The configuration of a server as the command line gives it: a file, and keys that replace its own.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use folkmoot_io::text;
use folkmoot_proto::ServerId;
use folkmoot_server::{ConfigError, ConfigSource, ServerConfig};
use toml::{Table, Value};

use crate::auto;
use crate::failure::Failure;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ConfigFile {
    /// Configuration of the server: the server.toml that `folkmoot init` created.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Value of a key, in place of the file's, such as peer.advertise=m1:7101. A value that is not
    /// valid TOML counts as a string.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<Setting>,
}

impl ConfigFile {
    pub(crate) fn at(path: &Path) -> Self {
        Self::with(path, Vec::new())
    }

    pub(crate) fn with(path: &Path, set: Vec<Setting>) -> Self {
        let config = path.to_owned();
        Self { config, set }
    }

    /// Reads the configuration. With a table `[auto]`, its id is not the server's yet.
    pub(crate) fn read(&self) -> Result<(ServerConfig, Option<auto::Settings>), Failure> {
        let path = &self.config;
        let malformed = |reason: String| {
            let path = path.clone();
            Failure::configuration(ConfigError::Malformed { path, reason })
        };
        let table = text::read(path).ok().and_then(|text| text.parse().ok());
        let differs = |table: &Table| table.contains_key("auto") || !self.set.is_empty();
        // The errors of this way have the numbers of lines.
        let Some(mut table) = table.filter(differs) else {
            let config = ServerConfig::from_file(path);
            return Ok((config.map_err(Failure::configuration)?, None));
        };
        for setting in &self.set {
            setting.apply(&mut table).map_err(malformed)?;
        }
        let auto = table.remove("auto");
        if auto.is_some() && table.insert("id".to_owned(), 1.into()).is_some() {
            let reason = "with [auto], the cluster chooses the id: remove `id`";
            return Err(malformed(reason.to_owned()));
        }
        let config = ServerConfig::from_table(table, path).map_err(Failure::configuration)?;
        let auto = auto.map(|table| auto::Settings::read(table, &config, path));
        Ok((config, auto.transpose().map_err(malformed)?))
    }

    /// Reads the configuration of a server that has run before.
    pub(crate) fn read_used(&self) -> Result<ServerConfig, Failure> {
        let (mut config, auto) = self.read()?;
        if auto.is_some() {
            config.id = auto::stored_id(&config)?;
        }
        Ok(config)
    }

    /// Returns none for a pipe, which can be read only once.
    pub(super) fn source(&self) -> Option<Box<dyn ConfigSource>> {
        match self.config.is_file() {
            true => Some(Box::new(self.clone())),
            false => None,
        }
    }
}

impl ConfigSource for ConfigFile {
    fn next_config(&self, server: ServerId) -> Result<ServerConfig, Box<dyn Error>> {
        let (mut config, auto) = self.read().map_err(|failure| failure.message)?;
        if auto.is_some() {
            config.id = server;
        }
        Ok(config)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Setting {
    key: String,
    value: Value,
}

impl FromStr for Setting {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('=') {
            Some((key, value)) if key.split('.').all(|part| !part.is_empty()) => Ok(Self {
                key: key.to_owned(),
                value: value.parse().unwrap_or_else(|_| value.into()),
            }),
            _ => Err("expected KEY=VALUE, such as peer.advertise=m1:7101".to_owned()),
        }
    }
}

impl Setting {
    fn apply(&self, mut table: &mut Table) -> Result<(), String> {
        let mut parts = self.key.split('.');
        let last = parts.next_back().unwrap_or_default();
        for part in parts {
            let inner = table.entry(part).or_insert_with(|| Table::new().into());
            let not_a_table = || format!("--set {}: {part} is not a table", self.key);
            table = inner.as_table_mut().ok_or_else(not_a_table)?;
        }
        merge(table, last, &self.value);
        Ok(())
    }
}

/// Sets a key. A table keeps the keys that the new value does not name.
fn merge(table: &mut Table, key: &str, value: &Value) {
    if let (Some(Value::Table(present)), Value::Table(new)) = (table.get_mut(key), value) {
        for (key, value) in new {
            merge(present, key, value);
        }
    } else {
        table.insert(key.to_owned(), value.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARED: &str = "data = 'data'\nbootstrap = 'bootstrap.json'\n\
        peer = { listen = '[::]:7101', advertise = 'a:7101' }\n\
        client = { listen = '[::]:7201', advertise = 'a:7201' }\n\
        tls = { ca = 'ca', certificate = 'pem', key = 'key' }\n";

    fn read(more: &str, set: &[&str]) -> Result<ServerConfig, String> {
        let directory = tempfile::tempdir().unwrap();
        let mut file = ConfigFile::at(&directory.path().join("server.toml"));
        std::fs::write(&file.config, format!("{SHARED}{more}")).unwrap();
        file.set = set.iter().map(|text| text.parse().unwrap()).collect();
        let read = file.read().map_err(|failure| failure.message);
        read.map(|(config, _)| config)
    }

    #[test]
    fn a_setting_replaces_or_adds_a_key() {
        let set = [
            "id=3",
            "peer.advertise=[::1]:7101",
            "client.tcp=false",
            "memory.state_bytes_max=1GiB",
        ];
        let config = read("id = 1", &set).unwrap();
        assert_eq!((config.id.0, &*config.peer.advertise), (3, "[::1]:7101"));
        assert_eq!(config.client.tcp, Some(false));
        assert_eq!(config.memory.state_bytes_max, Some(1 << 30));
        assert!(config.data.is_absolute());
    }

    #[test]
    fn a_table_keeps_its_other_keys_at_each_depth() {
        let file = "id = 1\n[zookeeper]\nlisten = '127.0.0.1:2181'\n\
            tls = { listen = '127.0.0.1:2281', certificate = 'pem', key = 'old' }";
        let config = read(file, &["zookeeper={dump=true,tls={key='/new'}}"]).unwrap();
        let gateway = config.zookeeper.unwrap();
        assert!(gateway.dump && gateway.listen.is_some());
        let tls = gateway.tls.unwrap();
        assert_eq!((tls.listen.port(), &*tls.key), (2281, Path::new("/new")));
    }

    #[test]
    fn a_wrong_setting_is_named() {
        for (more, set, reason) in [
            ("id = 1", "peer.advertize=b:1", "unknown field `advertize`"),
            ("id = 1", "id.x=1", "id is not a table"),
            ("id = 1", "client.tcp=no", "client.tcp"),
            ("id = 1", "log.segment_bytes=1", "must be between"),
            ("id = 1", "auto.servers=['a:7101/7201']", "remove `id`"),
            ("", "auto.servers=[]", "a:7101/7201 to auto.servers"),
            ("", "auto.servers=['a:7101']", "HOST:PEERPORT/CLIENTPORT"),
            ("", "auto.servers=['a:7101/7201', 'A:7101/1']", "both have"),
            ("auto.servers = ['a:7101/7201']", "auto.x=1", "`x`"),
            (
                "auto.servers = ['a:7101/7201']",
                "auto.limits.value_bytes_max=0",
                "value_bytes_max",
            ),
        ] {
            let error = read(more, &[set]).unwrap_err();
            assert!(error.contains(reason), "{set}: {error}");
        }
        for text in ["id", "=1", "peer.=1"] {
            assert!(text.parse::<Setting>().is_err(), "{text}");
        }
    }
}
