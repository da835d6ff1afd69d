//! The lines that plugins have logged.

use std::collections::BTreeMap;

use folkmoot_proto::client::{PluginLine, PluginLineKind, PluginLogQuery, Query, ReadOutcome};
use folkmoot_proto::{Digest, Term};

use crate::error::ReadError;
use crate::session::{Session, unexpected_reply};

/// A position in the logs of plugins. The leader keeps the last lines of its term in memory.
#[derive(Debug, Default)]
pub struct PluginLog {
    query: PluginLogQuery,
    /// The number of the next line of each component at each place.
    expected: BTreeMap<(String, Digest), u64>,
    /// The leader's last position when this reader began to catch up.
    goal: u64,
}

impl PluginLog {
    /// Begins at the oldest line of a [place](PluginLine::place), which needs the right `manage`. The
    /// empty text stands for all places with that right.
    #[must_use]
    pub fn new(place: &str) -> Self {
        let mut log = Self::default();
        place.clone_into(&mut log.query.place);
        log
    }

    /// Limits the next reads to these components. An empty list stands for all.
    pub fn select(&mut self, digests: Vec<Digest>) {
        self.query.digests = digests;
    }

    /// Returns the next lines without waiting for any, or `None` while a server has an earlier release.
    ///
    /// # Errors
    ///
    /// The session lacks the right, or gets no reply. The position stays valid, also for another session.
    pub async fn read(&mut self, session: &Session) -> Result<Option<Vec<PluginLine>>, ReadError> {
        let query = Query::PluginLog(Box::new(self.query.clone()));
        let page = match session.read(query).await?.1 {
            ReadOutcome::PluginLog(page) if page.end.0 != Term(0) => *page,
            ReadOutcome::PluginLog(_) | ReadOutcome::Exists(_) => return Ok(None),
            other => return Err(unexpected_reply(&other).into()),
        };
        let is_new_term = page.end.0 != self.term();
        if is_new_term {
            self.expected.clear();
        }
        if is_new_term || !self.has_more() {
            self.goal = page.last;
        }
        self.query.after = page.end;
        let mut lines = Vec::new();
        for (number, line) in page.lines {
            let source = (line.place.clone(), line.digest);
            let expected = self.expected.insert(source.clone(), number + 1);
            if let dropped @ 1.. = number.saturating_sub(expected.unwrap_or(0)) {
                let text = format!("{dropped} earlier lines");
                lines.push(PluginLine::new(
                    line.at_ms,
                    source,
                    PluginLineKind::Dropped,
                    text,
                ));
            }
            lines.push(line);
        }
        Ok(Some(lines))
    }

    /// Returns whether to read again at once. This becomes false even if a plugin logs without a pause.
    #[must_use]
    pub fn has_more(&self) -> bool {
        self.query.after.1 < self.goal
    }

    /// Returns the term of the last read, or 0. If it changes, the former leader's unread lines are lost.
    #[must_use]
    pub fn term(&self) -> Term {
        self.query.after.0
    }
}
