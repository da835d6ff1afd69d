//! The state while a transaction owns it.

use core::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, PoisonError};

use super::speculative::Speculative;

/// The place to which a state returns if a panic drops its transaction (rule R63).
#[derive(Clone, Debug, Default)]
pub(crate) struct Lender(Arc<Mutex<Option<Box<Speculative>>>>);

/// A state that returns to its lender when it is dropped. A transaction cannot borrow it, because a
/// guest's store owns the transaction during a call.
#[derive(Debug)]
pub(crate) struct Loan {
    /// None only once it is returned.
    state: Option<Box<Speculative>>,
    lender: Lender,
}

impl Lender {
    pub(crate) fn lend(&self, state: Box<Speculative>) -> Loan {
        Loan {
            state: Some(state),
            lender: self.clone(),
        }
    }

    /// Takes the state of a dropped loan.
    pub(crate) fn reclaim(&self) -> Option<Box<Speculative>> {
        self.replace(None)
    }

    fn replace(&self, state: Option<Box<Speculative>>) -> Option<Box<Speculative>> {
        let mut place = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        core::mem::replace(&mut *place, state)
    }
}

impl Loan {
    pub(crate) fn end(mut self) -> Box<Speculative> {
        self.state.take().unwrap_or_else(|| returned())
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        if self.state.is_some() {
            self.lender.replace(self.state.take());
        }
    }
}

impl Deref for Loan {
    type Target = Speculative;

    fn deref(&self) -> &Speculative {
        self.state.as_deref().unwrap_or_else(|| returned())
    }
}

impl DerefMut for Loan {
    fn deref_mut(&mut self) -> &mut Speculative {
        self.state.as_deref_mut().unwrap_or_else(|| returned())
    }
}

#[cold]
fn returned() -> ! {
    panic!("the state was returned");
}
