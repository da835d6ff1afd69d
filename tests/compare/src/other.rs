//! Clusters of ZooKeeper and etcd.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use folkmoot_e2e::disks::Disks;
use folkmoot_e2e::{Process, Signal, free_ports, wait_until};
use tempfile::TempDir;

use crate::servers::{SERVERS, Servers, System, directory};
use crate::zones::Layout;
use crate::zookeeper::tls;

/// The heap of a ZooKeeper server. It is committed at the start, so that it never grows during a
/// measurement.
const HEAP: &str = "1g";

/// The time between two searches for empty containers, which outlasts every run. The two systems
/// would otherwise remove a container at different steps of `--answers`. No measurement has any.
pub(crate) const CONTAINER_CHECK_MS: i32 = i32::MAX;

/// The jars of Debian's ZooKeeper that a server needs.
const DEBIAN_JARS: &str = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-log4j12.jar:\
                           /usr/share/java/log4j-1.2.jar:/usr/share/java/netty-codec.jar:\
                           /usr/share/java/netty-resolver.jar:\
                           /usr/share/java/netty-transport-native-unix-common.jar";

/// The address of a server, and its ports: for clients, for the others, for elections, and for
/// clients with TLS.
type Addresses = (IpAddr, [u16; 4]);

/// How to run another system.
#[derive(Clone, Debug)]
pub(crate) enum Program {
    ZooKeeper { classpath: String, has_tls: bool },
    Etcd { binary: PathBuf },
}

/// How a server reports its state, in plain text on its port for clients.
struct Dialect {
    question: &'static str,
    /// The reply contains this once the server takes part in a cluster with a leader.
    serves: &'static str,
    /// Only the leader's reply contains this.
    leads: &'static str,
    /// The version follows this.
    version: &'static str,
}

impl Program {
    /// Finds ZooKeeper in a directory of jars, or in Debian's package.
    pub(crate) fn zookeeper(jars: Option<&Path>, has_tls: bool) -> Result<Self> {
        if Command::new("java").arg("-version").output().is_err() {
            bail!("there is no `java`: run `apt install default-jre-headless`");
        }
        if let Some(jars) = jars {
            let jars = jars.canonicalize().context("the directory of ZooKeeper")?;
            let jars = jars.display();
            let classpath = format!("{jars}/*:{jars}/lib/*");
            return Ok(Self::ZooKeeper { classpath, has_tls });
        }
        let installed = DEBIAN_JARS.split(':').all(|jar| Path::new(jar).is_file());
        if !installed {
            bail!(
                "it is not installed: run `apt install zookeeper`, or pass --zookeeper DIRECTORY"
            );
        }
        Ok(Self::ZooKeeper {
            classpath: DEBIAN_JARS.to_owned(),
            has_tls,
        })
    }

    /// Finds the program `etcd`.
    pub(crate) fn etcd(binary: Option<&Path>) -> Result<Self> {
        if !cfg!(feature = "etcd") {
            bail!(
                "its client needs a compiler for its protocol: run `apt install \
                 protobuf-compiler libprotobuf-dev`, and start again"
            );
        }
        let binary = binary.unwrap_or(Path::new("etcd")).to_path_buf();
        if Command::new(&binary).arg("--version").output().is_err() {
            bail!("it is not installed: run `apt install etcd-server`, or pass --etcd PROGRAM");
        }
        Ok(Self::Etcd { binary })
    }

    fn dialect(&self) -> Dialect {
        match self {
            Self::ZooKeeper { .. } => Dialect {
                question: "srvr",
                serves: "Mode: ",
                leads: "Mode: leader",
                version: "Zookeeper version: ",
            },
            Self::Etcd { .. } => Dialect {
                question: "GET /metrics HTTP/1.0\r\n\r\n",
                serves: "\netcd_server_has_leader 1",
                leads: "\netcd_server_is_leader 1",
                version: "etcd_server_version{server_version=\"",
            },
        }
    }

    /// Returns the command for a server, after creating its files.
    fn command(&self, server: usize, places: &[Addresses], home: &Path) -> Result<Command> {
        let (host, [client, peer, _, secure]) = places[server];
        match self {
            Self::ZooKeeper { classpath, has_tls } => {
                std::fs::create_dir_all(home.join("data"))?;
                std::fs::write(home.join("data/myid"), (server + 1).to_string())?;
                let data = home.join("data");
                let mut config = format!(
                    "tickTime=2000\ninitLimit=10\nsyncLimit=5\nmaxClientCnxns=0\n\
                     admin.enableServer=false\n4lw.commands.whitelist=srvr\n\
                     clientPortAddress={host}\nclientPort={client}\ndataDir={}\n",
                    data.display()
                );
                for (server, (host, [_, peer, election, _])) in (1..).zip(places) {
                    config += &format!("server.{server}={host}:{peer}:{election}\n");
                }
                if *has_tls {
                    config += &format!("secureClientPortAddress={host}\n");
                    config += &tls::configure(server, secure, home)?;
                }
                std::fs::write(home.join("zoo.cfg"), config)?;
                // The logging libraries of old and new versions. Without a file, Logback logs
                // everything.
                let log4j = "log4j.rootLogger=ERROR, E\nlog4j.appender.E=org.apache.log4j.\
                             ConsoleAppender\nlog4j.appender.E.layout=org.apache.log4j.SimpleLayout\n";
                std::fs::write(home.join("log4j.properties"), log4j)?;
                let logback = "<configuration><root level=\"OFF\"/></configuration>";
                std::fs::write(home.join("logback.xml"), logback)?;
                let mut java = Command::new("java");
                java.arg(format!("-Xms{HEAP}")).arg(format!("-Xmx{HEAP}"));
                java.arg(format!(
                    "-Dznode.container.checkIntervalMs={CONTAINER_CHECK_MS}"
                ));
                java.arg("-cp")
                    .arg(format!("{}:{classpath}", home.display()));
                java.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain");
                java.arg(home.join("zoo.cfg"));
                Ok(java)
            }
            Self::Etcd { binary } => {
                let url = |port: u16| format!("http://{host}:{port}");
                let cluster = places.iter().enumerate();
                let cluster = cluster.map(|(server, (host, [_, peer, ..]))| {
                    format!("{server}=http://{host}:{peer}")
                });
                let cluster = cluster.collect::<Vec<_>>().join(",");
                let mut etcd = Command::new(binary);
                etcd.args(["--name", &server.to_string(), "--log-level", "error"]);
                etcd.args(["--logger", "zap", "--quota-backend-bytes", "8589934592"]);
                etcd.args(["--initial-cluster", &cluster])
                    .arg("--data-dir")
                    .arg(home);
                etcd.args(["--listen-client-urls", &url(client)]);
                etcd.args(["--advertise-client-urls", &url(client)]);
                etcd.args(["--listen-peer-urls", &url(peer)]);
                etcd.args(["--initial-advertise-peer-urls", &url(peer)]);
                Ok(etcd)
            }
        }
    }
}

/// A cluster of another system.
pub(crate) struct Other {
    program: Program,
    servers: Vec<Server>,
    layout: Layout,
    _directory: TempDir,
}

struct Server {
    place: Addresses,
    command: Command,
    process: Option<Process>,
}

impl Server {
    fn without_tls(&self) -> SocketAddr {
        let (host, [client, ..]) = self.place;
        SocketAddr::new(host, client)
    }

    fn with_tls(&self) -> String {
        let (host, [.., secure]) = self.place;
        format!("{}{host}:{secure}", tls::SCHEME)
    }
}

impl Other {
    /// Starts a cluster, and waits until all servers follow a leader.
    pub(crate) fn start_all(program: Program, place: (&Path, Layout)) -> Result<Self> {
        Self::start_on(program, place, None)
    }

    /// Like [`Other::start_all`], on disks that can become slow.
    pub(crate) fn start_on(
        program: Program,
        (disk, layout): (&Path, Layout),
        disks: Option<&Disks>,
    ) -> Result<Self> {
        let directory = directory(disk)?;
        let ports = free_ports(4 * SERVERS);
        let places: [Addresses; SERVERS] =
            std::array::from_fn(|server| (layout.address(server), ports.as_chunks().0[server]));
        let mut servers = Vec::new();
        for (server, place) in places.into_iter().enumerate() {
            let home = directory.path().join(server.to_string());
            let mut command = program.command(server, &places, &home)?;
            if let Some(disks) = disks {
                command.envs(disks.environment(server as u64 + 1));
            }
            servers.push(Server {
                place,
                process: Some(layout.on(server, || Process::start(&mut command))),
                command,
            });
        }
        let mut cluster = Self {
            program,
            servers,
            layout,
            _directory: directory,
        };
        cluster.wait_for_all();
        Ok(cluster)
    }

    /// Asks a server for its state. Returns none if it does not answer.
    fn status(&self, server: usize) -> Option<String> {
        let patience = Some(Duration::from_secs(1));
        let mut stream = TcpStream::connect(self.servers[server].without_tls()).ok()?;
        stream.set_read_timeout(patience).ok()?;
        let question = self.program.dialect().question;
        stream.write_all(question.as_bytes()).ok()?;
        let mut reply = String::new();
        stream.read_to_string(&mut reply).ok()?;
        Some(reply)
    }
}

impl Servers for Other {
    fn system(&self) -> System {
        match self.program {
            Program::ZooKeeper { has_tls: true, .. } => System::ZooKeeperTls,
            Program::ZooKeeper { .. } => System::ZooKeeper,
            Program::Etcd { .. } => System::Etcd,
        }
    }

    fn version(&self) -> String {
        let status = self.status(0).unwrap_or_default();
        let marker = self.program.dialect().version;
        let after = status.split_once(marker).map_or("", |(_, after)| after);
        let digits = |c: char| c.is_ascii_digit() || c == '.';
        let end = after.find(|c| !digits(c)).unwrap_or(after.len());
        format!("{} {}", self.system().name(), &after[..end])
    }

    fn endpoints(&self) -> Vec<String> {
        let endpoint = |server: &Server| match self.system() {
            System::ZooKeeperTls => server.with_tls(),
            _ => server.without_tls().to_string(),
        };
        self.servers.iter().map(endpoint).collect()
    }

    fn processes(&mut self) -> Vec<u32> {
        let processes = self
            .servers
            .iter()
            .filter_map(|server| server.process.as_ref());
        processes.map(Process::id).collect()
    }

    fn kill(&mut self, server: usize) {
        let process = self.servers[server].process.take();
        drop(process.map(Process::kill));
    }

    fn terminate(&mut self, server: usize) {
        if let Some(mut process) = self.servers[server].process.take() {
            process.signal(Signal::TERM);
            drop(process.end());
        }
    }

    fn launch(&mut self, server: usize) {
        let own = &mut self.servers[server];
        own.process = Some(self.layout.on(server, || Process::start(&mut own.command)));
    }

    fn wait_for_all(&mut self) {
        let name = self.system().name();
        for server in 0..self.servers.len() {
            wait_until(
                name,
                || {
                    if let Some(process) = &mut self.servers[server].process
                        && process.has_ended()
                    {
                        panic!("a server of {name} has stopped: {}", process.stderr());
                    }
                    let serves = self.program.dialect().serves;
                    self.status(server)?.contains(serves).then_some(())
                },
                || "a server does not follow a leader".to_owned(),
            );
        }
    }

    /// The epoch is the upper half of a zxid. No storm uses etcd.
    fn term(&self) -> u64 {
        let epoch = |server| {
            let status = self.status(server)?;
            let zxid = status.split_once("Zxid: 0x")?.1.lines().next()?;
            Some(u64::from_str_radix(zxid, 16).ok()? >> 32)
        };
        wait_until(
            "an epoch",
            || (0..self.servers.len()).filter_map(epoch).max(),
            || format!("{} reports none", self.system().name()),
        )
    }

    fn leader(&self) -> usize {
        let leads = |server: &usize| {
            let status = self.status(*server).unwrap_or_default();
            status.contains(self.program.dialect().leads)
        };
        wait_until(
            "a leader",
            || (0..self.servers.len()).find(leads),
            || format!("{} has none", self.system().name()),
        )
    }
}
