//! The table `[auto]` of `server.toml`.

use std::path::Path;
use std::time::Duration;

use folkmoot_admin::addresses::{Addresses, ServerSpec, check_together};
use folkmoot_auto::Instructions;
use folkmoot_proto::limits::Limits;
use folkmoot_proto::{ClusterId, ServerId};
use folkmoot_server::{ServerConfig, Store};
use serde::de::Error as _;
use serde::{Deserialize as _, Deserializer};

use crate::backups::Source;

#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Settings {
    /// All servers, with this one.
    pub(super) servers: Vec<Addresses>,
    /// The limits of a cluster that begins empty.
    #[serde(default)]
    pub(super) limits: Limits,
    /// The keys that `limits` has in the configuration.
    #[serde(skip)]
    stated_limits: Vec<String>,
    /// The cluster to give up.
    pub(super) replace: Option<ClusterId>,
    /// The backups with which a new cluster begins.
    pub(super) restore: Option<Source>,
    /// Each new word lets `restore` act once more.
    #[serde(default)]
    restore_again: String,
    /// Each new word lets one empty cluster begin where another one has served.
    begin_empty: Option<String>,
    accept_loss: Option<Loss>,
    /// The longest session timeout of the clients of a replaced cluster.
    #[serde(default, deserialize_with = "duration")]
    pub(super) former_session_timeout: Option<Duration>,
    /// Whether the founder of an empty cluster installs the standard plugins.
    #[serde(default = "plugins_by_variable")]
    pub(super) standard_plugins: bool,
}

/// The sources that the replacement of one cluster may do without.
#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Loss {
    cluster: ClusterId,
    of: Vec<String>,
}

/// The chart uses a variable, because servers of c9ed6cbd refuse a file with an unknown key.
fn plugins_by_variable() -> bool {
    std::env::var_os("FOLKMOOT_STANDARD_PLUGINS").is_some_and(|value| value == "true")
}

fn duration<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    let text = String::deserialize(from)?;
    crate::args::duration(&text)
        .map(Some)
        .map_err(D::Error::custom)
}

impl Settings {
    /// Checks the table of the configuration at `path`.
    pub(crate) fn read(
        table: toml::Value,
        config: &ServerConfig,
        path: &Path,
    ) -> Result<Self, String> {
        let stated = table.get("limits").and_then(toml::Value::as_table);
        let stated = Vec::from_iter(stated.into_iter().flat_map(|it| it.keys().cloned()));
        let read = table.try_into::<Self>();
        let in_one_line = |error: toml::de::Error| error.to_string().trim().replace('\n', " ");
        let mut settings = read.map_err(|error| format!("[auto]: {}", in_one_line(error)))?;
        settings.stated_limits = stated;
        check_together(&settings.numbered()).map_err(|failure| failure.message)?;
        let limits = settings.limits.check();
        limits.map_err(|error| format!("auto.limits: {error}"))?;
        let (peer, client) = (&config.peer.advertise, &config.client.advertise);
        let is_own = |one: &Addresses| one.peer() == *peer && one.client() == *client;
        if !settings.servers.iter().any(is_own) {
            let port = client.rsplit(':').next().unwrap_or_default();
            return Err(format!(
                "this server advertises {peer} and {client}: add {peer}/{port} to auto.servers"
            ));
        }
        if let Some(restore) = &mut settings.restore {
            restore.check()?;
            if Store::local_path(&restore.from).as_ref() == Some(&restore.from) {
                restore.from = path.with_file_name("").join(&restore.from);
            }
        }
        Ok(settings)
    }

    /// Describes the first stated limit that differs from the cluster's.
    pub(super) fn ignored_limit(&self, present: &Limits) -> Option<String> {
        let fields = |limits: &Limits| serde_json::to_value(limits).unwrap_or_default();
        let (stated, present) = (fields(&self.limits), fields(present));
        self.stated_limits.iter().find_map(|name| {
            let (stated, present) = (stated.get(name)?, present.get(name)?);
            (stated != present).then(|| {
                format!(
                    "auto.limits.{name} is {stated}, but this cluster already has {present}: correct \
                     the setting, or raise the limit with `folkmoot cluster raise-limit`"
                )
            })
        })
    }

    pub(super) fn numbered(&self) -> Vec<ServerSpec> {
        let numbered = (1..).map(ServerId).zip(self.servers.iter().cloned());
        let spec = |(id, addresses)| ServerSpec { id, addresses };
        numbered.map(spec).collect()
    }

    pub(super) fn instructions(&self) -> Instructions {
        let restore =
            |source: &Source| format!("restore {} {}", source.describe(), self.restore_again);
        let begin_empty = self.begin_empty.as_ref().filter(|word| !word.is_empty());
        let loss = self.accept_loss.as_ref();
        Instructions {
            servers: self.servers.iter().map(Addresses::peer).collect(),
            replace: self.replace,
            restore: self.restore.as_ref().map(restore),
            begin_empty: begin_empty.map(|word| format!("begin-empty {word}")),
            loss_of: loss.map(|loss| loss.cluster),
            accept_loss: loss.map(|loss| loss.of.clone()).unwrap_or_default(),
        }
    }
}
