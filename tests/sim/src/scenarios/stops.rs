//! The servers that may stop while links are missing. Server 0 leads.

use folkmoot_proto::ServerId;
use folkmoot_proto::handshake::Version;
use folkmoot_proto::redundancy::{Promotion, Redundancy};
use folkmoot_proto::servers::{ServerRecord, ServerRole, Servers};

use crate::world::stops::{Plan, remove_each, replacement_waits, run};

fn check(voters: u64, cuts: &[(u64, u64)], spare: &[u64], survived: u32) -> Result<(), String> {
    let plan = Plan {
        voters,
        cuts: cuts.to_vec(),
        ..Plan::default()
    };
    match run(&plan) {
        Ok(found) if found == (spare.to_vec(), Some(survived)) => Ok(()),
        other => Err(format!("{plan:?} has {other:?}")),
    }
}

pub(super) fn a_majority_needs_all_its_links() -> Result<(), String> {
    check(3, &[(1, 2), (2, 1)], &[1, 2], 0)?;
    check(3, &[(1, 2)], &[1, 2], 0)?;
    check(3, &[], &[0, 1, 2], 1)?;
    check(5, &[(1, 2)], &[0, 1, 2, 3, 4], 1)?;
    check(5, &[(1, 2), (3, 4)], &[1, 2, 3, 4], 0)
}

pub(super) fn a_permitted_stop_leaves_a_cluster_that_serves() -> Result<(), String> {
    let (mut stopped, mut kept) = (0, 0);
    for plan in (0..16).map(Plan::draw) {
        let (spare, _) = run(&plan).map_err(|violation| format!("{violation}, in {plan:?}"))?;
        stopped += spare.len();
        kept += plan.voters as usize - spare.len();
    }
    match stopped.min(kept) >= 8 {
        true => Ok(()),
        false => Err(format!(
            "the worlds stop {stopped} servers, and keep {kept}"
        )),
    }
}

/// Server 3 takes the place of server 2, which receives nothing from server 1.
pub(super) fn a_change_needs_the_links_of_both_majorities() -> Result<(), String> {
    let ids = |ids: &[u64]| Vec::from_iter(ids.iter().copied().map(ServerId));
    let links = |server: ServerId| (server.0 == 2).then(|| ids(&[0, 3]));
    let status = Redundancy::new(ids(&[0, 1, 3]), ids(&[0, 1, 2]), |_| true, links);
    let may_stop = |id: &u64| status.without(ServerId(*id)).failures_survived().is_some();
    let spare = Vec::from_iter((0..4).filter(may_stop));
    match spare == [1, 2, 3] {
        true => Ok(()),
        false => Err(format!("servers {spare:?} may stop")),
    }
}

pub(super) fn a_removal_leaves_a_cluster_that_serves() -> Result<(), String> {
    for (voters, cuts, expected) in [
        (3, vec![(1, 2), (2, 1)], vec![1, 2]),
        (3, vec![], vec![0, 1, 2]),
        (5, vec![(1, 2), (3, 4)], vec![1, 2, 3, 4]),
    ] {
        let plan = Plan {
            voters,
            cuts,
            ..Plan::default()
        };
        match remove_each(&plan) {
            Ok(removed) if removed == expected => {}
            other => return Err(format!("{plan:?} has {other:?}")),
        }
    }
    Ok(())
}

/// Server 3 takes the place of server 2. Server 1 reaches only one of them.
pub(super) fn a_permitted_stop_survives_a_replacement() -> Result<(), String> {
    for (cut_off, is_joint, spares_leader) in [
        (2, true, false),
        (2, false, true),
        (3, true, false),
        (3, false, false),
    ] {
        let plan = Plan {
            voters: 3,
            cuts: vec![(1, cut_off), (cut_off, 1)],
            replaced: Some(2),
            is_joint,
            // It reports no links, so the vote does not wait for them.
            outdated: Some((2, Version::V4)),
            ..Plan::default()
        };
        match run(&plan) {
            Ok((spare, _)) if spare.ends_with(&[2, 3]) && spare.contains(&0) == spares_leader => {}
            other => return Err(format!("{plan:?} has {other:?}")),
        }
    }
    Ok(())
}

/// Server 3 takes the place of server 2.
pub(super) fn a_vote_waits_for_its_links() -> Result<(), String> {
    for (cuts, outdated, repairs, expected) in [
        (vec![(1, 3), (3, 1)], None, true, true),
        (vec![(1, 3), (3, 1)], None, false, true),
        (vec![], None, false, false),
        (vec![], Some((3, Version::V3)), false, false),
    ] {
        let plan = Plan {
            outdated,
            voters: 3,
            cuts,
            replaced: Some(2),
            ..Plan::default()
        };
        match replacement_waits(&plan, repairs) {
            Ok(waits) if waits == expected => {}
            other => return Err(format!("{plan:?} has {other:?}")),
        }
    }
    Ok(())
}

/// Servers 0 to 2 vote. Of the learners, 3 and 4 reach only the leader, and 7 replaces server 2.
pub(super) fn only_a_harmful_vote_waits() -> Result<(), String> {
    let ids = |ids: &[u64]| Vec::from_iter(ids.iter().copied().map(ServerId));
    let mut servers = Servers::default();
    servers.servers.extend((0..8).map(|id| ServerRecord {
        id: ServerId(id),
        peer_address: String::new(),
        client_address: String::new(),
        role: if id < 3 {
            ServerRole::Voter
        } else {
            ServerRole::Learner
        },
        incarnation: None,
        replaces: (id == 7).then_some(ServerId(2)),
    }));
    for (caught_up, all_report, expected) in [
        (ids(&[3, 4]), true, None),
        (ids(&[3, 4]), false, Some(ids(&[0, 1, 2, 3, 4]))),
        (ids(&[3, 4, 5]), true, Some(ids(&[0, 1, 2, 3, 5]))),
        (ids(&[3, 4, 7]), true, Some(ids(&[0, 1, 7]))),
    ] {
        let links = |server: ServerId| match server.0 {
            1 if !all_report => None,
            3 | 4 => Some(ids(&[0])),
            _ => Some(Vec::from_iter((0..8).map(ServerId))),
        };
        let found = Promotion::new(&servers, &caught_up, |_| true, links);
        let names_cut = found.awaited.contains(&(ServerId(1), ServerId(3)));
        if found.servers.as_ref().map(Servers::voters) != expected || names_cut != all_report {
            return Err(format!("{caught_up:?} gives {found:?}"));
        }
    }
    Ok(())
}
