//! The processes with the idle clients, one for each server.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail, ensure};
use folkmoot_e2e::{Process, program};

use super::{Fleet, Library};
use crate::other::Program;
use crate::released::client_program;
use crate::servers::SERVERS;

/// The counts of one process.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    /// The Unix time of the report.
    pub(super) at_ms: u64,
    /// The sessions that were opened, those that are usable now, and those that have expired.
    pub(super) opened: u64,
    pub(crate) active: u64,
    pub(crate) lost: u64,
    /// The sessions that have left each server.
    pub(super) left: [u64; SERVERS],
    /// The Unix time of the last connection.
    pub(super) connected_at_ms: u64,
    /// The longest delay of the process's timer since [`Generators::reset_lags`].
    pub(super) lag_ms: u64,
}

pub(crate) struct Generators(Vec<Generator>);

struct Generator {
    process: Process,
    read_bytes: usize,
    counts: Counts,
}

impl Generators {
    /// Starts all clients. `folder` has the certificates.
    pub(crate) fn start(
        fleet: Fleet,
        endpoints: &[String],
        folder: &Path,
        zookeeper: Option<&Path>,
    ) -> Result<Self> {
        let mut generators = Vec::new();
        for (server, endpoint) in endpoints.iter().enumerate() {
            let share = (fleet.clients as usize + server) / endpoints.len();
            let mut command = command(fleet.library, zookeeper)?;
            match fleet.library {
                Library::Current | Library::Released => {
                    command.arg(folder).arg(endpoint).arg(share.to_string())
                }
                Library::Gateway | Library::ZooKeeper => command
                    .args([share.to_string(), server.to_string()])
                    .args(endpoints),
            };
            generators.push(Generator {
                process: Process::start(&mut command),
                read_bytes: 0,
                counts: Counts::default(),
            });
        }
        Ok(Self(generators))
    }

    pub(super) fn processes(&self) -> Vec<u32> {
        self.0.iter().map(|one| one.process.id()).collect()
    }

    /// Returns the latest counts, by the server at which the clients began.
    pub(crate) fn counts(&mut self) -> Result<Vec<Counts>> {
        self.0.iter_mut().map(Generator::read).collect()
    }

    pub(super) fn reset_lags(&mut self) {
        self.0.iter_mut().for_each(|one| one.counts.lag_ms = 0);
    }
}

impl Generator {
    fn read(&mut self) -> Result<Counts> {
        let has_ended = self.process.has_ended();
        ensure!(!has_ended, "clients have ended: {}", self.process.stderr());
        let lines = self.process.lines_after(self.read_bytes);
        self.read_bytes += lines.len();
        for line in lines.lines() {
            let numbers: Result<Vec<u64>, _> = line.split(' ').map(str::parse).collect();
            let Ok(
                &[
                    at_ms,
                    opened,
                    active,
                    lost,
                    connected_at_ms,
                    lag_ms,
                    ref left @ ..,
                ],
            ) = numbers.as_deref()
            else {
                bail!("clients have printed {line:?}");
            };
            self.counts = Counts {
                at_ms,
                opened,
                active,
                lost,
                left: left.try_into()?,
                connected_at_ms,
                lag_ms: lag_ms.max(self.counts.lag_ms),
            };
        }
        Ok(self.counts)
    }
}

/// Returns the command for clients with this library, and builds its program if necessary.
pub(super) fn command(library: Library, zookeeper: Option<&Path>) -> Result<Command> {
    Ok(match library {
        Library::Current => Command::new(program("idle-clients")),
        Library::Released => Command::new(client_program("idle-clients", "storm/idle_clients.rs")?),
        Library::Gateway | Library::ZooKeeper => {
            let Program::ZooKeeper { classpath, .. } = Program::zookeeper(zookeeper, false)? else {
                bail!("ZooKeeper has no jars");
            };
            // Each client has two threads, and hundreds are runnable in a storm. At the same priority,
            // they keep a server's threads waiting for most of an election timeout.
            let mut java = Command::new("nice");
            java.args(["-n", "10", "java", "-Xss256k", "-cp", &classpath]);
            // Some jars bring log4j 2, which would write its errors among the clients' reports.
            java.arg("-Dlog4j2.level=OFF");
            java.arg(source("IdleClients.java"));
            java
        }
    })
}

fn source(name: &str) -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.join("src/storm").join(name)
}
