//! The types and functions of the status, the servers and the files of a cluster.

mod addresses {
    use std::error::Error;
    use std::fmt::Debug;
    use std::str::FromStr;

    use folkmoot_admin::Failure;
    use folkmoot_admin::addresses::{AddressError, Addresses, BadHost, ServerSpec, check_together};
    use folkmoot_client::ServerId;
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    structs! {
        ServerSpec [Clone, Debug, Eq, Serialize, DeserializeOwned, FromStr] {
            id: ServerId, addresses: Addresses,
        }
    }
    open_enums! {
        AddressError [Clone, Debug, Eq, Error] {
            MalformedAddresses { text: String }, MalformedServer { text: String }, ZeroId,
            Host { host: String, problem: BadHost }, ZeroPort, DuplicatePort { port: u16 },
        }
        BadHost [Copy, Debug, Eq, Error] { NotUnicast, LinkLocal, Url, Space, Port, Malformed }
    }
    opaque! {
        Addresses [Clone, Debug, Eq, FromStr, Serialize, DeserializeOwned]
    }
    functions! {
        ServerSpec::parse(&str) -> Result<ServerSpec, AddressError>;
        Addresses::parse(&str) -> Result<Addresses, AddressError>;
        Addresses::try_new(&str, u16, u16) -> Result<Addresses, AddressError>;
        Addresses::peer(&Addresses) -> String;
        Addresses::client(&Addresses) -> String;
        check_together(&[ServerSpec]) -> Result<(), Failure>;
        Addresses::new(&str, u16, u16) -> Result<Addresses, String>;
    }
}

mod backups {
    use std::fmt::Debug;
    use std::path::PathBuf;

    use folkmoot_admin::backups::{Found, Rescue, Restore, Restored, Summary};
    use folkmoot_admin::init::Plan;
    use folkmoot_client::{ClusterId, LogIndex, Term, Zxid};
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    structs! {
        Summary [Clone, Debug, Serialize, DeserializeOwned] {
            file: String, zxid: Zxid, nodes: u64, bytes: Option<u64>, state_hash: String,
            rescue: Option<Rescue>,
        }
        Rescue [Clone, Debug, Serialize, DeserializeOwned] {
            last_term: Term, last_index: LogIndex, damage: Vec<String>,
        }
        Found [Clone, Debug, Serialize, DeserializeOwned] {
            nodes: u64, restored_zxid: Zxid, restored_time: Option<String>, loss: Option<String>,
        }
        Restore [Clone, Debug, Serialize, DeserializeOwned] {
            plan: Plan, directory: PathBuf, found: Found, accept_loss: bool, after_zxid: Zxid,
        }
        Restored [Clone, Debug, Serialize, DeserializeOwned] {
            cluster: ClusterId, directory: PathBuf, zxid: Zxid, found: Found,
        }
    }
}

mod files {
    use std::path::Path;

    use folkmoot_admin::Failure;
    use folkmoot_admin::files::{create_directory, replace};

    functions! {
        replace(&Path, &str) -> Result<(), Failure>;
        create_directory(&Path) -> Result<(), Failure>;
    }
}

mod init {
    use std::fmt::Debug;
    use std::path::{Path, PathBuf};

    use folkmoot_admin::Failure;
    use folkmoot_admin::addresses::ServerSpec;
    use folkmoot_admin::init::{Created, Plan, SEGMENT_BYTES, bootstrap, existing};
    use folkmoot_client::{ClusterId, Zxid};
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    const _: u64 = SEGMENT_BYTES;

    structs! {
        Plan [Clone, Debug, Serialize, DeserializeOwned] {
            servers: Vec<ServerSpec>, segment_bytes: u64, limits: _, authority: Option<PathBuf>,
            restored: Option<Zxid>, audit: Option<String>,
        }
    }
    open_structs! {
        Created [Clone, Debug, Serialize, DeserializeOwned] {
            cluster: ClusterId, directory: PathBuf, endpoints: Vec<String>,
        }
    }
    functions! {
        Plan::new(&[ServerSpec], u64) -> Plan;
        existing(&Plan, &Path) -> Result<Option<Created>, Failure>;
        bootstrap(&Plan, ClusterId) -> _;
    }
}

mod join {
    use std::path::Path;

    use folkmoot_admin::Failure;
    use folkmoot_admin::join::Token;
    use folkmoot_client::{ClientConfig, ServerId};
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    open_structs! {
        Token [Serialize, DeserializeOwned] { server: ServerId }
    }
    functions! {
        Token::save(&Token, &Path) -> Result<(), Failure>;
        Token::load(&Path) -> Result<Token, Failure>;
        Token::client_config(&Token) -> ClientConfig;
        Token::join(&Token, ClientConfig, &Path).await -> Result<(), Failure>;
    }
}

mod servers {
    use std::fmt::Debug;
    use std::path::PathBuf;
    use std::time::Duration;

    use folkmoot_admin::addresses::Addresses;
    use folkmoot_admin::join::Token;
    use folkmoot_admin::servers::{Changed, NewServer};
    use folkmoot_admin::{Admin, Failure};
    use folkmoot_client::{ClusterId, ServerId};
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    structs! {
        NewServer [Clone, Debug, Serialize, DeserializeOwned] {
            addresses: Addresses, observer: bool, replaces: Option<ServerId>, segment_bytes: u64,
            valid_for: Duration, authority: PathBuf, beside_bootstrap: Vec<PathBuf>,
        }
    }
    enums! {
        Changed [Clone, Debug, Eq, Serialize, DeserializeOwned] {
            Removed(value: ServerId), Moved(value: ServerId), Leader(value: ServerId),
            Renewed(value: Vec<ServerId>), Added { server: ServerId, file: PathBuf },
        }
    }
    functions! {
        Admin::add_server(&Admin, &NewServer).await -> Result<Token, Failure>;
        Admin::remove_server(&Admin, ServerId, bool).await -> Result<(), Failure>;
        Admin::move_server(&Admin, ServerId, &Addresses).await -> Result<(), Failure>;
        Admin::transfer(&Admin, Option<ServerId>).await -> Result<(ServerId, ServerId), Failure>;
        Admin::check_rebuild(&Admin, ClusterId, ServerId).await -> Result<(), Failure>;
    }
}

mod status {
    use std::collections::BTreeMap;
    use std::fmt::Debug;

    use folkmoot_admin::status::{
        Advice, Answer, Check, ClusterStatus, ConsensusRole, Endpoint, Headline, Listed, Peer,
        Server, ServerRole, Standing, Stop, Topic, Verdict, Versions,
    };
    use folkmoot_admin::{Admin, Failure};
    use folkmoot_client::{
        ClusterId, DetectorStatus, Digest, LogIndex, PeerStatus, Problem, ServerHealth, ServerId,
        Term, Zxid,
    };
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    type Reported = folkmoot_admin::status::Reported<()>;

    structs! {
        Advice [Clone, Debug, Eq, Serialize, DeserializeOwned] { topic: Topic, message: String }
        Check [Clone, Debug, Eq, Serialize] { name: &'static str, ok: bool, detail: String }
        ClusterStatus [Clone, Debug, Default, Eq, Serialize, DeserializeOwned] {
            endpoints: Vec<Endpoint>, former: Vec<String>,
        }
        Endpoint [Clone, Debug, Eq, Serialize, DeserializeOwned] {
            endpoint: String, answer: Answer,
        }
        Listed [Clone, Debug, Eq, Serialize, DeserializeOwned] {
            server: ServerId, role: folkmoot_admin::status::Reported<ServerRole>,
            peer_address: String, client_address: String, replaces: Option<ServerId>,
            key: Option<Digest>,
        }
        Versions [Clone, Debug, Eq, Serialize, DeserializeOwned] {
            versions: BTreeMap<ServerId, String>,
        }
        Standing [Clone, Debug, Eq, Serialize] {
            server: ServerId, endpoint: String, role: folkmoot_admin::status::Reported<ServerRole>,
            reachable: bool, stop: Stop,
        }
        Stop [Clone, Debug, Eq, Serialize] { safe: bool, reasons: Vec<String>, notes: Vec<String> }
    }
    open_structs! {
        Headline [Clone, Debug, Eq, Serialize] {
            verdict: Verdict, title: String, lead: String, attention: Vec<String>,
        }
        Server [Clone, Debug, Eq, Serialize, DeserializeOwned] {
            cluster: ClusterId, server: ServerId,
            role: folkmoot_admin::status::Reported<ConsensusRole>, term: Term,
            leader: Option<ServerId>, last_index: LogIndex, commit_index: LogIndex,
            applied_index: LogIndex, applied_zxid: Zxid, state_hash: String, sessions: u64,
            nodes: u64, watches: u64, disk_full: bool, voters: Vec<ServerId>, servers: Vec<Listed>,
            failures_survived: Option<u32>, last_backup_ms: Option<u64>, peers: Vec<Peer>,
            detectors: Vec<DetectorStatus>, version: String, commit: Option<String>,
            key: Option<Digest>, issuers: Vec<Digest>, health: Option<ServerHealth>,
            pending: Vec<Problem>,
        }
        Peer [Clone, Debug, Eq, Serialize, DeserializeOwned] { status: PeerStatus }
    }
    enums! {
        Topic [Copy, Debug, Ord, Serialize, DeserializeOwned] {
            FormerEndpoint, Unreachable, DiskFull, Problem, StateSize, Redundancy, Backup,
        }
        Answer [Clone, Debug, Eq, Serialize, DeserializeOwned] {
            Server(value: Box<Server>), Unreachable { error: String },
        }
        ServerRole [Copy, Debug, Default, Eq, Serialize, DeserializeOwned] {
            Voter, Learner, Observer, Joining, Leaving, Demoted,
        }
        ConsensusRole [Copy, Debug, Eq, Serialize, DeserializeOwned] {
            Leader, Follower, Candidate, Recovering,
        }
        Reported [Clone, Debug, Eq, Serialize, DeserializeOwned] {
            Known(value: ()), Other(value: String),
        }
    }
    open_enums! {
        Verdict [Copy, Debug, Eq, Serialize] { Healthy, Degraded, CutOff, NoLeader }
    }
    functions! {
        ClusterStatus::advice(&ClusterStatus) -> Vec<Advice>;
        ClusterStatus::best_survivor(&ClusterStatus) -> Option<String>;
        ClusterStatus::checks(&ClusterStatus, LogIndex) -> Vec<Check>;
        ClusterStatus::headline(&ClusterStatus, LogIndex) -> Headline;
        Admin::status(&Admin).await -> Result<ClusterStatus, Failure>;
        Admin::check_upgrade(&Admin).await -> Result<Versions, Failure>;
        ClusterStatus::room(&ClusterStatus) -> Option<(u64, u64)>;
        ClusterStatus::leader(&ClusterStatus) -> Option<&Server>;
        ClusterStatus::keys(&ClusterStatus) -> BTreeMap<ServerId, Digest>;
        ClusterStatus::key_at(&ClusterStatus, &Endpoint) -> Option<Digest>;
        ClusterStatus::serving(&ClusterStatus) -> Result<&Server, Failure>;
        Endpoint::server(&Endpoint) -> Option<&Server>;
        Server::listed(&Server, ServerId) -> Option<&Listed>;
        ClusterStatus::standings(&ClusterStatus, LogIndex) -> Vec<Standing>;
    }
}
