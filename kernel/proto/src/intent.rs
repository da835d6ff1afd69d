//! Descriptions of requests, which the log carries for the audit log (rule R57). They change no
//! state, and contain no values, payloads or secrets. Since feature level 2.

use crate::access::Credential;
use crate::{ServerId, SessionId};

/// The number of targets that an intent lists.
pub const TARGETS_MAX: usize = 16;
/// The size at which a text of an intent is cut.
pub const TEXT_BYTES_MAX: usize = 1024;
/// The identity in the announcement of a failed login. No client can have it.
pub const UNPROVED: &str = "";

/// A request that the effects of its transaction do not show.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub struct Intent {
    /// The kind of the request, such as `call` or `mount`.
    pub operation: String,
    /// The operation of a plugin, a member, a component or a server; or empty.
    pub name: String,
    /// Paths, or other targets as the access document writes them.
    pub targets: Vec<String>,
    /// The number of targets beyond [`TARGETS_MAX`].
    pub omitted: u32,
}

impl Intent {
    /// Creates an intent with one target.
    #[must_use]
    pub fn new(operation: &str, name: &str, target: &str) -> Self {
        let mut intent = Self::default();
        intent.set(operation, name, [target]);
        intent
    }

    /// Replaces the content, within the limits. It reuses the memory, because the leader does this
    /// for every write.
    pub fn set<'a>(
        &mut self,
        operation: &str,
        name: &str,
        targets: impl IntoIterator<Item = &'a str>,
    ) {
        replace(&mut self.operation, operation);
        replace(&mut self.name, name);
        let mut targets = targets.into_iter();
        let mut count = 0;
        for target in targets.by_ref().take(TARGETS_MAX) {
            if count == self.targets.len() {
                self.targets.push(String::new());
            }
            if let Some(kept) = self.targets.get_mut(count) {
                replace(kept, target);
            }
            count += 1;
        }
        self.targets.truncate(count);
        self.omitted = u32::try_from(targets.count()).unwrap_or(u32::MAX);
    }
}

fn replace(kept: &mut String, text: &str) {
    let (first, rest) = text.split_at(text.floor_char_boundary(TEXT_BYTES_MAX));
    kept.clear();
    kept.push_str(first);
    if !rest.is_empty() {
        kept.push('…');
    }
}

/// A request that is no write, such as a backup. Its server begins it once this is committed.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Announcement {
    pub id: AnnouncementId,
    pub credential: Credential,
    /// `None` for a request on a control stream.
    pub session: Option<SessionId>,
    pub intent: Intent,
}

/// The reason why a server has refused an announced request. Since feature level 3.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Refused {
    /// The error code, such as `access-denied`.
    pub code: String,
    pub reason: String,
    /// The number of earlier refusals of this team and operation that have no line.
    pub unlogged: u64,
}

impl Refused {
    /// Creates a refusal, and cuts its reason.
    #[must_use]
    pub fn new(code: &str, reason: &impl ToString) -> Self {
        let mut kept = String::new();
        replace(&mut kept, &reason.to_string());
        Self {
            code: code.to_owned(),
            reason: kept,
            unlogged: 0,
        }
    }

    /// Creates a refusal for lack of a right, or of a valid credential.
    #[must_use]
    pub fn denied(reason: &impl ToString) -> Self {
        Self::new(crate::ErrorKind::AccessDenied.code(), reason)
    }
}

/// The id by which a server recognises its announcement in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct AnnouncementId {
    pub server: ServerId,
    /// The run of the server's process (rule R20).
    pub run: u64,
    pub number: u64,
}

crate::compact_struct!(Intent {
    operation,
    name,
    targets,
    omitted
});
crate::compact_struct!(Announcement {
    id,
    credential,
    session,
    intent
});
crate::compact_struct!(AnnouncementId {
    server,
    run,
    number
});
crate::compact_struct!(Refused {
    code,
    reason,
    unlogged
});
