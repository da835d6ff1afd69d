//! Failure detectors: policies that suspect sessions and delay their expiry.
//!
//! A detector receives its sessions as [`Subject`]s and the health of the leader as the
//! [`Observer`], and returns [`Verdict`]s. The kernel limits what a verdict can do: a session never
//! expires before its timeout and is never held beyond its ceiling, and a verdict is void once the
//! session sends another heartbeat.
//!
//! ```
//! use folkmoot_sdk::detector::prelude::*;
//!
//! /// Suspects sessions that have been silent for half of their timeout.
//! #[derive(Default)]
//! struct Half;
//!
//! impl FailureDetector for Half {
//!     fn describe() -> PolicyDescription {
//!         PolicyDescription::new("half", "0.1.0", "Suspects early.").needs("subjects.silent-ms")
//!     }
//!
//!     fn assess(&self, assessment: &Assessment) -> Vec<Verdict> {
//!         let silent = |of: &&Subject| of.silent_ms * 2 >= of.timeout_ms;
//!         let late = assessment.subjects.iter().filter(silent);
//!         late.map(|of| of.verdict().suspect("silent for half of its timeout")).collect()
//!     }
//! }
//! folkmoot_sdk::export_failure_detector!(Half);
//! ```

use crate::policy::{PolicyDescription, no_configuration};
use crate::rejection::Rejection;
use crate::table::{self, NONE, Table, TableError};

/// Everything that a failure detector needs in scope.
pub mod prelude {
    pub use super::{
        Arrivals, Assessment, Connection, FailureDetector, Observer, State, Subject, Verdict,
    };
    pub use crate::policy::{BAD_CONFIGURATION, PolicyDescription, configuration};
    pub use crate::rejection::Rejection;
    #[cfg(feature = "schemas")]
    pub use crate::schemas::schema;
}

/// A policy for failure detection. The struct holds its configuration; it keeps nothing between
/// calls.
pub trait FailureDetector: Default + 'static {
    /// Describes the policy. Must return the same value every time.
    fn describe() -> PolicyDescription;

    /// Receives the configuration, which is empty if there is none.
    ///
    /// The kernel calls this before anything else on each new instance, and also when the policy is
    /// chosen. The default implementation accepts only an empty configuration.
    ///
    /// # Errors
    ///
    /// After a rejection, the policy is not chosen.
    fn configure(&mut self, configuration: &[u8]) -> Result<(), Rejection> {
        no_configuration(configuration)
    }

    /// Assesses all sessions. The same assessment must yield the same verdicts. A session without a
    /// verdict is neither suspected nor held.
    fn assess(&self, assessment: &Assessment) -> Vec<Verdict>;
}

/// Runs a policy as the WIT's `assess` does, on tables.
///
/// # Errors
///
/// A rejection if a table is invalid.
pub fn assess_tables<D: FailureDetector>(
    policy: &D,
    input: &[Table],
) -> Result<Vec<Table>, Rejection> {
    let assessment = Assessment::from_tables(input)?;
    Ok(vec![Verdict::to_table(policy.assess(&assessment))])
}

/// The sessions at one instant, and what is known about their surroundings.
#[derive(Clone, Debug, Default, PartialEq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Assessment {
    /// The sessions.
    pub subjects: Vec<Subject>,
    /// The last intervals between heartbeats, grouped by session, the oldest first.
    pub samples: Vec<Sample>,
    /// The zones of the clients.
    pub zones: Vec<Zone>,
    /// The health of the leader.
    pub observer: Observer,
}

/// A session as the leader sees it. All times are in milliseconds.
#[derive(Clone, Debug, Default, PartialEq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Subject {
    /// The id of the session.
    pub key: u64,
    /// The number of its last heartbeat or attachment. A verdict with another number is void.
    pub touch: u64,
    /// The kind of client, as declared by the client, or else its group. May be empty.
    pub class: String,
    /// The row of its zone in [`Assessment::zones`].
    pub zone: Option<u32>,
    /// The id of the server to which its client is connected.
    pub server: u64,
    /// The time since it was opened.
    pub age_ms: u64,
    /// The time since its last heartbeat arrived at a server, or since the leader was elected.
    /// Pauses of the leader's own process are left out.
    pub silent_ms: u64,
    /// Its timeout. It never expires earlier.
    pub timeout_ms: u64,
    /// The longest silence for which it can be held. This takes an outage of the cluster, or an
    /// announced restart: otherwise, it expires within 1.2 timeouts.
    pub ceiling_ms: u64,
    /// The result of earlier verdicts.
    pub state: State,
    /// The intervals between its heartbeats.
    pub arrivals: Arrivals,
    /// The round-trip time to its client; 0 if unknown.
    pub rtt_ms: f64,
    /// The connection of its client.
    pub connection: Connection,
    /// The remaining time for which its client has announced that it will be silent.
    pub declared_pause_ms: u64,
}

/// The result of earlier verdicts about a session. The discriminants are the values of
/// `subjects.state`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum State {
    /// It is neither suspected nor held.
    #[default]
    Fine = 0,
    /// It is suspected.
    Suspected = 1,
    /// Its timeout has passed, and a verdict delays its expiry.
    Held = 2,
}

/// The state of a client's connection. The discriminants are the values of `subjects.connection`;
/// other values are read as [`Connection::Unknown`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Connection {
    /// The server has not reported it.
    #[default]
    Unknown = 0,
    /// It is open, as far as the server can tell.
    Open = 1,
    /// It ended without being closed.
    Lost = 2,
    /// The client closed it.
    Closed = 3,
}

/// Statistics of the intervals between a session's heartbeats, measured at the server that received
/// them. Recent intervals count more.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Arrivals {
    /// The number of intervals.
    pub n: u32,
    /// Their mean.
    pub mean_ms: f64,
    /// Their standard deviation.
    pub sd_ms: f64,
    /// The 99th percentile.
    pub p99_ms: f64,
}

/// An interval between two heartbeats.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Sample {
    /// The row of its session in [`Assessment::subjects`].
    pub subject: u32,
    /// The length of the interval.
    pub interval_ms: f64,
}

/// A location whose clients can fail together, such as a data centre.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Zone {
    /// The name of the zone.
    pub name: String,
    /// The number of sessions in the zone.
    pub population: u32,
    /// The number of them that are suspected or held.
    pub suspects: u32,
    /// The number of sessions that expired in the last 60 s.
    pub expired: u32,
}

/// The health of the leader, which observes the sessions. Silence can be the leader's fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Observer {
    /// The time since it was elected.
    pub since_elected_ms: u64,
    /// The longest delay of its process in the last 10 s.
    pub lag_ms: u64,
    /// The length of the last pause of its process.
    pub stall_ms: u64,
    /// The time since that pause; `u64::MAX` if there was none.
    pub since_stall_ms: u64,
    /// The duration of its last write to the log, including the sync, or of the one in progress.
    pub fsync_ms: u64,
    /// The number of requests in its queue.
    pub backlog: u64,
}

/// The policy's assessment of a session.
#[derive(Clone, Debug, Default, PartialEq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Verdict {
    /// The id of the session, from [`Subject::key`].
    pub key: u64,
    /// The heartbeat that the verdict is about, from [`Subject::touch`].
    pub touch: u64,
    /// How suspicious the silence is, in the policy's own unit. It must not decrease while the
    /// session stays silent.
    pub suspicion: f64,
    /// Whether the session is suspected. Its member then gets no new partitions.
    pub suspect: bool,
    /// The time for which the session must not expire, in milliseconds.
    pub hold_ms: u64,
    /// The time after which the policy wants to be called again at the latest, in milliseconds; 0
    /// leaves it to the kernel.
    pub look_ms: u64,
    /// The reason, for people. May be empty.
    pub why: String,
}

impl Subject {
    /// Creates a verdict about this session's last heartbeat that neither suspects nor holds the
    /// session.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        Verdict {
            key: self.key,
            touch: self.touch,
            ..Verdict::default()
        }
    }
}

impl Verdict {
    /// Suspects the session, for the given reason.
    #[must_use]
    pub fn suspect(mut self, why: impl Into<String>) -> Self {
        self.suspect = true;
        self.why = why.into();
        self
    }

    /// Converts verdicts to the table `verdicts`.
    #[must_use]
    pub fn to_table(verdicts: Vec<Self>) -> Table {
        Table::new("verdicts", count(verdicts.len()))
            .with("key", of(&verdicts, |verdict| verdict.key))
            .with("touch", of(&verdicts, |verdict| verdict.touch))
            .with("suspicion", of(&verdicts, |verdict| verdict.suspicion))
            .with(
                "suspect",
                of(&verdicts, |verdict| u32::from(verdict.suspect)),
            )
            .with("hold-ms", of(&verdicts, |verdict| verdict.hold_ms))
            .with("look-ms", of(&verdicts, |verdict| verdict.look_ms))
            .with(
                "why",
                verdicts.into_iter().map(|verdict| verdict.why).collect(),
            )
    }

    /// Reads verdicts from the table `verdicts`, in which `look-ms` and `why` are optional.
    ///
    /// # Errors
    ///
    /// A [`TableError`] for the first table or column that is missing or invalid.
    pub fn from_tables(tables: &[Table]) -> Result<Vec<Self>, TableError> {
        let verdicts = table::table(tables, "verdicts")?;
        let key = verdicts.column::<u64>("key")?;
        let touch = verdicts.column::<u64>("touch")?;
        let suspicion = verdicts.column::<f64>("suspicion")?;
        let suspect = verdicts.column::<u32>("suspect")?;
        let hold_ms = verdicts.column::<u64>("hold-ms")?;
        let look_ms = verdicts.optional::<u64>("look-ms")?;
        let why = verdicts.optional::<String>("why")?;
        let row = |row| Self {
            key: cell(key, row),
            touch: cell(touch, row),
            suspicion: cell(suspicion, row),
            suspect: cell(suspect, row) != 0,
            hold_ms: cell(hold_ms, row),
            look_ms: optional(look_ms, row),
            why: optional(why, row),
        };
        Ok((0..verdicts.len()).map(row).collect())
    }
}

impl Assessment {
    /// Converts the assessment to the tables `subjects`, `samples`, `zones` and `observer`.
    #[must_use]
    pub fn to_tables(&self) -> Vec<Table> {
        vec![
            subjects_table(&self.subjects),
            Table::new("samples", count(self.samples.len()))
                .with("subject", of(&self.samples, |sample| sample.subject))
                .with(
                    "interval-ms",
                    of(&self.samples, |sample| sample.interval_ms),
                ),
            Table::new("zones", count(self.zones.len()))
                .with("name", of(&self.zones, |zone| zone.name.clone()))
                .with("population", of(&self.zones, |zone| zone.population))
                .with("suspects", of(&self.zones, |zone| zone.suspects))
                .with("expired", of(&self.zones, |zone| zone.expired)),
            observer_table(&self.observer),
        ]
    }

    /// Reads an assessment from its tables. Optional columns that are missing get neutral values.
    ///
    /// # Errors
    ///
    /// A [`TableError`] for the first table or column that is missing or invalid.
    pub fn from_tables(tables: &[Table]) -> Result<Self, TableError> {
        let zones = zones(table::table(tables, "zones")?)?;
        let subjects = subjects(table::table(tables, "subjects")?, count(zones.len()))?;
        let samples = samples(table::table(tables, "samples")?, count(subjects.len()))?;
        Ok(Self {
            subjects,
            samples,
            zones,
            observer: observer(table::table(tables, "observer")?)?,
        })
    }
}

fn subjects_table(subjects: &[Subject]) -> Table {
    Table::new("subjects", count(subjects.len()))
        .with("key", of(subjects, |of| of.key))
        .with("touch", of(subjects, |of| of.touch))
        .with("class", of(subjects, |of| of.class.clone()))
        .with("zone", of(subjects, |of| of.zone.unwrap_or(NONE)))
        .with("server", of(subjects, |of| of.server))
        .with("member", of(subjects, |of| of.server))
        .with("age-ms", of(subjects, |of| of.age_ms))
        .with("silent-ms", of(subjects, |of| of.silent_ms))
        .with("timeout-ms", of(subjects, |of| of.timeout_ms))
        .with("ceiling-ms", of(subjects, |of| of.ceiling_ms))
        .with("state", of(subjects, |of| of.state as u32))
        .with("arrivals-n", of(subjects, |of| of.arrivals.n))
        .with("arrivals-mean-ms", of(subjects, |of| of.arrivals.mean_ms))
        .with("arrivals-sd-ms", of(subjects, |of| of.arrivals.sd_ms))
        .with("arrivals-p99-ms", of(subjects, |of| of.arrivals.p99_ms))
        .with("rtt-ms", of(subjects, |of| of.rtt_ms))
        .with("connection", of(subjects, |of| of.connection as u32))
        .with("declared-pause-ms", of(subjects, |of| of.declared_pause_ms))
}

fn subjects(table: &Table, zones: u32) -> Result<Vec<Subject>, TableError> {
    let key = table.column::<u64>("key")?;
    let touch = table.column::<u64>("touch")?;
    let class = table.optional::<String>("class")?;
    let zone = table.rows_of("zone", zones, true)?;
    let server = table.optional::<u64>("server")?;
    let age_ms = table.optional::<u64>("age-ms")?;
    let silent_ms = table.column::<u64>("silent-ms")?;
    let timeout_ms = table.column::<u64>("timeout-ms")?;
    let ceiling_ms = table.column::<u64>("ceiling-ms")?;
    let state = table.optional::<u32>("state")?;
    let n = table.optional::<u32>("arrivals-n")?;
    let mean_ms = table.optional::<f64>("arrivals-mean-ms")?;
    let sd_ms = table.optional::<f64>("arrivals-sd-ms")?;
    let p99_ms = table.optional::<f64>("arrivals-p99-ms")?;
    let rtt_ms = table.optional::<f64>("rtt-ms")?;
    let connection = table.optional::<u32>("connection")?;
    let declared_pause_ms = table.optional::<u64>("declared-pause-ms")?;
    let row = |row| Subject {
        key: cell(key, row),
        touch: cell(touch, row),
        class: optional(class, row),
        zone: Some(cell(zone, row)).filter(|zone| *zone != NONE),
        server: optional(server, row),
        age_ms: optional(age_ms, row),
        silent_ms: cell(silent_ms, row),
        timeout_ms: cell(timeout_ms, row),
        ceiling_ms: cell(ceiling_ms, row),
        state: State::of(optional(state, row)),
        arrivals: Arrivals {
            n: optional(n, row),
            mean_ms: optional(mean_ms, row),
            sd_ms: optional(sd_ms, row),
            p99_ms: optional(p99_ms, row),
        },
        rtt_ms: optional(rtt_ms, row),
        connection: Connection::of(optional(connection, row)),
        declared_pause_ms: optional(declared_pause_ms, row),
    };
    Ok((0..table.len()).map(row).collect())
}

fn samples(table: &Table, subjects: u32) -> Result<Vec<Sample>, TableError> {
    let subject = table.rows_of("subject", subjects, false)?;
    let interval_ms = table.column::<f64>("interval-ms")?;
    let row = |row| Sample {
        subject: cell(subject, row),
        interval_ms: cell(interval_ms, row),
    };
    Ok((0..table.len()).map(row).collect())
}

fn zones(table: &Table) -> Result<Vec<Zone>, TableError> {
    let name = table.column::<String>("name")?;
    let population = table.optional::<u32>("population")?;
    let suspects = table.optional::<u32>("suspects")?;
    let expired = table.optional::<u32>("expired")?;
    let row = |row| Zone {
        name: cell(name, row),
        population: optional(population, row),
        suspects: optional(suspects, row),
        expired: optional(expired, row),
    };
    Ok((0..table.len()).map(row).collect())
}

fn observer_table(observer: &Observer) -> Table {
    Table::new("observer", 1)
        .with("since-elected-ms", vec![observer.since_elected_ms])
        .with("lag-ms", vec![observer.lag_ms])
        .with("stall-ms", vec![observer.stall_ms])
        .with("since-stall-ms", vec![observer.since_stall_ms])
        .with("fsync-ms", vec![observer.fsync_ms])
        .with("backlog", vec![observer.backlog])
}

fn observer(table: &Table) -> Result<Observer, TableError> {
    let since_stall_ms = table.optional::<u64>("since-stall-ms")?;
    Ok(Observer {
        since_elected_ms: cell(table.column("since-elected-ms")?, 0),
        lag_ms: optional(table.optional("lag-ms")?, 0),
        stall_ms: optional(table.optional("stall-ms")?, 0),
        since_stall_ms: since_stall_ms.map_or(u64::MAX, |column| cell(column, 0)),
        fsync_ms: optional(table.optional("fsync-ms")?, 0),
        backlog: optional(table.optional("backlog")?, 0),
    })
}

impl State {
    /// Unknown states are read as [`State::Fine`].
    fn of(cell: u32) -> Self {
        match cell {
            1 => Self::Suspected,
            2 => Self::Held,
            _ => Self::Fine,
        }
    }
}

impl Connection {
    fn of(cell: u32) -> Self {
        match cell {
            1 => Self::Open,
            2 => Self::Lost,
            3 => Self::Closed,
            _ => Self::Unknown,
        }
    }
}

fn of<R, C>(rows: &[R], cell: impl Fn(&R) -> C) -> Vec<C> {
    rows.iter().map(cell).collect()
}

/// Returns the cell of a row. The columns have been checked to have one for each row.
fn cell<C: Clone + Default>(column: &[C], row: usize) -> C {
    column.get(row).cloned().unwrap_or_default()
}

fn optional<C: Clone + Default>(column: Option<&[C]>, row: usize) -> C {
    column.map_or_else(C::default, |column| cell(column, row))
}

fn count(rows: usize) -> u32 {
    u32::try_from(rows).unwrap_or(NONE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assessment() -> Assessment {
        let subject = Subject {
            key: 7,
            touch: 3,
            class: "batch".to_owned(),
            zone: Some(1),
            server: 2,
            age_ms: 90_000,
            silent_ms: 4_000,
            timeout_ms: 10_000,
            ceiling_ms: 30_000,
            state: State::Suspected,
            arrivals: Arrivals {
                n: 40,
                mean_ms: 2_000.5,
                sd_ms: 12.5,
                p99_ms: 2_050.0,
            },
            rtt_ms: 1.5,
            connection: Connection::Open,
            declared_pause_ms: 100,
        };
        let nowhere = Subject {
            zone: None,
            ..subject.clone()
        };
        Assessment {
            subjects: vec![subject, nowhere],
            samples: vec![Sample {
                subject: 1,
                interval_ms: 2_001.0,
            }],
            zones: vec![Zone::default(), Zone::default()],
            observer: Observer {
                since_elected_ms: 1,
                lag_ms: 2,
                stall_ms: 3,
                since_stall_ms: 4,
                fsync_ms: 5,
                backlog: 6,
            },
        }
    }

    #[test]
    fn tables_carry_an_assessment() {
        let before = assessment();
        assert_eq!(Assessment::from_tables(&before.to_tables()), Ok(before));
    }

    #[test]
    fn tables_carry_verdicts() {
        let subject = &assessment().subjects[0];
        let held = Verdict {
            suspicion: 2.5,
            hold_ms: 700,
            look_ms: 100,
            ..subject.verdict()
        };
        let before = vec![held, subject.verdict().suspect("silent")];
        let table = Verdict::to_table(before.clone());
        assert_eq!(Verdict::from_tables(&[table]), Ok(before));
    }

    #[test]
    fn missing_and_unknown_columns_are_accepted() {
        let mut tables = assessment().to_tables();
        let given = [
            "key",
            "touch",
            "zone",
            "silent-ms",
            "timeout-ms",
            "ceiling-ms",
        ];
        tables[0]
            .columns
            .retain(|column| given.contains(&column.name.as_str()));
        tables[0] = tables[0]
            .clone()
            .with("from-a-later-kernel", vec![0_u32; 2]);
        let read = Assessment::from_tables(&tables).unwrap();
        assert_eq!(read.subjects[0].silent_ms, 4_000);
        assert_eq!(read.subjects[0].arrivals, Arrivals::default());
        assert_eq!(read.subjects[0].connection, Connection::Unknown);
    }

    #[test]
    fn an_unknown_zone_is_rejected() {
        let mut of = assessment();
        of.zones.pop();
        let read = Assessment::from_tables(&of.to_tables());
        assert!(matches!(read, Err(TableError::NoRow { .. })), "{read:?}");
    }
}
