//! Finds the histories among the archives of a cluster, and keeps the one that the operator chooses.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use chrono::SecondsFormat;
use folkmoot_core::archive::{Relation, Tail, group};
use folkmoot_proto::Zxid;
use folkmoot_proto::entry::Entry;

use super::files::{ArchiveName, TAIL_FILES_MAX};
use super::reader::{Archive, Archives, time};
use crate::backups::file::BackupError;

/// The archives that have one history.
#[derive(Debug)]
struct History {
    /// The names of their directories.
    directories: Vec<String>,
    /// The end of the longest one, for people.
    end: String,
}

impl History {
    /// Returns the directory of the longest archive, which no other history contains.
    fn name(&self) -> &str {
        self.directories.first().map_or("", String::as_str)
    }
}

impl Archives<'_> {
    /// Returns a name for each history, which [`Self::choose`] accepts.
    pub async fn history_names(&mut self) -> Vec<String> {
        let histories = self.histories().await;
        histories.iter().map(|it| it.name().to_owned()).collect()
    }

    /// Returns the directories whose archives contradict the one in the directory `name`.
    pub(super) async fn contradicting(mut self, name: &str) -> Vec<String> {
        let Some(place) = self.archives.iter().position(|it| it.name == name) else {
            return Vec::new();
        };
        let mut own = self.archives.remove(place);
        let own_tail = own.tail().await;
        let mut contradicting = Vec::new();
        for other in &mut self.archives {
            let tail = other.tail().await;
            let relation = match own_tail.end() >= tail.end() {
                true => relate((&mut own, &own_tail), (other, &tail)).await,
                false => relate((other, &tail), (&mut own, &own_tail)).await,
            };
            if relation == Relation::Different {
                contradicting.push(other.name.clone());
            }
        }
        contradicting
    }

    /// Keeps only the history with the directory `name`. Without a name, there must be only one.
    ///
    /// # Errors
    ///
    /// There is not exactly one such history. The error lists all.
    pub async fn choose(&mut self, name: Option<&str>) -> Result<(), BackupError> {
        if self.is_one_history && name.is_none() {
            return Ok(());
        }
        let histories = self.histories().await;
        let has = |history: &History, name: &str| history.directories.iter().any(|it| it == name);
        let is_named = |history: &&History| name.is_none_or(|name| has(history, name));
        if let [chosen] = Vec::from_iter(histories.iter().filter(is_named)).as_slice() {
            self.archives.retain(|archive| has(chosen, &archive.name));
            self.is_one_history = true;
            return Ok(());
        }
        let describe = |history: &History| {
            let directories = history.directories.join(" and ");
            format!(
                "{} (ends with {}; in {directories})",
                history.name(),
                history.end
            )
        };
        let (store, histories) = (self.store.to_string(), histories.iter().map(describe));
        let histories = histories.collect();
        Err(match name.map(str::to_owned) {
            Some(name) => BackupError::NoSuchHistory {
                store,
                name,
                histories,
            },
            None => BackupError::SeveralHistories { store, histories },
        })
    }

    /// Returns the highest zxid of all histories, once [`Self::choose`] or a restore has read them.
    #[must_use]
    pub const fn known_zxid(&self) -> Zxid {
        self.known_zxid
    }

    async fn histories(&mut self) -> Vec<History> {
        let mut archives = Vec::new();
        for archive in &mut self.archives {
            let tail = archive.tail().await;
            self.known_zxid = self.known_zxid.max(tail.last_zxid());
            archives.push((archive, tail));
        }
        archives.sort_by_key(|(_, tail)| Reverse(tail.end()));
        let mut relations = BTreeMap::new();
        let (mut rest, mut number) = (archives.as_mut_slice(), 0);
        while let Some(((longer, longer_tail), others)) = rest.split_first_mut() {
            for (other, (shorter, tail)) in (number + 1..).zip(others.iter_mut()) {
                let relation = relate((longer, longer_tail), (shorter, tail)).await;
                relations.insert((number, other), relation);
            }
            (rest, number) = (others, number + 1);
        }
        let relation = |longer, shorter| {
            let found = relations.get(&(longer, shorter));
            found.copied().unwrap_or(Relation::Unknown)
        };
        let history = |numbers: Vec<usize>| {
            let members = numbers.iter().filter_map(|number| archives.get(*number));
            let longest = members.clone().next();
            History {
                directories: members.map(|(archive, _)| archive.name.clone()).collect(),
                end: longest.map_or(String::new(), |(_, tail)| describe_end(tail)),
            }
        };
        let groups = group(archives.len(), relation);
        groups.into_iter().map(history).collect()
    }
}

/// Compares an archive with one that does not reach further.
async fn relate<'a>(
    (longer, longer_tail): (&mut Archive<'a>, &Tail),
    (shorter, tail): (&mut Archive<'a>, &Tail),
) -> Relation {
    if longer.contradicts_start(shorter).await || shorter.contradicts_start(longer).await {
        return Relation::Different;
    }
    let relation = tail.relation(longer_tail, &longer.overlap(tail).await);
    if !are_forks(&longer.name, &shorter.name) {
        return relation;
    }
    let is_joined = match relation {
        Relation::Same => true,
        Relation::Different => false,
        Relation::Unknown => longer.continues(tail).await,
    };
    match is_joined && (longer.was_created_again(shorter) || shorter.was_created_again(longer)) {
        true => Relation::Same,
        false => Relation::Different,
    }
}

/// Returns whether two directories are of one server, which begins another one only with a proof.
fn are_forks(one: &str, other: &str) -> bool {
    let names = ArchiveName::parse(one).zip(ArchiveName::parse(other));
    names.is_some_and(|(one, other)| one.server == other.server && one.history != other.history)
}

fn describe_end(tail: &Tail) -> String {
    let logged = tail.last_batch().map(|batch| time(batch.wall_time));
    let at = logged.max(tail.backup.map(|backup| time(backup.at)));
    let at = at.map(|at| format!(", at {}", at.to_rfc3339_opts(SecondsFormat::Secs, true)));
    format!("zxid {}{}", tail.last_zxid(), at.unwrap_or_default())
}

impl Archive<'_> {
    async fn tail(&mut self) -> Tail {
        let mut tail = Tail::new(self.backups.last().copied().map(Into::into));
        for log in self.logs.clone().into_iter().rev().take(TAIL_FILES_MAX) {
            if let Some(file) = self.read(log).await {
                tail.prepend(&file.entries);
            }
            if tail.is_distinctive() {
                break;
            }
        }
        tail
    }

    /// Returns whether this is a server's first directory, but has begun after its `fork`. Releases up
    /// to 0.1.2 use only that name, so they create it again after a rollback.
    fn was_created_again(&self, fork: &Self) -> bool {
        let is_first = ArchiveName::parse(&self.name).is_some_and(|name| name.history == 1);
        let oldest = self.backups.first().zip(fork.backups.first());
        is_first && oldest.is_some_and(|(own, other)| own.at > other.at)
    }

    /// Returns whether this archive has an entry that can follow the end of another one.
    async fn continues(&mut self, tail: &Tail) -> bool {
        let entries = self.entries_from(tail.end().next()).await;
        entries.first().is_some_and(|next| !tail.contradicts(next))
    }

    /// Returns whether this archive contradicts the first transactions of another one. Their ends can
    /// agree all the same, if a server has continued its archive with another history after a gap.
    async fn contradicts_start(&mut self, other: &mut Self) -> bool {
        for log in other.logs.clone().into_iter().take(TAIL_FILES_MAX) {
            let mut start = Tail::new(None);
            if let Some(file) = other.read(log).await {
                start.prepend(&file.entries);
            }
            if start.is_distinctive() {
                let overlap = self.overlap(&start).await;
                return overlap.iter().any(|entry| start.contradicts(entry));
            }
        }
        false
    }

    /// Returns the intact entries of this archive at the indexes of another one's tail.
    async fn overlap(&mut self, tail: &Tail) -> Vec<Entry> {
        let last = tail.end();
        let first = tail.entries().first().map_or(last, |entry| entry.index);
        let from = self.log_with(first).map_or(first, |log| log.first);
        let mut logs = self.logs.clone();
        logs.retain(|log| (from..=last).contains(&log.first));
        let mut entries = Vec::new();
        // The tail's backup can be far beyond its log.
        let is_wanted = |entry: &&Entry| {
            let logged = tail.entries().last().map_or(first, |entry| entry.index);
            (first..=logged).contains(&entry.index) || entry.index == last
        };
        for log in logs {
            if let Some(file) = self.read(log).await {
                entries.extend(file.entries.iter().filter(is_wanted).cloned());
            }
        }
        entries
    }
}
