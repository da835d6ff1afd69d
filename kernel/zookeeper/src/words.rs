//! The commands with four letters, which operators and monitoring tools send without a session.
//!
//! Tools parse the answers by position and by pattern, so the lines are those of ZooKeeper 3.9. A
//! line is left out if this server measures nothing like it.

mod listings;
mod metrics;

use core::fmt::{self, Write as _};
use std::net::SocketAddr;
use std::path::PathBuf;

use folkmoot_core::execution::ExecutionStatus;
use folkmoot_proto::access::{Access, Right, Rights, Target, ZOOKEEPER};
use folkmoot_proto::ids::Now;
use folkmoot_proto::servers::{ServerRecord, ServerRole};
use folkmoot_proto::zookeeper::ROOT;
use folkmoot_proto::{ServerId, SessionId, Tick};

use crate::Gateway;
pub use crate::statistics::Summary;
use crate::statistics::{Counts, Totals, Traffic};

/// The version that clients see. They choose their requests by it, and parsers require the date.
const VERSION: &str = "3.9.5-folkmoot, built on 12/17/2026 12:00 UTC";
/// Tools compare these texts.
const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests";
const NOT_PERMITTED: &str = "is not executed because it is not in the whitelist.";

/// A command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Word {
    Conf,
    Cons,
    Crst,
    Dirs,
    Dump,
    Envi,
    Gtmk,
    Hash,
    Isro,
    Mntr,
    Ruok,
    Srst,
    Srvr,
    Stat,
    Stmk,
    Wchc,
    Wchp,
    Wchs,
    /// Any other text.
    Unknown,
}

const WORDS: [(&str, Word); 18] = [
    ("conf", Word::Conf),
    ("cons", Word::Cons),
    ("crst", Word::Crst),
    ("dirs", Word::Dirs),
    ("dump", Word::Dump),
    ("envi", Word::Envi),
    ("gtmk", Word::Gtmk),
    ("hash", Word::Hash),
    ("isro", Word::Isro),
    ("mntr", Word::Mntr),
    ("ruok", Word::Ruok),
    ("srst", Word::Srst),
    ("srvr", Word::Srvr),
    ("stat", Word::Stat),
    ("stmk", Word::Stmk),
    ("wchc", Word::Wchc),
    ("wchp", Word::Wchp),
    ("wchs", Word::Wchs),
];

impl Word {
    /// Returns the command, if the first bytes of a connection are text. As the length of a frame,
    /// they would mean more than 500 MiB.
    #[must_use]
    pub fn parse(first: &[u8; 4]) -> Option<Self> {
        let known = WORDS.iter().find(|(name, _)| name.as_bytes() == first);
        let is_text = first.first().is_some_and(u8::is_ascii_graphic)
            && (first.iter()).all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace());
        is_text.then(|| known.map_or(Self::Unknown, |(_, word)| *word))
    }

    /// Returns whether the answer depends on nodes that access control lists could hide.
    fn reveals_nodes(self) -> bool {
        matches!(self, Self::Dump | Self::Hash | Self::Wchc | Self::Wchp)
    }
}

/// The parts of an answer that come from outside the gateway.
#[derive(Clone, Debug)]
pub struct Facts {
    pub now: Now,
    pub server: ServerId,
    pub execution: ExecutionStatus,
    pub ensemble: Ensemble,
    /// Whether the configuration permits the commands that reveal nodes.
    pub reveals_nodes: bool,
    pub details: Details,
}

/// The facts that only some commands need, and that take longer to gather.
#[derive(Clone, Debug, Default)]
pub struct Details {
    /// For `mntr`: the number of open files, and its limit.
    pub open_files: Option<u64>,
    pub open_files_max: Option<u64>,
    /// For `conf` and `dirs`: the directories of the checkpoint and of the log, with their sizes.
    pub directories: Option<[(PathBuf, u64); 2]>,
    /// For `conf` and `envi`: further keys with their values.
    pub settings: Vec<(&'static str, String)>,
    /// For `dump`.
    pub sessions: Vec<Session>,
    /// For `gtmk` and `stmk`.
    pub trace_mask: i64,
}

/// A session of the cluster.
#[derive(Clone, Debug)]
pub struct Session {
    pub id: SessionId,
    pub timeout_ms: u32,
    /// Paths in the kernel's tree.
    pub ephemerals: Vec<String>,
}

/// The servers of the cluster, from this server's point of view.
#[derive(Clone, Debug, Default)]
pub struct Ensemble {
    pub servers: Vec<ServerRecord>,
    /// The time at which the leader last changed.
    pub leader_changed: Tick,
    /// On the leader, the other servers that answer it.
    pub connected: Vec<ServerId>,
    /// Those of them that keep up with the log.
    pub synced: Vec<ServerId>,
    /// The sizes of the batches that this server has proposed, in bytes.
    pub proposals: Summary,
}

impl Ensemble {
    fn role(&self, server: ServerId) -> Option<ServerRole> {
        let record = self.servers.iter().find(|record| record.id == server);
        record.map(|record| record.role)
    }
}

/// A connection of a client.
#[derive(Clone, Debug)]
pub(crate) struct Connection<'a> {
    pub(crate) address: SocketAddr,
    pub(crate) session: Option<SessionId>,
    pub(crate) timeout_ms: u32,
    pub(crate) outstanding: usize,
    pub(crate) traffic: &'a Traffic,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WatchCounts {
    pub(crate) connections: usize,
    pub(crate) paths: usize,
    /// The paths of each client, added up.
    pub(crate) watches: usize,
    /// The same, if a path counts once for its data and once for its children.
    pub(crate) by_kind: usize,
}

/// The role of a server that serves clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Leader,
    Follower,
    Observer,
    ReadOnly,
}

impl Mode {
    fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Observer => "observer",
            Self::ReadOnly => "read-only",
        }
    }
}

impl Gateway {
    /// Carries out a command, and returns its answer.
    pub fn answer(&mut self, word: Word, facts: &Facts) -> String {
        let mode = self.mode(facts);
        match (word, mode) {
            (Word::Srst, Some(_)) => self.shared.totals = Totals::default(),
            (Word::Crst, Some(_)) => {
                for client in self.clients.values_mut() {
                    client.traffic.counts = Counts::default();
                }
            }
            _ => {}
        }
        let mut text = String::new();
        let gateway = self;
        // Writing to a string cannot fail.
        let _ = Report { gateway, facts }.write(word, mode, &mut text);
        text
    }

    /// Returns the role of this server, or `None` if it serves no clients.
    fn mode(&self, facts: &Facts) -> Option<Mode> {
        let role = facts.ensemble.role(facts.server);
        match self.shared.leader {
            Some(leader) if leader == facts.server => Some(Mode::Leader),
            Some(_) if role == Some(ServerRole::Observer) => Some(Mode::Observer),
            Some(_) => Some(Mode::Follower),
            None => (self.shared.is_read_only(facts.now.tick)).then_some(Mode::ReadOnly),
        }
    }
}

/// The contents of the answers.
struct Report<'a> {
    gateway: &'a Gateway,
    facts: &'a Facts,
}

impl Report<'_> {
    fn connections(&self) -> impl Iterator<Item = Connection<'_>> {
        let clients = self.gateway.clients.values();
        clients.map(|client| client.describe())
    }

    fn write(&self, word: Word, mode: Option<Mode>, text: &mut String) -> fmt::Result {
        let Facts {
            execution, details, ..
        } = self.facts;
        let names = WORDS.map(|(name, _)| name);
        let name = WORDS.iter().find(|(_, other)| *other == word);
        match (word, mode) {
            (Word::Unknown, _) => writeln!(text, "unknown command: use {}", names.join(", ")),
            _ if word.reveals_nodes() && !self.facts.reveals_nodes => writeln!(
                text,
                "{} {NOT_PERMITTED} Set `dump = true` in the section [zookeeper].",
                name.map_or("", |(name, _)| name),
            ),
            _ if word.reveals_nodes() && !reads_everything(execution.access.as_deref()) => {
                writeln!(
                    text,
                    "{} {NOT_PERMITTED} The identity {ZOOKEEPER} needs read on {ROOT}.",
                    name.map_or("", |(name, _)| name),
                )
            }
            (Word::Ruok, _) => write!(text, "imok"),
            (Word::Gtmk | Word::Stmk, _) => write!(text, "{}", details.trace_mask),
            (Word::Envi, _) => {
                writeln!(text, "Environment:\nzookeeper.version={VERSION}")?;
                self.write_settings(text)
            }
            (Word::Isro, None) => write!(text, "null"),
            (_, None) => writeln!(text, "{NOT_SERVING}"),
            (Word::Isro, Some(Mode::ReadOnly)) => write!(text, "ro"),
            (Word::Isro, _) => write!(text, "rw"),
            (Word::Srvr | Word::Stat, Some(mode)) => {
                writeln!(text, "Zookeeper version: {VERSION}")?;
                if mode == Mode::ReadOnly {
                    writeln!(text, "READ-ONLY mode; serving only read-only clients")?;
                }
                if word == Word::Stat {
                    writeln!(text, "Clients:")?;
                    self.write_connections(false, text)?;
                }
                self.write_summary(mode, text)
            }
            (Word::Mntr, Some(mode)) => self.write_metrics(mode, text),
            (Word::Srst, _) => writeln!(text, "Server stats reset."),
            (Word::Crst, _) => writeln!(text, "Connection stats reset."),
            (Word::Conf, _) => self.write_configuration(text),
            (Word::Dirs, _) => match &details.directories {
                Some([(_, data), (_, log)]) => {
                    writeln!(text, "datadir_size: {data}\nlogdir_size: {log}")
                }
                None => writeln!(text, "the data directory cannot be read"),
            },
            (Word::Hash, _) => {
                let (zxid, hash) = (execution.applied_zxid.0, execution.state_hash);
                writeln!(text, "{zxid:x}: {}", hash.cast_signed())
            }
            (Word::Wchs, _) => {
                let counts = self.gateway.shared.watches.counts();
                writeln!(
                    text,
                    "{} connections watching {} paths\nTotal watches:{}",
                    counts.connections, counts.paths, counts.watches,
                )
            }
            (Word::Wchc, _) => self.write_watches_by_session(text),
            (Word::Wchp, _) => self.write_watches_by_path(text),
            (Word::Cons, _) => self.write_connections(true, text),
            (Word::Dump, _) => self.write_dump(text),
        }
    }

    fn write_settings(&self, text: &mut String) -> fmt::Result {
        let mut settings = self.facts.details.settings.iter();
        settings.try_for_each(|(key, value)| writeln!(text, "{key}={value}"))
    }

    fn write_configuration(&self, text: &mut String) -> fmt::Result {
        let Facts {
            server, ensemble, ..
        } = self.facts;
        self.write_settings(text)?;
        if let Some([(data, data_bytes), (log, log_bytes)]) = &self.facts.details.directories {
            writeln!(text, "dataDir={}\ndataDirSize={data_bytes}", data.display())?;
            writeln!(
                text,
                "dataLogDir={}\ndataLogSize={log_bytes}",
                log.display()
            )?;
        }
        let (least, most) = self.gateway.shared.config.timeouts_ms;
        writeln!(text, "minSessionTimeout={least}\nmaxSessionTimeout={most}")?;
        let is_observer = ensemble.role(*server) == Some(ServerRole::Observer);
        let (id, kind) = (server.0, u8::from(is_observer));
        writeln!(text, "serverId={id}\npeerType={kind}\nmembership: ")?;
        for record in &ensemble.servers {
            let role = match record.role {
                ServerRole::Observer => "observer",
                _ => "participant",
            };
            // Elections use the same port as the log.
            let (id, address) = (record.id.0, &record.peer_address);
            let port = address.rsplit(':').next().unwrap_or_default();
            writeln!(text, "server.{id}={address}:{port}:{role}")?;
        }
        Ok(())
    }
}

/// Returns whether a client without a certificate may read all of ZooKeeper's nodes.
fn reads_everything(access: Option<&Access>) -> bool {
    Rights::new(access, ZOOKEEPER).has(Right::Read, Target::Path(ROOT))
}
