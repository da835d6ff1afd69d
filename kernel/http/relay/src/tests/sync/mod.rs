//! The request that carries a session's life (rule R87), against a scripted server.

mod marks;
mod releases;
mod requests;
mod watches;

use folkmoot_proto::client::{
    Change, ChangeKind, NodesPage, NodesQuery, PageEnd, Query, Read, WatchEnd,
};
use folkmoot_proto::reply::Reply;
use serde_json::Value;

use super::*;

/// The wall clock at the beginning of a test.
const CLOCK_MS: u64 = 1_700_000_000_000;
/// The reply of a lock.
const GRANT: &str = r#"{"token":9,"guard":"holders/l"}"#;

/// A relay, and a server that accepts each heartbeat and answers each read. The test answers the writes.
#[derive(Default)]
struct Script {
    bench: Bench,
    /// The last write with a reply.
    answered: RequestId,
    unanswered: VecDeque<Request>,
    responses: VecDeque<Answer>,
    /// The values of the nodes that a watch can follow, and all their changes.
    nodes: BTreeMap<String, Vec<u8>>,
    history: Vec<Change>,
    watches: BTreeSet<WatchId>,
    /// The transactions up to which the history is compacted.
    floor: Zxid,
    heartbeats: u64,
    /// The nodes of the grants that have ended.
    deleted: BTreeSet<String>,
    /// The further reads that a slow server answers.
    reads_left: Option<usize>,
}

impl Script {
    /// Returns the last transaction. The first ones are those of the grants.
    fn zxid(&self) -> Zxid {
        Zxid(1000 + self.history.len() as u64)
    }

    fn submit(&mut self, request: Wishes) {
        let clock_ms = CLOCK_MS + self.bench.now.millis_since(Tick::ZERO);
        let request = Wishes {
            clock_ms,
            ..request
        };
        self.bench.ask(Ask::Sync(Box::new(request)));
        self.serve();
    }

    /// Returns a request that has all replies so far, and does not wait.
    fn request(&self, wishes: &[Wish]) -> Wishes {
        Wishes {
            answered: self.answered,
            wait_ms: Some(0),
            wishes: wishes.to_vec(),
            ..Wishes::default()
        }
    }

    fn frame(&mut self, frame: ServerFrame) {
        self.bench.frame(frame);
        self.serve();
    }

    /// Answers the oldest write, and returns its operation.
    fn reply(&mut self, reply: Reply) -> Operation {
        let request = self.unanswered.pop_front().expect("a write");
        self.answered = request.id;
        self.frame(ServerFrame::Reply {
            id: request.id,
            zxid: self.zxid(),
            reply,
        });
        request.operation
    }

    fn pass(&mut self, millis: u64) {
        self.bench.pass(millis);
        self.serve();
    }

    /// Lets time pass until there is a response. Returns it, and that time in milliseconds.
    fn timed_answer(&mut self) -> (Answer, u64) {
        for waited_ms in 0..u64::from(TIMEOUT_MS) {
            if let Some(answer) = self.responses.pop_front() {
                return (answer, waited_ms);
            }
            self.pass(1);
        }
        panic!("the request has no response");
    }

    fn synced(&mut self) -> Synced {
        match self.timed_answer().0 {
            Ok(Response::Synced(synced)) => *synced,
            other => panic!("{other:?}"),
        }
    }

    /// Takes the next step of a wish. Returns its write, and the news after this reply.
    fn step(&mut self, wish: &mut Wish, reply: Reply) -> (Operation, News) {
        wish.version = Some(self.answered.next());
        self.submit(self.request(std::slice::from_ref(wish)));
        let operation = self.reply(reply);
        let news = self.synced().wishes.remove(0);
        wish.mark = news.mark.clone();
        (operation, news)
    }

    /// Repeats the request until a wish needs a version. Returns that time in milliseconds.
    fn pause_of(&mut self, wish: &mut Wish) -> u64 {
        let began = self.bench.now;
        for _ in 0..10 {
            self.submit(Wishes {
                wait_ms: None,
                ..self.request(std::slice::from_ref(wish))
            });
            if let Some(news) = self.synced().wishes.pop() {
                wish.mark = news.mark;
                if news.needs_version {
                    return self.bench.now.millis_since(began);
                }
            }
        }
        panic!("{wish:?} needs no further version");
    }

    /// Sets a node in a transaction of its own, and sends the events.
    fn set(&mut self, path: &str, data: Vec<u8>) {
        self.nodes.insert(path.to_owned(), data.clone());
        let change = Change {
            path: path.to_owned(),
            kind: ChangeKind::Set,
            data,
            version: 0,
        };
        self.history.push(change.clone());
        for watch in self.watches.clone() {
            self.frame(events(watch, self.zxid(), &change));
        }
    }

    /// Handles the outputs of the relay, and those that follow from the answers.
    fn serve(&mut self) {
        let mut outputs = VecDeque::from(std::mem::take(&mut self.bench.outputs));
        while let Some(output) = outputs.pop_front() {
            for frame in self.carry_out(output) {
                outputs.extend(self.bench.outputs.drain(..));
                self.bench.frame(frame);
            }
            outputs.extend(self.bench.outputs.drain(..));
        }
    }

    fn carry_out(&mut self, output: Output) -> Vec<ServerFrame> {
        match output {
            Output::Open(..) => return vec![attached(KEY, self.answered.0)],
            Output::Send(_, ClientFrame::Read(read)) if self.reads_left != Some(0) => {
                self.reads_left = self.reads_left.map(|left| left - 1);
                return vec![self.read(read)];
            }
            Output::Send(_, ClientFrame::Watch(watch)) => return self.watch(&watch),
            Output::Send(_, ClientFrame::Unwatch { watch }) => _ = self.watches.remove(&watch),
            Output::Send(_, ClientFrame::Request(request)) => self.unanswered.push_back(request),
            Output::Control(ControlRequest::Heartbeat { sequence, .. }) => {
                self.heartbeats += 1;
                self.bench.ack(sequence, vec![(KEY.id, None)]);
            }
            Output::Respond(_, answer) => self.responses.push_back(answer),
            _ => {}
        }
        Vec::new()
    }

    /// The node of each grant exists unless it is deleted, and the session has no revocations.
    fn read(&self, read: Read) -> ServerFrame {
        let grant = Stat {
            czxid: TOKEN,
            ..Stat::default()
        };
        let result = match read.query {
            Query::Nodes(query) => Ok(self.page(&query)),
            Query::Exists { path } => {
                let exists = !self.deleted.contains(&path);
                Ok(ReadOutcome::Exists(exists.then_some(grant)))
            }
            Query::Get { path } => Err(ReadRefusal::NoNode { path }),
            Query::Sessions(_) => Ok(ReadOutcome::Sessions(Vec::new())),
            other => panic!("{other:?}"),
        };
        ServerFrame::ReadReply {
            id: read.id,
            zxid: self.zxid(),
            result,
        }
    }

    fn page(&self, query: &NodesQuery) -> ReadOutcome {
        let nodes = self.nodes.iter();
        let mut nodes = nodes.filter(|(path, _)| query.after.as_ref() < Some(*path));
        let mut page = NodesPage::default();
        for (path, data) in nodes.by_ref().take(query.limit.unwrap() as usize) {
            let stat = Stat {
                data_length: data.len() as u32,
                ..Stat::default()
            };
            let shown = query.value_bytes.map_or(usize::MAX, |it| it as usize);
            page.push(path, &data[..shown.min(data.len())], &stat, None);
        }
        if nodes.next().is_some() {
            page.end = PageEnd::Truncated;
        }
        ReadOutcome::Nodes(page.into())
    }

    /// Only the watches of clients have a beginning, and only they get events.
    fn watch(&mut self, watch: &Watch) -> Vec<ServerFrame> {
        let Some(from) = watch.from else {
            return Vec::new();
        };
        if from < self.floor {
            let reason = WatchEnd::Compacted { floor: self.floor };
            let watch = watch.id;
            return vec![ServerFrame::WatchEnded { watch, reason }];
        }
        self.watches.insert(watch.id);
        let missed = (1001..).zip(&self.history).filter(|(at, _)| *at > from.0);
        let frames = missed.map(|(at, change)| events(watch.id, Zxid(at), change));
        frames.collect()
    }
}

fn events(watch: WatchId, zxid: Zxid, change: &Change) -> ServerFrame {
    ServerFrame::Events {
        watch,
        zxid,
        changes: vec![change.clone()],
        last: true,
    }
}

fn lock() -> Hold {
    Hold {
        mount: "/locks".to_owned(),
        operation: "acquire".to_owned(),
        argument: br#"{"name":"l"}"#.to_vec(),
        release: Some("release".to_owned()),
        release_with: serde_json::Map::new(),
        outcome: None,
        is_nested: false,
    }
}

fn wish(id: u64, subject: Subject) -> Wish {
    Wish {
        id,
        version: None,
        is_wanted: true,
        mark: Mark::default(),
        subject,
    }
}

fn watched(id: u64) -> Watched {
    Watched {
        id,
        path: "/w".to_owned(),
        scope: WatchScope::Recursive,
        with_data: true,
        with_snapshot: true,
        from: None,
        mark: WatchMark::New,
    }
}

fn invoked(json: &str) -> Reply {
    Ok(Outcome::Invoked(json.as_bytes().to_vec()))
}

/// Returns a script whose hold has got this reply.
fn granted(hold: Hold, reply: &str) -> (Script, Wish) {
    let mut script = Script::default();
    let mut wish = wish(1, Subject::Hold(hold));
    let (_, news) = script.step(&mut wish, invoked(reply));
    assert_eq!(news.state, WishState::Held);
    (script, wish)
}

/// Returns the name and the argument of a call.
fn called(operation: &Operation) -> (&str, Value) {
    match operation {
        Operation::Invoke {
            operation, payload, ..
        } => (operation, serde_json::from_slice(payload).unwrap()),
        other => panic!("{other:?}"),
    }
}
