//! The refusals that released programs and the log have as rejections with a code.

use crate::{ErrorKind, SessionId};

/// Declares [`KernelRefusal`]. A row has the variant with its facts, its kind, and its message.
macro_rules! kernel_refusals {
    ($(
        $(#[$doc:meta])*
        $variant:ident $({ $($fact:ident: $type:ty),* })? = $kind:ident $message:literal,
    )*) => {
        /// A refusal by the kernel for which [`crate::released::Refusal`] has no variant. A new one
        /// needs only a row here and an [`ErrorKind`], because its released form follows from its
        /// code and its facts.
        #[derive(
            Clone, Debug, PartialEq, Eq, thiserror::Error,
            rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
        )]
        pub enum KernelRefusal {$(
            $(#[$doc])*
            #[error($message)]
            $variant $({ $($fact: $type),* })?,
        )*}

        impl KernelRefusal {
            pub(crate) const KINDS: &[ErrorKind] = &[$(ErrorKind::$kind),*];

            #[must_use]
            pub const fn kind(&self) -> ErrorKind {
                match self { $(Self::$variant { .. } => ErrorKind::$kind,)* }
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
                match kind {
                    $(ErrorKind::$kind => {
                        Some(Self::$variant $({ $($fact: fact(stringify!($fact)).parse().ok()?),* })?)
                    })*
                    _ => None,
                }
            }
        }
    };
}

kernel_refusals! {
    /// The request or the wait has met a bug (rule R63). A repetition probably meets it too.
    InternalError = InternalError
        "the leader met a bug, and the request had no effect: report this, with the leader's log",
    /// The request needs a higher feature level.
    UpgradeNeeded = UpgradeNeeded
        "this needs all servers to have run this release together: upgrade or start those that \
         `folkmoot cluster status` names",
    UnknownOperation = UnknownOperation "the operations of the kernel are `revoke` and `expire`",
    BadArguments { reason: String } = BadArguments "{reason}",
    NotAGrant { path: String } = NotAGrant
        "{path} belongs to no session, so it has no lease: delete it instead",
    OwnSession = OwnSession "a session cannot expire itself: close it",
    UnknownSession { session: SessionId } = UnknownSession
        "session {session} is not open: see `folkmoot session list`",
    UnknownName = UnknownName "the component does not have this name: see `folkmoot plugin list`",
    UnknownPartition { group: String, name: String } = UnknownPartition
        "{group} has no partition named {name}: nothing was dropped",
    InvalidDocument { reason: String } = InvalidDocument "{reason}",
    DocumentChanged { version: u64, expected: u64 } = DocumentChanged
        "the access document has version {version}, not {expected}: somebody else has changed it, \
         so look at the difference again",
    /// The caller could not replace its own document.
    LockOut { denial: String } = LockOut
        "this document would lock you out, because then {denial}. Apply it as an identity that \
         keeps manage on cluster:access, or with --authority",
    /// The event to skip was delivered or skipped meanwhile.
    UnknownEvent { next: String } = UnknownEvent
        "this is not the mount's next event, so nothing was skipped: the next one is {next}",
    /// Leases of the cluster that this one has replaced can still run (rule R61).
    FormerLeases { seconds: u64 } = FormerLeases
        "this cluster has replaced another one, whose clients may still hold locks: it accepts calls, \
         members and ephemeral nodes in {seconds} s",
    /// An unrelated recipe would ignore the grants of the present one (rule R70).
    MountInUse { reason: String } = MountInUse "{reason}",
    MountChanged { version: u64, expected: u64 } = MountChanged
        "the mount has version {version}, not {expected}: somebody else has changed it, so look at it \
         again",
}
