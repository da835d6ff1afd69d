//! Planted bugs: panics and wrong sums that a test causes in the kernel, to show what they cost (rules
//! R62, R63).
//!
//! The kernel calls [`strikes`] or [`trip`] at a few places. Without the feature `mutants`, these do
//! nothing.

use std::fmt::Debug;

/// The message of a planted panic.
pub const MESSAGE: &str = "a planted bug";

/// A place at which a bug can be planted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// The leader has just applied an effect to its overlay.
    Execute,
    /// The leader encodes a batch.
    Encode,
    /// A server applies a committed effect.
    Apply,
    /// A server answers a read.
    Read,
    /// The usage of a quota changes. A bug here causes no panic, but skips the change.
    Count,
}

/// Panics if a bug is planted for this subject.
#[inline]
pub fn trip(place: Place, subject: &dyn Debug) {
    assert!(!strikes(place, subject), "{MESSAGE}");
}

#[cfg(feature = "mutants")]
mod switch {
    use std::cell::RefCell;
    use std::sync::LazyLock;

    use super::{Debug, Place};

    /// Decides whether a subject meets the bug at a place.
    type Bug = Box<dyn FnMut(Place, &dyn Debug) -> bool>;

    /// Plants a bug in all threads of a process: a place, a space, and a text as for [`plant`].
    const VARIABLE: &str = "FOLKMOOT_PLANTED_BUG";

    thread_local! {
        static BUG: RefCell<Option<Bug>> = RefCell::new(from_environment());
    }

    fn from_environment() -> Option<Bug> {
        static VALUE: LazyLock<Option<String>> = LazyLock::new(|| std::env::var(VARIABLE).ok());
        let (name, text) = VALUE.as_ref()?.split_once(' ')?;
        let places = [
            Place::Execute,
            Place::Encode,
            Place::Apply,
            Place::Read,
            Place::Count,
        ];
        let place = places
            .into_iter()
            .find(|place| format!("{place:?}") == name);
        Some(containing(place?, text))
    }

    fn containing(place: Place, text: &str) -> Bug {
        let text = text.to_owned();
        Box::new(move |at, subject| at == place && format!("{subject:?}").contains(&text))
    }

    /// Plants a bug in this thread, which strikes at a place if the subject contains `text` as `{:?}` prints it.
    pub fn plant(place: Place, text: &str) {
        BUG.set(Some(containing(place, text)));
    }

    /// Plants a bug in this thread, which strikes whenever `trips` returns true.
    pub fn plant_with(trips: impl FnMut(Place, &dyn Debug) -> bool + 'static) {
        BUG.set(Some(Box::new(trips)));
    }

    /// Removes the bug of this thread.
    pub fn uproot() {
        BUG.set(None);
    }

    /// Returns whether a bug is planted for this subject.
    pub fn strikes(place: Place, subject: &dyn Debug) -> bool {
        BUG.with_borrow_mut(|bug| bug.as_mut().is_some_and(|bug| bug(place, subject)))
    }
}

#[cfg(feature = "mutants")]
pub use switch::{plant, plant_with, strikes, uproot};

/// Always returns false in this build.
#[cfg(not(feature = "mutants"))]
#[must_use]
#[inline]
pub fn strikes(_place: Place, _subject: &dyn Debug) -> bool {
    false
}
