//! Scenarios of changes of the servers, with server 1 of a cluster that had three.

use bytes::Bytes;
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::peer::ConsensusMessage;
use folkmoot_proto::record::StateMeta;
use folkmoot_proto::servers::{
    FIRST_FEATURE_LEVEL, ServerChange, ServerRecord, ServerRole, Servers,
};
use folkmoot_proto::{Incarnation, LogIndex, ServerId, Term, Zxid};
use folkmoot_replication::consensus::{
    Consensus, ConsensusConfig, ProposedBatch, RecoveredLog, Role,
};

use super::consensus::{Machine, START, leader, recovered, restarted};
use super::followers::{append, snapshot};
use crate::world::bootstrap;

/// The data directory of the state machine.
const OWN: Incarnation = Incarnation(1);

fn first_servers() -> Result<Servers, String> {
    let bootstrap = Bootstrap::from_bytes(&bootstrap(3));
    bootstrap
        .map(|bootstrap| Servers::from_bootstrap(&bootstrap))
        .map_err(|error| error.to_string())
}

/// Returns the third entry of a log, which lists these servers.
fn entry(listed: &Servers) -> Entry {
    Entry {
        index: LogIndex(3),
        term: Term(2),
        last_zxid: Zxid::ZERO,
        kind: EntryKind::Servers,
        payload: listed.to_bytes().into(),
    }
}

/// Returns a server that starts with these servers at the end of its log.
fn started(listed: &Servers) -> Result<Machine, String> {
    let mut log: RecoveredLog = recovered(false);
    log.servers = vec![entry(listed)];
    log.recent.extend(log.servers.clone());
    log.last_index = LogIndex(3);
    Machine::recover(log)
}

const fn pre_vote(term: Term) -> ConsensusMessage {
    ConsensusMessage::VoteReply {
        term,
        pre: true,
        granted: true,
    }
}

/// Returns the servers while 4 and 5 replace 2 and 3.
fn joint() -> Result<Servers, String> {
    let mut listed = first_servers()?;
    for server in listed.servers.iter_mut().skip(1) {
        server.role = ServerRole::Leaving;
    }
    for id in [4, 5] {
        listed.last_id = ServerId(id);
        listed.servers.push(ServerRecord {
            id: ServerId(id),
            peer_address: format!("server-{id}:1"),
            client_address: format!("server-{id}:2"),
            role: ServerRole::Joining,
            incarnation: None,
            replaces: None,
        });
    }
    Ok(listed)
}

/// Servers 2 and 3 are replaced by 4 and 5. A majority of the new voters alone elects nobody (rule
/// R45).
pub(super) fn a_change_needs_both_majorities() -> Result<(), String> {
    let mut candidate = started(&joint()?)?;
    candidate.pass(2_000);
    let term = candidate.consensus.status().term.next();
    candidate.receive(4, pre_vote(term));
    match candidate.consensus.status().role {
        Role::PreCandidate => Ok(()),
        role => Err(format!("without the former voters, it is a {role:?}")),
    }
}

/// Returns a leader of [`joint`] servers, whose first entry servers 2 and 4 have acknowledged.
fn joint_leader() -> Result<Machine, String> {
    let mut leader = started(&joint()?)?;
    leader.pass(2_000);
    for pre in [true, false] {
        leader.grant_from(2, pre);
        leader.grant_from(4, pre);
    }
    for voter in [2, 4] {
        leader.acknowledge_from(voter, LogIndex(4));
    }
    match leader.commit() {
        LogIndex(4) => Ok(leader),
        _ => Err("both majorities do not commit an entry".to_owned()),
    }
}

/// While the voters change, a follower that is one majority with the leader confirms no read (rules
/// R20, R45).
pub(super) fn a_read_needs_both_majorities() -> Result<(), String> {
    for from in [2, 4] {
        let mut leader = joint_leader()?;
        leader.read_from(from, LogIndex(4));
        if leader.has_sent(|message| matches!(message, ConsensusMessage::ReadReply { .. })) {
            return Err(format!("server {from} alone confirms the leader"));
        }
    }
    Ok(())
}

/// Nor does such a follower commit with the leader (rules R45, R48).
pub(super) fn an_announcement_needs_both_majorities() -> Result<(), String> {
    let mut leader = joint_leader()?;
    let batch = ProposedBatch {
        term: leader.consensus.status().term,
        base_zxid: Zxid::ZERO,
        last_zxid: Zxid(1),
        payload: Bytes::new(),
    };
    let proposed = leader.consensus.propose(leader.now, batch);
    proposed.map_err(|refused| format!("{refused:?}"))?;
    leader.settle();
    let announces = |message: &ConsensusMessage| {
        matches!(
            message,
            ConsensusMessage::Heartbeat {
                durable: Some(_),
                ..
            }
        )
    };
    match leader.has_sent(announces) {
        true => Err("an entry is announced to one majority".to_owned()),
        false => Ok(()),
    }
}

/// A snapshot replaces the entries with servers, too (rule R45).
pub(super) fn a_snapshot_brings_its_servers() -> Result<(), String> {
    let mut follower = restarted(false)?;
    let listed = joint()?;
    let meta = StateMeta {
        members: listed.to_bytes().into(),
        ..snapshot()
    };
    follower
        .consensus
        .snapshot_installed(START, meta.term, meta);
    match follower.consensus.servers() {
        found if *found == listed => Ok(()),
        found => Err(format!("after the snapshot, the servers are {found:?}")),
    }
}

/// A voter with a new data directory first loses the vote of its former one (rule R46).
pub(super) fn a_wiped_voter_is_demoted() -> Result<(), String> {
    let mut leader = leader()?;
    let (term, incarnation) = (leader.consensus.status().term, Incarnation(9));
    for _ in 0..30 {
        leader.acknowledge(LogIndex(2));
        leader.receive(3, ConsensusMessage::Join { term, incarnation });
        leader.pass(50);
    }
    match leader.consensus.servers().get(ServerId(3)) {
        Some(server) if server.role == ServerRole::Demoted => Ok(()),
        server => Err(format!("the server is {server:?}")),
    }
}

/// A leader changes the servers only once the last change and an entry of its own term are
/// committed (rule R45).
pub(super) fn changes_wait_for_each_other() -> Result<(), String> {
    let log = RecoveredLog {
        applied: LogIndex(2),
        ..recovered(false)
    };
    let mut leader = Machine::recover(log)?.win()?;
    let change = add_next(&leader);
    if leader.consensus.change_servers(leader.now, &change).is_ok() {
        return Err("a change begins before an entry of the term is committed".to_owned());
    }
    leader.acknowledge(leader.consensus.status().last_index);
    let first = leader.consensus.change_servers(leader.now, &change);
    first.map_err(|refused| refused.to_string())?;
    let change = add_next(&leader);
    match leader.consensus.change_servers(leader.now, &change) {
        Ok(_) => Err("a change begins before the last one is committed".to_owned()),
        Err(_) => Ok(()),
    }
}

/// New features wait until all servers support them (rule R5).
pub(super) fn features_wait_for_all_servers() -> Result<(), String> {
    let config = ConsensusConfig {
        feature_level: FIRST_FEATURE_LEVEL + 1,
        ..ConsensusConfig::new(ServerId(1), OWN, 2)
    };
    let consensus = Consensus::recover(config, recovered(false), 7, START);
    let mut leader = Machine::new(consensus)?.win()?;
    let levels = [(2, FIRST_FEATURE_LEVEL + 1), (3, FIRST_FEATURE_LEVEL)];
    for (peer, level) in levels {
        leader
            .consensus
            .set_feature_level(ServerId(peer), Some(level));
    }
    leader.acknowledge(leader.consensus.status().last_index);
    leader.pass(50);
    match leader.consensus.servers().feature_level() {
        FIRST_FEATURE_LEVEL => Ok(()),
        level => Err(format!("the level is {level}, but server 3 is older")),
    }
}

/// A server with a new data directory votes once the entry that names it is committed (rule R46).
pub(super) fn a_server_votes_once_its_entry_is_committed() -> Result<(), String> {
    let log = RecoveredLog {
        wiped: true,
        admitted: false,
        ..recovered(false)
    };
    let mut joining = Machine::recover(log)?;
    let listed = first_servers()?.named(ServerId(1), OWN);
    joining.receive(2, append(2, (2, 2), 2, vec![entry(&listed)]));
    match joining.consensus.status().may_vote {
        true => Err("it votes before the entry is committed".to_owned()),
        false => Ok(()),
    }
}

/// The votes of a data directory do not count after another one has taken its place (rule R46).
pub(super) fn a_replaced_directory_has_no_vote() -> Result<(), String> {
    let listed = first_servers()?.named(ServerId(2), Incarnation(9));
    let mut candidate = started(&listed)?;
    candidate.pass(2_000);
    let term = candidate.consensus.status().term.next();
    let former = (ServerId(2), Incarnation(5));
    candidate
        .consensus
        .handle_message_of(candidate.now, former, pre_vote(term));
    match candidate.consensus.status().role {
        Role::PreCandidate => Ok(()),
        role => Err(format!(
            "with the vote of a former directory, it is a {role:?}"
        )),
    }
}

/// A learner does not become a voter before it has the entries (rule R46).
pub(super) fn a_learner_votes_once_it_has_caught_up() -> Result<(), String> {
    let mut leader = leader()?;
    leader.acknowledge(leader.consensus.status().last_index);
    for _ in 0..2 {
        let added = leader
            .consensus
            .change_servers(leader.now, &add_next(&leader));
        added.map_err(|refused| refused.to_string())?;
        leader.settle();
        leader.acknowledge(leader.consensus.status().last_index);
    }
    leader.pass(50);
    match leader.consensus.servers().is_joint() {
        true => Err("servers that have received nothing become voters".to_owned()),
        false => Ok(()),
    }
}

fn add_next(leader: &Machine) -> ServerChange {
    let next = leader.consensus.servers().last_id.0 + 1;
    ServerChange::Add {
        peer_address: format!("server-{next}:1"),
        client_address: format!("server-{next}:2"),
        votes: true,
        replaces: None,
    }
}
