//! The certificates and tokens that clients use, and that expire soon.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use folkmoot_proto::access::{Access, Credential, Proof, ROOT, Rights, Team, is_join_identity};

use crate::lock::lock;
use crate::problems::{ProblemKind, Problems};
use crate::tls::expiry::Expiry;

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);
/// The longest time before an expiry from which the status warns.
const NOTICE: Duration = Duration::from_secs(14 * 24 * 3600);
/// The time for which a credential counts as in use, so that it does between two daily jobs.
const IN_USE: Duration = Duration::from_secs(25 * 3600);
/// The same once its identity uses a later one. An open connection is checked each minute.
const REPLACED: Duration = Duration::from_secs(70);
/// The identities of one team that are kept: those whose credentials expire first.
const OF_TEAM_MAX: usize = 32;
/// The identities that the problem names.
const NAMED_MAX: usize = 16;

/// The credential of each identity that expires first. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Expiring(Arc<Mutex<BTreeMap<String, Used>>>);

#[derive(Debug)]
struct Used {
    team: Option<Team>,
    proof: Proof,
    expires: SystemTime,
    /// Whether that is the expiry of an intermediate authority.
    is_issuer: bool,
    last: SystemTime,
    is_replaced: bool,
}

impl Expiring {
    /// Records a use of a credential, with the expiry of its token or of each certificate in its chain.
    pub(crate) fn observe(
        &self,
        access: Option<&Access>,
        credential: &Credential,
        chain: &[Expiry],
        now: SystemTime,
    ) {
        // A program renews shorter ones, and a connection keeps the former one until that expires.
        let is_near = |it: &Expiry| it.lifetime >= 2 * DAY && it.is_near(now, NOTICE);
        // A client can send an expired certificate that its chain does not need.
        let valid = chain.iter().enumerate().filter(|(_, it)| now < it.at);
        let Some((position, first)) = valid.min_by_key(|&(_, it)| (!is_near(it), it.at)) else {
            return;
        };
        let expires = first.at;
        let (identity, mut all) = (&credential.identity, lock(&self.0));
        let known = all.get_mut(identity);
        if let Some(earlier) = known.filter(|known| known.expires < expires) {
            earlier.is_replaced = true;
            return;
        }
        let left = expires.duration_since(now).unwrap_or_default();
        // Commands create these for their own use.
        let is_temporary = is_join_identity(identity) || identity == ROOT && left <= HOUR;
        if is_temporary || !is_near(first) {
            return;
        }
        let team = access.and_then(|access| access.identity_team(identity));
        let used = Used {
            team: team.clone(),
            proof: credential.proof,
            expires,
            is_issuer: position > 0,
            last: now,
            is_replaced: false,
        };
        if all.insert(identity.clone(), used).is_none() {
            let own = all.iter().filter(|(_, used)| used.team == team);
            let is_full = own.clone().count() > OF_TEAM_MAX;
            let latest = own.max_by_key(|(_, used)| used.expires).filter(|_| is_full);
            if let Some(name) = latest.map(|(name, _)| name.clone()) {
                all.remove(&name);
            }
        }
    }

    /// Begins, updates or ends the problem.
    pub(crate) fn review(&self, access: Option<&Access>, problems: &Problems) {
        problems.update(
            ProblemKind::ClientExpiry,
            self.warning(access, SystemTime::now()),
        );
    }

    fn warning(&self, access: Option<&Access>, now: SystemTime) -> Option<String> {
        let mut all = lock(&self.0);
        all.retain(|identity, used| {
            let kept = if used.is_replaced { REPLACED } else { IN_USE };
            let hash = access.zip(used.proof.hash());
            let is_revoked = hash.is_some_and(|(it, hash)| it.document().revoked.contains(&hash))
                || Rights::new(access, identity).is_revoked();
            let is_removed = matches!(used.proof, Proof::Token(_))
                && hash.is_some_and(|(it, hash)| !it.document().token.contains_key(&hash));
            now < used.expires.min(used.last + kept) && !is_revoked && !is_removed
        });
        let mut sorted = Vec::from_iter(all.iter());
        sorted.sort_by_key(|(_, used)| used.expires);
        // Each team is named once before any is named twice.
        let mut teams = BTreeSet::new();
        let (first, further): (Vec<_>, Vec<_>) = sorted
            .into_iter()
            .partition(|(_, used)| teams.insert(used.team.clone()));
        let named = first.into_iter().chain(further).take(NAMED_MAX);
        let mut parts = Vec::from_iter(named.map(|(identity, used)| used.describe(identity, now)));
        parts.extend((all.len() > NAMED_MAX).then(|| "further ones expire too".to_owned()));
        (!parts.is_empty()).then(|| parts.join("; "))
    }
}

impl Used {
    fn describe(&self, identity: &str, now: SystemTime) -> String {
        let kind = match self.proof {
            Proof::Token(_) => "token",
            _ if self.is_issuer => "certificate from an intermediate CA",
            Proof::Key(_) | Proof::None => "certificate",
        };
        let left = self.expires.duration_since(now).unwrap_or_default();
        let time = match left.as_secs() / DAY.as_secs() {
            0 => "a day".to_owned(),
            days => format!("{} days", days + 1),
        };
        let subject = folkmoot_proto::released::expiry_subject(identity);
        format!("{subject}a {kind} that expires within {time}: replace it")
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::Digest;

    use super::*;

    fn at(hours: u32) -> SystemTime {
        SystemTime::UNIX_EPOCH + hours * HOUR
    }

    #[test]
    fn only_credentials_that_need_a_person_cause_a_warning() {
        for (identity, lifetime, left, warns) in [
            ("pay/api", 9000, 336, false),
            ("pay/api", 9000, 335, true),
            ("pay/api", 9000, 0, false),
            ("spiffe://a/b", 24, 1, false),
            ("spiffe://a/b", 168, 56, false),
            ("spiffe://a/b", 168, 41, true),
            ("join:4", 9000, 2, false),
            ("root", 9000, 1, false),
            ("root", 9000, 2, true),
        ] {
            let (all, now) = (Expiring::default(), at(lifetime - left));
            all.observe(
                None,
                &Credential::named(identity),
                &[Expiry::new(Some(at(0)), at(lifetime))],
                now,
            );
            assert_eq!(all.warning(None, now).is_some(), warns, "{identity} {left}");
        }
    }

    #[test]
    fn a_warning_ends_once_the_credential_is_unused_replaced_or_revoked() {
        let (all, hash) = (Expiring::default(), Digest([1; 32]));
        let credential = Credential {
            proof: Proof::Token(hash),
            ..Credential::named("pay")
        };
        let observe = |expires, now| {
            all.observe(
                None,
                &credential,
                &[Expiry::new(None, at(expires))],
                at(now),
            )
        };
        let warns = |now| all.warning(None, at(now)).is_some();
        observe(100, 0);
        assert_eq!([warns(24), warns(25)], [true, false]);
        observe(100, 30);
        observe(9000, 30);
        assert_eq!([warns(30), warns(31)], [true, false]);
        observe(100, 40);
        let without_token = Access::from_stored(1, "{}".to_owned());
        assert_eq!(all.warning(without_token.as_ref(), at(40)), None);
        let key = Credential {
            proof: Proof::Key(hash),
            ..Credential::named("pay")
        };
        all.observe(None, &key, &[Expiry::new(None, at(100))], at(40));
        assert!(all.warning(without_token.as_ref(), at(40)).is_some());
        let access = Access::from_stored(1, format!(r#"{{"revoked":["{hash}"]}}"#));
        assert_eq!(all.warning(access.as_ref(), at(40)), None);
    }

    #[test]
    fn r55_the_expiring_credentials_of_a_team_hide_none_of_another() {
        let json = r#"{"role":{"pay":{"members":["pay/*"]},"shop":{"members":["shop/*"]}}}"#;
        let (all, access) = (Expiring::default(), Access::from_stored(1, json.to_owned()));
        for number in 1..=100 {
            let team = if number == 100 { "pay" } else { "shop" };
            let credential = Credential::named(&format!("{team}/{number}"));
            all.observe(
                access.as_ref(),
                &credential,
                &[Expiry::new(None, at(number))],
                at(0),
            );
        }
        assert_eq!(lock(&all.0).len(), OF_TEAM_MAX + 1);
        let warning = all.warning(access.as_ref(), at(0)).unwrap();
        assert!(
            warning.starts_with("\"shop/1\"") && warning.contains("pay/100"),
            "{warning}"
        );
    }
}
