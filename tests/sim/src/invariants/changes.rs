//! A change of the servers does what the operator has asked for, and a refusal names a real obstacle
//! (rule R45).

use folkmoot_proto::servers::{ChangeRefused, SERVERS_MAX, ServerChange, ServerRole, Servers};

use crate::violation::{Checked, violation};

/// Checks the result of a change at a server that has counted by `before`.
pub(crate) fn check(
    (before, leads): (&Servers, bool),
    change: &ServerChange,
    result: &Result<Servers, ChangeRefused>,
) -> Checked {
    let is_true = match result {
        Ok(after) => leads && !before.is_joint() && is_done(before, change, after),
        Err(refusal) => is_obstacle(before, leads, refusal),
    };
    match is_true {
        true => Ok(()),
        false => Err(violation!(
            "changes",
            "{change:?} of {before:?} gives {result:?}"
        )),
    }
}

fn is_done(before: &Servers, change: &ServerChange, after: &Servers) -> bool {
    let has_address =
        |id, address: &String| after.get(id).is_some_and(|of| of.peer_address == *address);
    match change {
        ServerChange::Add { peer_address, .. } => {
            after.last_id > before.last_id
                && has_address(after.last_id, peer_address)
                && after.voters() == before.voters()
        }
        ServerChange::Remove { server, .. } => {
            let record = after.get(*server);
            record.is_none_or(|record| record.role == ServerRole::Leaving)
        }
        ServerChange::Move {
            server,
            peer_address,
            ..
        } => has_address(*server, peer_address) && after.voters() == before.voters(),
    }
}

fn is_obstacle(listed: &Servers, leads: bool, refusal: &ChangeRefused) -> bool {
    match refusal {
        ChangeRefused::NotLeading { .. } => !leads,
        // It depends on the messages that the leader has received.
        ChangeRefused::InProgress => leads,
        ChangeRefused::Outdated { server } => {
            !listed.has_changed() && listed.get(*server).is_some()
        }
        ChangeRefused::NoMajority { server } => listed.voters().contains(server),
        ChangeRefused::FewerFailures { before, after } => after < before,
        ChangeRefused::UnknownServer { server } => listed.get(*server).is_none(),
        ChangeRefused::NotAVoter { server } => !listed.voters().contains(server),
        ChangeRefused::LastVoter { server } => listed.voters() == [*server],
        ChangeRefused::AddressTaken { address, by } => listed
            .get(*by)
            .is_some_and(|by| [&by.peer_address, &by.client_address].contains(&address)),
        ChangeRefused::BadAddress { address } => !address.contains(':'),
        ChangeRefused::TooMany => listed.servers.len() >= SERVERS_MAX,
        ChangeRefused::AlreadyReplaced { server, by } => listed
            .get(*by)
            .is_some_and(|by| by.replaces == Some(*server)),
    }
}
