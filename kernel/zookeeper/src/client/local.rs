//! Requests that need nothing from the kernel.

use folkmoot_proto::Tick;
use folkmoot_proto::zookeeper::{Identity, SESSION, SUPER};

use super::{Answer, Client, Phase};
use crate::acl::digest_identity;
use crate::jute::Write as _;
use crate::records::{self, Auth, Local};
use crate::{Shared, errors};

/// The size of a client's identities, which each of its writes repeats: about a thousand users.
const IDENTITIES_BYTES_MAX: usize = 64 * 1024;

impl Client {
    pub(super) fn authenticate(&mut self, now: Tick, xid: i32, auth: &Auth, cx: &mut Shared) {
        let is_accepted = match auth.scheme.as_str() {
            "digest" => {
                let identity = digest_identity(&auth.credentials);
                let is_super = cx.config.super_digest.as_ref() == Some(&identity.id);
                let added = [is_super.then(|| Identity::new(SUPER, "")), Some(identity)];
                for identity in added.into_iter().flatten() {
                    if !self.identities.contains(&identity) {
                        self.identities.to_mut().insert(0, identity);
                    }
                }
                let bytes = self.identities.bytes();
                if bytes > IDENTITIES_BYTES_MAX {
                    let reason = format!(
                        "its identities have {bytes} bytes, and at most {IDENTITIES_BYTES_MAX} are \
                         allowed: use several connections"
                    );
                    self.report("identities", reason, cx);
                }
                bytes <= IDENTITIES_BYTES_MAX
            }
            // The address is known.
            scheme => scheme == "ip",
        };
        let error = if is_accepted { 0 } else { errors::AUTH_FAILED };
        let mut reply = records::reply(xid, 0, error, &[]);
        match self.phase {
            Phase::Open => self.send(now, reply, cx),
            _ => self.early.append(&mut reply),
        }
        if !is_accepted {
            self.close(cx);
        }
    }

    pub(super) fn answer_local(&self, local: &Local, cx: &mut Shared) -> Answer {
        let mut body = Vec::new();
        let (mut zxid, mut error) = (cx.zxid, 0);
        match local {
            Local::Ping | Local::Close => {}
            Local::Synced(path) => body.text(records::client_path(path)),
            Local::NoSasl => body.buffer(None),
            Local::WhoAmI => {
                let identities = self
                    .identities
                    .iter()
                    .filter(|identity| identity.scheme != SESSION);
                body.count(identities.clone().count());
                for identity in identities {
                    body.text(&identity.scheme);
                    let user = identity.id.split(':').next().unwrap_or_default();
                    let is_digest = identity.scheme == "digest";
                    body.text(if is_digest { user } else { &identity.id });
                }
            }
            Local::AddWatch(path, kinds) => {
                cx.watches.add(self.id, path, *kinds);
                body.int(0);
            }
            Local::RemoveWatches {
                path,
                kinds,
                checks_only,
            } => {
                if !cx.watches.has(self.id, path, *kinds) {
                    error = errors::NO_WATCHER;
                } else if !checks_only {
                    cx.watches.remove(self.id, path, *kinds);
                }
            }
            Local::Fails(code) => error = *code,
            Local::Unknown => (zxid, error) = (u64::MAX, errors::UNIMPLEMENTED),
        }
        Answer { zxid, error, body }
    }
}
