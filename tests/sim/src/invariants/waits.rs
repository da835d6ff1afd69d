//! A wait ends once, in a transaction that records its outcome (rule R11). The end of a session
//! ends its waits.

use folkmoot_proto::batch::Txn;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::{MountId, Ticket, Zxid};

use crate::oracle::Oracle;
use crate::violation::{Checked, violation};

/// Checks `txn`, which is about to be applied.
pub(crate) fn logged(oracle: &Oracle, zxid: Zxid, txn: &Txn) -> Checked {
    let ended: Vec<Ticket> = txn
        .effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::EndWait { ticket } => Some(*ticket),
            _ => None,
        })
        .collect();
    let completed: Vec<Ticket> = txn.completions.iter().map(|ended| ended.ticket).collect();
    // The call of a ZooKeeper client can begin and end its wait in one transaction.
    let mount_of = |ticket: &Ticket| match oracle.waits.get(ticket) {
        Some(wait) => wait.ended.is_none().then_some(wait.mount),
        None => txn.effects.iter().find_map(|effect| match effect {
            Effect::BeginWait { mount, .. } if ticket.0 == zxid.0 => Some(*mount),
            _ => None,
        }),
    };
    for ticket in &completed {
        let open = mount_of(ticket).is_some();
        if !open || !ended.contains(ticket) {
            return Err(violation!(
                "waits",
                "zxid {zxid} completes wait {ticket}, which is {:?}",
                oracle.waits.get(ticket)
            ));
        }
    }
    for ended in &txn.completions {
        let mount = mount_of(&ended.ticket);
        let fits = match (mount, &ended.reply) {
            (_, Err(_)) => true,
            (Some(MountId::ZERO), Ok(outcome)) => matches!(
                outcome,
                Outcome::Installed
                    | Outcome::Planned(_)
                    | Outcome::PolicyAccepted
                    // The report of a shadow.
                    | Outcome::Invoked(_)
            ),
            (_, Ok(outcome)) => matches!(outcome, Outcome::Invoked(_)),
        };
        if !fits {
            return Err(violation!(
                "waits",
                "zxid {zxid} ends a wait of {mount:?} with an unsuitable outcome: {ended:?}"
            ));
        }
    }
    for ticket in &ended {
        let gone = oracle
            .waits
            .get(ticket)
            .map(|wait| wait.session)
            .is_some_and(|session| super::endings::ends(oracle, txn, session));
        if !completed.contains(ticket) && !gone {
            return Err(violation!(
                "waits",
                "zxid {zxid} ends wait {ticket} without an outcome"
            ));
        }
    }
    Ok(())
}

/// Checks `txn`, which has just been applied: no wait is left of a session that it closed.
pub(crate) fn closed(oracle: &Oracle, zxid: Zxid, txn: &Txn) -> Checked {
    for effect in &txn.effects {
        let Effect::CloseSession { session, .. } = effect else {
            continue;
        };
        let left = oracle.waits.iter().find(|(ticket, wait)| {
            let ended = txn.effects.iter().any(
                |effect| matches!(effect, Effect::EndWait { ticket: ended } if ended == *ticket),
            );
            wait.session == *session && wait.ended.is_none() && !ended
        });
        if let Some((ticket, _)) = left {
            return Err(violation!(
                "waits",
                "zxid {zxid} closes session {session}, but its wait {ticket} remains"
            ));
        }
    }
    Ok(())
}
