//! The released enum of error codes. Their facts are in the table of [`ErrorKind`].

use folkmoot_proto::ErrorKind;
use serde::{Deserialize, Serialize};

use super::exit::REFUSED;

macro_rules! codes {
    ($($code:ident)*) => {
        /// The kind of a failure, for programs. A released name never changes.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        #[expect(clippy::exhaustive_enums, reason = "released")]
        pub enum Code {
            $(#[doc = concat!("See [`ErrorKind::", stringify!($code), "`].")] $code,)*
            /// The code with which a plugin has rejected a call, or a further code of the manual.
            #[serde(untagged)]
            Plugin(String),
        }

        impl Code {
            pub fn name(&self) -> &str {
                match self { $(Self::$code => ErrorKind::$code.code(),)* Self::Plugin(name) => name }
            }
        }

        impl From<ErrorKind> for Code {
            fn from(kind: ErrorKind) -> Self {
                match kind {
                    $(ErrorKind::$code => Self::$code,)*
                    _ => Self::Plugin(kind.code().to_owned()),
                }
            }
        }
    };
}

// This list never changes, because released programs can match all variants.
codes! {
    BadPath Reserved NoNode NodeExists NoParent NotEmpty Undeletable BadVersion GuardFailed
    EphemeralParent OwnerSessionClosed TooLarge MultiRefused UnknownMount MountExists
    UnknownComponent ComponentInUse ComponentRefused WrongWorld BadMember MemberInUse UnknownMember
    BadMap UnknownMap MapExists UnknownPartition PartitionBusy TooManyPartitions NotSafe Rejected
    PluginFault PluginLoading MountThrottled DeadlineExceeded WaitCancelled MountRemoved
    SessionEnded BadTimeout DiskFull Forbidden BadAcl BadArguments MemoryFull QuotaExceeded
    TooManyViews TooManyReads Compacted WatchEnded MapRefused MemberLeft AccessDenied
    InvalidDocument DocumentChanged LockOut NoDocument WrongSecret WrongNumber NumberReused
    UnknownWait NotRenewed Configuration NoServerReachable NoLeader SessionRefused NoAnswer
    OutcomeUnknown BadReply UpgradeNeeded OldRelease Held WaitEnded GrantLost SessionLost Pending
    NotHeld NotAGrant UnknownSession SessionNeeded OwnSession UnknownOperation BadName Command
    NotReleased NotReading BadLine KeeperKilled Interrupted Stdout Runtime Zookeeper
    ZookeeperDisconnected ImportLoses TreesDiffer NoWayBack NoPlan BadPlan Exists MissingTool
    ToolFailed Sandbox ScenarioFailed RecordingInProgress LeaderChanged TooSlow BadRecording
    NothingCompared MigrationFailed DecisionsDiffer NotReady ServersNotChanged InProgress
    NotTransferred DataNeeded TokenUsed TokenExpired CertificatesNotRenewed BackupFailed AuditFlawed
    PortTaken DataDirInUse Permission OtherCluster OtherServer LaterFormat Damaged Refused
    NotStarted Panicked Removed Replaced DataLost CopiedData ServerEnded
}

impl Code {
    pub(super) fn exit(&self) -> u8 {
        let kind = ErrorKind::from_code(self.name());
        let usual = kind.and_then(|kind| kind.facts().exit_codes.first());
        usual.copied().unwrap_or(REFUSED)
    }
}

impl From<&str> for Code {
    fn from(name: &str) -> Self {
        ErrorKind::from_code(name).map_or_else(|| Self::Plugin(name.to_owned()), Self::from)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::failure::Failure;
    use crate::failure::exit::{JOB_MEANINGS, MEANINGS};

    #[test]
    fn a_released_match_covers_all_variants_of_code() {
        let codes = ErrorKind::ALL.iter().copied().map(Code::from);
        let variants = codes.filter(|code| !matches!(code, Code::Plugin(_)));
        assert_eq!(variants.count(), 133, "a new code gets no variant");
    }

    #[test]
    fn each_row_reaches_the_command_line() {
        let explained = [MEANINGS, JOB_MEANINGS].concat();
        for kind in ErrorKind::ALL {
            let (code, exits) = (kind.code(), kind.facts().exit_codes);
            let failure = Code::from(code).because("why");
            let exit = exits.first().unwrap_or(&REFUSED);
            let line = json!({"error": code, "exit": exit, "message": "why"});
            assert_eq!(serde_json::to_value(&failure).unwrap(), line);
            assert_eq!(serde_json::from_value::<Failure>(line).unwrap(), failure);
            assert_eq!(Failure::rejected(code, "by a plugin").exit, REFUSED);
            for exit in exits {
                assert!(explained.iter().any(|(known, _)| known == exit), "{code}");
            }
        }
    }
}
