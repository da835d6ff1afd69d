//! The public types that the release added. This module only has to compile.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::{Debug, Display};

use folkmoot_client::access::*;
use folkmoot_client::*;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Reads the fields of structs that can gain further ones.
macro_rules! open_structs {
    ($($name:ident $traits:tt { $($field:ident: $type:ty),* $(,)? })*) => {$(
        opaque! { $name $traits }
        const _: fn($name) = |value| {
            $(let _: $type = value.$field;)*
        };
    )*};
}

structs! {
    Credential [Clone, Debug, Eq, Serialize, DeserializeOwned] {
        identity: String, proof: Proof, address: Option<String>,
    }
    CutSession [Clone, Debug, Eq, Serialize, DeserializeOwned] {
        session: SessionId, identity: String, reason: String,
    }
    Decision [Clone, Debug, Eq, Serialize, DeserializeOwned] { permitted: bool, reason: String }
    Document [Clone, Debug, Default, Eq, Serialize, DeserializeOwned] {
        revoked: BTreeSet<Digest>, role: BTreeMap<String, Role>, quota: BTreeMap<String, Quota>,
        token: BTreeMap<Digest, Token>,
    }
    Gauge [Copy, Debug, Eq, Serialize, DeserializeOwned] { used: u64, limit: Option<u64> }
    ListedServer [Clone, Debug, Eq] {
        server: ServerId, role: String, peer_address: String, client_address: String,
        replaces: Option<ServerId>,
    }
    Preview [Clone, Debug, Default, Eq, Serialize, DeserializeOwned] {
        refused: Option<String>, cut: u64, sessions: Vec<CutSession>,
    }
    Quota [Clone, Debug, Default, Eq, Serialize, DeserializeOwned] {
        on: Vec<String>, nodes: Option<u64>, bytes: Option<u64>, mounts: Option<u64>,
    }
    QuotaUsage [Clone, Debug, Eq, Serialize, DeserializeOwned] {
        on: Vec<String>, nodes: Gauge, bytes: Gauge, mounts: Gauge,
    }
    Role [Clone, Debug, Default, Eq, Serialize, DeserializeOwned] {
        members: Vec<String>, read: Vec<String>, call: Vec<String>, write: Vec<String>,
        manage: Vec<String>, sessions: Option<u64>, watches: Option<u64>,
        writes_per_second: Option<u64>,
    }
    RoleUsage [Clone, Debug, Default, Eq, Serialize, DeserializeOwned] {
        sessions: Option<Gauge>, watches: Option<Gauge>, writes_per_second: Option<Gauge>,
    }
    Token [Clone, Debug, Eq, Serialize, DeserializeOwned] { identity: String, expires: WallTime }
    Versioned [Clone, Debug, Eq, Serialize, DeserializeOwned] {
        version: u64, document: Option<Document>,
    }
    Whoami [Clone, Debug, Eq, Serialize, DeserializeOwned] {
        credential: Credential, version: u64, roles: BTreeMap<String, Role>,
    }
}

open_structs! {
    ChangedPartitions [Clone, Debug, Eq, Serialize] { zxid: Zxid, partitions: Vec<PartitionId> }
    ClientProcess [Clone, Debug, Default, Eq, Serialize] {
        host: Option<String>, pid: Option<u32>, program: Option<String>, address: Option<String>,
    }
    EndedSession [Clone, Debug, Eq, Serialize] {
        id: SessionId, identity: Option<String>, server: ServerId, timeout_ms: u32,
        opened: Option<WallTime>, process: ClientProcess, ended: WallTime, zxid: Zxid,
        cause: EndCause, explanation: String, ephemerals: u32, waits: u32, paths: Vec<String>,
    }
    EndpointReport [Clone, Debug, Eq] { endpoint: EndpointStatus, health: Option<ServerHealth> }
    GroupConfig [Copy, Debug, Default, Eq, Serialize, DeserializeOwned] {
        retention_ms: Option<u64>,
    }
    NewPartition [Clone, Debug, Eq, Serialize, DeserializeOwned] { name: String, label: String }
    Problem [Clone, Debug, Default, Eq, Serialize, DeserializeOwned] {
        code: String, message: String, count: u64, age_ms: u64, is_present: bool,
    }
    ServerHealth [Clone, Debug, Default, Eq, Serialize, DeserializeOwned] {
        last_term: Term, last_zxid: Zxid, feature_level: u32, state_bytes: u64,
        state_bytes_max: u64, problems: Vec<Problem>,
    }
    SessionInfo [Clone, Debug, Eq, Serialize] {
        id: SessionId, identity: Option<String>, proof: Proof, cut: Option<String>,
        server: ServerId, timeout_ms: u32, opened: Option<WallTime>, process: ClientProcess,
        ephemerals: u32, waits: u32, expiring: bool, revoked: Vec<String>,
        paths: Option<Vec<String>>,
    }
    Usages [Clone, Debug, Eq, Serialize, DeserializeOwned] {
        server: ServerId, quotas: BTreeMap<String, QuotaUsage>, roles: BTreeMap<String, RoleUsage>,
    }
}

enums! {
    Proof [Copy, Debug, Default, Eq, Serialize, DeserializeOwned] {
        None, Key(inner: Digest), Token(inner: Digest),
    }
    Right [Copy, Debug, Ord, Display, Serialize, DeserializeOwned] { Read, Call, Write, Manage }
}

opaque! {
    AccessControl [Clone, Debug]
    AccessError [Clone, Eq, Error]
    EndCause [Clone, Debug, Default, Eq, Serialize]
    LastConnection [Copy, Debug, Eq, Serialize]
    Transport [Copy, Debug, Eq, Display]
}

// These enums can gain variants, but their variants cannot gain fields.
const _: fn(String, ReadError, CallError) = |text, read, call| {
    use LastConnection::{Closed, Lost, Open, Unknown};
    let _ = [Transport::Quic, Transport::Tcp];
    let _ = [AccessError::UpgradeNeeded, AccessError::Changed];
    let _ = [AccessError::Read(read), AccessError::Replace(call)];
    let _ = [Unknown, Open, Lost, Closed].map(|connection| EndCause::Silent {
        silent_ms: 0_u64,
        connection,
        delayed_by_outage: false,
        delayed_by_detector: Some(text.clone()),
    });
    let _ = [EndCause::Closed, EndCause::Replaced, EndCause::Expired];
    let _ = EndCause::Operator { now: false };
    let _ = EndCause::Revoked {
        grant: text.clone(),
    };
    let _ = EndCause::CutOff { reason: text };
};

// The fixture of 6c3d24b matches these two under their former names.
const _: fn(ServerChange) -> MemberChange = |change| change;
const _: fn(ChangeRefused) -> MembersRefused = |refused| refused;

const _: fn(&AttemptError) -> Option<&str> = AttemptError::denial;
const _: WatchEnd = WatchEnd::ACCESS_DENIED;

/// The release made the names of a0d3d01 work again.
mod former_names {
    use super::*;

    const _: fn(Cancelled, LockError, LockGuard) -> (CancelOutcome, GrantError, GrantGuard) =
        |a, b, c| (a, b, c);
    const _: fn(MultiDone, PolicyChoice, Written) -> (MultiResult, PolicyConfig, SetResult) =
        |a, b, c| (a, b, c);
    const _: fn(Standing, StandingChanges, MemberId) -> (SessionState, StateChanges, ServerId) =
        |a, b, c| (a, b, c);
    const _: fn(SubOutcome, Unanswered) -> (TreeOutcome, NoResponse) = |a, b| (a, b);
    const _: (Cancelled, MapError, Unanswered) =
        (Cancelled::InTime, MapError::TaskGone, Unanswered::TaskGone);
    const _: [Refusal; 2] = [Refusal::OwnerNotOpen, Refusal::DeadlinePassed];
    const _: (WatchEnd, MoveReason) = (WatchEnd::Unwatched, MoveReason::Return);

    const _: fn(Session, Group, Lock, PartitionMap, PolicyChoice) =
        |session, group, lock, map, choice| {
            drop(async move {
                let _: (Standing, StandingChanges) =
                    (session.standing(), session.standing_changes());
                let _: Result<(), WriteError> = session.try_policy(choice).await;
                let _: Result<Zxid, WriteError> = session.choose_detector("a", None).await;
                let _: Result<Zxid, WriteError> = group.forget("a").await;
                let _: Result<MapChanges, MapError> = map.follow().await;
                let _: Result<Option<LockGuard>, LockError> =
                    lock.acquire_within(crate::LONG).await;
            });
        };
}
