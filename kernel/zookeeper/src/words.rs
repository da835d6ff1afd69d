//! The commands with four letters, which operators and monitoring tools send without a session.

use core::fmt::{self, Write as _};
use std::net::SocketAddr;

use folkmoot_core::state::is_within;
use folkmoot_proto::zookeeper::ROOT;
use folkmoot_proto::{ServerId, SessionId, Zxid};

use crate::records::{RESULTS, client_path};

/// The version that clients see. They choose their requests by it.
const VERSION: &str = "3.8.0-folkmoot, built on 12/17/2026 12:00 UTC";

/// A command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Word {
    Conf,
    Cons,
    Dump,
    Envi,
    Isro,
    Mntr,
    Ruok,
    Srvr,
    Stat,
    Wchs,
}

/// The contents of the answers.
#[derive(Clone, Debug)]
pub struct Report {
    pub server: ServerId,
    pub port: u16,
    pub zxid: Zxid,
    pub nodes: u64,
    pub gateway: Status,
    /// The ephemeral nodes of each session for [`Word::Dump`], with the paths of the kernel. `None`
    /// if the configuration does not permit the command.
    pub ephemerals: Option<Vec<(SessionId, Vec<String>)>>,
}

/// The status of a gateway.
#[derive(Clone, Debug, Default)]
pub struct Status {
    pub(crate) leader: Option<ServerId>,
    pub(crate) is_read_only: bool,
    pub(crate) timeouts_ms: (u32, u32),
    pub(crate) connections: Vec<Connection>,
    pub(crate) watches: WatchCounts,
    pub(crate) received: u64,
    pub(crate) sent: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Connection {
    pub(crate) address: SocketAddr,
    pub(crate) session: Option<SessionId>,
    pub(crate) timeout_ms: u32,
    pub(crate) outstanding: usize,
    pub(crate) received: u64,
    pub(crate) sent: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WatchCounts {
    pub(crate) connections: usize,
    pub(crate) paths: usize,
    pub(crate) watches: usize,
}

impl Word {
    /// Returns the command, if the first bytes of a connection are one.
    #[must_use]
    pub fn parse(first: &[u8; 4]) -> Option<Self> {
        Some(match first {
            b"conf" => Self::Conf,
            b"cons" => Self::Cons,
            b"dump" => Self::Dump,
            b"envi" => Self::Envi,
            b"isro" => Self::Isro,
            b"mntr" => Self::Mntr,
            b"ruok" => Self::Ruok,
            b"srvr" => Self::Srvr,
            b"stat" => Self::Stat,
            b"wchs" => Self::Wchs,
            _ => return None,
        })
    }
}

impl Report {
    /// Returns the answer to a command.
    #[must_use]
    pub fn answer(&self, word: Word) -> String {
        let mut text = String::new();
        // Writing to a string cannot fail.
        let _ = self.write(word, &mut text);
        text
    }

    /// Returns the role of this server, or `None` if it serves no clients.
    fn mode(&self) -> Option<&'static str> {
        match self.gateway.leader {
            Some(leader) if leader == self.server => Some("leader"),
            Some(_) => Some("follower"),
            None => self.gateway.is_read_only.then_some("read-only"),
        }
    }

    fn write(&self, word: Word, text: &mut String) -> fmt::Result {
        let Self {
            port,
            nodes,
            gateway,
            ..
        } = self;
        let Status {
            received,
            sent,
            watches,
            ..
        } = gateway;
        let connections = gateway.connections.len();
        let outstanding: usize = gateway
            .connections
            .iter()
            .map(|client| client.outstanding)
            .sum();
        match (word, self.mode()) {
            (Word::Ruok, _) => write!(text, "imok"),
            (Word::Envi, _) => writeln!(text, "Environment:\nzookeeper.version={VERSION}"),
            (Word::Isro, None) => write!(text, "null"),
            (_, None) => writeln!(
                text,
                "This ZooKeeper instance is not currently serving requests"
            ),
            (Word::Isro, _) if gateway.is_read_only => write!(text, "ro"),
            (Word::Isro, _) => write!(text, "rw"),
            (Word::Srvr | Word::Stat, Some(mode)) => {
                writeln!(text, "Zookeeper version: {VERSION}")?;
                if word == Word::Stat {
                    writeln!(text, "Clients:")?;
                    self.write_connections(text)?;
                }
                // Latencies are not measured, but parsers require the line.
                writeln!(
                    text,
                    "Latency min/avg/max: 0/0/0\nReceived: {received}\nSent: {sent}\n\
                     Connections: {connections}\nOutstanding: {outstanding}\nZxid: {:#x}\n\
                     Mode: {mode}\nNode count: {nodes}",
                    self.zxid.0,
                )
            }
            (Word::Mntr, Some(mode)) => writeln!(
                text,
                "zk_version\t{VERSION}\nzk_server_state\t{mode}\n\
                 zk_packets_received\t{received}\nzk_packets_sent\t{sent}\n\
                 zk_num_alive_connections\t{connections}\nzk_outstanding_requests\t{outstanding}\n\
                 zk_znode_count\t{nodes}\nzk_watch_count\t{}",
                watches.watches,
            ),
            (Word::Conf, _) => writeln!(
                text,
                "clientPort={port}\nminSessionTimeout={}\nmaxSessionTimeout={}\nserverId={}",
                gateway.timeouts_ms.0, gateway.timeouts_ms.1, self.server.0,
            ),
            (Word::Wchs, _) => writeln!(
                text,
                "{} connections watching {} paths\nTotal watches:{}",
                watches.connections, watches.paths, watches.watches,
            ),
            (Word::Cons, _) => self.write_connections(text),
            (Word::Dump, _) => self.write_dump(text),
        }
    }

    fn write_connections(&self, text: &mut String) -> fmt::Result {
        for client in &self.gateway.connections {
            write!(
                text,
                " /{}[1](queued={},recved={},sent={}",
                client.address, client.outstanding, client.received, client.sent
            )?;
            if let Some(session) = client.session {
                write!(text, ",sid={:#x},to={}", session.0, client.timeout_ms)?;
            }
            writeln!(text, ")")?;
        }
        writeln!(text)
    }

    fn write_dump(&self, text: &mut String) -> fmt::Result {
        let Some(ephemerals) = &self.ephemerals else {
            return writeln!(
                text,
                "dump is not executed: set `dump = true` in the section [zookeeper]"
            );
        };
        let sessions = ephemerals.iter().filter_map(|(session, paths)| {
            let paths = paths.iter().filter(|path| is_within(path, ROOT));
            let paths = paths.map(|path| client_path(path));
            // The name of a call's result is the right to delete it.
            let paths: Vec<_> = paths.filter(|path| !is_within(path, RESULTS)).collect();
            (!paths.is_empty()).then_some((session, paths))
        });
        let sessions: Vec<_> = sessions.collect();
        writeln!(
            text,
            "ephemeral nodes dump:\nSessions with Ephemerals ({}):",
            sessions.len()
        )?;
        for (session, paths) in sessions {
            writeln!(text, "{:#x}:\n\t{}", session.0, paths.join("\n\t"))?;
        }
        writeln!(text, "Connections dump:")?;
        for client in &self.gateway.connections {
            let session = client.session.unwrap_or_default();
            writeln!(
                text,
                "\tip: /{} sessionId: {:#x}",
                client.address, session.0
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_leader() -> Report {
        Report {
            server: ServerId(1),
            port: 2181,
            zxid: Zxid(255),
            nodes: 5,
            gateway: Status {
                leader: Some(ServerId(1)),
                ..Status::default()
            },
            ephemerals: None,
        }
    }

    #[test]
    fn a_server_without_a_leader_serves_no_requests() {
        let mut report = of_leader();
        let text = report.answer(Word::Srvr);
        assert!(text.contains("Zxid: 0xff\nMode: leader\n"), "{text}");
        report.gateway.leader = None;
        assert_eq!(report.answer(Word::Ruok), "imok");
        assert!(report.answer(Word::Srvr).contains("not currently serving"));
    }

    #[test]
    fn a_dump_shows_neither_other_nodes_nor_results() {
        let mut report = of_leader();
        assert!(report.answer(Word::Dump).contains("not executed"));
        let paths = ["/locks/a", "/zk/a", "/zk/zookeeper/calls/secret"];
        report.ephemerals = Some(vec![(SessionId(16), paths.map(String::from).into())]);
        let text = report.answer(Word::Dump);
        assert!(text.contains("(1):\n0x10:\n\t/a\nConnections"), "{text}");
    }
}
