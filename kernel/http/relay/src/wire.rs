//! The sending side of a session's stream.

use folkmoot_proto::client::{ClientFrame, Query, Read, Watch};
use folkmoot_proto::{ReadId, RequestId, WatchId};

use crate::{Outbox, Output, StreamKey};

#[derive(Debug)]
pub(crate) struct Wire {
    pub(crate) stream: StreamKey,
    last_read: ReadId,
    last_watch: WatchId,
}

impl Wire {
    pub(crate) fn new(stream: StreamKey) -> Self {
        Self {
            stream,
            last_read: ReadId::ZERO,
            last_watch: WatchId::ZERO,
        }
    }

    pub(crate) fn send(&self, outbox: &mut Outbox, frame: ClientFrame) {
        outbox.outputs.push_back(Output::Send(self.stream, frame));
    }

    pub(crate) fn read(&mut self, outbox: &mut Outbox, linearizable: bool, query: Query) -> ReadId {
        self.last_read = self.last_read.next();
        let read = Read {
            id: self.last_read,
            after: RequestId::ZERO,
            linearizable,
            query,
        };
        self.send(outbox, ClientFrame::Read(read));
        self.last_read
    }

    /// Begins the watch that `watch` creates for a new id.
    pub(crate) fn watch(
        &mut self,
        outbox: &mut Outbox,
        watch: impl FnOnce(WatchId) -> Watch,
    ) -> WatchId {
        self.last_watch = self.last_watch.next();
        self.send(outbox, ClientFrame::Watch(watch(self.last_watch)));
        self.last_watch
    }
}
