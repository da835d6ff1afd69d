//! Whether a new cluster may begin, who creates it, and with which state.

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::{ClusterId, ServerId, Zxid};

use crate::messages::{Description, Lineage, Survived, Vacancy, Volume};
use crate::step::{Answers, Instructions, Own, Step};
use crate::writes::{self, Write};

/// The names by which an operator accepts the loss of the backups, and of the writes of the clusters
/// that came after the one to replace. Those of servers are their addresses.
pub const BACKUPS: &str = "backups";
pub const LATER_CLUSTERS: &str = "later-clusters";

/// The zxids that a predecessor may have used after its last known one: those of a week with 100,000
/// transactions per second.
const UNKNOWN_ZXIDS_MAX: u64 = 1 << 36;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Restore,
    /// The state in the founder's traces.
    Survived,
    Empty,
}

/// The plan of a new cluster.
#[derive(Clone, Debug)]
pub struct Founding {
    pub source: Source,
    /// The first voters, each with its address. Their ids are their places in `auto.servers`.
    pub voters: Vec<(ServerId, String)>,
    /// The highest zxid of a predecessor that any server knows.
    pub known_zxid: Zxid,
    has_predecessor: bool,
    volumes: Vec<Volume>,
    lineage: Lineage,
}

impl Founding {
    /// Returns whether the cluster must wait for the leases of a predecessor.
    #[must_use]
    pub fn awaits_leases(&self) -> bool {
        self.has_predecessor && !mutation::is_on(Mutation::ForgetFormerLeases)
    }

    /// Returns the founder's writes. It must have the first state in its memory.
    ///
    /// # Panics
    ///
    /// If `own` is not the server that has got this plan.
    #[must_use]
    pub fn writes(self, own: &Own, bootstrap: String) -> Vec<Write> {
        let Some((id, _)) = self.voters.iter().find(|(_, voter)| *voter == own.address) else {
            panic!("the founder is one of the first voters");
        };
        let cluster = Description {
            bootstrap,
            founders: self.volumes,
            servers: None,
            lineage: self.lineage,
        };
        writes::found(own.as_empty(), *id, cluster)
    }
}

/// Returns the first zxid of a cluster. `by_clock` is the zxid that stands for the present time.
///
/// No cluster is as quick as that clock, so it suffices once it is beyond the known zxids. A margin would
/// put the cluster ahead of the clock, which is all that separates it from a successor without a trace.
#[must_use]
pub fn first_zxid(known: Zxid, by_clock: Zxid) -> Zxid {
    let is_enough = by_clock > known && !mutation::is_on(Mutation::ZxidAheadOfClock);
    match is_enough || mutation::is_on(Mutation::ZxidFromClockAlone) {
        true => by_clock,
        false => by_clock.max(Zxid(known.0.saturating_add(UNKNOWN_ZXIDS_MAX))),
    }
}

/// Chooses the step of a server to which no other one has described a cluster.
pub(crate) fn next(instructions: &Instructions, own: &Own, answers: &Answers<'_>) -> Step {
    let (founder, founding) = match plan(instructions, answers) {
        Ok(planned) => planned,
        Err(reason) => return Step::Wait(reason),
    };
    // Offers can change, so two servers could each find themselves the best. Each claims, and then asks
    // again: at least one of them sees the other's claim.
    let mut others = answers
        .vacant
        .iter()
        .filter(|(address, _)| *address != own.address);
    let claimant = others
        .find(|(_, other)| other.claims)
        .map(|(address, _)| *address);
    match claimant.unwrap_or(founder) {
        other if other != own.address => {
            Step::Wait(format!("{other} creates the cluster: see its log"))
        }
        _ if own.claims => Step::Found(Box::new(founding)),
        _ => Step::Claim,
    }
}

/// Returns the founder and its plan, or the reason to wait.
fn plan<'a>(
    instructions: &Instructions,
    answers: &Answers<'a>,
) -> Result<(&'a str, Founding), String> {
    check_answers(instructions, answers)?;
    let all = || answers.vacant.iter().map(|(_, vacancy)| *vacancy);
    let (mut lineage, mut known_zxid) = (Lineage::default(), Zxid::ZERO);
    let mut predecessors = Vec::from_iter(instructions.replace);
    for Vacancy { empty, traces, .. } in all() {
        lineage.extend(&traces.lineage);
        predecessors.extend(
            traces
                .served
                .iter()
                .chain(traces.state.iter().map(|of| &of.cluster)),
        );
        let of_state = traces.state.as_ref().map(|state| state.zxid);
        known_zxid = known_zxid.max(traces.began_zxid).max(traces.archived_zxid);
        known_zxid = known_zxid.max(of_state.unwrap_or_default());
        if let Some(former) = &empty.former {
            lineage.extend(&former.lineage);
            predecessors.push(former.cluster);
            known_zxid = known_zxid.max(former.first_zxid);
        }
    }
    let has_served = !predecessors.is_empty()
        || all().any(|one| one.traces.has_backups || one.empty.rescued.is_some());
    // A server reads changed settings late, and must not act on those that the operator has taken back.
    let differs = |its: &Vacancy| {
        let words = its.words.as_ref();
        words.is_some_and(|words| {
            its.replace != instructions.replace || !words.iter().cloned().eq(instructions.words())
        })
    };
    if let Some((address, _)) = answers
        .vacant
        .iter()
        .find(|(_, its)| has_served && differs(its))
    {
        return Err(format!(
            "{address} has another auto.replace, auto.restore or auto.begin_empty: give all servers the same"
        ));
    }
    let (source, founder) = choose(instructions, answers, &lineage, has_served)?;
    lineage.replaced.extend(predecessors);
    lineage.used.extend(instructions.words());
    let founding = Founding {
        source,
        voters: voters(instructions, answers, founder),
        known_zxid,
        has_predecessor: has_served || source == Source::Restore,
        volumes: all().map(|one| one.empty.volume).collect(),
        lineage,
    };
    Ok((founder, founding))
}

fn accepts(instructions: &Instructions, loss: &str) -> bool {
    instructions.accepts(instructions.replace, loss)
}

/// Checks that everything was heard that may have the only copy of the data, or may still serve.
fn check_answers(instructions: &Instructions, answers: &Answers<'_>) -> Result<(), String> {
    let mut missing = Vec::new();
    if !mutation::is_on(Mutation::FoundWithoutAll) {
        missing.extend(
            answers
                .silent
                .iter()
                .map(|(address, why)| (*address, why.as_str())),
        );
    }
    for (address, vacancy) in &answers.vacant {
        if vacancy.withdraws {
            return Err(format!(
                "{address} has no auto.replace: restart it with that"
            ));
        }
        if vacancy.searches {
            return Err(format!("{address} still reads its data and the backups"));
        }
        let (former, state) = (&vacancy.empty.former, &vacancy.traces.state);
        let voters = former
            .iter()
            .map(|of| &of.voters)
            .chain(state.iter().map(|of| &of.voters));
        let is_unlisted = |voter: &&String| {
            !instructions.servers.contains(voter)
                && !mutation::is_on(Mutation::IgnoreUnlistedVoters)
        };
        let unlisted = voters.flatten().filter(is_unlisted);
        missing.extend(
            unlisted.map(|voter| (voter.as_str(), "it has voted, and is not in auto.servers")),
        );
        let unread = vacancy.traces.unread.iter();
        missing.extend(unread.map(|(name, why)| (name.as_str(), why.as_str())));
    }
    missing.retain(|(name, _)| !accepts(instructions, name));
    missing.sort_unstable();
    missing.dedup_by_key(|(name, _)| *name);
    if missing.is_empty() {
        return Ok(());
    }
    let missing = Vec::from_iter(missing.iter().map(|(name, why)| format!("{name}: {why}")));
    let remedy = match instructions.replace {
        Some(_) => ": repair that, or name what is lost for good in auto.accept_loss",
        None => "",
    };
    Err(format!(
        "a new cluster begins only when all servers answer that they have none ({}){remedy}",
        missing.join("; ")
    ))
}

/// Returns the state with which the cluster begins, and its founder.
fn choose<'a>(
    instructions: &Instructions,
    answers: &Answers<'a>,
    lineage: &Lineage,
    has_served: bool,
) -> Result<(Source, &'a str), String> {
    let is_new =
        |word: &String| !lineage.used.contains(word) || mutation::is_on(Mutation::ReuseInstruction);
    let first = answers.vacant.first().map_or("", |(address, _)| *address);
    match &instructions.restore {
        Some(word) if is_new(word) => return Ok((Source::Restore, first)),
        Some(_) => {
            return Err(
                "auto.restore was set before, and acts only once: remove it, or give \
                        auto.restore_again a new word to return to that backup"
                    .to_owned(),
            );
        }
        None if instructions.begin_empty.as_ref().is_some_and(is_new) => {
            return Ok((Source::Empty, first));
        }
        None => {}
    }
    let offers = answers
        .vacant
        .iter()
        .rev()
        .filter(|(_, one)| one.empty.rescued.is_some());
    let end = |vacancy: &Vacancy| {
        vacancy
            .empty
            .rescued
            .filter(|_| !mutation::is_on(Mutation::FoundWithAnyState))
    };
    let Some((founder, best)) = offers.max_by_key(|(_, vacancy)| end(vacancy)) else {
        return match has_served && !mutation::is_on(Mutation::EmptyDespiteTraces) {
            true => Err(without_state(instructions, answers, lineage)),
            false => Ok((Source::Empty, first)),
        };
    };
    // A cluster of c9ed6cbd does not name the one that it has replaced.
    let last = last_served(answers, lineage);
    if let Some(Survived { cluster, .. }) = &best.traces.state
        && (lineage.replaced.contains(cluster) || last.iter().any(|last| last != cluster))
        && !instructions.return_word().as_ref().is_some_and(is_new)
    {
        let last = last.iter().find(|last| *last != cluster);
        let last = last.map_or_else(|| "the last cluster".to_owned(), ToString::to_string);
        return Err(format!(
            "a later cluster has replaced {cluster}, whose state lacks its writes: set auto.replace to \
             {last}. Or name {LATER_CLUSTERS} in auto.accept_loss, which acts once: afterwards, use \
             auto.restore"
        ));
    }
    Ok((Source::Survived, founder))
}

/// Returns the clusters that have served behind these servers, and have no known successor.
fn last_served(answers: &Answers<'_>, lineage: &Lineage) -> Vec<ClusterId> {
    let served = answers
        .vacant
        .iter()
        .flat_map(|(_, one)| &one.traces.served);
    served
        .filter(|cluster| !lineage.replaced.contains(cluster))
        .copied()
        .collect()
}

fn without_state(instructions: &Instructions, answers: &Answers<'_>, lineage: &Lineage) -> String {
    let last = last_served(answers, lineage);
    let is_named = instructions
        .replace
        .is_some_and(|named| last.contains(&named));
    let mut unread = answers
        .vacant
        .iter()
        .flat_map(|(_, one)| &one.traces.unread);
    let last = last
        .first()
        .map_or_else(|| "its id".to_owned(), ToString::to_string);
    let has_backups = answers.vacant.iter().any(|(_, one)| one.traces.has_backups);
    let first = match unread.next() {
        Some((name, why)) => format!("repair {name} ({why}) and restart the servers, set"),
        None if has_backups && !is_named => {
            format!("to continue from its backups, set auto.replace to {last}. Or set")
        }
        None => "get its volumes back, set".to_owned(),
    };
    format!(
        "a cluster has served here before, and no server has its state: {first} auto.restore.from, or \
         give auto.begin_empty a new word to begin without data"
    )
}

/// Returns the first voters. Each must confirm the others (rule R21), so silent servers join later.
fn voters(
    instructions: &Instructions,
    answers: &Answers<'_>,
    founder: &str,
) -> Vec<(ServerId, String)> {
    let mut voters = Vec::from_iter(
        (1..)
            .map(ServerId)
            .zip(instructions.servers.iter().cloned()),
    );
    voters.retain(|(_, server)| answers.vacant.iter().any(|(address, _)| address == server));
    // The founder has the first state, so it must be among them.
    voters.sort_by_key(|(_, server)| server != founder);
    voters.truncate(match voters.len() {
        ..3 => 1,
        3..5 => 3,
        _ => 5,
    });
    voters.sort();
    voters
}
