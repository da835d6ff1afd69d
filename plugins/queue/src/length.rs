//! The operation `length`.
//!
//! Hidden items are counted on demand. A stored number would go wrong, because a client can
//! acknowledge an item by deleting its node, and because earlier versions would not maintain it.

use folkmoot_sdk::operation::to_json;
use folkmoot_sdk::prelude::*;
use serde_json::{Value, json};

use crate::hidden::{HIDDEN, parts_of};
use crate::items;

/// The beginning of the name of the timer that continues a count.
pub(crate) const TIMER: &str = "length/";
/// The number of hidden items that one call reads.
const STEP_ITEMS_MAX: usize = 250;
/// The size of these items.
const STEP_BYTES_MAX: usize = 512 * 1024;
/// The time after which a count fails, since the event of its timer can be lost.
const WAIT_MS: u64 = 60_000;

/// A count in progress, as the payload of its timer.
#[derive(serde::Serialize, serde::Deserialize)]
struct Count {
    ticket: Ticket,
    queue: String,
    /// The last hidden item that was read.
    after: String,
    delayed: u64,
    taken: u64,
}

/// Replies with the length, or lets the caller wait if one call cannot count all items.
pub(crate) fn begin(cx: &mut Context, queue: String) -> Result<Outcome, Rejection> {
    let count = Count {
        ticket: cx.ticket(),
        queue,
        after: String::new(),
        delayed: 0,
        taken: 0,
    };
    match count.step(cx)? {
        Some(length) => Outcome::reply(&length),
        None => Ok(Outcome::wait(Some(cx.now().plus_millis(WAIT_MS)), "")),
    }
}

/// Continues a count, unless its caller has given up.
pub(crate) fn go_on(cx: &mut Context, payload: &[u8]) -> Result<(), Rejection> {
    let Ok(count) = serde_json::from_slice::<Count>(payload) else {
        return Ok(());
    };
    let ticket = count.ticket;
    if cx.waits().is_waiting(ticket)
        && let Some(result) = count.step(cx).transpose()
    {
        let reply = result.and_then(|length| to_json(&length));
        cx.waits().complete(ticket, reply);
    }
    Ok(())
}

impl Count {
    /// Returns the length, or sets the timer for the next step.
    fn step(mut self, cx: &mut Context) -> Result<Option<Value>, Rejection> {
        let name = items::parse_name(self.queue.clone())?;
        // Parsing the items would use up the fuel.
        let beginning = format!(r#"{{"queue":{},"#, json!(name.as_str()));
        let limit = STEP_ITEMS_MAX as u32 + 1;
        let page = cx.tree().children(HIDDEN, Some(&self.after), limit)?;
        let mut bytes = 0;
        for (read, hidden) in page.into_iter().enumerate() {
            if read == STEP_ITEMS_MAX || bytes > STEP_BYTES_MAX {
                let (timer, now) = (format!("{TIMER}{}", self.ticket), cx.now());
                cx.timers().set(&timer, now, to_json(&self)?)?;
                return Ok(None);
            }
            let node = cx.tree().node(&format!("{HIDDEN}/{hidden}"))?;
            let data = node.map(|node| node.data).unwrap_or_default();
            bytes += data.len();
            if data.starts_with(beginning.as_bytes()) {
                match parts_of(&hidden) {
                    (_, SessionId(0)) => self.delayed += 1,
                    _ => self.taken += 1,
                }
            }
            self.after = hidden;
        }
        let ready = items::count(cx, &name)?;
        let dead = match items::dead_letters_of(&name)? {
            Some(dead_letters) => items::count(cx, &dead_letters)?,
            None => 0,
        };
        let Self { delayed, taken, .. } = self;
        let length = json!({"ready": ready, "delayed": delayed, "taken": taken, "dead": dead});
        Ok(Some(length))
    }
}
