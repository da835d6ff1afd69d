//! The examination of uploaded components, before they are installed (rule R31).

use std::collections::BTreeSet;

use folkmoot_proto::effect::Effect;
use folkmoot_proto::{Digest, Ticket};

use crate::access::team_of;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::execution::leader::jobs::Job;
use crate::mutation::{self, Mutation};
use crate::plugin::PluginRuntime;
use crate::state::View;
use crate::transaction::components::{claimed_digest, finish_install};
use crate::turn::{Turn, Work};

/// The waits for the uploads that are being examined.
#[derive(Debug, Default)]
pub(in crate::execution::leader) struct Examinations(BTreeSet<Ticket>);

impl Examinations {
    #[cfg(test)]
    pub(in crate::execution::leader) fn len(&self) -> usize {
        self.0.len()
    }

    /// Requests the examination of committed, sealed uploads. A team has one at a time, so that teams
    /// take turns at the compiler (rule R55). A new leader begins all examinations again.
    pub(in crate::execution::leader) fn examine_sealed(&mut self, cx: &mut Context) {
        let uploads = cx.state().uploads().into_iter();
        let sealed = uploads.filter_map(|(key, upload)| {
            let ticket = upload.sealed.as_ref()?.ticket;
            // Without its wait, an upload is about to be dropped.
            let session = cx.state().wait(ticket)?.session;
            Some((ticket, key, team_of(cx.state(), session)))
        });
        let mut sealed: Vec<_> = sealed.collect();
        sealed.sort_unstable();
        let (begun, mut busy) = (core::mem::take(&mut self.0), BTreeSet::new());
        for (ticket, key, team) in sealed {
            let is_next = team.is_none_or(|team| busy.insert(team));
            if begun.contains(&ticket) {
                self.0.insert(ticket);
            } else if is_next {
                self.0.insert(ticket);
                cx.examine(key, claimed_digest(cx.state(), key, ticket), ticket);
            }
        }
    }
}

#[derive(Debug, Default)]
pub(in crate::execution::leader) struct UploadExpiry;

impl Job for UploadExpiry {
    const WORK: Option<Work> = Some(Work::Uploads);

    fn run(leader: &mut Leader, cx: &mut Context, _: &mut dyn PluginRuntime) {
        drop_due_uploads(&mut leader.turn(cx));
    }
}

/// Drops uploads without progress, and those for whose installation no request waits any longer.
fn drop_due_uploads(turn: &mut impl Turn) {
    if !turn.may_execute()
        || mutation::is_on(Mutation::UploadsStay)
        || turn.view().due_uploads(turn.log_time()).is_empty()
    {
        return;
    }
    turn.transact(|builder| {
        let time = builder.stamp().log_time;
        for digest in builder.view().due_uploads(time) {
            builder.effect(Effect::DropUpload { digest })?;
        }
        Ok(())
    });
}

/// Installs or refuses an examined component, and completes the request that waits for it.
pub(in crate::execution::leader) fn install_examined(
    turn: &mut impl Turn,
    upload: (Digest, Ticket),
    result: Result<String, String>,
) {
    turn.transact(|builder| {
        let mark = builder.mark();
        let installed = finish_install(builder, upload, result);
        // A component that cannot be installed is refused, so that the waiting client gets the
        // reason.
        installed.or_else(|refusal| {
            builder.roll_back(mark);
            finish_install(builder, upload, Err(refusal.to_string()))
        })
    });
}
