//! Notes about the progress of long steps.

use std::time::{Duration, Instant};

use crate::ui::note;

const NOTE_EVERY: Duration = Duration::from_secs(2);

/// Waits for a step whose progress is unknown. While that takes long, prints how long it has taken.
pub(super) async fn noting<T>(what: &str, step: impl Future<Output = T>) -> T {
    let (begun, mut step) = (Instant::now(), std::pin::pin!(step));
    loop {
        match tokio::time::timeout(NOTE_EVERY, &mut step).await {
            Ok(result) => return result,
            Err(_) => note(format!("{what}: {} s so far", begun.elapsed().as_secs())),
        }
    }
}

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
