//! Clients that keep writing during a fault.

use std::cell::RefCell;
use std::ops::Range;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use crate::clients::Dial;

/// The pause after a write. Three writers together then write about 40 times a second.
pub(crate) const PAUSE: Duration = Duration::from_millis(70);

/// The beginning and the end of each write that has succeeded, in the order of their ends.
pub(crate) type Writes = RefCell<Vec<Range<Instant>>>;

/// Writes a value to a path through one server, until the future is dropped.
pub(crate) async fn write<C: Dial>(
    mut client: C,
    endpoint: &str,
    (path, value): (&str, &[u8]),
    writes: &Writes,
) {
    loop {
        let sent = Instant::now();
        if client.set(path, value).await.is_ok() {
            writes.borrow_mut().push(sent..Instant::now());
        } else if let Ok(new) = C::connect(endpoint).await {
            client = new;
        }
        sleep(PAUSE).await;
    }
}
