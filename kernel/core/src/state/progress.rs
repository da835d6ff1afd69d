//! Reports of progress within a large transaction (rule R69).
//!
//! A leader whose execution stalls transfers its leadership, and the client then repeats its request.
//! If a large `multi` or map counted as a stall on a slow machine, it would depose one leader after the
//! other.

use core::cell::RefCell;

use crate::mutation::{self, Mutation};

/// The operations or effects between two reports, which take a few milliseconds.
const ITEMS_PER_REPORT: usize = 512;

thread_local! {
    static OBSERVER: RefCell<Option<Box<dyn Fn()>>> = const { RefCell::new(None) };
}

/// Calls `observer` whenever a large transaction on this thread advances. It cannot affect the state.
pub fn observe(observer: impl Fn() + 'static) {
    OBSERVER.set(Some(Box::new(observer)));
}

/// Records that `done` operations or effects of a transaction are done.
pub(crate) fn report(done: usize) {
    if done > 0 && done.is_multiple_of(ITEMS_PER_REPORT) {
        advance();
    }
}

/// Records that a migration still runs. Its budget ends it, and it would take as long on the next leader.
pub fn report_migration() {
    if !mutation::is_on(Mutation::MigrationIsStall) {
        advance();
    }
}

fn advance() {
    OBSERVER.with_borrow(|observer| observer.iter().for_each(|observer| observer()));
}
