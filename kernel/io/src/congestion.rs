//! The congestion controller of all QUIC connections: Cubic, within the limit of a [`Pace`].

use std::any::Any;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use folkmoot_proto::Tick;
use quinn_proto::RttEstimator;
use quinn_proto::congestion::{Controller, ControllerFactory, Cubic, CubicConfig};

use crate::pace::Pace;

/// Cubic's first window. It is larger than the pace's first limit, which then decides alone.
const INITIAL_WINDOW_BYTES: u64 = 64 * 1024;

/// The room for streams with priority beyond a connection's send window. All streams share that window, and a
/// large write leaves it only when all of it is acknowledged.
pub const URGENT_WINDOW_BYTES: u64 = 256 * 1024;

/// Creates the controller of each connection.
#[derive(Debug)]
pub struct PacedCubic(Arc<CubicConfig>);

impl Default for PacedCubic {
    fn default() -> Self {
        let mut cubic = CubicConfig::default();
        cubic.initial_window(INITIAL_WINDOW_BYTES);
        Self(Arc::new(cubic))
    }
}

impl ControllerFactory for PacedCubic {
    fn build(self: Arc<Self>, now: Instant, current_mtu: u16) -> Box<dyn Controller> {
        Box::new(Paced {
            cubic: Cubic::new(self.0.clone(), now, current_mtu),
            pace: Arc::new(Mutex::new(Pace::new(Tick::ZERO))),
            began: now,
        })
    }
}

/// Exempts bytes of a stream with priority from the pace of its connection, which has this controller.
pub fn wrote_urgent(controller: Box<dyn Controller>, bytes: usize) {
    if let Ok(paced) = controller.into_any().downcast::<Paced>() {
        paced.pace().wrote_urgent(bytes as u64);
    }
}

#[derive(Clone)]
struct Paced {
    cubic: Cubic,
    /// quinn gives out only copies of a controller, so these share the pace.
    pace: Arc<Mutex<Pace>>,
    began: Instant,
}

impl Paced {
    fn pace(&self) -> MutexGuard<'_, Pace> {
        self.pace.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn tick(&self, time: Instant) -> Tick {
        let micros = time.saturating_duration_since(self.began).as_micros();
        Tick(u64::try_from(micros).unwrap_or(u64::MAX))
    }
}

impl Controller for Paced {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.cubic.on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        is_idle: bool,
        rtt: &RttEstimator,
    ) {
        let mut pace = self.pace();
        pace.acknowledged(self.tick(now), self.tick(sent), bytes);
        // Cubic must not grow a window that is not used, or losses would take many rounds to slow it down.
        let is_unused = is_idle || self.cubic.window() > pace.window_bytes();
        drop(pace);
        self.cubic.on_ack(now, sent, bytes, is_unused, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, is_idle: bool, largest: Option<u64>) {
        self.pace().review(self.tick(now));
        self.cubic.on_end_acks(now, in_flight, is_idle, largest);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_lasting: bool, bytes: u64) {
        self.cubic.on_congestion_event(now, sent, is_lasting, bytes);
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.cubic.on_mtu_update(new_mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window().min(self.pace().window_bytes())
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
