//! The calls of operators: plugins, mounts and servers.

use std::path::Path;
use std::time::Duration;

use folkmoot_client::*;

use crate::Result;

/// The standard recipes: name, path and configuration.
const MOUNTS: [(&str, &str, &str); 8] = [
    ("lock", "/locks", ""),
    ("counter", "/counter", ""),
    ("semaphore", "/semaphores", r#"{"permits": 3}"#),
    ("election", "/elections", ""),
    ("queue", "/queues", ""),
    ("barrier", "/barriers", ""),
    ("latch", "/latches", ""),
    ("rate-limit", "/rate-limits", r#"{"per_ms": 3600000}"#),
];

pub async fn install(session: &Session, components: &Path) -> Result {
    let read = |name: &str| std::fs::read(components.join(format!("{name}.wasm")));
    for (name, path, config) in MOUNTS {
        let digest: Digest = session.install(&read(name)?, name).await?;
        session.mount(path, digest, config).await?;
    }
    for name in ["sticky-balanced", "fixed-timeout"] {
        session.install(&read(name)?, name).await?;
    }
    let error: InstallError = session.install(b"text", "bad").await.unwrap_err();
    assert!(!error.is_retryable() && !error.outcome_is_unknown());
    Ok(())
}

async fn plugin(session: &Session, name: &str) -> Result<PluginInfo> {
    let mut plugins = session.plugins().await?.into_iter();
    Ok(plugins.find(|of| of.name == name).ok_or("no plugin")?)
}

pub async fn policy(session: &Session, name: &str) -> Result<PolicyConfig> {
    Ok(PolicyConfig {
        digest: plugin(session, name).await?.digest,
        configuration: String::new(),
    })
}

pub async fn plugins(session: &Session) -> Result {
    let counter = plugin(session, "counter").await?;
    assert_eq!(counter.world(), "recipe");
    assert_eq!(counter.version().as_deref(), Some("0.1.0"));
    assert_eq!(counter.state_version(), 1);
    assert_eq!(counter.migrates_back_to(), None);
    let digest: Digest = counter.digest.to_string().parse()?;
    let mounts: Vec<MountInfo> = session.mounts().await?;
    let mount = mounts.iter().find(|mount| mount.path == "/counter");
    assert_eq!(mount.map(|mount| mount.digest), Some(digest));
    let changes: NodeChanges = session.check_mount("/counter", digest, "").await?;
    assert_eq!(changes.deleted, 0);
    let short = Duration::from_millis(10);
    assert!(!session.shadow("/counter", digest, short).await?.is_empty());

    let mut recording: Recording = session.record("/counter");
    let mut bytes: Vec<u8> = recording.read().await?;
    Counter::new(session, "/counter").add(1).await?;
    while recording.calls() == 0 || recording.has_more() {
        bytes.extend(recording.read().await?);
    }
    assert!(!bytes.is_empty());

    session.unmount("/counter").await?;
    session.remove_plugin(digest).await?;
    assert!(plugin(session, "counter").await.is_err());
    Ok(())
}

pub async fn cluster(config: ClientConfig) -> Result {
    let file = std::env::var_os("FOLKMOOT_CONTEXT").ok_or("no context")?;
    let context = Context::load(Some(Path::new(&file)))?;
    let Context {
        endpoints,
        ca,
        certificate,
        key,
    } = context;
    assert_eq!(split_endpoints(&endpoints.join(",")), config.endpoints);
    assert_ne!(default_context(), Some(file.clone().into()));
    let choice = ContextChoice {
        endpoints: Vec::new(),
        context: Some(file.into()),
        ca: None,
        certificate: None,
        key: None,
    };
    assert_eq!(choice.resolve()?.key, config.key);
    let read = ClientConfig::from_files(&endpoints, &ca, &certificate, &key)?;
    let nowhere = ClientConfig::new([""; 0], read.ca, read.certificate, read.key);
    let error: ConnectError = Client::connect(nowhere).await.err().ok_or("connected")?;
    assert_eq!(error, ConnectError::Config(ConfigError::NoEndpoints));
    assert!(!error.is_retryable());

    let statuses: Vec<EndpointStatus> = cluster_status(config.clone()).await?;
    let status: ServerStatus = statuses[0].status.clone()?;
    let server = ServerId(1);
    assert_eq!((status.role.as_str(), status.server), ("leader", server));
    assert_eq!(status.voters, [server]);

    let remove = MemberChange::Remove {
        server,
        accept_fewer_failures: true,
    };
    let error = change_servers(config.clone(), remove).await.unwrap_err();
    let refused = MembersRefused::LastVoter { server };
    assert!(!error.is_retryable() && error == ChangeError::Refused { refused });
    transfer_leadership(config.clone(), None).await?;
    let renewal = renew_certificate(config.clone(), &endpoints[0], b"", b"").await;
    assert!(matches!(renewal, Err(RenewError::Refused { .. })));

    let mut backup = Vec::new();
    back_up(config, |bytes| Ok(backup.extend_from_slice(bytes))).await?;
    assert!(backup.windows(6).any(|bytes| bytes == b"locked"));
    assert!(CLOCK_DRIFT_PERMILLE < 1000);
    Ok(())
}
