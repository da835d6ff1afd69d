//! Shows the progress of long steps.

use std::time::{Duration, Instant};

use folkmoot_client::{Digest, Session};

use crate::failure::Failure;
use crate::ui::note;

/// The time between two notes.
const NOTE_EVERY: Duration = Duration::from_secs(2);
const INSTALL_NOTE_EVERY: Duration = Duration::from_secs(5);

/// Waits for a step whose progress is unknown. While that takes long, prints how long it has taken.
pub(crate) async fn noting<T>(what: &str, step: impl Future<Output = T>) -> T {
    let (begun, mut step) = (Instant::now(), std::pin::pin!(step));
    loop {
        match tokio::time::timeout(NOTE_EVERY, &mut step).await {
            Ok(result) => return result,
            Err(_) => note(format!("{what}: {} s so far", begun.elapsed().as_secs())),
        }
    }
}

pub(crate) struct Progress {
    noted: Instant,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self {
            noted: Instant::now(),
        }
    }

    /// Prints a note, unless the last one or the beginning of the step is recent.
    pub(crate) fn show(&mut self, text: impl FnOnce() -> String) {
        if self.noted.elapsed() >= NOTE_EVERY {
            self.noted = Instant::now();
            note(text());
        }
    }
}

/// Installs a component. While that takes long, prints how long it has taken.
pub(crate) async fn install(
    session: &Session,
    component: &[u8],
    name: &str,
) -> Result<Digest, Failure> {
    let begun = Instant::now();
    let installed = session.install(component, name);
    tokio::pin!(installed);
    loop {
        match tokio::time::timeout(INSTALL_NOTE_EVERY, &mut installed).await {
            Ok(result) => return Ok(result?),
            Err(_) => note(format!(
                "installing {name} ({} kB): {} s so far, most of it for compiling",
                component.len().div_ceil(1000),
                begun.elapsed().as_secs()
            )),
        }
    }
}
