//! Large reads. Each has a connection of its own, so the kernel sends its pages as fast as they are read.

use std::fmt::Display;

use folkmoot_admin::Code;
use folkmoot_client::{ConnectError, FoundNode, FrameStream, ReadError, ReadRefusal, StreamLost};
use folkmoot_proto::client::{
    ClientFrame, ControlReply, ControlRequest, NO_SESSION, NodesQuery, PageEnd, Query, Read,
    ReadOutcome, ServerFrame,
};
use folkmoot_proto::session::ClientProcess;
use folkmoot_proto::{RequestId, Zxid};
use folkmoot_relay::{Ask, Failure, PAGED_READ};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::api::caller::Caller;
use crate::api::error::ApiError;
use crate::api::own_session::{BEGIN_WITHIN, OwnSession, UNREAD_MAX};

/// The channel to the response. An error is the last item.
type Sink = mpsc::Sender<Result<Page, ApiError>>;

pub(super) struct Page {
    pub(super) zxid: Zxid,
    pub(super) nodes: Vec<FoundNode>,
    pub(super) end: PageEnd,
}

/// A large read. Dropping it ends the read.
pub(super) struct Pages(mpsc::Receiver<Result<Page, ApiError>>);

impl Pages {
    /// Begins a local read. It is as recent as the caller's earlier reads, because one server answers them all.
    pub(super) fn begin(caller: &Caller, query: NodesQuery) -> Self {
        let read = Read {
            id: PAGED_READ,
            after: RequestId::ZERO,
            linearizable: false,
            query: Query::Nodes(Box::new(query)),
        };
        let (sink, pages) = mpsc::channel(1);
        match caller.is_without_leader() {
            true => tokio::spawn(serve_without_session(caller.clone(), read, sink)),
            false => tokio::spawn(serve(caller.clone(), read, sink)),
        };
        Self(pages)
    }

    /// Returns the first page, or the one that follows a page with [`PageEnd::More`].
    pub(super) async fn next(&mut self) -> Result<Page, ApiError> {
        match timeout(BEGIN_WITHIN, self.0.recv()).await {
            Ok(Some(page)) => page,
            Ok(None) => Err(interrupted("its pages were not read")),
            Err(_) => Err(interrupted(
                "no leader answers, or this server has too many large reads and snapshots",
            )),
        }
    }
}

/// Runs a read until it ends or its reader goes away, and closes its session.
async fn serve(caller: Caller, read: Read, sink: Sink) {
    let mut stopping = caller.stopping();
    let (session, mut frames) = OwnSession::new(caller, ClientProcess::HTTP_API);
    let run = async {
        session.check_room()?;
        let (_, terms) = session.open().await.map_err(failed)?;
        tokio::select! {
            biased;
            () = sink.closed() => Ok(()),
            ended = forward(&mut frames, &sink) => ended,
            failure = session.stream(Ask::PagedRead(read)) => Err(failed(failure)),
            failure = session.keep_alive(terms) => Err(failed(failure)),
        }
    };
    let ended = tokio::select! {
        biased;
        _ = stopping.wait_for(|is_stopping| *is_stopping) => Err(interrupted("the server is stopping")),
        ended = run => ended,
    };
    drop(frames);
    tokio::join!(report(ended, sink), session.close());
}

/// Runs a read at a server that has no leader, and so cannot open a session (rule R77).
async fn serve_without_session(caller: Caller, read: Read, sink: Sink) {
    let (sender, mut frames) = mpsc::channel(1);
    let run = async {
        caller.check_room()?;
        tokio::select! {
            biased;
            () = sink.closed() => Ok(()),
            ended = forward(&mut frames, &sink) => ended,
            Err(lost) = receive_without_session(&caller, read, &sender) => Err(interrupted(lost)),
        }
    };
    let ended = run.await;
    report(ended, sink).await;
}

/// Passes the frames of a read on, until its stream ends.
async fn receive_without_session(
    caller: &Caller,
    read: Read,
    frames: &mpsc::Sender<ServerFrame>,
) -> Result<(), StreamLost> {
    let connection = caller.connect();
    let mut control = FrameStream::open(&connection);
    control.queue(&ControlRequest::Hello { cluster: None })?;
    control.next::<ControlReply>().await?;
    let mut stream = FrameStream::open(&connection);
    let (session, secret) = NO_SESSION;
    stream.queue(&ClientFrame::Resume {
        session,
        secret,
        last_seen: Zxid::ZERO,
    })?;
    // The server refuses the stream if it has a leader again.
    let ServerFrame::Attached { .. } = stream.next().await? else {
        return Err(StreamLost::Ended);
    };
    stream.queue(&ClientFrame::WatchesResumed)?;
    stream.queue(&ClientFrame::Read(read))?;
    while frames.send(stream.next().await?).await.is_ok() {}
    Ok(())
}

/// Passes the pages on, up to the last one.
async fn forward(frames: &mut mpsc::Receiver<ServerFrame>, sink: &Sink) -> Result<(), ApiError> {
    while let Some(frame) = frames.recv().await {
        let (zxid, page) = match frame {
            ServerFrame::ReadReply { zxid, result, .. } => match result {
                Ok(ReadOutcome::Nodes(page)) => (zxid, page),
                Ok(other) => panic!("the kernel has answered a read of nodes with {other:?}"),
                Err(refusal) => return Err(ReadError::Refused(ReadRefusal::from(refusal)).into()),
            },
            _ => continue,
        };
        let nodes = page.nodes().map_err(interrupted)?;
        let end = page.end;
        let sent = sink.send_timeout(Ok(Page { zxid, nodes, end }), UNREAD_MAX);
        let sent = sent.await;
        sent.map_err(|_| interrupted("its pages were not read"))?;
        if end != PageEnd::More {
            return Ok(());
        }
    }
    Err(interrupted("the server is stopping"))
}

async fn report(ended: Result<(), ApiError>, sink: Sink) {
    if let Err(error) = ended {
        let _ = sink.send_timeout(Err(error), UNREAD_MAX).await;
    }
}

fn failed(failure: Failure) -> ApiError {
    match failure {
        // The session is the server's, and the next request gets another one.
        Failure::Ended => interrupted("its session has ended"),
        Failure::NotOpened(refused) => ConnectError::Refused(refused).into(),
        failure => failure.into(),
    }
}

fn interrupted(reason: impl Display) -> ApiError {
    let message = format!("the read was interrupted ({reason}): repeat it, on any server");
    Code::NoAnswer.because(message).into()
}
