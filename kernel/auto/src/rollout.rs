//! Whether servers can take new instructions, with a restart of one after the other.

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::{ClusterId, ServerId};

use crate::messages::Lineage;
use crate::step::Instructions;

/// What a server that answers says of its cluster.
#[derive(Clone, Debug)]
pub struct Sighting {
    pub cluster: ClusterId,
    pub leads: bool,
    /// Whether it is a voter that has a leader, which the check may be unable to reach.
    pub follows: bool,
    /// The voters and the learners, which count for the majority later, with their addresses for peers.
    pub counted: Vec<(ServerId, String)>,
}

/// The reason why a rollout may begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rollout {
    /// No server answers, and a new cluster is to begin.
    Begins,
    /// `auto.replace` gives the cluster up.
    Replaces,
    /// The cluster keeps all that count for its majority.
    Keeps,
}

/// The reason why a rollout may not begin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hazard {
    /// No server answers. A firewall can hide a healthy cluster.
    Silence,
    /// Each server would leave a healthy cluster, as after a rollback to a withdrawn recovery.
    ReplacesServing,
    /// The servers have no leader, or belong to different clusters.
    NotServing,
    /// The next list lacks these servers, which count for the majority.
    Unlisted(Vec<(ServerId, String)>),
}

/// Decides whether the instructions `next` may follow those with the `present` list of servers. The
/// sightings of later terms come first.
///
/// # Errors
///
/// The danger to the cluster.
pub fn check_rollout(
    (present, next): (&[String], &Instructions),
    lineage: &Lineage,
    sightings: &[Sighting],
) -> Result<Rollout, Hazard> {
    if sightings.is_empty() {
        // Without an answer, any server of the present list can be a voter.
        let stays = |it: &String| next.servers.contains(it) || next.accepts(next.replace, it);
        let begins = next.has_unused(lineage) && present.iter().all(stays);
        return match begins || mutation::is_on(Mutation::RollOutUnseen) {
            true => Ok(Rollout::Begins),
            false => Err(Hazard::Silence),
        };
    }
    let is_replaced = |it: &Sighting| Some(it.cluster) == next.replace;
    if sightings.iter().any(is_replaced) {
        let mut replaced = sightings.iter().filter(|it| is_replaced(it));
        let serves = replaced.any(|it| it.leads || it.follows);
        if serves && !mutation::is_on(Mutation::ReplaceServing) {
            return Err(Hazard::ReplacesServing);
        }
        // A new cluster would wait for the missing voters, and the present one would have lost them.
        sightings.iter().try_for_each(|it| check_listed(it, next))?;
        return Ok(Rollout::Replaces);
    }
    let is_alone = |leader: &&Sighting| sightings.iter().all(|it| it.cluster == leader.cluster);
    let leader = sightings.iter().find(|it| it.leads).filter(is_alone);
    check_listed(leader.ok_or(Hazard::NotServing)?, next)?;
    Ok(Rollout::Keeps)
}

fn check_listed(sighting: &Sighting, next: &Instructions) -> Result<(), Hazard> {
    let replaced = next.replace.filter(|it| *it == sighting.cluster);
    let mut unlisted = sighting.counted.clone();
    unlisted.retain(|(_, it)| !next.servers.contains(it) && !next.accepts(replaced, it));
    match unlisted.is_empty() || mutation::is_on(Mutation::UnlistVoters) {
        true => Ok(()),
        false => Err(Hazard::Unlisted(unlisted)),
    }
}
