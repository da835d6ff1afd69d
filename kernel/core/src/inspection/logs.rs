//! The last lines of each plugin, in the memory of the leader.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use folkmoot_proto::access::Team;
use folkmoot_proto::client::{PluginLine, PluginLineKind, PluginLogPage, PluginLogQuery};
use folkmoot_proto::{Digest, Term};

use crate::mutation::{self, Mutation};

/// The memory for one component at one place, and for all of them.
const LOG_BYTES_MAX: usize = 256 * 1024;
const ALL_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The memory of a log without its lines, and of a line without its texts, with unused capacity.
const LOG_BYTES: usize = 2048;
const LINE_BYTES: usize = 256;
/// A fault can contain a rejection of any length.
const TEXT_BYTES_MAX: usize = 4096;
const PAGE_BYTES_MAX: usize = 128 * 1024;

/// The lines of one term.
#[derive(Debug, Default)]
pub struct PluginLogs {
    term: Term,
    /// The position of the last line.
    last: u64,
    bytes: usize,
    logs: BTreeMap<(String, Digest), Log>,
}

/// The roles at a place when a line is logged.
#[derive(Debug, Default)]
pub struct LogOwners {
    /// Its share holds the line.
    pub team: Option<Team>,
    /// Nobody reads the line while the place has other managers (rule R54).
    pub managers: Option<Team>,
}

#[derive(Debug, Default)]
struct Log {
    team: Option<Team>,
    managers: Option<Team>,
    /// With their positions. Never empty, so that a reader can count the dropped ones.
    lines: VecDeque<(u64, PluginLine)>,
    dropped: u64,
    bytes: usize,
}

impl PluginLogs {
    /// Adds a line at the expense of a team.
    pub fn add(&mut self, term: Term, owners: &LogOwners, mut line: PluginLine) {
        // A reader would get the lines of an earlier term a second time.
        if self.term != term {
            *self = Self {
                term,
                ..Self::default()
            };
        }
        line.text
            .truncate(line.text.floor_char_boundary(TEXT_BYTES_MAX));
        line.text.shrink_to_fit();
        self.last += 1;
        let log = self
            .logs
            .entry((line.place.clone(), line.digest))
            .or_default();
        self.bytes -= log.bytes;
        if log.managers != owners.managers && !mutation::is_on(Mutation::LogsInherited) {
            (0..log.lines.len()).for_each(|_| log.drop_oldest());
            log.lines.shrink_to_fit();
        }
        log.managers.clone_from(&owners.managers);
        log.team = owners
            .team
            .clone()
            .filter(|_| !mutation::is_on(Mutation::LogsUnshared));
        log.push(self.last, line);
        self.bytes += log.bytes;
        while self.bytes > ALL_BYTES_MAX {
            self.halve_largest_team();
        }
    }

    /// Returns the next lines that the reader `may_read`, by their place and its managers at the time.
    pub fn read(
        &self,
        term: Term,
        query: &PluginLogQuery,
        may_read: impl Fn(&str, Option<&Team>) -> bool,
    ) -> PluginLogPage {
        let (mut page, mut bytes) = (PluginLogPage::default(), 0);
        page.end.0 = term;
        if self.term != term {
            return page;
        }
        let after = if query.after.0 == term {
            query.after.1
        } else {
            0
        };
        let digests = BTreeSet::from_iter(&query.digests);
        let mut unread = Vec::new();
        for ((place, digest), log) in &self.logs {
            if log.last() > after
                && (query.place.is_empty() || query.place == *place)
                && (digests.is_empty() || digests.contains(digest))
                && (may_read(place, log.managers.as_ref())
                    || mutation::is_on(Mutation::LogsWithoutRight))
            {
                let numbered = (log.dropped..).zip(&log.lines);
                unread.extend(numbered.filter(|(_, (position, _))| *position > after));
            }
        }
        unread.sort_by_key(|(_, (position, _))| *position);
        (page.end.1, page.last) = (self.last, self.last);
        for (number, (position, line)) in unread {
            bytes += size(line);
            if bytes > PAGE_BYTES_MAX {
                page.end.1 = position - 1;
                break;
            }
            page.lines.push((number, line.clone()));
        }
        page
    }

    /// Only the team with the most memory loses lines (rule R55). It loses many, so that this is rare.
    fn halve_largest_team(&mut self) {
        let mut teams: BTreeMap<Option<Team>, Vec<&mut Log>> = BTreeMap::new();
        for log in self.logs.values_mut() {
            teams.entry(log.team.clone()).or_default().push(log);
        }
        let largest = teams
            .into_values()
            .max_by_key(|logs| logs.iter().map(|log| log.bytes).sum::<usize>());
        let mut logs = largest.unwrap_or_default();
        let count = logs.len();
        if logs.iter().map(|log| log.lines.len()).sum::<usize>() > 2 * count {
            for log in logs {
                (0..log.lines.len() / 2).for_each(|_| log.drop_oldest());
                log.lines.shrink_to_fit();
            }
        } else {
            logs.sort_by_key(|log| log.last());
            for log in logs.into_iter().take(count.div_ceil(2)) {
                log.lines.clear();
            }
        }
        self.logs.retain(|_, log| !log.lines.is_empty());
        self.bytes = self.logs.values().map(|log| log.bytes).sum();
    }
}

impl Log {
    fn push(&mut self, position: u64, line: PluginLine) {
        // A plugin logs its panic or its traceback, which the fault then repeats.
        let is_repeated = self.lines.back().is_some_and(|(_, last)| {
            (last.kind, line.kind) == (PluginLineKind::Log, PluginLineKind::Fault)
                && last.text.contains('\n')
                && line.text.contains(&last.text)
        });
        if is_repeated && let Some((_, last)) = self.lines.pop_back() {
            self.bytes -= size(&last);
        }
        self.bytes = self.bytes.max(LOG_BYTES) + size(&line);
        self.lines.push_back((position, line));
        while self.bytes > LOG_BYTES_MAX {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        if let Some((_, line)) = self.lines.pop_front() {
            self.bytes -= size(&line);
            self.dropped += 1;
        }
    }

    fn last(&self) -> u64 {
        self.lines.back().map_or(0, |(position, _)| *position)
    }
}

fn size(line: &PluginLine) -> usize {
    LINE_BYTES + line.place.len() + line.text.len()
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::WallTime;

    use super::*;

    fn line(kind: PluginLineKind, text: &str) -> PluginLine {
        PluginLine::new(
            WallTime(1),
            ("/a".to_owned(), Digest([1; 32])),
            kind,
            text.to_owned(),
        )
    }

    #[test]
    fn pages_have_each_kept_line_once_and_a_new_term_begins_anew() {
        let (mut logs, mut query) = (PluginLogs::default(), PluginLogQuery::default());
        let plain = line(PluginLineKind::Log, "a\nb");
        (0..2000).for_each(|_| logs.add(Term(1), &LogOwners::default(), plain.clone()));
        let mut numbers = Vec::new();
        for _ in 0..3 {
            let page = logs.read(Term(1), &query, |_, _| true);
            query.after = page.end;
            numbers.extend(page.lines.iter().map(|(number, _)| *number));
        }
        let kept = (LOG_BYTES_MAX - LOG_BYTES) / size(&plain);
        assert_eq!(numbers, Vec::from_iter(2000 - kept as u64..2000));

        let fault = line(PluginLineKind::Fault, "trap: a\nb");
        logs.add(Term(2), &LogOwners::default(), plain);
        logs.add(Term(2), &LogOwners::default(), fault.clone());
        assert_eq!(logs.read(Term(2), &query, |_, _| true).lines, [(0, fault)]);
        query.digests = vec![Digest([2; 32])];
        assert!(logs.read(Term(2), &query, |_, _| true).lines.is_empty());
    }
}
