//! The files of a new server. They are collected and checked before the cluster changes, so that no
//! server is added that cannot join.

use std::collections::BTreeMap;
use std::path::Path;

use folkmoot_client::{
    AttemptError, ChangeError, ClientConfig, EndpointReport, EndpointStatus, cluster_report,
    cluster_status,
};
use folkmoot_io::{pem, text};
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::join::LEVEL_OF_DEPOSITS;
use folkmoot_proto::servers::{ServerRecord, ServerRole, Servers};
use folkmoot_proto::{ClusterId, ServerId};

use crate::addresses::{Addresses, ServerSpec};
use crate::pki::{self, Authority};
use crate::retry::retry_transient;
use crate::servers::NewServer;
use crate::status::{ClusterStatus, Listed, Server, check_admitted};
use crate::{Admin, Failure, files, init};

/// The files that all servers of the cluster share.
pub(crate) struct Invitation {
    bootstrap: String,
    ca: String,
    /// The endpoints of the running servers, if the feature level permits deposits.
    pub(crate) keepers: Option<Vec<String>>,
}

impl Invitation {
    /// Collects the files for a server whose certificate the authority issues.
    pub(crate) async fn prepare(
        admin: &Admin<'_>,
        authority: &Authority,
        new: &NewServer,
    ) -> Result<Self, Failure> {
        let mut config = admin.config.clone();
        let (leader, reports) = survey(&config).await?;
        check_family(&leader, &new.addresses, None)?;
        // While the authority changes, the others can have certificates of the former one or of the
        // next one. This client trusts both.
        let mut trusted = authority.certificates.clone();
        for certificate in pem::certificates(&config.ca).map_err(Failure::configuration)? {
            if !trusted.contains(&certificate) {
                trusted.push(certificate);
            }
        }
        let ca: String = trusted.iter().map(pki::to_pem).collect();
        let client = authority.client()?;
        config.ca = ca.clone().into();
        (config.certificate, config.key) = (client.certificate.into(), client.key.into());
        check_trust(config, &leader, &reports, &new.authority).await?;
        if trusted.len() > authority.certificates.len() {
            (admin.note)(format!(
                "the new server also trusts the authorities of this client, which {} lacks: if you \
                 are replacing the authority, do the remaining steps on that server too",
                new.authority.join("ca.pem").display()
            ));
        }
        let bootstrap = bootstrap(new, leader.cluster, &reports)?;
        let running = reports.iter().filter(|report| matches!(&report.endpoint.status, Ok(status) if status.cluster == leader.cluster));
        let mut healths = running.clone().filter_map(|report| report.health.as_ref());
        let keepers = healths
            .any(|health| health.feature_level >= LEVEL_OF_DEPOSITS)
            .then(|| {
                running
                    .map(|report| report.endpoint.endpoint.clone())
                    .collect()
            });
        Ok(Self {
            bootstrap,
            ca,
            keepers,
        })
    }

    /// Returns the contents of the server's files by name, except its certificate and its key.
    pub(crate) fn files(
        self,
        server: &ServerSpec,
        segment_bytes: u64,
        leader: &Server,
    ) -> Result<BTreeMap<String, String>, Failure> {
        let servers =
            String::from_utf8(servers(leader).to_bytes()).map_err(Failure::configuration)?;
        let files = [
            ("server.toml", init::server_toml(server, segment_bytes)),
            ("bootstrap.json", self.bootstrap),
            ("bootstrap.json.servers", servers),
            ("ca.pem", self.ca),
        ];
        let files = files.map(|(name, content)| (name.to_owned(), content));
        Ok(files.into_iter().collect())
    }
}

/// Adds the servers to the files that `folkmoot init` has created in `directory` for a cluster of one.
/// If that server is set up from them again, it then looks for the others, and starts no second cluster
/// (rule R21).
pub(crate) fn record_growth(directory: &Path, leader: &Server) -> Result<(), Failure> {
    let file = folkmoot_io::input::read(directory.join("bootstrap.json")).ok();
    let file = file.and_then(|bytes| Bootstrap::from_bytes(&bytes).ok());
    let own = file.filter(|file| file.cluster == leader.cluster);
    let [founder] = own.map(|file| file.voters()).unwrap_or_default()[..] else {
        return Ok(());
    };
    let directory = directory.join(format!("server-{founder}"));
    let path = directory.join("bootstrap.json.servers");
    if !directory.join("bootstrap.json").exists() {
        return Ok(());
    }
    match files::write(&path, servers(leader).to_bytes(), files::PUBLIC) {
        // An earlier addition has written it, or a server that runs in this directory.
        Err(_) if path.exists() => Ok(()),
        written => written,
    }
}

/// Waits for a leader. Returns its status, and the reports of all servers.
pub(crate) async fn survey(
    config: &ClientConfig,
) -> Result<(Server, Vec<EndpointReport>), ChangeError> {
    let ask = async || {
        let reports = cluster_report(config.clone()).await?;
        check_admitted(&reports)?;
        let leader = ClusterStatus::from(reports.clone()).leader().cloned();
        Ok((leader.ok_or(ChangeError::NoLeader)?, reports))
    };
    retry_transient(config.connect_timeout, ChangeError::is_retryable, ask).await
}

/// Checks that a server at these addresses can reach all servers but `itself`.
pub(crate) fn check_family(
    leader: &Server,
    addresses: &Addresses,
    itself: Option<ServerId>,
) -> Result<(), Failure> {
    let mut others = leader
        .servers
        .iter()
        .filter(|listed| Some(listed.server) != itself);
    others.try_for_each(|other| addresses.check_family(&other.peer_address))
}

/// Connects with the authorities that the new server will trust, and with a certificate of the same
/// issuer as its own. A server trusts the same authorities on both of its ports.
async fn check_trust(
    mut config: ClientConfig,
    leader: &Server,
    reports: &[EndpointReport],
    directory: &Path,
) -> Result<(), Failure> {
    let is_running = |asked: &&EndpointStatus| match &asked.status {
        Ok(status) => status.cluster == leader.cluster,
        Err(AttemptError::NotTrusted { .. } | AttemptError::CertificateRefused { .. }) => {
            let mut servers = leader.servers.iter();
            servers.any(|listed| listed.client_address == asked.endpoint)
        }
        Err(_) => false,
    };
    let asked = reports.iter().map(|report| &report.endpoint);
    let running = asked.filter(is_running);
    config.endpoints = running.map(|asked| asked.endpoint.clone()).collect();
    config.learn_servers = false;
    let answers = cluster_status(config).await?;
    let directory = directory.display();
    for answer in &answers {
        let endpoint = &answer.endpoint;
        let text = match &answer.status {
            Err(error) if error.denial().is_some() => continue,
            Err(AttemptError::CertificateRefused { reason }) => format!(
                "the server at {endpoint} does not trust the authority in {directory} ({reason}): \
                 pass the directory of the cluster's authority with --authority, or first append \
                 this one to the ca.pem of each server"
            ),
            Err(AttemptError::NotTrusted { reason }) => format!(
                "the new server would not trust the server at {endpoint} ({reason}): append the \
                 authority of that server to the ca.pem in {directory}"
            ),
            _ => continue,
        };
        return Err(Failure::configuration(text));
    }
    // A server that refuses the identity `client` has accepted the certificate's authority.
    let trusts = |answer: &EndpointStatus| {
        answer
            .status
            .as_ref()
            .err()
            .is_none_or(|error| error.denial().is_some())
    };
    match answers.iter().any(trusts) {
        true => Ok(()),
        false => Err(ChangeError::NoLeader.into()),
    }
}

/// Returns the cluster's bootstrap file. A directory can have that of another cluster, after a
/// restore or a change of the authority, and is only used if no server reports the file.
fn bootstrap(
    new: &NewServer,
    cluster: ClusterId,
    reports: &[EndpointReport],
) -> Result<String, Failure> {
    let healths = reports.iter().filter_map(|report| report.health.as_ref());
    let reported = healths.map(|health| health.bootstrap.clone());
    let ca = new.authority.join("ca.pem");
    let stored = [&ca]
        .into_iter()
        .chain(&new.beside_bootstrap)
        .filter_map(|file| {
            text::exact_json(folkmoot_io::input::read(file.with_file_name("bootstrap.json")).ok()?)
                .ok()
        });
    let mut candidates = reported.chain(stored);
    let own = candidates
        .find(|bytes| Bootstrap::from_bytes(bytes).is_ok_and(|file| file.cluster == cluster));
    own.and_then(|bytes| String::from_utf8(bytes).ok()).ok_or_else(|| {
        Failure::configuration(format!(
            "{} does not contain the bootstrap.json of cluster {cluster}: copy it there from one of \
             the servers",
            new.authority.display()
        ))
    })
}

/// Returns the servers as the new one needs them: their ids and addresses.
fn servers(leader: &Server) -> Servers {
    let record = |listed: &Listed| ServerRecord {
        id: listed.server,
        peer_address: listed.peer_address.clone(),
        client_address: listed.client_address.clone(),
        role: ServerRole::Voter,
        incarnation: None,
        replaces: None,
    };
    let servers: Vec<_> = leader.servers.iter().map(record).collect();
    Servers {
        last_id: servers.last().map_or(ServerId::ZERO, |server| server.id),
        servers,
        feature_level: None,
    }
}
