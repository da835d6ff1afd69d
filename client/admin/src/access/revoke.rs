//! Revocations, which either take effect or fail (rule R54).

use std::collections::BTreeSet;

use folkmoot_client::Session;
use folkmoot_client::access::AccessControl;
use folkmoot_client_core::remaining_servers;
use folkmoot_proto::access::{Document, Exported, Revocations, Rights};
use folkmoot_proto::ended::ENDED_SESSIONS_MAX;
use folkmoot_proto::{Digest, ServerId};

use super::Report;
use super::credentials::existing;
use super::secrets::{Revocable, check_owner, unknown};
use crate::inspect::sessions::read_failure;
use crate::issued::Listed;
use crate::servers::is_quorum;
use crate::status::{ClusterStatus, ConsensusRole};
use crate::{Admin, Code, Failure};

/// The digits of a key's hash that the status shows, and that a revocation needs at least.
pub const SHORT_KEY_DIGITS: usize = 12;

/// The owners of names and hashes, as far as they can be found outside the document.
#[derive(Default)]
struct Owners {
    names: BTreeSet<String>,
    /// The keys and tokens of open sessions, and the issued keys of clients.
    clients: BTreeSet<Digest>,
    servers: BTreeSet<Digest>,
    /// The keys and tokens of all open sessions and issued certificates.
    seen: BTreeSet<Digest>,
    /// Whether the cluster is below the feature level of revoked servers' keys.
    is_former_level: bool,
}

impl Admin<'_> {
    /// Revokes all of these for ever, or none. `issued` is the authority's list, if it is at hand.
    pub async fn revoke_all(
        &self,
        session: &Session,
        secrets: &[Revocable],
        issued: &[Listed],
        is_dry_run: bool,
    ) -> Result<Report, Failure> {
        let revoked = self.revoke_listing_unknown(session, secrets, issued, is_dry_run);
        Ok(revoked.await?.0)
    }

    /// Like [`Self::revoke_all`], but also returns the hashes that match no known key or token.
    pub async fn revoke_listing_unknown(
        &self,
        session: &Session,
        secrets: &[Revocable],
        issued: &[Listed],
        is_dry_run: bool,
    ) -> Result<(Report, Vec<Digest>), Failure> {
        let secrets = &self.with_whole_hashes(session, secrets, issued).await?;
        let mut owners = self.owners(session, secrets).await?;
        for Listed { identity, key, .. } in issued {
            owners.seen.insert(*key);
            // No client's name in a certificate has a space.
            if !identity.contains(' ') {
                owners.names.insert(identity.clone());
            }
            if secrets.contains(&Revocable::Hash(*key))
                || secrets.contains(&Revocable::AnyKey(*key))
            {
                check_owner(key, identity)?;
                match identity.contains(' ') {
                    false => owners.clients.insert(*key),
                    true => owners.servers.insert(*key),
                };
            }
        }
        let edit = |former: &Exported| {
            let mut next = (existing(former)?, former.revocations.clone());
            for secret in secrets {
                owners.check_spelling(secret, &next.0)?;
            }
            for secret in secrets {
                owners.revoke(secret, &mut next)?;
            }
            Ok(next)
        };
        let (mut report, former, next) = self.change_access(session, is_dry_run, edit).await?;
        let mut hashes = Vec::new();
        if let Some(former) = former {
            let find = |secret| owners.unknown_hash(secret, former.document());
            hashes.extend(secrets.iter().filter_map(find));
        }
        let doubts = hashes.iter().map(|hash| doubt(hash, next.revocations()));
        report.warnings.extend(doubts);
        for secret in secrets {
            if let Revocable::UnseenName(name) = secret
                && Rights::new(Some(&next), name).roles().next().is_none()
            {
                report.warnings.push(format!(
"{name} matches the members of no role: check the spelling. For a server, revoke its key"
));
            }
        }
        Ok((report, hashes))
    }

    /// Replaces each name that is the beginning of a known key's hash by that hash.
    async fn with_whole_hashes(
        &self,
        session: &Session,
        secrets: &[Revocable],
        issued: &[Listed],
    ) -> Result<Vec<Revocable>, Failure> {
        if !secrets
            .iter()
            .any(|one| matches!(one, Revocable::Name(name) if is_short_hash(name)))
        {
            return Ok(secrets.to_vec());
        }
        let mut known = AccessControl::new(session)
            .export()
            .await?
            .revocations
            .server_keys;
        known.extend(self.status().await?.keys().into_values());
        known.extend(issued.iter().map(|listed| listed.key));
        secrets
            .iter()
            .map(|one| with_whole_hash(one, &known))
            .collect()
    }

    /// Asks only for the facts that these arguments need, because a server that is down delays the status.
    async fn owners(&self, session: &Session, secrets: &[Revocable]) -> Result<Owners, Failure> {
        let unclear = BTreeSet::from_iter(secrets.iter().filter_map(|secret| match secret {
            Revocable::Hash(hash) | Revocable::AnyKey(hash) => Some(*hash),
            _ => None,
        }));
        let has_name = secrets.iter().any(|one| matches!(one, Revocable::Name(_)));
        let (mut owners, session) = (Owners::default(), session.linearizable());
        if unclear.is_empty() && !has_name {
            return Ok(owners);
        }
        for open in session.sessions().await.map_err(read_failure)? {
            if let Some(hash) = open.proof.hash().filter(|hash| unclear.contains(hash)) {
                check_owner(hash, open.identity.as_deref().unwrap_or_default())?;
                owners.clients.insert(hash);
            }
            owners.seen.extend(open.proof.hash());
            owners.names.extend(open.identity);
        }
        if has_name {
            // An earlier release has no such list.
            let ended = session.ended_sessions(None, ENDED_SESSIONS_MAX).await;
            owners.names.extend(
                ended
                    .into_iter()
                    .flatten()
                    .filter_map(|ended| ended.identity),
            );
        }
        for hash in &unclear {
            Revocable::in_pem(&self.config.ca, *hash, hash).transpose()?;
        }
        if !unclear.is_empty() {
            let status = self.status().await?;
            owners.servers = status.keys().into_values().collect();
            owners
                .servers
                .extend(status.servers().flat_map(|own| &own.issuers));
            owners.is_former_level = check_level(&status).is_err();
        }
        Ok(owners)
    }

    /// Checks that the cluster continues without the `revoked` keys, and moves the leadership away from
    /// them. Returns a warning for each server that stops.
    pub(super) async fn prepare_servers(
        &self,
        revoked: &BTreeSet<Digest>,
        is_dry_run: bool,
    ) -> Result<Vec<String>, Failure> {
        let status = self.status().await?;
        let (stopping, remaining) = split_servers(&status, revoked)?;
        let leader = status.serving()?;
        if stopping.contains(&leader.server) && !is_dry_run {
            let next = remaining.into_iter().find(|id| leader.voters.contains(id));
            // This only saves an election, and needs a further right.
            if let Err(failure) = self.transfer(next).await {
                (self.note)(format!(
                    "the cluster will have to elect a leader: {failure}"
                ));
            }
        }
        let warning = |id| {
            format!(
                "server {id} cannot run until it has a new key: issue one with `folkmoot certificate {id} --out DIR`"
            )
        };
        Ok(stopping.into_iter().map(warning).collect())
    }

    /// Warns of servers whose keys are in the list for clients.
    pub(super) async fn ineffective_revocations(&self, revoked: &BTreeSet<Digest>) -> Vec<String> {
        if revoked.is_empty() {
            return Vec::new();
        }
        let status = self.status().await.unwrap_or_default();
        let mut keys = status.keys();
        keys.retain(|id, key| {
            revoked.contains(key) && status.servers().any(|own| own.server == *id)
        });
        let warning = |(id, key)| {
            format!(
                "`revoked` lists the key of server {id}, where it has no effect: run `folkmoot auth revoke {key}`"
            )
        };
        keys.into_iter().map(warning).collect()
    }
}

fn is_short_hash(text: &str) -> bool {
    text.len() >= SHORT_KEY_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn with_whole_hash(secret: &Revocable, known: &BTreeSet<Digest>) -> Result<Revocable, Failure> {
    let digits = match secret {
        Revocable::Name(name) if is_short_hash(name) => name.to_ascii_lowercase(),
        _ => return Ok(secret.clone()),
    };
    let mut found = known
        .iter()
        .filter(|key| key.to_string().starts_with(&digits));
    match (found.next(), found.next()) {
        (Some(key), None) => Ok(Revocable::Hash(*key)),
        _ => Err(Failure::configuration(format!(
            "nothing was revoked, because no known key begins with {digits}, or several do: pass \
             all 64 digits. The logs of a server's peers have those of its former keys. Only if \
             this is the name of an identity, use --unseen"
        ))),
    }
}

impl Owners {
    /// Refuses a hash that shares a run of digits with a known one, which chance does not explain.
    /// Any other unknown hash can belong to a former server, or come from another tool.
    fn check_spelling(&self, secret: &Revocable, document: &Document) -> Result<(), Failure> {
        let Revocable::Hash(hash) = secret else {
            return Ok(());
        };
        let known = || {
            self.seen
                .iter()
                .chain(&self.servers)
                .chain(document.token.keys())
        };
        if known().any(|key| key == hash) {
            return Ok(());
        }
        let typed = hash.to_string();
        let runs = BTreeSet::from_iter(typed.as_bytes().windows(SHORT_KEY_DIGITS));
        for key in known().map(Digest::to_string) {
            let mut own = key.as_bytes().windows(SHORT_KEY_DIGITS);
            if own.any(|run| runs.contains(run)) {
                return Err(Failure::configuration(format!(
                    "nothing was revoked, because {hash} is mistyped: the known hash is {key}"
                )));
            }
        }
        Ok(())
    }

    fn unknown_hash(&self, secret: &Revocable, former: &Document) -> Option<Digest> {
        let Revocable::Hash(hash) = secret else {
            return None;
        };
        let is_known = self.servers.contains(hash)
            || self.clients.contains(hash)
            || former.token.contains_key(hash);
        (!is_known).then_some(*hash)
    }

    fn revoke(
        &self,
        secret: &Revocable,
        (document, further): &mut (Document, Revocations),
    ) -> Result<(), Failure> {
        match secret {
            Revocable::Key(key) => _ = document.revoked.insert(*key),
            Revocable::ServerKey(key) => _ = further.server_keys.insert(*key),
            Revocable::Token(hash) => {
                // After a typing error, the real token would stay valid.
                if document.token.remove(hash).is_none() && !document.revoked.contains(hash) {
                    return Err(Failure::configuration(
                        "the cluster has no such token, so nothing was revoked: it is mistyped, or \
                         has expired",
                    ));
                }
                document.revoked.insert(*hash);
            }
            Revocable::AnyKey(hash) | Revocable::Hash(hash) => {
                let has_client =
                    document.token.remove(hash).is_some() || self.clients.contains(hash);
                let is_new =
                    document.revoked.insert(*hash) || matches!(secret, Revocable::AnyKey(_));
                // Nobody uses the former key of a server, but its thief could.
                if self.servers.contains(hash) || (is_new && !has_client && !self.is_former_level) {
                    further.server_keys.insert(*hash);
                }
            }
            Revocable::Name(name) | Revocable::UnseenName(name) => {
                // A pattern such as `ops/*` matches a mistyped name too.
                let is_known = self.names.contains(name)
                    || further.identities.contains(name)
                    || document
                        .role
                        .values()
                        .any(|role| role.members.contains(name))
                    || document.token.values().any(|token| token.identity == *name);
                if !is_known && matches!(secret, Revocable::Name(_)) {
                    return Err(unknown(name));
                }
                further.identities.insert(name.clone());
            }
        }
        Ok(())
    }
}

/// Returns the warning for an unknown hash, whose revocation may have no effect.
fn doubt(hash: &Digest, next: &Revocations) -> String {
    match next.server_keys.contains(hash) {
        false => format!(
            "{hash} is revoked only for clients: if it is the key of a server, revoke its \
             certificate, or apply a file that has it in `revoked_server_keys`"
        ),
        true => format!(
            "no open session and no server has the hash {hash}: check it for typing errors. It \
             must be that of a key or token, and not the fingerprint of a certificate"
        ),
    }
}

/// Fails if the servers that have answered are below the level of [`Revocations`].
pub(super) fn check_level(status: &ClusterStatus) -> Result<(), Failure> {
    let levels = status
        .servers()
        .filter_map(|own| Some(own.health.as_ref()?.feature_level));
    match levels.max() {
        Some(..Revocations::FEATURE_LEVEL) => Err(Code::UpgradeNeeded.because(format!(
            "names and the keys of servers can be revoked only from feature level {}: upgrade and \
             start all servers",
            Revocations::FEATURE_LEVEL
        ))),
        _ => Ok(()),
    }
}

/// Returns the servers that have a revoked key, and the working ones that have another. Fails if the
/// cluster could lose its majority.
fn split_servers(
    status: &ClusterStatus,
    revoked: &BTreeSet<Digest>,
) -> Result<(Vec<ServerId>, Vec<ServerId>), Failure> {
    let (leader, mut keys) = (status.serving()?, status.keys());
    for own in status.servers() {
        // A revoked issuer stops a server as its own key would.
        if let Some(issuer) = own.issuers.iter().find(|key| revoked.contains(*key)) {
            keys.insert(own.server, *issuer);
        }
    }
    let listed = Vec::from_iter(leader.servers.iter().map(|listed| listed.server));
    let working = status
        .servers()
        .filter(|own| own.role != ConsensusRole::Recovering);
    let working = Vec::from_iter(working.map(|own| own.server));
    let is_enough = |servers: &[ServerId]| is_quorum(status, leader, servers);
    if let Some(remaining) = remaining_servers(&listed, &working, &keys, revoked, is_enough) {
        let stopping = keys.iter().filter(|(_, key)| revoked.contains(*key));
        return Ok((stopping.map(|(id, _)| *id).collect(), remaining));
    }
    Err(Code::NotReady.because(
        "nothing was revoked, because too few working voters have another key: start all servers, give \
         them new keys with `folkmoot cluster rotate-certificates` (in Kubernetes, with a new Secret), \
         and then revoke the former key by its hash",
    ).and_all(keys.iter().map(|(id, key)| format!("  server {id} has the key {key}")).collect::<Vec<_>>()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::tests::leader_of;
    use crate::status::{Answer, Endpoint};

    /// Each letter is the key of a voter, and `-` is a voter that is down. Its capital is its issuer.
    fn may_revoke(keys: &str, revoked: &str) -> bool {
        let mut status = ClusterStatus::default();
        for (id, key) in (1..).zip(keys.bytes()).filter(|(_, key)| *key != b'-') {
            let mut own = leader_of(&vec!["voter"; keys.len()]);
            (own.server, own.key) = (ServerId(id), Some(Digest([key; 32])));
            own.issuers = vec![Digest([key.to_ascii_uppercase(); 32])];
            let (endpoint, answer) = (id.to_string(), Answer::Server(own.into()));
            status.endpoints.push(Endpoint { endpoint, answer });
        }
        let revoked = revoked.bytes().map(|key| Digest([key; 32])).collect();
        split_servers(&status, &revoked).is_ok()
    }

    #[test]
    fn r54_a_short_hash_names_exactly_one_key() {
        let mut twin = [1; 32];
        twin[31] = 2;
        let known = [[0xab; 32], [1; 32], twin].map(Digest).into();
        let whole = |text: &str| with_whole_hash(&Revocable::Name(text.to_owned()), &known).ok();
        assert_eq!(
            whole("ababababABAB"),
            Some(Revocable::Hash(Digest([0xab; 32])))
        );
        assert_eq!(whole("abab"), Some(Revocable::Name("abab".to_owned())));
        assert_eq!(whole("010101010101"), None);
        assert_eq!(whole("abababababac"), None);
    }

    #[test]
    fn r54_a_hash_that_servers_still_accept_causes_a_warning() {
        let secret = Revocable::Hash(Digest([1; 32]));
        for (is_former_level, expected) in [(true, "only for clients"), (false, "fingerprint")] {
            let owners = Owners {
                is_former_level,
                ..Owners::default()
            };
            let mut next = (Document::default(), Revocations::default());
            owners.revoke(&secret, &mut next).unwrap();
            let hash = owners.unknown_hash(&secret, &Document::default()).unwrap();
            let doubt = doubt(&hash, &next.1);
            assert!(doubt.contains(expected), "{doubt}");
        }
    }

    #[test]
    fn r54_a_revocation_leaves_a_majority() {
        for (keys, revoked) in [
            ("abc", "a"),
            ("abc", "A"),
            ("ab-", "c"),
            ("a", "x"),
            ("abcde", "ab"),
        ] {
            assert!(may_revoke(keys, revoked), "{keys} {revoked}");
        }
        for (keys, revoked) in [
            ("a", "a"),
            ("ab", "b"),
            ("aaa", "a"),
            ("ab-", "a"),
            ("abc", "ab"),
            ("abc", "aB"),
        ] {
            assert!(!may_revoke(keys, revoked), "{keys} {revoked}");
        }
    }
}
