//! When something may be sent to a client (rule R44).
//!
//! A ZooKeeper client believes that its session is open until it has received nothing for two thirds
//! of the timeout. So it may be sent something only in the first third after a moment at which the
//! leader still extended the session. Otherwise, a client whose server is cut off could rely on
//! nodes that another client owns by now.

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::Tick;

/// What a client may rely on, and what waits until it may rely on more.
#[derive(Debug)]
pub(crate) struct Lease {
    /// The timeout that the client knows.
    timeout_ms: u32,
    /// The time at which the newest touch that the leader has acknowledged was sent.
    confirmed: Option<Tick>,
    /// The time at which something was last sent to the client.
    sent: Tick,
    held: Vec<u8>,
    /// Whether the end of the first third was handled.
    is_over: bool,
    /// Whether bytes wait for the next confirmation, although the first third may last.
    is_paused: bool,
}

/// Something that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    /// Bytes that were not sent yet must not be sent any more.
    Silence,
    /// The client has given up the connection by its own clock, or soon will.
    GivenUp,
}

impl Lease {
    pub(crate) fn new(now: Tick) -> Self {
        Self {
            timeout_ms: 0,
            confirmed: None,
            sent: now,
            held: Vec::new(),
            is_over: true,
            is_paused: false,
        }
    }

    /// Returns the size of what waits for a confirmation.
    pub(crate) fn held_bytes(&self) -> usize {
        self.held.len()
    }

    /// Returns the timeout of a session in the kernel. It is a tenth longer than the one that the
    /// client knows, for delays on the way to the client, and for clocks that drift.
    pub(crate) fn kernel_timeout_ms(timeout_ms: u32) -> u32 {
        timeout_ms + timeout_ms.div_ceil(10)
    }

    /// Returns the client's timeout for a session that has this timeout in the kernel.
    pub(crate) fn client_timeout_ms(of_kernel_ms: u32) -> u32 {
        of_kernel_ms - of_kernel_ms.div_ceil(11)
    }

    /// Begins with the timeout of the kernel's session.
    pub(crate) fn begin(&mut self, of_kernel_ms: u32) {
        self.timeout_ms = Self::client_timeout_ms(of_kernel_ms);
    }

    /// Returns the timeout that the client knows.
    pub(crate) fn timeout_ms(&self) -> u32 {
        self.timeout_ms
    }

    /// Records that the leader has extended the session after `sent`. Returns what can be sent now.
    pub(crate) fn confirm(&mut self, now: Tick, sent: Tick) -> Vec<u8> {
        self.confirmed = self.confirmed.max(Some(sent));
        self.is_over = false;
        self.resume(now)
    }

    /// Ends the pause after a ping. Returns what can be sent now.
    pub(crate) fn resume(&mut self, now: Tick) -> Vec<u8> {
        self.is_paused = false;
        match self.is_open(now) && !self.held.is_empty() {
            true => {
                self.sent = now;
                core::mem::take(&mut self.held)
            }
            false => Vec::new(),
        }
    }

    /// Records a ping, which a touch follows. Near the end of the first third, the reply
    /// waits for that: bytes that have not left by the end cost the connection, and that is just when
    /// an idle client pings.
    pub(crate) fn pinged(&mut self, now: Tick) {
        let is_ending = |at| now >= self.after(at, 3, 10);
        self.is_paused |= self.confirmed.is_some_and(is_ending);
    }

    /// Returns the bytes if they may be sent now. Otherwise, keeps them for the next confirmation.
    pub(crate) fn pass(&mut self, now: Tick, mut bytes: Vec<u8>) -> Option<Vec<u8>> {
        if (self.is_open(now) && !self.is_paused) || mutation::is_on(Mutation::SendUnconfirmed) {
            self.sent = now;
            return Some(bytes);
        }
        self.held.append(&mut bytes);
        None
    }

    /// Returns whether the next touch is urgent, because something waits for it or soon would.
    pub(crate) fn is_urgent(&self, now: Tick) -> bool {
        !self.held.is_empty() || self.confirmed.is_none_or(|at| now >= self.after(at, 1, 4))
    }

    pub(crate) fn timeout(&self) -> Option<Tick> {
        let confirmed = self.confirmed.filter(|_| !self.is_over);
        let silence = confirmed.map(|at| self.after(at, 1, 3));
        let given_up = (!self.held.is_empty()).then(|| self.given_up_at());
        silence.into_iter().chain(given_up).min()
    }

    pub(crate) fn take_due(&mut self, now: Tick) -> Option<Due> {
        if !self.held.is_empty() && self.given_up_at() <= now {
            return Some(Due::GivenUp);
        }
        let is_over = !self.is_over && !self.is_open(now);
        self.is_over |= is_over;
        is_over.then_some(Due::Silence)
    }

    pub(crate) fn is_open(&self, now: Tick) -> bool {
        self.confirmed.is_some_and(|at| now < self.after(at, 1, 3))
    }

    /// Returns whether the client has received nothing for half of its timeout. It has tried to ping by then.
    pub(crate) fn is_starving(&self, now: Tick) -> bool {
        self.held.is_empty() && now >= self.after(self.sent, 1, 2)
    }

    fn given_up_at(&self) -> Tick {
        self.after(self.sent, 2, 3)
    }

    /// Returns the time after a part of the timeout.
    fn after(&self, since: Tick, parts: u64, whole: u64) -> Tick {
        since.plus_millis(u64::from(self.timeout_ms) * parts / whole)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_sent_nothing_after_a_third_of_its_timeout() {
        let at = |millis: u64| Tick(1_000_000).plus_millis(millis);
        let mut lease = Lease::new(at(0));
        lease.begin(Lease::kernel_timeout_ms(9000));
        assert_eq!(lease.timeout_ms(), 9000);
        assert_eq!(lease.pass(at(0), vec![1]), None);
        assert_eq!(lease.confirm(at(50), at(0)), [1]);
        assert_eq!(lease.pass(at(2999), vec![2]), Some(vec![2]));
        assert_eq!(lease.timeout(), Some(at(3000)));
        assert_eq!(lease.take_due(at(3000)), Some(Due::Silence));
        assert_eq!((lease.take_due(at(3000)), lease.timeout()), (None, None));
        assert_eq!(lease.pass(at(3000), vec![3]), None);
        // The client heard something at 2,999 ms, and gives up 6,000 ms later.
        assert_eq!(lease.timeout(), Some(at(8999)));
        assert_eq!(lease.take_due(at(8998)), None);
        assert_eq!(lease.take_due(at(8999)), Some(Due::GivenUp));
    }

    #[test]
    fn the_reply_to_a_ping_at_the_end_of_the_third_waits_for_the_next_confirmation() {
        let at = |millis: u64| Tick(1_000_000).plus_millis(millis);
        let mut lease = Lease::new(at(0));
        lease.begin(Lease::kernel_timeout_ms(9000));
        lease.confirm(at(0), at(0));
        lease.pinged(at(2699));
        assert_eq!(lease.pass(at(2699), vec![1]), Some(vec![1]));
        lease.pinged(at(2990));
        assert_eq!(lease.pass(at(2990), vec![2]), None);
        // The earlier bytes must still not leave late.
        assert_eq!(lease.timeout(), Some(at(3000)));
        assert_eq!(lease.take_due(at(3000)), Some(Due::Silence));
        assert_eq!(lease.confirm(at(3020), at(3010)), [2]);
        assert_eq!(lease.pass(at(3021), vec![3]), Some(vec![3]));
    }

    #[test]
    fn the_last_replies_end_a_pause_only_within_the_third() {
        let at = |millis: u64| Tick(1_000_000).plus_millis(millis);
        for (closed_at, sent) in [(2999, &[1][..]), (3000, &[])] {
            let mut lease = Lease::new(at(0));
            lease.begin(Lease::kernel_timeout_ms(9000));
            lease.confirm(at(0), at(0));
            lease.pinged(at(2990));
            assert_eq!(lease.pass(at(2990), vec![1]), None);
            assert_eq!(lease.resume(at(closed_at)), sent);
        }
    }
}
