//! Creates consensus, the endpoint for peers and the network stage.

use std::net::UdpSocket;
use std::sync::{Arc, Mutex};

use folkmoot_proto::handshake::Protocol;
use folkmoot_proto::peer::PeerProcess;
use folkmoot_proto::{Digest, Tick};
use folkmoot_replication::consensus::{Consensus, ConsensusConfig, RecoveredLog, Replay};
use folkmoot_stages::{Stage, Timer};
use tokio::sync::mpsc;

use super::{EVENTS_MAX, Founder, Links, NetworkStage, for_clients};
use crate::data::servers_file::ServersFile;
use crate::error::StartError;
use crate::listeners::quic::ClientsLink;
use crate::network::certificates::Certificates;
use crate::network::further_files::FurtherFiles;
use crate::network::revocations::Revocations;
use crate::parts::Parts;
use crate::peers::snapshots::Snapshots;
use crate::peers::{LocalServer, PeersContext};
use crate::services::Services;
use crate::transport::{self, ResetKeys};

/// Consensus, and the facts of its start.
pub(crate) struct Replica {
    consensus: Consensus,
    config: ConsensusConfig,
    founder: Founder,
    pub(crate) replay: Replay,
}

impl Replica {
    pub(crate) fn start(
        Parts {
            config,
            options,
            data,
            ..
        }: &Parts,
        log: RecoveredLog,
        run: u64,
        seed: u64,
    ) -> Result<Self, StartError> {
        let server = config.id;
        let founder = match data.bootstrap.voters() == [server] && !log.wiped {
            false => Founder::No,
            true if log.admitted || options.never_started.contains(&server) => Founder::Only,
            true => Founder::OnlyAndNew,
        };
        let config = ConsensusConfig {
            feature_level: options.offered_level(),
            ..ConsensusConfig::new(server, data.directory.incarnation(), run)
        };
        let bootstrap = data.bootstrap_bytes.clone();
        // The active clock begins at zero, when the stage starts.
        let consensus = Consensus::start(config.clone(), log, bootstrap, seed, Tick::ZERO);
        let mut consensus =
            consensus.map_err(|error| StartError::damaged(data.directory.path(), error))?;
        consensus.count_never_started(&options.never_started);
        let replay = consensus.resume_from(data.directory.last_mark(run));
        Ok(Self {
            consensus,
            config,
            founder,
            replay,
        })
    }
}

impl NetworkStage {
    /// Creates the loop, which must run in `stage`.
    pub(crate) fn new(
        stage: &Stage,
        parts: &Parts,
        (peer_socket, keys): (UdpSocket, &ResetKeys),
        replica: Replica,
        links: Links,
        services: &Services,
    ) -> Result<Self, StartError> {
        let Parts { config, data, .. } = parts;
        let revocations = Revocations::load(parts, services)?;
        let own = LocalServer {
            cluster: data.bootstrap.cluster,
            server: config.id,
            incarnation: data.directory.incarnation(),
            bootstrap: Digest::sha256(&data.bootstrap_bytes),
            address: config.peer.advertise.clone(),
            offered_level: replica.config.feature_level,
            process: PeerProcess {
                starts: data.directory.count_start(),
                run: replica.config.run,
            },
        };
        let certificates =
            open_endpoint(stage, parts, (peer_socket, keys), &links.clients, services)?;
        certificates.peers.report_refusals();
        links
            .clients
            .greeting
            .set_servers(for_clients(&data.servers));
        let (peer_sender, peer_events) = mpsc::channel(EVENTS_MAX);
        let snapshots = Snapshots {
            own: own.clone(),
            checkpoints: links.checkpoints.clone(),
            events: peer_sender.clone(),
            services: services.clone(),
            turn: Arc::default(),
        };
        let dial_config = certificates.dial_config.clone();
        let peers_context = PeersContext::new(
            own.clone(),
            dial_config,
            peer_sender,
            snapshots.clone(),
            services,
        );
        Ok(Self {
            bootstrap: data.bootstrap_bytes.clone(),
            first_servers: data.servers.clone(),
            moved: config.moved.clone(),
            servers_file: ServersFile::start(&config.bootstrap, &services.fatal)?,
            consensus: replica.consensus,
            election_timeout_ms: replica.config.election_timeout_ms,
            founder: replica.founder,
            timer: Timer::new(stage),
            peer_endpoint: certificates.peers.clone(),
            peers_context,
            revocations,
            certificates: Some(certificates),
            peer_events,
            snapshots,
            space: data.log.space(),
            links,
            services: services.clone(),
            own,
        })
    }

    /// Returns the number of this start, and of this run.
    pub(crate) fn process(&self) -> &PeerProcess {
        &self.own.process
    }
}

/// Returns the endpoint for peers, with the files of the certificates and their other users.
fn open_endpoint(
    stage: &Stage,
    parts: &Parts,
    (peers, keys): (UdpSocket, &ResetKeys),
    clients: &ClientsLink,
    services: &Services,
) -> Result<Certificates, StartError> {
    let identity = &parts.identity;
    services.trust.set_cluster(&identity.trusted);
    Ok(Certificates {
        files: parts.config.tls.clone(),
        server: parts.config.id,
        protocol: identity.protocol,
        used: identity.modified.clone(),
        expiry: identity.expiries.clone(),
        further: FurtherFiles::new(&parts.config, parts.data.directory.path()),
        keys: services.keys.clone(),
        trust: services.trust.clone(),
        problems: parts.options.problems.clone(),
        metrics: parts.options.metrics.clone(),
        peers: transport::endpoint(stage, peers, keys, identity.peer_server()?, Protocol::Peer)?,
        clients: clients.endpoint.clone(),
        tcp: clients.tcp.clone(),
        dial_config: Arc::new(Mutex::new(transport::dialler(identity.peer_client()?)?)),
    })
}
