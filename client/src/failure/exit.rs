//! The exit codes of the command line.

pub const REFUSED: u8 = 1;
pub const CONFIGURATION: u8 = 2;
pub const NO_CLUSTER: u8 = 3;
pub const UNKNOWN: u8 = 4;
pub const DIFFERENT: u8 = 5;
/// `EX_TEMPFAIL`.
pub const NO_LOCK: u8 = 75;
/// The codes that shells use for SIGINT, SIGKILL and SIGPIPE.
pub const INTERRUPTED: u8 = 130;
pub const KILLED: u8 = 137;
pub const BROKEN_PIPE: u8 = 141;

/// The exit codes of all commands, and their meanings.
#[rustfmt::skip]
pub const MEANINGS: &[(u8, &str)] = &[
    (0, "success"),
    (REFUSED, "refused, with an error code such as no-node, bad-version or that of a plugin; or a server that failed"),
    (CONFIGURATION, "invalid usage or configuration"),
    (NO_CLUSTER, "no server can be reached, or the cluster has no leader"),
    (UNKNOWN, "unknown outcome: the request may have taken effect, or its reply could not be read"),
    (DIFFERENT, "a comparison of `txn` has failed; or `plugin replay` or `import --verify` has found a difference"),
    (NO_LOCK, "the call was still waiting at the end of --wait, and was cancelled"),
    (INTERRUPTED, "interrupted"),
    (BROKEN_PIPE, "the output was closed by its reader"),
];

/// The introduction to [`JOB_MEANINGS`].
pub const JOBS: &str =
    "`hold`, `lock`, `member join` and `consume --count` exit with the code of COMMAND, or with:";

#[rustfmt::skip]
pub const JOB_MEANINGS: &[(u8, &str)] = &[
    (NO_LOCK, "COMMAND did not run, because nothing was granted in time or the session was lost; or the grant or membership was lost"),
    (126, "COMMAND cannot be executed"),
    (127, "COMMAND was not found"),
    (KILLED, "COMMAND was killed, or a process that supervises it"),
];
