//! Runs a relay: one task for the relay, and one for each stream.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use folkmoot_client::{FrameStream, StreamLost};
use folkmoot_io::pipes;
use folkmoot_proto::client::{ClientFrame, Closure, ControlReply, ControlRequest, ServerFrame};
use folkmoot_proto::frame::Frame;
use folkmoot_proto::limits::FRAME_BYTES_MAX;
use folkmoot_proto::{SessionSecret, Tick};
use folkmoot_relay::{
    Ask, Call, CallId, Failure, Limits, Output, PAGED_READ, Relay, Response, SessionKey, StreamKey,
    Unavailable,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use crate::api::caller::Caller;

/// The frames that wait for the relay. The streams then wait too.
const EVENTS_MAX: usize = 64;
/// The bytes that wait for the kernel on one stream, such as loads while execution hangs.
const QUEUED_BYTES_MAX: usize = 2 * FRAME_BYTES_MAX;

type Answer = Result<Response, Failure>;

/// Passes a request to the caller's relay, and waits for the response.
pub(super) async fn ask(caller: &Caller, call: Call) -> Answer {
    caller.relay().ask(caller, call).await
}

/// Opens a session whose secret only the response contains. If the client goes away before, nobody can
/// use that session, so a task closes it.
pub(super) async fn open_or_close(caller: Caller, secret: SessionSecret, open: Call) -> Answer {
    let (respond, response) = oneshot::channel();
    tokio::spawn(async move {
        let unsent = respond.send(ask(&caller, open).await);
        if let Err(Ok(Response::Opened { session: id, .. })) = unsent {
            let close = Call::Session(SessionKey { id, secret }, Ask::Close);
            let _ = ask(&caller, close).await;
        }
    });
    response.await.unwrap_or_else(stopped)
}

fn stopped(_: oneshot::error::RecvError) -> Answer {
    Err(Unavailable::Detached("the server is stopping".to_owned()).into())
}

/// The way to the task of a relay, which ends with it. The caller's limit on open requests bounds the
/// channel.
pub(crate) struct RelayHandle {
    commands: mpsc::UnboundedSender<Command>,
    calls: AtomicU64,
}

impl RelayHandle {
    /// Starts a relay with a connection of its own. It sends the frames of watches and of a paged read to
    /// `watch`, and reads no stream of a session while that channel is full.
    pub(crate) fn start(limits: Limits, watch: Option<mpsc::Sender<ServerFrame>>) -> Self {
        let (commands, inbox) = mpsc::unbounded_channel();
        let driver = Driver {
            relay: Relay::new(limits),
            began: Instant::now(),
            waiting: BTreeMap::new(),
            watch,
            link: None,
        };
        tokio::spawn(driver.run(inbox));
        Self {
            commands,
            calls: AtomicU64::new(0),
        }
    }

    /// Passes a request to the relay, and waits for the response.
    pub(crate) async fn ask(&self, caller: &Caller, call: Call) -> Answer {
        let id = CallId(self.calls.fetch_add(1, Ordering::Relaxed));
        let (respond, response) = oneshot::channel();
        let _waiting = Waiting(self, id);
        let submit = Command::Submit(id, Box::new(call), caller.clone(), respond);
        let _ = self.commands.send(submit);
        response.await.unwrap_or_else(stopped)
    }
}

enum Command {
    Submit(CallId, Box<Call>, Caller, oneshot::Sender<Answer>),
    Abandon(CallId),
}

/// Abandons a call when its client goes away, so that the relay sends nothing more for it.
struct Waiting<'a>(&'a RelayHandle, CallId);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let _ = self.0.commands.send(Command::Abandon(self.1));
    }
}

enum Event {
    Frame(StreamKey, ServerFrame),
    Control(ControlReply),
    /// A stream has ended. Without a key, it is the control stream.
    Lost(Option<StreamKey>, StreamLost),
}

struct Driver {
    relay: Relay,
    /// The origin of the relay's clock. No lease gets longer if that stands still.
    began: Instant,
    waiting: BTreeMap<CallId, oneshot::Sender<Answer>>,
    watch: Option<mpsc::Sender<ServerFrame>>,
    /// Exists while the relay has a session.
    link: Option<Link>,
}

impl Driver {
    async fn run(mut self, mut inbox: mpsc::UnboundedReceiver<Command>) {
        loop {
            let due = self.relay.poll_timeout();
            let due = due.map(|at| self.began + Duration::from_micros(at.0));
            let event = async { self.link.as_mut()?.events.recv().await };
            tokio::select! {
                command = inbox.recv() => match command {
                    Some(command) => self.handle_command(command),
                    None => return,
                },
                Some(event) = event => self.handle_event(event),
                () = sleep_until(due.unwrap_or(self.began)), if due.is_some() => {
                    self.relay.handle_timeout(self.now());
                }
            }
            while let Some(output) = self.relay.poll_output() {
                self.act(output);
            }
            self.link.take_if(|_| self.relay.is_empty());
        }
    }

    fn now(&self) -> Tick {
        Tick(u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    fn handle_command(&mut self, command: Command) {
        match command {
            Command::Submit(id, call, caller, respond) => {
                self.waiting.insert(id, respond);
                self.relay.submit(self.now(), id, *call);
                if !self.relay.is_empty() {
                    self.link.get_or_insert_with(|| Link::open(caller));
                }
            }
            Command::Abandon(id) => {
                self.waiting.remove(&id);
                self.relay.abandon(self.now(), id);
            }
        }
    }

    fn handle_event(&mut self, event: Event) {
        let now = self.now();
        match event {
            Event::Frame(stream, frame) => self.relay.handle_frame(now, stream, frame),
            Event::Control(reply) => self.relay.handle_control(now, reply),
            Event::Lost(stream, lost) => {
                let closed = self
                    .link
                    .as_ref()
                    .and_then(|of| of.connection.close_reason());
                let reason =
                    closed.map_or_else(|| Closure::Other(lost.to_string()), Closure::decode);
                match stream {
                    Some(stream) => self.relay.handle_stream_lost(now, stream, &reason),
                    None => self.relay.handle_connection_lost(now, &reason),
                }
            }
        }
    }

    fn act(&mut self, output: Output) {
        match (output, &mut self.link) {
            (Output::Respond(id, answer), _) => {
                if let Some(respond) = self.waiting.remove(&id) {
                    let _ = respond.send(answer);
                }
            }
            (Output::Open(key, frame), Some(link)) => {
                let (relay, watch) = (link.sender.clone(), self.watch.clone());
                let recipients = Recipients { relay, watch };
                let event = move |frame| Event::Frame(key, frame);
                let stream = open_stream(&link.connection, Some(key), frame, recipients, event);
                link.streams.insert(key, stream);
            }
            (Output::Send(key, frame), Some(link)) => {
                if let Some(stream) = link.streams.get(&key) {
                    let _ = stream.send(frame);
                }
            }
            (Output::Close(key), Some(link)) => _ = link.streams.remove(&key),
            (Output::Control(request), Some(link)) => _ = link.control.send(request),
            (_, None) => {}
        }
    }
}

/// A connection to the kernel. Dropping it ends the tasks of its streams.
struct Link {
    connection: pipes::Connection,
    control: mpsc::UnboundedSender<ControlRequest>,
    streams: BTreeMap<StreamKey, mpsc::UnboundedSender<ClientFrame>>,
    events: mpsc::Receiver<Event>,
    sender: mpsc::Sender<Event>,
    /// Keeps the relay between the heartbeats of a session with a long timeout.
    _caller: Caller,
}

impl Link {
    fn open(caller: Caller) -> Self {
        let connection = caller.connect();
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let hello = ControlRequest::Hello { cluster: None };
        let (relay, watch) = (sender.clone(), None);
        let recipients = Recipients { relay, watch };
        Self {
            control: open_stream(&connection, None, hello, recipients, Event::Control),
            connection,
            streams: BTreeMap::new(),
            events,
            sender,
            _caller: caller,
        }
    }
}

/// The recipients of the events of one stream.
struct Recipients {
    relay: mpsc::Sender<Event>,
    watch: Option<mpsc::Sender<ServerFrame>>,
}

impl Recipients {
    /// Waits until the watch can take a frame, or has ended.
    async fn has_room(&self) {
        if let Some(watch) = &self.watch {
            let _ = watch.reserve().await;
        }
    }

    async fn send(&self, event: Event) {
        match (event, &self.watch) {
            (Event::Frame(_, frame), Some(watch)) if is_for_reader(&frame) => {
                let _ = watch.send(frame).await;
            }
            (event, _) => _ = self.relay.send(event).await,
        }
    }
}

/// Returns whether a frame travels at the pace of an HTTP client.
fn is_for_reader(frame: &ServerFrame) -> bool {
    matches!(
        frame,
        ServerFrame::Events { .. }
            | ServerFrame::WatchSnapshot { .. }
            | ServerFrame::Progress { .. }
            | ServerFrame::WatchEnded { .. }
            | ServerFrame::ReadReply { id: PAGED_READ, .. }
    )
}

/// The time by which the reason for closing a connection can follow the end of its control stream.
const REASON_WITHIN: Duration = Duration::from_secs(1);

/// Opens a stream, which lasts until the returned sender is dropped.
fn open_stream<Out: Frame + Send + 'static, In: Frame + Send>(
    connection: &pipes::Connection,
    key: Option<StreamKey>,
    first: Out,
    recipients: Recipients,
    event: impl Fn(In) -> Event + Send + Sync + 'static,
) -> mpsc::UnboundedSender<Out> {
    let mut stream = FrameStream::open(connection);
    let controlled = key.is_none().then(|| connection.clone());
    let (sender, mut outgoing) = mpsc::unbounded_channel();
    let _ = sender.send(first);
    tokio::spawn(async move {
        let passed: Result<(), StreamLost> = async {
            loop {
                let incoming = async {
                    recipients.has_room().await;
                    stream.next().await
                };
                tokio::select! {
                    frame = outgoing.recv() => match frame {
                        Some(_) if stream.queued() > QUEUED_BYTES_MAX => return Err(StreamLost::Ended),
                        Some(frame) => stream.queue(&frame)?,
                        None => return Ok(()),
                    },
                    frame = incoming => {
                        let event = event(frame?);
                        recipients.send(event).await;
                    }
                }
            }
        }
        .await;
        if let Err(lost) = passed {
            if let Some(connection) = controlled {
                let _ = tokio::time::timeout(REASON_WITHIN, connection.closed()).await;
            }
            recipients.send(Event::Lost(key, lost)).await;
        }
    });
    sender
}
