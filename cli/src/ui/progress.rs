//! Shows the progress of a long installation.

use std::time::Duration;

use folkmoot_client::{Digest, Session};
use tokio::time::Instant;

use crate::failure::Failure;
use crate::ui::note;

/// The time between two notes.
const NOTE_EVERY: Duration = Duration::from_secs(5);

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
        match tokio::time::timeout(NOTE_EVERY, &mut installed).await {
            Ok(result) => return Ok(result?),
            Err(_) => note(format!(
                "installing {name} ({} kB): {} s so far, most of it for compiling",
                component.len().div_ceil(1000),
                begun.elapsed().as_secs()
            )),
        }
    }
}
