//! Items that cannot be taken before a certain time, because they were delivered or are delayed.

use folkmoot_sdk::fair_queue::with_parent;
use folkmoot_sdk::operation::to_json;
use folkmoot_sdk::prelude::*;

use crate::items::Item;
use crate::{BYTES_MAX, ITEMS_MAX, Queue};

/// The parent of all hidden items.
pub(crate) const HIDDEN: &str = "hidden";
/// The number of names that a call examines for those of an ended session.
const NAMES_MAX: usize = 1000;
/// The beginning of the name of a timer that starts or continues a search now. Without it, the timer
/// for the next hidden item would replace it.
const NOW: &str = "now/";
/// The most digits of a time.
const TIME_DIGITS: usize = 20;
/// The spaces at the end of a delivery's value. An extension trades them for its timer (up to 231
/// bytes of a quota) and for `until` (29), so that a full quota does not refuse it.
const RESERVED_BYTES: usize = 260;

/// A hidden item, as the value of its node.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct Hidden {
    /// It must come first: `length` reads no further.
    pub(crate) queue: String,
    /// Its place in the queue.
    pub(crate) place: String,
    /// The time at which the node was created. With the node's `ctime`, it lets `folkmoot mount show`
    /// convert the other times to dates. Versions before 0.4.0 do not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) since: Option<LogTime>,
    /// The time to which the worker has extended the delivery. The node keeps its name, and with it
    /// the worker's right.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) until: Option<LogTime>,
    /// Whether the item is delayed if this delivery fails.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(crate) backoff: bool,
    pub(crate) item: Item,
}

/// Hides an item until `due`, or until `session` ends.
pub(crate) fn hide(
    cx: &mut Context,
    due: LogTime,
    session: Option<SessionId>,
    hidden: &Hidden,
) -> Result<Grant, Rejection> {
    let mut data = to_json(hidden)?;
    if session.is_some() {
        data.extend_from_slice(&[b' '; RESERVED_BYTES]);
    }
    let session = session.unwrap_or_default();
    let prefix = format!("{HIDDEN}/{:020}#{session}#", due.0);
    // The timer is set for the first item that is not due yet.
    if next_due(cx)?.is_none_or(|next| due < next) {
        cx.timers().set(&Sweep::Due.timer(), due, "")?;
    }
    let created = with_parent(cx, HIDDEN, |cx| {
        cx.tree_mut().create_sequential(&prefix, data.clone())
    })?;
    Ok(Grant {
        token: created.zxid,
        guard: format!("{HIDDEN}/{}", created.name),
    })
}

/// Returns the time of the first item that is not due yet.
fn next_due(cx: &Context) -> Result<Option<LogTime>, Rejection> {
    let page = cx.tree().children(HIDDEN, Some(&behind(cx.now())), 1)?;
    Ok(page.first().map(|name| parts_of(name).0))
}

/// Returns the number of hidden items.
pub(crate) fn count(cx: &Context) -> Result<u64, Rejection> {
    let parent = cx.tree().stat(HIDDEN)?;
    Ok(parent.map_or(0, |parent| parent.children))
}

/// Checks that a delivery is the current one of its item.
pub(crate) fn check(cx: &Context, receipt: &Grant) -> Result<Stat, Rejection> {
    let is_hidden = receipt
        .guard
        .strip_prefix(HIDDEN)
        .is_some_and(|name| name.len() > 1);
    if is_hidden
        && let Some(node) = cx.tree().stat(&receipt.guard)?
        && node.czxid == receipt.token
    {
        return Ok(node);
    }
    Err(Rejection::new(
        "not-holder",
        "this delivery has ended: the item was acknowledged, or is delivered again",
    ))
}

pub(crate) fn read(cx: &Context, guard: &str) -> Result<Option<Hidden>, Rejection> {
    Ok(cx.tree().read_json(guard)?)
}

/// Extends a delivery. If it would last longer without the extension, nothing changes.
pub(crate) fn extend(cx: &mut Context, guard: &str, until: LogTime) -> Result<(), Rejection> {
    let Some(hidden) = read(cx, guard)? else {
        return Ok(());
    };
    let (due, _) = parts_of(name_of(guard));
    let until = hidden.until.unwrap_or(due).max(until);
    let hidden = Hidden {
        until: Some(until),
        ..hidden
    };
    let mut data = to_json(&hidden)?;
    // The time of the next extension can have more digits.
    data.resize(data.len() + TIME_DIGITS - until.to_string().len(), b' ');
    cx.tree_mut().set(guard, data)?;
    let sweep = Sweep::Extended(name_of(guard).to_owned());
    Ok(cx.timers().set(&sweep.timer(), until, "")?)
}

/// Cancels the timer of an extended delivery that has ended. Otherwise, quick workers could use up all
/// timers of the mount.
pub(crate) fn cancel_extension(cx: &mut Context, guard: &str) {
    let sweep = Sweep::Extended(name_of(guard).to_owned());
    cx.timers().cancel(&sweep.timer());
}

/// A search for items that are hidden no longer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Sweep {
    /// The items whose time has come.
    Due,
    /// The item whose delivery was extended.
    Extended(String),
    /// The items that were delivered to an ended session.
    Session(SessionId),
    /// All hidden items, because events were lost. The number distinguishes this search from others,
    /// so that each reaches its end.
    All(u64),
}

impl Sweep {
    /// Returns the name of the timer that starts this search when the next item is due.
    fn timer(&self) -> String {
        match self {
            Self::Due => "due".to_owned(),
            Self::Extended(name) => format!("extended/{name}"),
            Self::Session(session) => format!("session/{session}"),
            Self::All(search) => format!("all/{search}"),
        }
    }

    /// Continues this search behind the name `after`, in a call of its own.
    pub(crate) fn go_on(&self, cx: &mut Context, after: &str) -> Result<(), Rejection> {
        let (timer, now) = (format!("{NOW}{}", self.timer()), cx.now());
        Ok(cx.timers().set(&timer, now, after)?)
    }

    pub(crate) fn of_timer(timer: &str) -> Option<Self> {
        let timer = timer.strip_prefix(NOW).unwrap_or(timer);
        match timer.split_once('/') {
            None if timer == "due" => Some(Self::Due),
            Some(("extended", name)) => Some(Self::Extended(name.to_owned())),
            Some(("all", search)) => search.parse().map(Self::All).ok(),
            Some(("session", session)) => session.parse().map(SessionId).map(Self::Session).ok(),
            _ => None,
        }
    }

    fn page(&self, cx: &Context, after: &str) -> Result<(Vec<String>, bool), Rejection> {
        let limit = match self {
            Self::Extended(name) => return Ok((vec![name.clone()], false)),
            Self::Session(_) => NAMES_MAX,
            Self::Due | Self::All(_) => ITEMS_MAX,
        };
        let page = cx.tree().children(HIDDEN, Some(after), limit as u32)?;
        let is_full = page.len() == limit;
        Ok((page, is_full))
    }
}

impl Queue {
    /// Returns items to their queues. After a page of names, or enough items, a timer continues
    /// behind the name `after`.
    pub(crate) fn sweep(
        &self,
        cx: &mut Context,
        sweep: &Sweep,
        after: &str,
    ) -> Result<(), Rejection> {
        let now = cx.now();
        if matches!(sweep, Sweep::All(_)) && after.is_empty() {
            Sweep::Due.go_on(cx, "")?;
        }
        let (page, mut has_more) = sweep.page(cx, after)?;
        let mut after = after;
        let (mut items, mut bytes) = (0, 0);
        for name in &page {
            let (due, owner) = parts_of(name);
            match sweep {
                Sweep::Due if due > now => {
                    // An item that this call has delayed can be due earlier.
                    let next = next_due(cx)?.unwrap_or(due);
                    return Ok(cx.timers().set(&sweep.timer(), next, "")?);
                }
                Sweep::Session(session) if owner != *session => {
                    after = name;
                    continue;
                }
                _ => {}
            }
            if items == ITEMS_MAX || bytes > BYTES_MAX {
                has_more = true;
                break;
            }
            after = name;
            let guard = format!("{HIDDEN}/{name}");
            let Some(node) = cx.tree().node(&guard)? else {
                continue;
            };
            (items, bytes) = (items + 1, bytes + node.data.len());
            let Ok(hidden) = serde_json::from_slice::<Hidden>(&node.data) else {
                continue;
            };
            let until = hidden.until.unwrap_or(due);
            let is_over = match sweep {
                Sweep::Due | Sweep::Extended(_) => due.max(until) <= now,
                Sweep::Session(_) => true,
                Sweep::All(_) => owner != SessionId::default() && !cx.sessions().is_open(owner),
            };
            if is_over {
                let queue = self.reveal(cx, &guard, hidden, 0)?;
                self.settle_at(cx, &queue, now)?;
            } else if matches!(sweep, Sweep::All(_)) && hidden.until.is_some() {
                let extended = Sweep::Extended(name.clone());
                cx.timers().set(&extended.timer(), until, "")?;
            }
        }
        if has_more {
            sweep.go_on(cx, after)?;
        }
        Ok(())
    }
}

/// Returns a name that sorts after those of all items that are due by now: `$` follows `#`.
fn behind(now: LogTime) -> String {
    format!("{:020}$", now.0)
}

/// Returns the time until which an item is hidden, and the session that has it.
pub(crate) fn parts_of(name: &str) -> (LogTime, SessionId) {
    let mut parts = name.split('#').map(|part| part.parse().unwrap_or(0));
    let due = LogTime(parts.next().unwrap_or(0));
    (due, SessionId(parts.next().unwrap_or(0)))
}

fn name_of(guard: &str) -> &str {
    guard.rsplit('/').next().unwrap_or_default()
}
