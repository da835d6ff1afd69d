//! Checks that an operation which declares `grants` does what clients expect
//! (`docs/extend/grants.md`).
//!
//! Each check continues a scenario at one of its [examples](super::examples), with the calls of a client
//! library.

use std::collections::BTreeSet;

use folkmoot_proto::released::{Refusal, Reply};
use folkmoot_proto::reply::Outcome;
use serde::{Deserialize, Serialize};

use super::Stage as _;
use super::changes::Changes;
use super::examples::Example;
use super::recipe::{Calls, result};

/// The only operation to which clients add [`WAIT_MS`].
pub(super) const ACQUIRE: &str = "acquire";
pub(super) const WAIT_MS: &str = "wait_ms";
/// The number of further sessions that ask for a grant, until one is refused.
const RIVALS_MAX: usize = 100;
/// A limit for a wait, and a line that outlasts it.
const SHORT_WAIT_MS: u64 = 10;
const OUTLAST_SHORT_WAIT: &str = "!wait 0.02";

/// The result of the checks of one operation.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Findings {
    pub(crate) operation: String,
    /// The ways in which the operation fails its clients.
    pub(crate) breaches: BTreeSet<String>,
    /// Risks, and the parts of the contract that could not be checked.
    pub(crate) warnings: BTreeSet<String>,
}

/// Checks an operation at its examples. `start` returns a stage without any calls.
pub(super) fn check(
    operation: &str,
    examples: &[Example],
    start: impl Fn() -> Changes,
) -> Findings {
    let mut findings = Findings {
        operation: operation.to_owned(),
        ..Findings::default()
    };
    let own = examples.iter().filter(|it| it.operation == operation);
    let (waited, granted): (Vec<_>, Vec<_>) = own.partition(|example| example.has_waited);
    for example in &granted {
        let checked = Probe::new(start(), example, &mut findings).check_release();
        findings.breaches.extend(checked.err());
    }
    // This needs other stages: while rivals ask and time passes, a grant can end or be counted again.
    let mut needs_refusal = operation == ACQUIRE;
    for example in granted.iter().chain(&waited) {
        if operation != ACQUIRE || (example.has_waited && !needs_refusal) {
            break;
        }
        let mut probe = Probe::new(start(), example, &mut findings);
        let checked = probe.check_waiting();
        needs_refusal &= !probe.has_seen_refusal;
        findings.breaches.extend(checked.err());
    }
    if granted.is_empty() {
        let advice = "it was not checked: add a scenario in which a call gets a grant immediately";
        findings.warnings.insert(advice.to_owned());
    } else if needs_refusal && findings.breaches.is_empty() {
        let advice = "`wait_ms` was not checked: add a scenario in which a call must wait";
        findings.warnings.insert(advice.to_owned());
    }
    findings
}

/// The part of a reply that clients read, and send to `release`.
#[derive(Deserialize, Serialize)]
struct Grant {
    token: u64,
    guard: String,
}

/// The checks at one example. An error is a breach that prevents further ones.
struct Probe<'a> {
    stage: Changes,
    example: &'a Example,
    findings: &'a mut Findings,
    /// Whether a call has found the grant unavailable.
    has_seen_refusal: bool,
}

impl<'a> Probe<'a> {
    fn new(stage: Changes, example: &'a Example, findings: &'a mut Findings) -> Self {
        Self {
            stage,
            example,
            findings,
            has_seen_refusal: false,
        }
    }

    /// Checks the grant itself, and its release.
    fn check_release(&mut self) -> Result<(), String> {
        self.example.prepare(&mut self.stage)?;
        let grant = self.obtain()?;
        self.release(&grant)?;
        self.check_late_release(&grant)
    }

    /// Checks the calls of `acquire` that find the grant unavailable.
    fn check_waiting(&mut self) -> Result<(), String> {
        let example = self.example;
        example.prepare(&mut self.stage)?;
        if example.has_waited {
            let reply = self.ask(&example.session, Some(0))?;
            return self.check_refusal(&example.session, reply);
        }
        // `check_release` reports a reply that is no grant.
        let Some(grant) = grant_in(&self.ask(&example.session, None)?) else {
            return Ok(());
        };
        let Some((rival, reply)) = self.exhaust()? else {
            return Ok(());
        };
        // Another rejection can mean that this session lacks something which the holder has.
        if reply.is_err() && !is_held(&reply) {
            let _ = self.send_release(&grant)?;
            if matches!(self.ask(&rival, Some(0))?, Ok(Outcome::Invoked(_))) {
                self.breach_of_refusal(reply);
            }
            return Ok(());
        }
        let can_wait = is_held(&reply);
        self.check_refusal(&rival, reply)?;
        if can_wait {
            self.check_handover(&rival, &grant)?;
        }
        Ok(())
    }

    /// Checks that a release serves a waiting request. A recipe may have reasons to let it wait on, so only
    /// a later request shows that the grant was free.
    fn check_handover(&mut self, waiter: &str, grant: &Grant) -> Result<(), String> {
        if !is_waiting(&self.ask(waiter, None)?) {
            return Ok(());
        }
        let _ = self.send_release(grant)?;
        self.stage.act(waiter, OUTLAST_SHORT_WAIT)?;
        if !is_waiting(&self.calls()?.reply(waiter)) {
            return Ok(());
        }
        let latecomer = self.introduce("late rival".to_owned())?;
        let overtakes = grant_in(&self.ask(&latecomer, Some(0))?).is_some();
        if overtakes || grant_in(&self.calls()?.reply(waiter)).is_some() {
            let breach = "after a `release`, a request keeps waiting although the grant is free: serve \
                          the queue in `release`";
            self.findings.breaches.insert(breach.to_owned());
        }
        Ok(())
    }

    /// Gives a further session the identity of the example, and returns its name. That must contain a
    /// space, which no name in a scenario does.
    fn introduce(&mut self, name: String) -> Result<String, String> {
        if let Some(identity) = self.example.identity() {
            self.stage.act(&name, identity)?;
        }
        Ok(name)
    }

    /// Makes the call of the example, as a client does that cannot wait.
    fn try_example(&mut self) -> Result<Reply, String> {
        let example = self.example;
        let wait_ms = (example.operation == ACQUIRE).then_some(0);
        self.ask(&example.session, wait_ms)
    }

    /// Gets the grant of the example, and checks its token.
    fn obtain(&mut self) -> Result<Grant, String> {
        let example = self.example;
        let mut reply = self.try_example()?;
        if example.operation == ACQUIRE && reply.is_err() {
            self.findings.breaches.insert(format!(
                "with `\"wait_ms\": 0`, a call for something free gets {}: accept this argument",
                shown(reply)
            ));
            reply = self.ask(&example.session, None)?;
        }
        let Some(grant) = grant_in(&reply) else {
            return Err(format!(
                "a call gets {}: reply with the number `token` and the string `guard`",
                shown(reply)
            ));
        };
        if !self.is_in_force(&grant)? {
            let Grant { token, guard } = grant;
            return Err(format!(
                "no node {guard} has the czxid {token}: reply with the path of the grant's node below \
                 the mount, and with its czxid as the token"
            ));
        }
        Ok(grant)
    }

    /// Lets further sessions ask without waiting. Returns the first one that gets no grant, and its reply.
    fn exhaust(&mut self) -> Result<Option<(String, Reply)>, String> {
        for number in 1..=RIVALS_MAX {
            let rival = self.introduce(format!("rival {number}"))?;
            let reply = self.ask(&rival, Some(0))?;
            if !matches!(reply, Ok(Outcome::Invoked(_))) {
                return Ok(Some((rival, reply)));
            }
        }
        Ok(None)
    }

    /// Checks the `reply` to a session that cannot get the grant now, and then a limited wait.
    fn check_refusal(&mut self, session: &str, reply: Reply) -> Result<(), String> {
        self.has_seen_refusal = true;
        if !is_held(&reply) {
            self.breach_of_refusal(reply);
            return Ok(());
        }
        let _ = self.ask(session, Some(SHORT_WAIT_MS))?;
        self.stage.act(session, OUTLAST_SHORT_WAIT)?;
        match self.calls()?.reply(session) {
            Ok(Outcome::Invoked(_)) | Err(Refusal::DeadlineExceeded) => {}
            reply if is_held(&reply) => {}
            reply => {
                self.findings.breaches.insert(format!(
                    "after its `wait_ms`, a call for something unavailable has the result {}: give \
                     the wait this deadline",
                    shown(reply)
                ));
            }
        }
        Ok(())
    }

    fn breach_of_refusal(&mut self, reply: Reply) {
        self.has_seen_refusal = true;
        self.findings.breaches.insert(format!(
            "with `\"wait_ms\": 0`, a call for something unavailable has the result {}: reject it \
             with `held`",
            shown(reply)
        ));
    }

    fn release(&mut self, grant: &Grant) -> Result<(), String> {
        match self.send_release(grant)? {
            Ok(Outcome::Invoked(_)) if self.is_in_force(grant)? => Err(format!(
                "the node {} outlives its `release`: delete it",
                grant.guard
            )),
            Ok(Outcome::Invoked(_)) => Ok(()),
            reply => Err(format!(
                "`release` with only `token` and `guard` has the result {}: accept these arguments",
                shown(reply)
            )),
        }
    }

    /// Releases an ended grant again. The session first asks for the next one, because a recipe that
    /// compares only the sessions would end that.
    fn check_late_release(&mut self, ended: &Grant) -> Result<(), String> {
        let next = grant_in(&self.try_example()?);
        let reply = self.send_release(ended)?;
        if let Some(next) = next
            && !self.is_in_force(&next)?
        {
            let breach = "a late `release` ends the next grant: compare the token with the node's \
                        czxid, and reject with `not-holder`";
            self.findings.breaches.insert(breach.to_owned());
        } else if !is_rejected(&reply, "not-holder") {
            self.findings.warnings.insert(format!(
                "a late `release` has the result {}: reject it with `not-holder`",
                shown(reply)
            ));
        }
        Ok(())
    }

    fn ask(&mut self, session: &str, wait_ms: Option<u64>) -> Result<Reply, String> {
        let example = self.example;
        let mut arguments = example.arguments.clone();
        arguments.extend(wait_ms.map(|millis| (WAIT_MS.to_owned(), millis.into())));
        self.call(session, &example.operation, &arguments)
    }

    fn send_release(&mut self, grant: &Grant) -> Result<Reply, String> {
        let example = self.example;
        self.call(&example.session, "release", grant)
    }

    fn call(
        &mut self,
        session: &str,
        operation: &str,
        arguments: &impl Serialize,
    ) -> Result<Reply, String> {
        let line = format!("{operation} {}", crate::ui::json(arguments));
        self.stage.act(session, &line)?;
        Ok(self.calls()?.reply(session))
    }

    fn is_in_force(&mut self, grant: &Grant) -> Result<bool, String> {
        Ok(self.calls()?.czxid(&grant.guard) == Some(grant.token))
    }

    fn calls(&mut self) -> Result<&mut Calls, String> {
        let calls = self.stage.calls_of_built();
        calls.ok_or_else(|| "the scenario has another result in a second run".to_owned())
    }
}

fn grant_in(reply: &Reply) -> Option<Grant> {
    match reply {
        // Serde would also accept an array.
        Ok(Outcome::Invoked(json)) if json.trim_ascii_start().starts_with(b"{") => {
            serde_json::from_slice(json).ok()
        }
        _ => None,
    }
}

fn is_waiting(reply: &Reply) -> bool {
    matches!(reply, Ok(Outcome::Waiting(_)))
}

fn is_held(reply: &Reply) -> bool {
    is_rejected(reply, "held")
}

fn is_rejected(reply: &Reply, expected: &str) -> bool {
    matches!(reply, Err(Refusal::Rejected { code, .. }) if code == expected)
}

fn shown(reply: Reply) -> String {
    match result(reply) {
        (text, message) if message.is_empty() => format!("`{text}`"),
        (code, message) => format!("`{code}` ({message})"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Report, run};
    use crate::commands::plugin::project::component::Component;

    /// Tests a guest of this repository with one scenario, or without any.
    fn test(guest: &str, scenario: Option<&str>) -> Report {
        let guests = xtask::build_guests(|name| name == guest).unwrap();
        let component = Component::read(&guests.join(format!("{guest}.wasm"))).unwrap();
        let project = tempfile::tempdir().unwrap();
        let directory = project.path().join("scenarios");
        if let Some(scenario) = scenario {
            std::fs::create_dir(&directory).unwrap();
            std::fs::write(directory.join("one.txt"), scenario).unwrap();
        }
        run(&directory, component.examine().unwrap()).unwrap()
    }

    #[test]
    fn the_standard_recipes_and_the_examples_keep_the_contract() {
        let zones = xtask::root().join("examples/reboot-permits/scenarios/zones.txt");
        let zones = std::fs::read_to_string(zones).unwrap();
        for (guest, scenario) in [
            ("lock", None),
            ("election", None),
            ("semaphore", None),
            ("examples/once-per-period", None),
            ("examples/reboot-permits", Some(zones.as_str())),
        ] {
            let grants = test(guest, scenario).grants;
            let is_kept = |it: &super::Findings| it.breaches.is_empty() && it.warnings.is_empty();
            assert!(matches!(&grants[..], [one] if is_kept(one)), "{grants:?}");
        }
    }

    #[test]
    fn each_flaw_of_a_mutex_is_found() {
        let guest = "for-tests/flawed-mutex";
        let flaws = [
            ("none", 0, ""),
            ("refuses-wait-ms", 1, "accept this argument"),
            ("ignores-wait-ms", 1, "`waits`: reject it with `held`"),
            (
                "other-code",
                1,
                "`full` (it is taken): reject it with `held`",
            ),
            ("no-deadline", 1, "give the wait this deadline"),
            ("no-guard", 1, "the string `guard`"),
            ("wrong-token", 1, "its czxid as the token"),
            ("release-wants-name", 1, "accept these arguments"),
            ("release-keeps-node", 1, "outlives its `release`"),
            ("release-ignores-token", 1, "ends the next grant"),
            ("forgets-waiters", 1, "serve the queue in `release`"),
            ("release-never-rejects", 0, "reject it with `not-holder`"),
            ("brief-and-wants-name", 1, "accept these arguments"),
            ("counts-repeats", 0, "`wait_ms` was not checked"),
        ];
        for (flaw, breaches, part) in flaws {
            let scenario = format!("!configure {flaw}\nacquire\n=> $grant\n");
            let grants = test(guest, Some(&scenario)).grants;
            let all = grants[0].breaches.iter().chain(&grants[0].warnings);
            let all = String::from_iter(all.map(String::as_str));
            assert_eq!(grants[0].breaches.len(), breaches, "{flaw}: {all}");
            assert!(all.contains(part), "{flaw}: {all}");
            assert_eq!(all.is_empty(), part.is_empty(), "{flaw}: {all}");
        }
    }
}
