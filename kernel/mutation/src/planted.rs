//! Planted bugs: panics, wrong sums and bad values that a test causes in the kernel, to show what they
//! cost (rules R62, R63, R76).
//!
//! The kernel calls [`strikes`] or [`trip`] at a few sites. Without the feature `mutants`, these do
//! nothing.

use std::fmt::Debug;

/// The message of a planted panic.
pub const MESSAGE: &str = "a planted bug";

/// A point in the code at which a bug can be planted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Site {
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
    /// The leader writes a JSON node of the kernel. A bug here causes no panic, but a bad value (rule R76).
    Store,
}

/// Panics if a bug is planted for this subject.
#[inline]
pub fn trip(site: Site, subject: &dyn Debug) {
    assert!(!strikes(site, subject), "{MESSAGE}");
}

#[cfg(feature = "mutants")]
mod switch {
    use std::cell::RefCell;
    use std::sync::LazyLock;

    use super::{Debug, Site};

    /// Decides whether a subject meets the bug at a site.
    type Bug = Box<dyn FnMut(Site, &dyn Debug) -> bool>;

    /// Plants a bug in all threads of a process: a site, a space, and a text as for [`plant`].
    const VARIABLE: &str = "FOLKMOOT_PLANTED_BUG";

    thread_local! {
        static BUG: RefCell<Option<Bug>> = RefCell::new(from_environment());
    }

    fn from_environment() -> Option<Bug> {
        static VALUE: LazyLock<Option<String>> = LazyLock::new(|| std::env::var(VARIABLE).ok());
        let (name, text) = VALUE.as_ref()?.split_once(' ')?;
        let sites = [
            Site::Execute,
            Site::Encode,
            Site::Apply,
            Site::Read,
            Site::Count,
            Site::Store,
        ];
        let site = sites.into_iter().find(|site| format!("{site:?}") == name);
        Some(containing(site?, text))
    }

    fn containing(site: Site, text: &str) -> Bug {
        let text = text.to_owned();
        Box::new(move |at, subject| at == site && format!("{subject:?}").contains(&text))
    }

    /// Plants a bug in this thread, which strikes at a site if the subject contains `text` as `{:?}` prints it.
    pub fn plant(site: Site, text: &str) {
        BUG.set(Some(containing(site, text)));
    }

    /// Plants a bug in this thread, which strikes whenever `trips` returns true.
    pub fn plant_with(trips: impl FnMut(Site, &dyn Debug) -> bool + 'static) {
        BUG.set(Some(Box::new(trips)));
    }

    /// Removes the bug of this thread.
    pub fn uproot() {
        BUG.set(None);
    }

    /// Returns whether a bug is planted for this subject.
    pub fn strikes(site: Site, subject: &dyn Debug) -> bool {
        BUG.with_borrow_mut(|bug| bug.as_mut().is_some_and(|bug| bug(site, subject)))
    }
}

#[cfg(feature = "mutants")]
pub use switch::{plant, plant_with, strikes, uproot};

/// Always returns false in this build.
#[cfg(not(feature = "mutants"))]
#[must_use]
#[inline]
pub fn strikes(_site: Site, _subject: &dyn Debug) -> bool {
    false
}
