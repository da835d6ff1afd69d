//! Notes about the progress of long steps.

use std::time::{Duration, Instant};

use crate::ui::note;

const NOTE_EVERY: Duration = Duration::from_secs(2);

pub(super) struct Progress {
    noted: Instant,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self {
            noted: Instant::now(),
        }
    }

    /// Prints a note, unless the last one or the beginning of the step is recent.
    pub(super) fn show(&mut self, text: impl FnOnce() -> String) {
        if self.noted.elapsed() >= NOTE_EVERY {
            self.noted = Instant::now();
            note(text());
        }
    }
}
