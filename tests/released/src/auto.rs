//! Servers with `[auto]`, whose volumes are in the directory `auto` of a release's files.

use std::path::Path;

use folkmoot_e2e::{Address, Cli, Process};

/// The certificates and volumes of up to two servers, which share `server.toml`.
#[derive(Debug)]
pub struct Volumes(Cli);

impl Volumes {
    #[must_use]
    pub fn in_home(home: &Path) -> Self {
        Self(Cli::at_home(&home.join("auto")))
    }

    /// Starts the server of a volume, which listens at `listen`. `own` and `all` are the addresses
    /// that the servers advertise.
    #[must_use]
    pub fn start(&self, volume: u32, listen: Address, own: Address, all: &[Address]) -> Process {
        let all: Vec<_> = all.iter().map(Address::to_string).collect();
        let settings = [
            format!("data=volume-{volume}/data"),
            format!("bootstrap=volume-{volume}/bootstrap.json"),
            format!("tls.certificate=server-{volume}/server.pem"),
            format!("tls.key=server-{volume}/server.key"),
            format!("peer.listen=127.0.0.1:{}", listen.peer),
            format!("client.listen=127.0.0.1:{}", listen.client),
            format!("peer.advertise=127.0.0.1:{}", own.peer),
            format!("client.advertise=127.0.0.1:{}", own.client),
            format!("auto.servers={all:?}"),
        ];
        let mut arguments = vec!["server", "--config", "server.toml"];
        arguments.extend(settings.iter().flat_map(|setting| ["--set", setting]));
        self.0.start(&arguments)
    }

    /// A client of the server that listens at this address.
    #[must_use]
    pub fn cli(&self, listen: Address) -> Cli {
        let cli = self.0.clone().with("FOLKMOOT_CONTEXT", "context.toml");
        cli.with("FOLKMOOT_ENDPOINTS", format!("127.0.0.1:{}", listen.client))
    }
}
