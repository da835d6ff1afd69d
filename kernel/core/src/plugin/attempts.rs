//! The repetition of a call whose instance has run out of memory or time (rule R82).

use super::{CallResult, TxnView};
use crate::mutation::{self, Mutation};

/// One run of a call.
#[derive(Debug)]
pub struct Attempt {
    pub view: TxnView,
    pub result: CallResult,
    /// Whether an instance that had served earlier calls was denied memory. The result does not show
    /// this: a guest can turn a failed allocation into a trap, a rejection or a wrong reply.
    ///
    /// An instance that has run out of time counts too. Its interpreter may have collected the garbage of
    /// earlier calls, or the processor was slow for a moment.
    pub is_worn_out: bool,
}

impl TxnView {
    /// Makes a call. If its instance is worn out, undoes everything and makes the call once more.
    /// `attempt` must discard such an instance, so that the second run has a fresh one.
    pub fn attempt_twice(mut self, mut attempt: impl FnMut(Self) -> Attempt) -> (Self, CallResult) {
        let start = self.mark();
        let mut first = attempt(self);
        if !first.is_worn_out || mutation::is_on(Mutation::WornInstanceFaults) {
            return (first.view, first.result);
        }
        if !mutation::is_on(Mutation::RepeatWithoutUndo) {
            first.view.undo(start);
        }
        let second = attempt(first.view);
        (second.view, second.result)
    }
}
