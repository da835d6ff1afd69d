//! The requests of clients to the standard recipes.

use folkmoot_proto::client::{Guard, Operation};

use super::NAMES;
use crate::client::Client;
use crate::client::session::{Asked, Hold, Purpose, Session, Wanted};
use crate::ctx::Ctx;
use crate::dice::Dice;
use crate::invariants::barriers;
use crate::runtime::Known;

/// Returns what a client asks a recipe for, and the arguments for it.
fn random_wanted(dice: &mut Dice) -> (Wanted, String) {
    let name = dice.below(NAMES).to_string();
    let (recipe, shares, more) = match dice.below(12) {
        0..5 => (Known::Lock, Known::Lock.shares(), String::new()),
        5 => (Known::Lock, 1, ",\"shared\":true".to_owned()),
        6..8 => {
            let permits = dice.between(1, Known::Semaphore.shares());
            let more = format!(",\"permits\":{permits}");
            (Known::Semaphore, permits, more)
        }
        8..10 => {
            let more = format!(",\"id\":\"c\",\"priority\":{}", dice.below(3));
            (Known::Election, 1, more)
        }
        _ => {
            let participants = barriers::participants(&name);
            let more = format!(",\"participants\":{participants}");
            (Known::Barrier, 1, more)
        }
    };
    let arguments = format!("\"name\":\"{name}\"{more}");
    let wanted = Wanted {
        recipe,
        name,
        shares,
    };
    (wanted, arguments)
}

impl Client {
    /// Returns the guard of a grant that this session has, or that an earlier session had.
    pub(super) fn random_guard(&mut self, place: usize) -> Option<Guard> {
        let dice = &mut self.workload.dice;
        let stale = dice.pick(&self.workload.stale).cloned();
        let held = dice.pick(&self.sessions[place].holds);
        let held = held.map(|hold| hold.guard.clone());
        match dice.chance(300) {
            true => stale.or(held),
            false => held.or(stale),
        }
    }

    /// Asks a recipe for a grant, releases one, or cancels a request.
    pub(super) fn ask_grant(&mut self, ctx: &Ctx, place: usize) {
        let dice = &mut self.workload.dice;
        let session = &mut self.sessions[place];
        let held = dice.below(session.holds.len() as u64 + 1) as usize;
        let lets_go = |hold: &Hold| !session.clings_to(ctx, hold);
        if session.holds.get(held).is_some_and(lets_go) && dice.chance(600) {
            return release(session, held);
        }
        let is_acquire = |asked: &Asked| matches!(asked.purpose, Purpose::Acquire(_));
        let mut acquires = session.asked.iter().filter(|(_, asked)| is_acquire(asked));
        if let Some((id, _)) = acquires.next()
            && dice.chance(100)
        {
            // If the grant came first, the session has it after all.
            let id = *id;
            return session.core.abandon(id);
        }
        let (wanted, arguments) = random_wanted(dice);
        let has =
            |hold: &Hold| (hold.wanted.recipe, &hold.wanted.name) == (wanted.recipe, &wanted.name);
        // Only of a semaphore can one session use several grants.
        let has_all = wanted.recipe != Known::Semaphore && session.holds.iter().any(has);
        if has_all || session.asked.len() > 2 {
            return;
        }
        let wait_ms = match dice.below(4) {
            0 => "0".to_owned(),
            // The other participants may never come.
            1 if wanted.recipe != Known::Barrier => "null".to_owned(),
            _ => dice.between(50, 3_000).to_string(),
        };
        let (acquire, _) = wanted.recipe.grants_by();
        let operation = Operation::Invoke {
            mount: wanted.recipe.mount().to_owned(),
            operation: acquire.to_owned(),
            payload: format!("{{{arguments},\"wait_ms\":{wait_ms}}}").into_bytes(),
        };
        session.ask(operation, Vec::new(), Purpose::Acquire(wanted));
    }

    /// Puts items into a queue, takes some, or uses a delivery, which may have ended.
    pub(super) fn ask_queue(&mut self, place: usize) {
        let value = self.workload.value();
        let dice = &mut self.workload.dice;
        let queue = dice.below(2);
        let deliveries = &mut self.workload.deliveries;
        let (operation, payload) = match dice.below(10) {
            0..4 => {
                let delay_ms = dice.pick(&[0, 0, 300]).copied().unwrap_or(0);
                let payload =
                    format!("{{\"name\":\"{queue}\",\"items\":[{value}],\"delay_ms\":{delay_ms}}}");
                ("put", payload)
            }
            4..7 => {
                let (max, wait_ms) = (dice.between(1, 3), dice.between(0, 2_000));
                let timeout_ms = dice.between(100, 3_000);
                let last = deliveries.pop().filter(|_| dice.chance(500));
                let ack = last.unwrap_or_else(|| "null".to_owned());
                let payload = format!(
                    "{{\"name\":\"{queue}\",\"max\":{max},\"wait_ms\":{wait_ms},\
                     \"timeout_ms\":{timeout_ms},\"ack\":{ack}}}"
                );
                ("take", payload)
            }
            _ if deliveries.is_empty() => return,
            _ => {
                let chosen = dice.below(deliveries.len() as u64) as usize;
                let operation = dice.pick(&["ack", "ack", "ack", "extend", "release"]);
                // A token that is kept will be used again.
                let receipt = match dice.chance(300) {
                    true => deliveries[chosen].clone(),
                    false => deliveries.swap_remove(chosen),
                };
                (operation.copied().unwrap_or("ack"), receipt)
            }
        };
        let purpose = match operation {
            "take" => Purpose::Take,
            _ => Purpose::Plain,
        };
        let operation = Operation::Invoke {
            mount: Known::Queue.mount().to_owned(),
            operation: operation.to_owned(),
            payload: payload.into_bytes(),
        };
        self.sessions[place].ask(operation, Vec::new(), purpose);
    }

    /// Waits at a latch, or closes it, counts it down or opens it.
    pub(super) fn ask_latch(&mut self, place: usize) {
        let dice = &mut self.workload.dice;
        let name = dice.below(NAMES);
        let (operation, more) = match dice.below(10) {
            0..5 => {
                let wait_ms = dice.pick(&[0, 500, 3_000]).copied().unwrap_or(0);
                ("wait", format!(",\"wait_ms\":{wait_ms}"))
            }
            5..7 => ("close", format!(",\"count\":{}", dice.between(1, 3))),
            7..9 => ("count_down", String::new()),
            _ => ("open", String::new()),
        };
        self.invoke(
            place,
            Known::Latch,
            operation,
            format!("{{\"name\":\"{name}\"{more}}}"),
        );
    }

    /// Takes permits of a rate limit.
    pub(super) fn ask_permits(&mut self, place: usize) {
        let dice = &mut self.workload.dice;
        let (name, permits) = (dice.below(NAMES), dice.between(1, 5));
        let wait_ms = dice.pick(&["0", "500", "3000", "null"]).copied();
        let wait_ms = wait_ms.unwrap_or("0");
        let payload =
            format!("{{\"name\":\"{name}\",\"permits\":{permits},\"wait_ms\":{wait_ms}}}");
        self.invoke(place, Known::RateLimit, "take", payload);
    }

    /// Checks a change of a mount without making it, or runs a candidate beside its recipe.
    pub(super) fn ask_trial(&mut self, place: usize) {
        let dice = &mut self.workload.dice;
        let Some(active) = dice.pick(&Known::ALL).copied() else {
            return;
        };
        let other = dice.pick(&Known::ALL).copied().filter(|_| dice.chance(400));
        let candidate = other.unwrap_or(active);
        let operation = match dice.chance(500) {
            true => Operation::CheckMount {
                path: active.mount().to_owned(),
                digest: candidate.digest(),
                config: candidate.configuration().to_vec(),
            },
            // Its instance would remember what is undone.
            false if candidate == Known::Ledger => return,
            false => Operation::Shadow {
                mount: active.mount().to_owned(),
                digest: candidate.digest(),
                millis: dice.between(100, 3_000) as u32,
            },
        };
        self.sessions[place].ask(operation, Vec::new(), Purpose::Plain);
    }

    fn invoke(&mut self, place: usize, recipe: Known, operation: &str, payload: String) {
        let operation = Operation::Invoke {
            mount: recipe.mount().to_owned(),
            operation: operation.to_owned(),
            payload: payload.into_bytes(),
        };
        self.sessions[place].ask(operation, Vec::new(), Purpose::Plain);
    }

    /// Releases the grants of all sessions, one in each turn, so that no client waits forever.
    pub(in crate::client) fn release_all(&mut self) {
        for session in &mut self.sessions {
            if session.is_open() && !session.holds.is_empty() {
                release(session, 0);
            }
        }
    }
}

/// Releases a grant. The session stops using it immediately, and uses it again only if the request
/// fails.
fn release(session: &mut Session, held: usize) {
    let hold = session.holds.remove(held);
    session.released.insert(hold.key());
    session.forget(&hold);
    session.ask(hold.release(), Vec::new(), Purpose::Release(hold));
}
