//! The next step of a server, given the answers of the others.

use std::collections::BTreeSet;

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::expected::voters_among;
use folkmoot_proto::{ClusterId, ServerId};

use crate::founding::{self, Founding, LATER_CLUSTERS};
use crate::messages::{
    Answer, Cluster, Description, Empty, Former, Leaving, Lineage, Record, Survived, Traces,
    Vacancy, Volume,
};
use crate::writes::{self, Write};

/// The table `[auto]`. Each address is that for peers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Instructions {
    pub servers: Vec<String>,
    pub replace: Option<ClusterId>,
    /// A text that stands for the table `restore`, and one for `begin_empty`. Each acts once.
    pub restore: Option<String>,
    pub begin_empty: Option<String>,
    /// The losses that the operator accepts, and the only cluster for which they count.
    pub accept_loss: Vec<String>,
    pub loss_of: Option<ClusterId>,
}

impl Instructions {
    /// Returns whether the operator accepts a loss of this cluster.
    #[must_use]
    pub fn accepts(&self, cluster: Option<ClusterId>, loss: &str) -> bool {
        cluster.is_some()
            && cluster == self.loss_of
            && self.accept_loss.iter().any(|named| named == loss)
    }

    /// Returns whether an instruction for a recovery has yet to act.
    #[must_use]
    pub fn has_unused(&self, lineage: &Lineage) -> bool {
        self.replace
            .is_some_and(|cluster| !lineage.replaced.contains(&cluster))
            || self.words().any(|word| !lineage.used.contains(&word))
    }

    /// Returns the instructions that act once.
    pub(crate) fn words(&self) -> impl Iterator<Item = String> {
        let words = [
            self.restore.clone(),
            self.begin_empty.clone(),
            self.return_word(),
        ];
        words.into_iter().flatten()
    }

    /// Returns the word for the return to a cluster that a later one has replaced.
    pub(crate) fn return_word(&self) -> Option<String> {
        let is_accepted = self.accepts(self.replace, LATER_CLUSTERS);
        self.replace
            .filter(|_| is_accepted)
            .map(|cluster| format!("{LATER_CLUSTERS} {cluster}"))
    }
}

/// What a server knows of itself.
#[derive(Clone, Debug)]
pub struct Own {
    pub address: String,
    pub record: Record,
    /// The files of its cluster, if the record has one.
    pub description: Option<Description>,
    /// A random name for its disk, in case that it needs one.
    pub spare: Volume,
    /// The clusters that had a successor when its process began, by the history of these servers. The note
    /// beside the backups does not count: a trial of a restore elsewhere can have written it.
    pub replaced: BTreeSet<ClusterId>,
    /// These two are only in its memory.
    pub traces: Option<Traces>,
    pub claims: bool,
}

#[derive(Debug)]
pub enum Step {
    /// Starts the kernel.
    Serve(ServerId),
    /// Waits for this reason, and withdraws its claim.
    Wait(String),
    Write(Vec<Write>),
    /// Finds its [`Traces`].
    Search,
    /// Tells the others from now on that it is about to create the cluster.
    Claim,
    Found(Box<Founding>),
    /// Asks these servers to add this one.
    Join(Vec<String>),
}

impl Own {
    fn cluster(&self) -> Option<Cluster<'_>> {
        Cluster::read(self.description.as_ref()?).ok()
    }

    /// Returns the `listed` servers that do not vote, if its cluster has fewer voters than the list gives.
    #[must_use]
    pub fn missing_voters(&self, listed: &[String]) -> Vec<String> {
        match self
            .cluster()
            .map(|cluster| Survived::voters_in(&cluster.servers))
        {
            Some(voters) if voters.len() < voters_among(listed.len()) => listed
                .iter()
                .filter(|server| !voters.contains(server))
                .cloned()
                .collect(),
            _ => Vec::new(),
        }
    }

    /// Returns this server as one without a cluster.
    pub(crate) fn as_empty(&self) -> Empty {
        let volume = match &self.record {
            Record::Empty(empty) => return empty.clone(),
            Record::Settled { leaving, .. } => leaving.as_ref().map(|leaving| leaving.volume),
        };
        Empty {
            volume: volume.unwrap_or(self.spare),
            rescued: None,
            former: self.cluster().map(|cluster| cluster.as_former()),
            founded: None,
        }
    }

    /// Returns a record that has the present `restore` and `begin_empty` as used, if this server's cluster
    /// is to stay. They would otherwise act at the next recovery, for which nobody has meant them.
    #[must_use]
    pub fn with_instructions_used(&self, instructions: &Instructions) -> Option<Record> {
        let mut record = self.record.clone();
        if let Record::Settled { lineage, .. } = &mut record
            && instructions.replace != Some(self.cluster()?.id)
        {
            lineage.used.extend(instructions.words());
        }
        (record != self.record).then_some(record)
    }

    /// Returns the answer to the question for its cluster.
    #[must_use]
    pub fn answer(&self, instructions: &Instructions) -> Answer {
        let is_settled = matches!(self.record, Record::Settled { leaving: None, .. });
        if let Some(description) = self.description.clone().filter(|_| is_settled) {
            return Answer::Cluster(description);
        }
        let (mut empty, traces) = (self.as_empty(), self.traces.clone().unwrap_or_default());
        if let Some(founded) = empty.founded.take() {
            return Answer::Cluster(founded.1);
        }
        empty.rescued = traces.state.as_ref().map(|state| state.end);
        let former = self.cluster().map(|cluster| cluster.id);
        Answer::Empty(Box::new(Vacancy {
            empty,
            replace: instructions.replace,
            words: Some(instructions.words().collect()),
            withdraws: former.is_some() && former != instructions.replace,
            searches: self.traces.is_none(),
            traces,
            claims: self.claims,
        }))
    }
}

/// The answers of one round, by their kind.
#[derive(Default)]
pub(crate) struct Answers<'a> {
    pub(crate) clusters: Vec<(&'a str, Cluster<'a>)>,
    pub(crate) vacant: Vec<(&'a str, &'a Vacancy)>,
    pub(crate) silent: Vec<(&'a str, String)>,
}

impl<'a> Answers<'a> {
    fn sort(servers: &'a [String], answers: &'a [Result<Answer, String>]) -> Self {
        let mut sorted = Self::default();
        for (address, answer) in servers.iter().zip(answers) {
            match answer {
                Ok(Answer::Empty(vacancy)) => sorted.vacant.push((address, vacancy)),
                Ok(Answer::Cluster(description)) => match Cluster::read(description) {
                    // A volume from elsewhere says nothing about these servers.
                    Ok(cluster)
                        if !cluster
                            .servers
                            .servers
                            .iter()
                            .any(|of| of.peer_address == *address) =>
                    {
                        sorted
                            .silent
                            .push((address, "its volume is that of another address".to_owned()));
                    }
                    Ok(cluster) => sorted.clusters.push((address, cluster)),
                    Err(error) => sorted.silent.push((address, error.to_string())),
                },
                Ok(other) => sorted
                    .silent
                    .push((address, format!("it answers {other:?}"))),
                Err(error) => sorted.silent.push((address, error.clone())),
            }
        }
        sorted
    }

    /// Returns the clusters that servers are leaving.
    fn left(&self) -> impl Iterator<Item = &'a Former> {
        (self.vacant.iter()).filter_map(|(_, vacancy)| vacancy.empty.former.as_ref())
    }

    /// Returns whether a majority of a cluster's voters has answered as its servers.
    fn has_majority(&self, cluster: &Cluster<'_>) -> bool {
        let voters = Survived::voters_in(&cluster.servers);
        let answering = self.clusters.iter().filter(|(address, its)| {
            its.id == cluster.id && voters.iter().any(|voter| voter == address)
        });
        2 * answering.count() > voters.len()
    }

    /// Keeps the clusters that a server can enter: no other one has taken their place.
    fn keep_present(&mut self, is_wanted: impl Fn(&Cluster<'_>) -> bool) {
        let all = self.clusters.iter().map(|(_, cluster)| cluster);
        let replaced = all.flat_map(|cluster| &cluster.description.lineage.replaced);
        let mut replaced = BTreeSet::from_iter(replaced.copied());
        replaced.extend(self.left().flat_map(|former| &former.lineage.replaced));
        let is_present =
            |cluster: &Cluster<'_>| !replaced.contains(&cluster.id) && is_wanted(cluster);
        self.clusters.retain(|(_, cluster)| is_present(cluster));
    }

    /// Returns the reason for which the servers of a cluster must not serve beside another one.
    fn rival_of(&self, own: &Cluster<'_>) -> Option<String> {
        let is_later = |former: &&Former| former.lineage.replaced.contains(&own.id);
        if let Some(later) = self.left().find(is_later) {
            return Some(format!(
                "cluster {} has replaced this server's, so it waits for the next one",
                later.cluster
            ));
        }
        // A cluster that began by mistake is small, as after a try with one replica.
        let rank = |of: &Cluster<'_>| {
            (
                self.has_majority(of),
                of.servers.servers.len(),
                of.first_zxid,
            )
        };
        let prevails = |other: &Cluster<'_>| {
            other.id != own.id
                && (other.replaces(own.id) || (!own.replaces(other.id) && rank(other) > rank(own)))
                && !mutation::is_on(Mutation::IgnoreOtherCluster)
        };
        let (address, other) = self.clusters.iter().find(|(_, other)| prevails(other))?;
        Some(match other.replaces(own.id) {
            true => format!(
                "cluster {} has replaced this server's, so it joins that",
                other.id
            ),
            false => two_clusters((address, other), ("this server", own)),
        })
    }
}

fn two_clusters(one: (&str, &Cluster<'_>), other: (&str, &Cluster<'_>)) -> String {
    format!(
        "{} belongs to cluster {}, but {} to cluster {}: name the wrong one in auto.replace",
        one.0, one.1.id, other.0, other.1.id
    )
}

/// Returns the reason for which a running server must stop. The answers are in the order of `servers`.
#[must_use]
pub fn reason_to_stop(
    own: &Own,
    servers: &[String],
    answers: &[Result<Answer, String>],
) -> Option<String> {
    Answers::sort(servers, answers).rival_of(&own.cluster()?)
}

/// Chooses the step of a server whose kernel does not run. The answers, with its own, are in the order of
/// `auto.servers`.
#[must_use]
pub fn next(instructions: &Instructions, own: &Own, answers: &[Result<Answer, String>]) -> Step {
    if let Record::Empty(empty) = &own.record
        && let Some((id, cluster)) = empty.founded.as_deref().cloned()
    {
        return Step::Write(writes::enter(
            (&own.record, empty),
            id,
            cluster,
            Write::TakeFirstState,
        ));
    }
    let mut answers = Answers::sort(&instructions.servers, answers);
    if let Record::Settled { .. } = own.record {
        let Some(cluster) = own.cluster() else {
            return Step::Wait("its bootstrap file is damaged: discard its volume".to_owned());
        };
        if answers
            .clusters
            .iter()
            .any(|(_, other)| other.replaces(cluster.id))
            && !mutation::is_on(Mutation::IgnoreOtherCluster)
        {
            answers.keep_present(|other| other.replaces(cluster.id));
            return enter(own, &answers).unwrap_or(Step::Wait("its successor is replaced".into()));
        }
        if let Some(step) = next_in_cluster(instructions, own, &cluster, &answers) {
            return step;
        }
    }
    let is_given_up = |cluster: &Cluster<'_>| Some(cluster.id) == instructions.replace;
    let remaining = answers
        .clusters
        .iter()
        .find(|(_, cluster)| is_given_up(cluster));
    let remaining = remaining.map(|(address, _)| *address);
    answers.keep_present(|cluster| !is_given_up(cluster) && !own.replaced.contains(&cluster.id));
    enter(own, &answers).unwrap_or_else(|| match (remaining, &own.traces) {
        (Some(address), _) => Step::Wait(format!(
            "{address} still belongs to the cluster of auto.replace: restart it. To keep that \
             cluster, remove auto.replace instead"
        )),
        (None, None) => Step::Search,
        (None, Some(_)) => founding::next(instructions, own, &answers),
    })
}

/// Returns none for a server that has offered itself for a new cluster.
fn next_in_cluster(
    instructions: &Instructions,
    own: &Own,
    cluster: &Cluster<'_>,
    answers: &Answers<'_>,
) -> Option<Step> {
    let mut record = own.record.clone();
    let Record::Settled { id, leaving, .. } = &mut record else {
        return None;
    };
    let (id, mut writes) = (*id, Vec::new());
    if instructions.replace == Some(cluster.id) {
        // An earlier copy lacks what the server has received since.
        writes.extend(leaving.is_none().then_some(Write::RemoveCopy));
        let (volume, servers) = (own.spare, BTreeSet::new());
        let leaving = leaving.get_or_insert(Leaving { volume, servers });
        leaving.servers.extend(instructions.servers.iter().cloned());
        if mutation::is_on(Mutation::GiveUpAtOnce) {
            writes.push(Write::SetDataAside);
        }
    } else if let Some(Leaving { servers, .. }) = leaving.take() {
        // One of them may be creating a cluster that counts on this server.
        let is_harmless = |server: &&String| {
            let mut vacant = answers.vacant.iter();
            answers
                .clusters
                .iter()
                .any(|(address, _)| address == *server)
                || vacant.any(|(address, its)| {
                    address == *server && its.replace != Some(cluster.id) && !its.claims
                })
        };
        let doubtful = servers
            .iter()
            .find(|server| !is_harmless(server) && !instructions.accepts(Some(cluster.id), server));
        if let Some(server) = doubtful.filter(|_| !mutation::is_on(Mutation::ResumeAlone)) {
            return Some(Step::Wait(format!(
                "it returns to cluster {} once {server} is listed, and runs without auto.replace, or is \
                 named in auto.accept_loss",
                cluster.id
            )));
        }
    } else if let Some(spent) = own.with_instructions_used(instructions) {
        record = spent;
    }
    if record != own.record {
        writes.push(Write::Record(record));
        return Some(Step::Write(writes));
    }
    if instructions.replace == Some(cluster.id) {
        return None;
    }
    if own.replaced.contains(&cluster.id) {
        return Some(Step::Wait(format!(
            "the history has the key replaced-{}: start the servers of the later cluster, or name that in \
             auto.replace",
            cluster.id
        )));
    }
    let obstacle = answers
        .rival_of(cluster)
        .or_else(|| misplaced(own, id, cluster, answers));
    Some(obstacle.map_or(Step::Serve(id), Step::Wait))
}

/// Describes a server whose volume is that of another address: it may be a copy.
fn misplaced(
    own: &Own,
    id: ServerId,
    cluster: &Cluster<'_>,
    answers: &Answers<'_>,
) -> Option<String> {
    let known = &cluster.servers.get(id)?.peer_address;
    // An operator can have moved it while it was down.
    let others = answers.clusters.iter().map(|(_, other)| other);
    let mut views = others
        .filter(|other| other.id == cluster.id)
        .chain([cluster]);
    let is_here = |view: &Cluster<'_>| {
        let record = view.servers.get(id);
        record.is_some_and(|record| record.peer_address == own.address)
    };
    (!views.any(is_here) && !mutation::is_on(Mutation::ServeUnderOtherAddress)).then(|| {
        format!(
            "its volume is that of server {id} at {known}, and may be a copy: discard the volume, or \
             first give the cluster the new address with `folkmoot cluster move`. If the servers have \
             all moved, list their new peer addresses under [moved] in server.toml"
        )
    })
}

/// Returns the step into the cluster that other servers have described, if there is one.
fn enter(own: &Own, answers: &Answers<'_>) -> Option<Step> {
    let all = || answers.clusters.iter();
    let (address, newest) =
        all().max_by_key(|(_, one)| (one.servers.last_id, one.servers.has_changed()))?;
    if let Some((at, other)) = all().find(|(_, other)| other.id != newest.id) {
        return Some(Step::Wait(two_clusters((address, newest), (at, other))));
    }
    let addresses = all().map(|(address, _)| (*address).to_owned()).collect();
    let mut listed = newest.servers.servers.iter();
    let Some(record) = listed.find(|record| record.peer_address == own.address) else {
        return Some(Step::Join(addresses));
    };
    let (mut cluster, empty) = (newest.description.clone(), own.as_empty());
    let is_first = cluster.founders.contains(&empty.volume) && !newest.servers.has_changed();
    cluster.servers = (!is_first).then(|| newest.servers.clone());
    let first_state = match is_first {
        true => Write::FetchFirstState(newest.id, addresses),
        false => Write::RemoveFirstState,
    };
    let writes = writes::enter((&own.record, &empty), record.id, cluster, first_state);
    Some(Step::Write(writes))
}
