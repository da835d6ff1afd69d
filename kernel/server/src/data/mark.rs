//! The stage that writes the commit mark (rule R77).
//!
//! The write goes to the page cache, but even that can wait for a disk. So the network stage must
//! not make it. In the log stage, each commit would wait for the sync of later entries.

use folkmoot_replication::driver::ConsensusInput;
use folkmoot_replication::log::CommitMark;
use folkmoot_storage::MarkFile;
use tokio::sync::mpsc;

use crate::error::RunError;
use crate::fatal::Fatal;

/// Writes marks, each with a sync if its flag is set, until the network stage has ended.
pub(crate) async fn run(
    mut file: MarkFile,
    mut inbox: mpsc::UnboundedReceiver<(CommitMark, bool)>,
    inputs: mpsc::UnboundedSender<ConsensusInput>,
    fatal: Fatal,
) {
    let write_all = async {
        while let Some((mark, sync)) = inbox.recv().await {
            folkmoot_stages::hand_off();
            file.write(mark, sync)?;
            // This fails only while the server stops.
            let _ = inputs.send(ConsensusInput::Marked);
        }
        folkmoot_stages::hand_off();
        file.close()
    };
    if let Err(error) = write_all.await {
        let reason = format!("cannot write or remove the commit mark: {error}");
        fatal.report(RunError::Disk { reason });
    }
}
