//! Reports on backups, and the restore of a cluster. The caller reads and writes the states,
//! because only the server's crate has their formats.

use std::path::{Path, PathBuf};

use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::{ClusterId, LogIndex, Term, Zxid};
use serde::{Deserialize, Serialize};

use crate::init::{self, Plan};
use crate::{Code, Failure, Notes};

/// A backup that was written or verified.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Summary {
    pub file: String,
    pub zxid: Zxid,
    pub nodes: u64,
    /// Only a local file has a size.
    pub bytes: Option<u64>,
    /// In hexadecimal digits.
    pub state_hash: String,
    #[serde(flatten)]
    pub rescue: Option<Rescue>,
}

/// The end of the log from which a state was rescued, and the damage that was found.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Rescue {
    pub last_term: Term,
    pub last_index: LogIndex,
    pub damage: Vec<String>,
}

/// A state that was found in backups.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Found {
    pub nodes: u64,
    pub restored_zxid: Zxid,
    /// The time of its last transaction, in RFC 3339; `None` if the backups do not record it.
    pub restored_time: Option<String>,
    /// The reason the state is, or can be, older than the requested one.
    pub loss: Option<String>,
}

/// A cluster to create from a state.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Restore {
    pub plan: Plan,
    pub directory: PathBuf,
    pub found: Found,
    pub accept_loss: bool,
    /// The highest zxid of any earlier cluster that the backups or the operator name.
    pub after_zxid: Zxid,
}

/// A restored cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Restored {
    pub cluster: ClusterId,
    pub directory: PathBuf,
    /// The zxid at which the cluster begins.
    pub zxid: Zxid,
    #[serde(flatten)]
    pub found: Found,
}

impl Restore {
    /// Creates the files of the cluster. It begins beyond the zxids of all earlier clusters, because
    /// fencing tokens must not repeat: `first_zxid` returns that zxid for the highest known one.
    /// `write_state` adds the state to the directory with the other files. Only the state shows for how
    /// long former leases can run, so `write_state` must also set `grants_from` in the bootstrap files
    /// if the cluster is to wait for them.
    pub fn run(
        mut self,
        first_zxid: impl FnOnce(Zxid) -> Option<Zxid>,
        write_state: impl FnOnce(&Path, Zxid) -> Result<(), Failure>,
        note: Notes<'_>,
    ) -> Result<Restored, Failure> {
        if let Some(loss) = &self.found.loss {
            if !self.accept_loss {
                let text = format!("{loss}: to restore that state all the same, add --accept-loss");
                return Err(Code::BackupFailed.because(text));
            }
            note(format!("warning: {loss}"));
        }
        // The cluster whose certificates continue can be a restored one.
        let former = self.plan.authority.as_ref().and_then(|directory| {
            let bytes = folkmoot_io::input::read(directory.join("bootstrap.json")).ok()?;
            Bootstrap::from_bytes(&bytes).ok()?.restored
        });
        let known = self.after_zxid.max(self.found.restored_zxid);
        let known = known.max(former.unwrap_or_default());
        let text = format!("too few zxids are left after {known}: check --after-zxid");
        let zxid = first_zxid(known).ok_or_else(|| Failure::configuration(text))?;
        self.plan.restored = Some(zxid);
        let created = init::create(&self.plan, &self.directory, |files| {
            write_state(files, zxid)
        })?;
        Ok(Restored {
            cluster: created.cluster,
            directory: self.directory,
            zxid,
            found: self.found,
        })
    }
}
