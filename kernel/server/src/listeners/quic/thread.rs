//! The stage of clients, and the loop that passes their frames to execution and back.
//!
//! Tasks read and write the streams: in this stage for QUIC, and in a runtime of tokio for TCP and pipes.
//! Nothing here waits for consensus, and consensus waits for nothing here.

use std::net::UdpSocket;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use folkmoot_proto::handshake::Protocol;
use folkmoot_stages::{Stage, Timer, yield_now};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc};

use super::output::TurnReceiver;
use super::{
    Clients, ClientsContext, ClientsEvent, Entrance, Greeting, OperatorEvent, OwnCertificate,
};
use crate::clock;
use crate::config::ServerConfig;
use crate::error::{EndpointError, StartError};
use crate::fatal::Task;
use crate::listeners::Ids;
use crate::parts::Parts;
use crate::services::Services;
use crate::transport::close::{STOPPING, close_endpoint};
use crate::transport::{self, ResetKeys, tcp};

/// Maximum number of events that wait for the loop, and that it handles in one turn. Beyond it,
/// readers wait.
const EVENTS_MAX: usize = 4096;
/// Maximum number of operators' requests that wait for the network stage.
const OPERATOR_EVENTS_MAX: usize = 16;
/// The most threads that the default has.
const THREADS_MAX: usize = 8;
/// The least time between two wake-ups of execution for nothing but heartbeats. Each wake-up costs a
/// packet to the leader, whose rounds are twice as far apart.
const HEARTBEATS_EVERY: Duration = Duration::from_millis(25);
/// The time after which execution learns that the writers have taken the events of a turn.
const DRAINED_AFTER: Duration = Duration::from_millis(5);
/// The maximum time between two turns of the loop, if the pulse of the network stage fails.
const IDLE: Duration = Duration::from_millis(250);

/// Returns the number of threads for clients.
pub(crate) fn threads(config: &ServerConfig) -> usize {
    let processors = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let default = processors.saturating_sub(2).clamp(1, THREADS_MAX);
    (config.client.threads).map_or(default, |threads| threads.get().into())
}

/// The parts of the listener that the network stage uses.
pub(crate) struct ClientsLink {
    /// Closing it stops the listener.
    pub(crate) events: mpsc::Receiver<OperatorEvent>,
    pub(crate) greeting: Arc<Greeting>,
    pub(crate) pulse: Arc<Notify>,
    /// These get renewed certificates.
    pub(crate) endpoint: folkmoot_quic::Endpoint,
    pub(crate) tcp: tcp::Settings,
}

pub(crate) struct ClientsStage {
    endpoint: folkmoot_quic::Endpoint,
    arrivals: tcp::Arrivals,
    context: ClientsContext,
    events: mpsc::Receiver<ClientsEvent>,
    turns: TurnReceiver,
    pulse: Arc<Notify>,
    timer: Timer,
    runtime: Handle,
}

/// A rare event for the loop. These share a queue, so that a turn need not poll the source of each.
enum Signal {
    Pulse,
    ServiceChanged,
}

/// Sends the signals until the network stage stops.
async fn send_signals(context: ClientsContext, pulse: Arc<Notify>, signals: mpsc::Sender<Signal>) {
    let mut service = context.services.service.subscribe();
    service.mark_changed();
    loop {
        let signal = tokio::select! {
            () = pulse.notified() => Signal::Pulse,
            Ok(()) = service.changed() => Signal::ServiceChanged,
            () = context.operators.closed() => return,
        };
        if signals.send(signal).await.is_err() {
            return;
        }
    }
}

impl ClientsStage {
    /// Creates the listener, which must run in `stage`. The `runtime` serves TCP and pipes.
    pub(crate) fn new(
        (stage, runtime): (&Stage, &Handle),
        parts: &Parts,
        (socket, port, keys): (UdpSocket, tcp::Bound, &ResetKeys),
        (turns, ids): (TurnReceiver, Ids),
        services: &Services,
    ) -> Result<(Self, ClientsLink, Entrance), StartError> {
        let (config, identity) = (&parts.config, &parts.identity);
        let _entered = runtime.enter();
        let tls = identity.client_server()?;
        let tcp = Arc::new(Mutex::new(Arc::new(tls.clone())));
        let endpoint = transport::endpoint(stage, socket, keys, tls, Protocol::Client)?;
        let certificate = OwnCertificate {
            files: Mutex::new(config.tls.clone()),
            server: config.id,
            protocol: identity.protocol,
        };
        let (events, operators) = (
            mpsc::channel(EVENTS_MAX),
            mpsc::channel(OPERATOR_EVENTS_MAX),
        );
        let context = ClientsContext::new(
            (events.0, operators.0),
            Greeting::new(parts.data.bootstrap.cluster, config.id),
            (certificate, super::deposits::Deposits::load(&config.data)),
            (&config.client.advertise, threads(config)),
            services,
            ids,
        );
        let link = ClientsLink {
            events: operators.1,
            pulse: Arc::default(),
            greeting: context.greeting.clone(),
            endpoint: endpoint.clone(),
            tcp: tcp.clone(),
        };
        let entrance = Entrance::new(context.clone(), runtime.clone());
        let thread = Self {
            endpoint,
            arrivals: tcp::Arrivals::new(port, tcp).map_err(EndpointError::from)?,
            context,
            events: events.1,
            turns,
            pulse: link.pulse.clone(),
            timer: Timer::new(stage),
            runtime: runtime.clone(),
        };
        Ok((thread, link, entrance))
    }

    /// Serves until the network stage stops, then closes the connections.
    pub(crate) async fn run(mut self) {
        let (context, services) = (&self.context, &self.context.services);
        let (handshakes, endpoint) = (context.handshakes.clone(), self.endpoint.clone());
        let turns = async move { handshakes.run_behind(|| endpoint.yield_to_packets()).await };
        let (sender, mut signals) = mpsc::channel(1);
        let tasks = [
            (services.fatal).spawn(send_signals(context.clone(), self.pulse, sender)),
            (services.fatal).spawn(context.deposits.clone().erase_spent(services.view.clone())),
            (services.fatal).spawn(super::announce_servers(context.clone())),
            (services.fatal).spawn(turns),
            (services.fatal).spawn(super::accept(self.endpoint.clone(), context.clone())),
        ];
        let (guard, over_tcp) = (
            services.fatal.guard("clients"),
            super::tcp::accept(self.arrivals, context.clone()),
        );
        let over_tcp = self.runtime.spawn(async move {
            let _guard = guard;
            over_tcp.await;
        });
        let mut clients = Clients::new(services.buffers.bytes_max() / 2);
        let mut alarm = Instant::now();
        let (mut events, mut inputs) = (Vec::new(), Vec::new());
        let (mut heartbeats_due, mut has_events, mut is_stopping) = (Instant::now(), false, false);
        let mut drained_due = None::<Instant>;
        while !is_stopping {
            let mut is_periodic = false;
            tokio::select! {
                _ = self.events.recv_many(&mut events, EVENTS_MAX) => {}
                () = self.turns.0.arrived() => {}
                () = self.timer.until(alarm) => is_periodic = true,
                () = std::future::ready(()), if has_events => {}
                signal = signals.recv() => match signal {
                    Some(Signal::Pulse) => is_periodic = true,
                    Some(Signal::ServiceChanged) => {
                        let service = *services.service.borrow();
                        clients.set_service(service, &mut inputs);
                    }
                    None => is_stopping = true,
                },
            }
            // Heartbeats alone stay in `inputs` until they are due.
            let mut is_urgent = false;
            for event in events.drain(..) {
                is_urgent |= clients.is_urgent(&event);
                clients.handle(event, &mut inputs);
            }
            let (now, held) = (Instant::now(), inputs.len());
            let mut due = now + IDLE;
            drained_due.take_if(|due| *due <= now);
            for frames in self.turns.0.take() {
                if clients.send(&frames, &mut inputs) {
                    drained_due.get_or_insert(now + DRAINED_AFTER);
                }
            }
            // While a change goes out to thousands of watchers, one report can cover many.
            if !has_events || now >= heartbeats_due {
                clients.drained(&context.drained, &mut inputs);
            }
            is_urgent |= inputs.len() > held;
            if !inputs.is_empty() && now >= heartbeats_due {
                (is_urgent, heartbeats_due) = (true, now + HEARTBEATS_EVERY);
            }
            if is_urgent {
                services.queue.send(std::mem::take(&mut inputs));
            } else if !inputs.is_empty() {
                due = due.min(heartbeats_due);
            }
            if is_periodic && let Some(metrics) = &services.metrics {
                metrics.figures().clients_turned = Some(clock::tick());
            }
            alarm = drained_due.map_or(due, |drained| due.min(drained));
            has_events = clients.send_events();
            // Tasks on other threads can fill the queue as fast as this empties it.
            if has_events || !self.events.is_empty() || !self.turns.0.is_empty() {
                yield_now().await;
            }
        }
        clients.stop(STOPPING);
        tasks.iter().for_each(Task::abort);
        over_tcp.abort();
        drop(self.turns);
        close_endpoint(&self.endpoint).await;
    }
}
