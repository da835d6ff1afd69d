//! The lines for a recipe's capabilities, and for what it sees through them.

use chrono::DateTime;
use folkmoot_proto::capability::Capability;

use super::{Calls, MOUNT, first_word, result};

impl Calls {
    /// Executes a line if it is one of these. They need no mount, so they can precede `!configure`.
    pub(super) fn change_surroundings(&mut self, line: &str) -> Option<Result<(), String>> {
        let (word, rest) = first_word(line);
        Some(match word {
            "!allow" => self.allow(rest),
            "!withdraw" => self.withdraw(rest),
            "!date" => parse_date(rest).map(|millis| self.server.set_wall_time(millis)),
            "!set" => {
                let (path, text) = first_word(rest);
                let set = self.server.set_node(&mut self.admin, path, text.as_bytes());
                set.map_err(|refusal| refusal.to_string())
            }
            "!delete" => {
                let deleted = self.server.delete_node(&mut self.admin, rest);
                deleted.map_err(|refusal| refusal.to_string())
            }
            "!member" => self.set_member(rest),
            _ => return None,
        })
    }

    /// Checks the results `revoked` and `not revoked`. A recipe can also reject with the code `revoked`.
    pub(super) fn check_revocation(
        &mut self,
        name: &str,
        expected: &str,
    ) -> Option<Result<(), String>> {
        let must_be_revoked = match expected {
            "revoked" if result(self.reply(name)).0 != expected => true,
            "not revoked" => false,
            _ => return None,
        };
        let session = self.session(name).client.session;
        Some(
            match (must_be_revoked, self.server.has_revoked_grant(session)) {
                (true, false) => {
                    Err("expected revoked, but the session has no revoked grant".to_owned())
                }
                (false, true) => {
                    Err("expected not revoked, but the session has a revoked grant".to_owned())
                }
                _ => Ok(()),
            },
        )
    }

    fn allow(&mut self, capability: &str) -> Result<(), String> {
        Capability::parse(capability).map_err(|error| error.to_string())?;
        if !self.is_mounted {
            self.early_capabilities.push(capability.to_owned());
            return Ok(());
        }
        let allowed = self.server.allow(&mut self.admin, MOUNT, capability);
        allowed.map_err(|refusal| refusal.to_string())
    }

    fn withdraw(&mut self, capability: &str) -> Result<(), String> {
        Capability::parse(capability).map_err(|error| error.to_string())?;
        if !self.is_mounted {
            self.early_capabilities.retain(|it| it != capability);
            return Ok(());
        }
        let withdrawn = self.server.withdraw(&mut self.admin, MOUNT, capability);
        withdrawn.map_err(|refusal| refusal.to_string())
    }

    fn set_member(&mut self, words: &str) -> Result<(), String> {
        let [group, name, state] = Vec::from_iter(words.split_whitespace())[..] else {
            return Err("write !member GROUP NAME STATE".to_owned());
        };
        let changed = self.server.set_member(group, name, state);
        changed.map_err(|refusal| refusal.to_string())
    }
}

/// Returns the milliseconds since 1970.
fn parse_date(text: &str) -> Result<u64, String> {
    let date = DateTime::parse_from_rfc3339(text).ok();
    let millis = date.and_then(|date| u64::try_from(date.timestamp_millis()).ok());
    millis.ok_or_else(|| format!("invalid date {text:?}: write one such as 2027-01-05T10:00:00Z"))
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::rc::Rc;

    use super::super::super::changes::{Changes, Plugin};
    use super::super::super::play;
    use super::*;
    use crate::commands::plugin::project::component::Component;

    const SCENARIO: &str = r#"
        !allow clock
        !date 1970-01-01T00:00:01Z
        !configure {}
        !wait 2
        now
        => 3000
        !withdraw clock
        now
        => not-granted

        !allow group:db
        !member db a suspect
        members {"group": "db"}
        => [["a", "suspect", false]]

        !allow read:/fleet
        !allow revoke
        bob: acquire {"name": "a", "path": "/fleet/open"}
        bob: => waits
        !set /fleet/open two words
        bob: => $grant
        read {"path": "/fleet/open"}
        => "two words"
        !delete /fleet/open
        list {"path": "/fleet"}
        => []
        bob: => not revoked
        preempt {"path": "holders/a"}
        bob: => revoked
    "#;

    #[test]
    fn a_scenario_sets_what_the_capabilities_show() {
        let guests = xtask::build_guests(|name| name == "for-tests/gate").unwrap();
        let gate = Component::read(&guests.join("for-tests/gate.wasm")).unwrap();
        let gate = Rc::new(Plugin::new(gate.examine().unwrap()).unwrap());
        let run = |text: &str| play(text, &mut Changes::start(&gate, Path::new("scenarios")));
        assert_eq!(run(SCENARIO), Ok(()));
        for (line, part) in [
            ("bob: => not revoked", "has a revoked grant"),
            ("ann: => revoked", "no revoked grant"),
            ("!allow outside", "use revoke, clock"),
            ("!member db a tired", "use alive"),
            ("!member db", "GROUP NAME STATE"),
            ("!set fleet", "path"),
        ] {
            let (_, reason) = run(&format!("{SCENARIO}{line}")).unwrap_err();
            assert!(reason.contains(part), "{line}: {reason}");
        }
    }

    #[test]
    fn a_date_has_a_time_and_an_offset() {
        assert_eq!(parse_date("1970-01-02T01:00:00+01:00"), Ok(86_400_000));
        for wrong in ["2027-01-05", "2027-01-05T10:00:00", "1969-12-31T23:59:59Z"] {
            assert!(parse_date(wrong).is_err(), "{wrong}");
        }
    }
}
