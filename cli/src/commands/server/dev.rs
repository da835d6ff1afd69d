//! `folkmoot dev`: runs a cluster of one server that the command finds from any directory.

use std::fs;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use folkmoot_admin::addresses::{Addresses, ServerSpec};
use folkmoot_admin::certificates::root_config_with_notes;
use folkmoot_admin::files;
use folkmoot_admin::init::{self, Plan};
use folkmoot_client::{
    Client, ClientConfig, Context, ContextChoice, PluginInfo, Session, default_context,
};
use folkmoot_core::plugin::RECIPE;
use folkmoot_proto::ServerId;
use folkmoot_proto::limits::SEGMENT_BYTES_MIN;
use folkmoot_proto::reply::STANDARD_MOUNTS;
use folkmoot_server::ServerConfig;
use folkmoot_server::config::{Audit, Http, Monitor, ZooKeeper};

use crate::commands::server;
use crate::components;
use crate::components::{standard, stem};
use crate::connect::{self, interrupt};
use crate::failure::{Code, Failure};
use crate::renamed::dev_config;
use crate::ui::{note, progress};

/// The subdirectory of the plugins that are installed but not mounted.
const POLICIES: &str = "policies";

/// The first line of a context file that `dev` has written, and can therefore overwrite.
const CONTEXT_MARK: &str = "# Written by `folkmoot dev`, which writes it again at each start.";

/// The first line of the context file in a data directory that `dev` has created.
const CLUSTER_MARK: &str = "# A cluster for development: `folkmoot plugin dev` may change it.";

/// The file with the id of the setup's session, while that is open.
const SETUP_SESSION: &str = "setup-session";

/// The time limit for the election and for each request during the setup.
const READY_WITHIN: Duration = Duration::from_secs(20);

const CLIENT_PORT: u16 = 7201;
const MONITOR_PORT: u16 = 7301;

#[derive(Debug, clap::Args)]
pub(crate) struct Dev {
    /// Data directory, which also contains the certificates. It is created at the first start.
    #[arg(long, value_name = "DIR", default_value = "./folkmoot-data")]
    data: PathBuf,
    /// Install the plugins in this directory and in its subdirectory `policies`. Standard recipes
    /// are also mounted, such as `lock.wasm` at /locks. [default: none]
    #[arg(long, value_name = "DIR")]
    plugins: Option<PathBuf>,
    /// Install all standard plugins, and mount the recipes at their paths if these are unused.
    /// Otherwise, each command installs the one that it needs.
    #[arg(long)]
    standard: bool,
    /// Port for clients on 127.0.0.1. Later starts use the port of the first one.
    #[arg(long, default_value_t = CLIENT_PORT)]
    client_port: u16,
    /// Port for other servers on 127.0.0.1. Later starts use the port of the first one.
    #[arg(long, default_value_t = 7101)]
    peer_port: u16,
    /// Also serve the dashboard, the HTTP API and metrics, to all users of this machine. [default:
    /// the client port, on TCP]
    #[arg(long, value_name = "IP:PORT", num_args = 0..=1, require_equals = true)]
    http: Option<Option<SocketAddr>>,
    /// Also serve the metrics endpoint and probes, as --http does. [default: 127.0.0.1:7301; a free
    /// port if the client port is not 7201]
    #[arg(long, value_name = "IP:PORT", num_args = 0..=1, require_equals = true)]
    monitor: Option<Option<SocketAddr>>,
    /// Also serve ZooKeeper's clients. They see the nodes below /zk.
    #[arg(
        long,
        value_name = "IP:PORT",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "127.0.0.1:2181"
    )]
    zookeeper: Option<SocketAddr>,
    /// Write an audit log to `audit` in the data directory.
    #[arg(long)]
    audit: bool,
}

pub(crate) async fn run(arguments: Dev) -> Result<(), Failure> {
    serve(&arguments, async |_| {
        if !arguments.standard && arguments.plugins.is_none() {
            note(
                "Commands install the standard plugins that they need. For your own programs, run \
                 `folkmoot plugin install --standard`.",
            );
        }
        note(
            "Try `folkmoot lock /locks/nightly -- date` in another terminal. Press Ctrl-C to stop.",
        );
        std::future::pending().await
    })
    .await
}

/// Runs the server until the process is interrupted. Once the server is ready, runs `work` with the
/// path of the context file, and stops when it ends.
pub(crate) async fn serve(
    arguments: &Dev,
    work: impl AsyncFnOnce(PathBuf) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let directory = prepare(arguments)?;
    let mut config =
        ServerConfig::from_file(&dev_config(&directory)).map_err(Failure::configuration)?;
    if let Some(address) = arguments.zookeeper {
        config.zookeeper = Some(ZooKeeper::at(address));
        config.mistakes.retain(|it| !it.starts_with("[zookeeper]"));
    }
    let zookeeper = config.zookeeper.as_ref().and_then(|gateway| gateway.listen);
    if let Some(address) = arguments.http {
        let http = Http::open_at(address.unwrap_or(config.client.listen));
        http.check().map_err(|_| {
            Failure::configuration(
                "--http needs no credentials, so it must be on loopback: for other machines, \
                 configure [http.tls] in server.toml",
            )
        })?;
        config.http = Some(http);
    }
    config.monitor = monitor(arguments, &config);
    if arguments.audit && config.audit.is_none() {
        config.audit = Some(Audit::at(directory.join("audit").display().to_string()));
    }
    let audit = config.audit.as_ref().map(|audit| audit.directory.clone());
    // No other server can have belonged to this cluster, so its first start waits for none.
    let first_server = vec![config.id];
    // Its ports come and go with the options of each run.
    let (server, http, _monitor) = server::start(config, first_server, None, None).await?;
    let urls = http.as_ref().map(|http| http.urls().to_vec());
    let address = server.client_address();
    let context = write_context(&directory)?;
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let serving = server.run(async {
        let _ = stopped.await;
        server::stop_http(http).await;
    });
    let interrupted = interrupt();
    tokio::pin!(serving, interrupted);
    let working = async {
        if !set_up(&directory, arguments, &mut interrupted).await? {
            return Ok(());
        }
        note(format!(
            "The server is ready on {address}. Its data directory is {}.",
            arguments.data.display()
        ));
        note(&context);
        for url in urls.iter().flatten() {
            note(format!(
                "The dashboard is at {url}, and the HTTP API at {url}v1."
            ));
        }
        if let Some(address) = zookeeper {
            note(format!("ZooKeeper's clients can connect to {address}."));
        }
        if let Some(place) = audit {
            note(format!(
                "Read the audit log with `folkmoot audit show {place}`."
            ));
        }
        tokio::select! {
            () = interrupted => Ok(()),
            worked = work(directory.join("context.toml")) => worked,
        }
    };
    let worked = tokio::select! {
        ended = &mut serving => return ended.map_err(server::ended),
        worked = working => worked,
    };
    drop(stop);
    let ended = serving.await.map_err(server::ended);
    worked.and(ended)
}

/// Returns the monitor that the options and `server.toml` ask for.
fn monitor(arguments: &Dev, config: &ServerConfig) -> Option<Monitor> {
    let is_wanted = arguments.monitor.is_some() || arguments.http.is_some();
    let listen = match arguments.monitor.flatten() {
        Some(address) => address,
        None if !is_wanted || config.monitor.is_some() => return config.monitor.clone(),
        None if config.client.listen.port() == CLIENT_PORT => {
            (Ipv4Addr::LOCALHOST, MONITOR_PORT).into()
        }
        // The cluster with the usual ports may run beside this one.
        None => (Ipv4Addr::LOCALHOST, 0).into(),
    };
    let names = listen.ip().is_loopback();
    Some(Monitor { listen, names })
}

/// Returns the context file of a running cluster for development: the preferred one, the user's, or
/// that of the data directory.
pub(crate) fn running(preferred: Option<PathBuf>, arguments: &Dev) -> Option<PathBuf> {
    let own = arguments.data.join("context.toml");
    let files = [preferred, default_context(), Some(own)];
    files.into_iter().flatten().find(|file| is_running(file))
}

/// Returns whether `dev` has written a context file, and a server of this machine uses the port.
fn is_running(file: &Path) -> bool {
    let text = folkmoot_io::text::read(file).unwrap_or_default();
    let is_ours = text.starts_with(CONTEXT_MARK) || text.starts_with(CLUSTER_MARK);
    let in_use = |address: &String| {
        let bound = UdpSocket::bind(address.as_str());
        bound.is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
    };
    let context = Context::load(Some(file));
    is_ours && context.is_ok_and(|context| context.endpoints.iter().any(in_use))
}

/// Creates the data directory at the first start, and returns its absolute path.
fn prepare(arguments: &Dev) -> Result<PathBuf, Failure> {
    let directory = std::path::absolute(&arguments.data)
        .map_err(|error| Failure::file(&arguments.data, &error))?;
    if !dev_config(&directory).exists() {
        let addresses = Addresses::try_new("127.0.0.1", arguments.peer_port, arguments.client_port);
        let server = ServerSpec {
            id: ServerId(1),
            addresses: addresses.map_err(Failure::configuration)?,
        };
        let plan = Plan::new(&[server], SEGMENT_BYTES_MIN);
        init::create(&plan, &directory, |_| Ok(()))?;
        let file = directory.join("context.toml");
        let context = fs::read_to_string(&file).map_err(|error| Failure::file(&file, &error))?;
        files::replace(&file, &format!("{CLUSTER_MARK}\n{context}"))?;
        note(format!("created a new cluster in {}", directory.display()));
    }
    Ok(directory)
}

/// Writes the user's context file, unless the existing one was not written by `dev`. Returns a note
/// on how to connect to this cluster.
fn write_context(directory: &Path) -> Result<String, Failure> {
    let own = directory.join("context.toml");
    let by_name = format!("Connect with `folkmoot --context {}`.", own.display());
    let Some(user) = default_context() else {
        return Ok(by_name);
    };
    if fs::read(&user).is_ok_and(|bytes| !bytes.starts_with(CONTEXT_MARK.as_bytes())) {
        return Ok(format!(
            "{} belongs to another cluster and was not changed. {by_name}",
            user.display()
        ));
    }
    let context = Context::load(Some(&own))?;
    let text = toml::to_string(&context).map_err(Failure::configuration)?;
    files::create_directory(user.parent().unwrap_or(Path::new("/")))?;
    files::replace(&user, &format!("{CONTEXT_MARK}\n{text}"))?;
    Ok(format!(
        "The `folkmoot` command finds it from any directory, through {}.",
        user.display()
    ))
}

/// Waits until the cluster is ready, and installs and mounts the plugins. Returns false if it was
/// interrupted.
async fn set_up(
    directory: &Path,
    arguments: &Dev,
    mut interrupted: impl Future<Output = ()> + Unpin,
) -> Result<bool, Failure> {
    let choice = ContextChoice {
        context: Some(directory.join("context.toml")),
        ..Default::default()
    };
    let open = async |config: ClientConfig| {
        let mut config = config.request_timeout(READY_WITHIN);
        config.connect_timeout = READY_WITHIN;
        let client = Client::connect(config).await?;
        let session = client.open_session().await?;
        Ok::<_, Failure>((client, session))
    };
    let opened = async {
        match open(choice.resolve()?).await {
            // The server must run, or nobody could correct its access document.
            Err(failure) if failure.code == Code::AccessDenied => {
                open(root_config_with_notes(directory, Vec::new(), &note)?).await
            }
            opened => opened,
        }
    };
    let (client, session) = tokio::select! {
        opened = opened => opened?,
        () = &mut interrupted => return Ok(false),
    };
    let record = directory.join(SETUP_SESSION);
    let installed = async {
        // A killed run leaves its session, whose uploads block those of the same components.
        if let Ok(former) = fs::read_to_string(&record).unwrap_or_default().parse() {
            // It can have ended already.
            let _ = session.expire_session_now(former).await;
        }
        if arguments.standard || arguments.plugins.is_some() {
            files::replace(&record, &session.id().to_string())?;
        }
        if let Some(plugins) = &arguments.plugins {
            install_directory(&session, plugins).await?;
        }
        if arguments.standard {
            let all = standard::install_all(&session).await?;
            all.iter()
                .filter_map(standard::Provided::obstacle)
                .for_each(note);
        }
        Ok::<_, Failure>(())
    };
    let result = tokio::select! {
        installed = installed => installed.map(|()| true),
        () = &mut interrupted => Ok(false),
    };
    connect::close(&session).await;
    let _ = fs::remove_file(&record);
    client.close().await;
    result
}

async fn install_directory(session: &Session, plugins: &Path) -> Result<(), Failure> {
    let mut files = components_in(plugins)?;
    let policies = plugins.join(POLICIES);
    if policies.is_dir() {
        files.extend(components_in(&policies)?);
    }
    if files.is_empty() {
        let text = format!("{} contains no components (*.wasm)", plugins.display());
        return Err(Failure::configuration(text));
    }
    let mounts = session.mounts().await?;
    for file in files {
        let name = stem(&file);
        let digest = progress::install(session, &components::read(&file)?, &name).await?;
        let Some((_, path)) = STANDARD_MOUNTS.iter().find(|(plugin, _)| *plugin == name) else {
            let plugins = session.plugins().await?;
            let world = components::with_digest(&plugins, digest);
            note(match world.map(PluginInfo::world).as_deref() {
                None | Some(RECIPE) => {
                    format!("installed {name}; mount it with `folkmoot mount add PATH {name}`")
                }
                Some(world) => format!("installed {name}, a {world}"),
            });
            continue;
        };
        if mounts
            .iter()
            .any(|mount| mount.path == *path && mount.digest == digest)
        {
            continue;
        }
        session.mount(path, digest, "").await?;
        note(format!("installed {name}, mounted at {path}"));
    }
    Ok(())
}

/// Returns the components in a directory, sorted by name.
fn components_in(directory: &Path) -> Result<Vec<PathBuf>, Failure> {
    let entries = fs::read_dir(directory).map_err(|error| Failure::file(directory, &error))?;
    let mut files: Vec<_> = entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.extension().is_some_and(|ending| ending == "wasm"))
        .collect();
    files.sort();
    Ok(files)
}
