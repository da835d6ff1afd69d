//! A server's part in the requests of a control stream, and in the limit of the state's size.

use folkmoot_core::access::control::Gate;
use folkmoot_proto::access::Credential;
use folkmoot_proto::intent::{Intent, Refused};
use folkmoot_proto::servers::{ChangeRefused, ServerChange, Servers};
use folkmoot_proto::{ServerId, Zxid};

use super::{Server, Thread};
use crate::ctx::Ctx;

impl Server {
    /// Returns the gate of the applied state, and the zxid of that state.
    pub(crate) fn gate(&mut self) -> Option<(Gate, Zxid)> {
        let state = self.real_engine()?.execution.state();
        Some((Gate::new(state), state.position().zxid))
    }

    /// Asks the leader to log a request (rule R57).
    pub(crate) fn announce(&mut self, ctx: &mut Ctx, credential: Credential, intent: Intent) {
        if let Some(real) = self.real_engine() {
            real.execution.announce(credential, intent);
            self.wake(ctx, Thread::Execution);
        }
    }

    /// Asks the leader to log a refused request (rule R57).
    pub(crate) fn announce_refusal(
        &mut self,
        ctx: &mut Ctx,
        credential: Credential,
        intent: Intent,
    ) {
        let now = self.clock.now(ctx.now);
        if let Some(real) = self.real_engine() {
            let refused = Refused::denied(&"it lacks the right");
            real.execution
                .announce_refusal(now, credential, intent, refused);
            self.wake(ctx, Thread::Execution);
        }
    }

    /// Changes the servers, as an operator requests it.
    pub(crate) fn change_servers(
        &mut self,
        ctx: &mut Ctx,
        change: &ServerChange,
    ) -> Result<Servers, ChangeRefused> {
        let tick = self.read_clock(ctx.now);
        let process = self.process.as_mut();
        let consensus = process.and_then(|process| process.consensus.as_mut());
        let refused = ChangeRefused::NotLeading { leader: None };
        let changed = consensus.ok_or(refused)?.change_servers(tick, change);
        self.wake(ctx, Thread::Network);
        changed
    }

    pub(crate) fn transfer_leadership(&mut self, ctx: &mut Ctx, to: Option<ServerId>) {
        let tick = self.read_clock(ctx.now);
        let process = self.process.as_mut();
        if let Some(consensus) = process.and_then(|process| process.consensus.as_mut()) {
            consensus.transfer_leadership(tick, to);
            self.wake(ctx, Thread::Network);
        }
    }

    /// Sets the size beyond which the state must not grow while this server leads (rule R51).
    pub(crate) fn limit_state(&mut self, bytes: u64) {
        self.state_limit = bytes;
    }
}
