//! The table of the refusals that programs, the log and earlier protocols have as rejections with a code.
//!
//! A new refusal is a row at the end. Its `protocol` must be one that is not released yet. Keep its facts
//! few: a variant that enlarges the frame changes the bytes of all replies.
//! `docs/internals/design-interfaces.md` has all steps.

use crate::client::KernelOperation;
use crate::handshake::Version;
use crate::{ErrorKind, SessionId};

/// Declares [`KernelRefusal`]. Each variant has its facts as fields, its message, and a row:
///
/// - `kind`: the [`ErrorKind`], which no other row has.
/// - `protocol`: the first version that has the variant. Earlier versions carry a rejection instead.
/// - `level`: the lowest feature level at which the leader returns the refusal. The log stores each refusal
///   as a rejection, which servers of all releases can apply, so a new one needs no level of its own.
/// - `sample`: facts, whose encoding the golden files pin.
macro_rules! kernel_refusals {
    (
        $(#[$attribute:meta])*
        pub enum KernelRefusal {$(
            $(#[doc = $doc:literal])*
            #[row(
                kind = $kind:ident,
                protocol = $protocol:ident,
                level = $level:literal,
                sample = $sample:tt
            )]
            #[error $message:tt]
            $variant:ident $({ $($fact:ident: $type:ty),* })?,
        )*}
    ) => {
        $(#[$attribute])*
        pub enum KernelRefusal {$(
            $(#[doc = $doc])*
            #[error $message]
            $variant $({ $($fact: $type),* })?,
        )*}

        impl KernelRefusal {
            pub(crate) const KINDS: &[ErrorKind] = &[$(ErrorKind::$kind),*];

            #[must_use]
            pub const fn kind(&self) -> ErrorKind {
                match self { $(Self::$variant { .. } => ErrorKind::$kind,)* }
            }

            /// Returns the first version of the protocol that has this variant.
            #[must_use]
            pub const fn first_version(&self) -> Version {
                match self { $(Self::$variant { .. } => Version::$protocol,)* }
            }

            /// Returns the lowest feature level at which the leader returns this refusal.
            #[must_use]
            pub const fn feature_level(&self) -> u32 {
                match self { $(Self::$variant { .. } => $level,)* }
            }

            /// Returns the sample of each row, for tests.
            #[doc(hidden)]
            #[must_use]
            pub fn samples() -> Vec<Self> {
                vec![$(Self::$variant $sample),*]
            }

            /// Returns the names and values of the fields.
            pub(crate) fn facts(&self) -> Vec<(&'static str, String)> {
                match self {$(
                    Self::$variant $({ $($fact),* })? => {
                        vec![$($((stringify!($fact), $fact.to_string())),*)?]
                    }
                )*}
            }

            /// Returns the refusal of this kind whose fields have the values that `fact` returns.
            pub(crate) fn from_facts<'a>(
                kind: ErrorKind,
                fact: impl Fn(&str) -> &'a str,
            ) -> Option<Self> {
                $(if kind == ErrorKind::$kind {
                    return Some(Self::$variant $({ $($fact: fact(stringify!($fact)).parse().ok()?),* })?);
                })*
                None
            }
        }
    };
}

kernel_refusals! {
    /// A refusal by the kernel for which [`crate::released::Refusal`] has no variant. Its released form
    /// follows from its code and its facts.
    #[derive(
        Clone, Debug, PartialEq, Eq, thiserror::Error,
        rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
    )]
    pub enum KernelRefusal {
        /// The request or the wait has met a bug (rule R63). A repetition probably meets it too.
        #[row(kind = InternalError, protocol = V4, level = 1, sample = {})]
        #[error(
            "the leader met a bug, and the request had no effect: report this, with the leader's log"
        )]
        InternalError,

        /// The request needs a higher feature level.
        #[row(kind = UpgradeNeeded, protocol = V4, level = 1, sample = {})]
        #[error(
            "this needs all servers to have run this release together: upgrade or start those that \
             `folkmoot cluster status` names"
        )]
        UpgradeNeeded,

        /// From protocol 4 on, the client writes the message. Its list can then have the refused operation,
        /// if the server or its leader runs an earlier release.
        #[row(kind = UnknownOperation, protocol = V4, level = 1, sample = {})]
        #[error(
            "a server has no operation of this name: correct the name, or upgrade the servers. This \
             release has `{}`",
            KernelOperation::NAMES.join("`, `")
        )]
        UnknownOperation,

        #[row(kind = BadArguments, protocol = V4, level = 1, sample = { reason: "wrong".into() })]
        #[error("{reason}")]
        BadArguments { reason: String },

        #[row(kind = NotAGrant, protocol = V4, level = 1, sample = { path: "/a".into() })]
        #[error("{path} belongs to no session, so it has no lease: delete it instead")]
        NotAGrant { path: String },

        #[row(kind = OwnSession, protocol = V4, level = 1, sample = {})]
        #[error("a session cannot expire itself: close it")]
        OwnSession,

        #[row(kind = UnknownSession, protocol = V4, level = 1, sample = { session: SessionId(7) })]
        #[error("session {session} is not open: see `folkmoot session list`")]
        UnknownSession { session: SessionId },

        #[row(kind = UnknownName, protocol = V4, level = 1, sample = {})]
        #[error("the component does not have this name: see `folkmoot plugin list`")]
        UnknownName,

        #[row(kind = UnknownPartition, protocol = V4, level = 2,
            sample = { group: "g".into(), name: "x".into() })]
        #[error("{group} has no partition named {name}: nothing was dropped")]
        UnknownPartition { group: String, name: String },

        #[row(kind = InvalidDocument, protocol = V4, level = 2,
            sample = { reason: "wrong".into() })]
        #[error("{reason}")]
        InvalidDocument { reason: String },

        #[row(kind = DocumentChanged, protocol = V4, level = 2,
            sample = { version: 2, expected: 1 })]
        #[error(
            "the access document has version {version}, not {expected}: somebody else has changed it, \
             so look at the difference again"
        )]
        DocumentChanged { version: u64, expected: u64 },

        /// The caller could not replace its own document.
        #[row(kind = LockOut, protocol = V4, level = 2,
            sample = { denial: "ann lacks write on /a".into() })]
        #[error(
            "this document would lock you out, because then {denial}. Apply it as an identity that \
             keeps manage on cluster:access, or with --authority"
        )]
        LockOut { denial: String },

        /// The event to skip was delivered or skipped meanwhile.
        #[row(kind = UnknownEvent, protocol = V4, level = 1, sample = { next: "none".into() })]
        #[error(
            "this is not the mount's next event, so nothing was skipped: the next one is {next}"
        )]
        UnknownEvent { next: String },

        /// Leases of the cluster that this one has replaced can still run (rule R61).
        #[row(kind = FormerLeases, protocol = V4, level = 1, sample = { seconds: 7 })]
        #[error(
            "this cluster has replaced another one, whose clients may still hold locks: it accepts calls, \
             members and ephemeral nodes in {seconds} s"
        )]
        FormerLeases { seconds: u64 },

        /// An unrelated recipe would ignore the grants of the present one (rule R70).
        #[row(kind = MountInUse, protocol = V5, level = 1, sample = { reason: "held".into() })]
        #[error("{reason}")]
        MountInUse { reason: String },

        #[row(kind = MountChanged, protocol = V5, level = 1, sample = { version: 2, expected: 1 })]
        #[error(
            "the mount has version {version}, not {expected}: somebody else has changed it, so look at it \
             again"
        )]
        MountChanged { version: u64, expected: u64 },

        /// A rollback is not declared, has failed in its trial, or has lost data there (rule R83).
        #[row(kind = NoWayBack, protocol = V6, level = 1, sample = { obstacle: "it fails".into() })]
        #[error(
            "there is no way back from this upgrade, because {obstacle}: add --no-way-back to upgrade \
             anyway"
        )]
        NoWayBack { obstacle: String },

        /// A plugin would get nodes of a higher state version than its own (rule R83).
        #[row(kind = NoMigration, protocol = V6, level = 1, sample = { from: 2, to: 1 })]
        #[error(
            "the nodes have state version {from}, and the present plugin declares no conversion back to \
             {to}: first upgrade to a version that declares it, or correct the present version"
        )]
        NewerLayout { from: u64, to: u64 },

        /// A migration deletes or revokes ephemeral nodes (rule R83).
        #[row(kind = EndsGrants, protocol = V6, level = 1, sample = { paths: "/a/b".into() })]
        #[error(
            "the migration would end grants, because it deletes or revokes {paths}: wait until they are \
             released, or add --end-grants"
        )]
        EndsGrants { paths: String },
    }
}
