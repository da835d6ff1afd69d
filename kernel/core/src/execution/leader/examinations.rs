//! The examination of uploaded components, before they are installed (rule R31).

use std::collections::BTreeMap;

use folkmoot_proto::effect::Effect;
use folkmoot_proto::{Digest, Ticket};

use crate::execution::ExecutionAction;
use crate::execution::context::Context;
use crate::mutation::{self, Mutation};
use crate::state::{Upload, View};
use crate::transaction::components::finish_install;
use crate::turn::Turn;

/// Components that are being examined, and the wait for each. An upload of the same bytes that is
/// sealed later is examined again.
#[derive(Debug, Default)]
pub(super) struct Examinations(BTreeMap<Digest, Ticket>);

impl Examinations {
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Requests the examination of every committed, sealed upload that is not being examined. A new
    /// leader begins all examinations again.
    pub(super) fn examine_sealed(&mut self, cx: &mut Context) {
        let uploads = cx.state().uploads().into_iter();
        let ticket = |upload: &Upload| upload.sealed.as_ref().map(|sealed| sealed.ticket);
        let sealed: BTreeMap<Digest, Ticket> = uploads
            .filter_map(|(digest, upload)| Some((digest, ticket(upload)?)))
            .collect();
        for (&digest, ticket) in &sealed {
            if self.0.get(&digest) != Some(ticket) {
                let bytes = cx.state().component_bytes(digest).into();
                cx.act(ExecutionAction::ExamineComponent { digest, bytes });
            }
        }
        self.0 = sealed;
    }
}

/// Drops uploads without progress, and those for whose installation no request waits any longer.
pub(super) fn drop_due_uploads(turn: &mut impl Turn) {
    if !turn.may_execute()
        || mutation::is_on(Mutation::UploadsStay)
        || turn.view().due_uploads(turn.log_time()).is_empty()
    {
        return;
    }
    turn.transact(|draft| {
        let time = draft.stamp().log_time;
        for digest in draft.view().due_uploads(time) {
            draft.effect(Effect::DropUpload { digest })?;
        }
        Ok(())
    });
}

/// Installs or refuses an examined component, and completes the request that waits for it. The
/// result applies to the bytes, whichever session uploaded them.
pub(super) fn install_examined(
    turn: &mut impl Turn,
    digest: Digest,
    result: Result<String, String>,
) {
    turn.transact(|draft| {
        let mark = draft.mark();
        let installed = finish_install(draft, digest, result);
        // A component that cannot be installed is refused, so that the waiting client gets the
        // reason.
        installed.or_else(|refusal| {
            draft.roll_back(mark);
            finish_install(draft, digest, Err(refusal.to_string()))
        })
    });
}
