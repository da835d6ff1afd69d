//! Traces: the arrival times of heartbeats, and the disturbances of the leader.

/// A period, in milliseconds from the beginning of the trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub from_ms: u64,
    /// Exclusive.
    pub to_ms: u64,
}

impl Span {
    #[must_use]
    pub fn has(&self, at_ms: u64) -> bool {
        (self.from_ms..self.to_ms).contains(&at_ms)
    }
}

/// The sessions of a cluster over some hours.
#[derive(Clone, Debug, Default)]
pub struct Trace {
    pub name: String,
    pub length_ms: u64,
    /// In the order in which they were opened.
    pub sessions: Vec<Session>,
    pub leaders: Leaders,
}

/// The session of a client, from its opening to the client's crash or the end of the trace.
#[derive(Clone, Debug)]
pub struct Session {
    /// The kind of client, as in the table `subjects`; empty if it is not declared.
    pub class: String,
    /// The number of its zone.
    pub zone: u32,
    pub timeout_ms: u64,
    /// The time at which the client crashed.
    pub died_ms: Option<u64>,
    /// In the order of arrival.
    pub touches: Vec<Touch>,
}

/// A heartbeat that arrived at a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Touch {
    /// The time at which the server received it.
    pub arrived_ms: u64,
    /// The time at which the leader received it.
    pub known_ms: u64,
    /// The server that received it.
    pub server: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Leaders {
    /// The periods from the death of a leader to the election of the next one.
    pub elections: Vec<Span>,
    /// The periods in which the leader's process was stopped.
    pub stalls: Vec<Span>,
    /// The periods in which the leader ran late, with the delay of its turns in milliseconds.
    pub lags: Vec<(Span, u64)>,
}

impl Trace {
    /// Returns the total lifetime of all sessions in hours.
    #[must_use]
    pub fn session_hours(&self) -> f64 {
        let lived_ms = self.sessions.iter().map(|session| {
            let until_ms = session.died_ms.unwrap_or(self.length_ms);
            until_ms.saturating_sub(session.opened_ms())
        });
        lived_ms.sum::<u64>() as f64 / 3_600_000.0
    }
}

impl Leaders {
    /// Returns the time on a clock that stops while the leader is stopped.
    #[must_use]
    pub fn active_ms(&self, at_ms: u64) -> u64 {
        let stalled = |stall: &Span| at_ms.min(stall.to_ms).saturating_sub(stall.from_ms);
        at_ms.saturating_sub(self.stalls.iter().map(stalled).sum())
    }

    /// Returns the time at which the leader takes a turn that is due at `due_ms`.
    pub(crate) fn runs_at(&self, due_ms: u64) -> u64 {
        let lag = self.lags.iter().find(|(lag, _)| lag.has(due_ms));
        let at_ms = due_ms + lag.map_or(0, |(_, delay_ms)| *delay_ms);
        let stall = self.stalls.iter().find(|stall| stall.has(at_ms));
        stall.map_or(at_ms, |stall| stall.to_ms)
    }

    /// Returns the election after a leader's death between two turns.
    pub(crate) fn election_within(&self, last_ms: u64, next_ms: u64) -> Option<Span> {
        let is_within = |election: &Span| (last_ms + 1..=next_ms).contains(&election.from_ms);
        self.elections.iter().copied().find(is_within)
    }
}

impl Session {
    /// Returns the time at which the session was opened, which is that of its first heartbeat.
    #[must_use]
    pub fn opened_ms(&self) -> u64 {
        self.touches
            .first()
            .map_or(u64::MAX, |touch| touch.known_ms)
    }

    /// Returns whether the client is alive at this time.
    #[must_use]
    pub fn lives(&self, at_ms: u64) -> bool {
        self.died_ms.is_none_or(|died| at_ms < died)
    }
}
