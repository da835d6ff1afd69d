//! The table `[auto]` of `server.toml`.

use std::path::Path;

use folkmoot_admin::addresses::{Addresses, ServerSpec, check_together};
use folkmoot_proto::limits::Limits;
use folkmoot_proto::{ClusterId, ServerId};
use folkmoot_server::{ServerConfig, Store};

use crate::backups::Source;

#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Settings {
    /// All servers, with this one.
    pub(super) servers: Vec<Addresses>,
    /// The limits of a cluster that begins empty.
    #[serde(default)]
    pub(super) limits: Limits,
    /// The cluster to give up.
    pub(super) replace: Option<ClusterId>,
    /// The backups with which a new cluster begins.
    pub(super) restore: Option<Source>,
}

impl Settings {
    /// Checks the table of the configuration at `path`.
    pub(crate) fn read(
        table: toml::Value,
        config: &ServerConfig,
        path: &Path,
    ) -> Result<Self, String> {
        let read = table.try_into::<Self>();
        let in_one_line = |error: toml::de::Error| error.to_string().trim().replace('\n', " ");
        let mut settings = read.map_err(|error| format!("[auto]: {}", in_one_line(error)))?;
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

    fn numbered(&self) -> Vec<ServerSpec> {
        let numbered = (1..).map(ServerId).zip(self.servers.iter().cloned());
        let spec = |(id, addresses)| ServerSpec { id, addresses };
        numbered.map(spec).collect()
    }

    /// Returns the first voters of the cluster that `founder` creates. The other servers join it.
    pub(super) fn founders(&self, founder: &Addresses) -> Vec<ServerSpec> {
        let mut servers = self.numbered();
        // The founder has the first state, so it must be among them.
        servers.sort_by_key(|server| server.addresses != *founder);
        servers.truncate(match servers.len() {
            ..3 => 1,
            3..5 => 3,
            _ => 5,
        });
        servers.sort_by_key(|server| server.id);
        servers
    }
}
