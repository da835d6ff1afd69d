//! Rule R85: reads of several nodes as of one zxid.

use folkmoot_proto::access::Team;
use folkmoot_proto::client::{
    ClientFrame, FoundNode, NewTtl, NodesPage, NodesQuery, Operation, PageEnd, Put, Query, Read,
    ReadOutcome, ReadRefusal, Selection, ServerFrame, TreeOperation, Watch, WatchEnd, WatchScope,
};
use folkmoot_proto::limits::{Limits, READ_PATHS_MAX};
use folkmoot_proto::{ReadId, RequestId, WatchId, Zxid};

use super::clients::{Client, create, local_read};
use super::cluster::{Cluster, server};
use crate::execution::ClientEvent;
use crate::state::{Span, View};

/// The children of `/big`, which together exceed a page.
const CHILDREN: usize = 12;
const VALUE_BYTES: usize = 10_000;

/// A server with one view. It sends about one child of `/big` at a time.
struct Fixture {
    cluster: Cluster,
    writer: Client,
}

/// The joined pages of a read.
#[derive(Debug, PartialEq)]
struct Found {
    zxid: Zxid,
    nodes: Vec<FoundNode>,
    end: PageEnd,
}

impl Found {
    /// Joins the pages of one read. They must have one zxid, and nothing may follow the last.
    #[track_caller]
    fn join(frames: &[ServerFrame], read: u64) -> Result<Self, ReadRefusal> {
        let mut joined = NodesPage::default();
        let mut first_zxid = None;
        for frame in frames {
            let ServerFrame::ReadReply { id, zxid, result } = frame else {
                continue;
            };
            if id.0 != read {
                continue;
            }
            assert!(first_zxid.is_none() || joined.end == PageEnd::More);
            let ReadOutcome::Nodes(page) = result.clone()? else {
                panic!("not a page: {result:?}");
            };
            assert_eq!(*first_zxid.get_or_insert(*zxid), *zxid);
            joined.append(*page);
        }
        Ok(Self {
            zxid: first_zxid.expect("a reply"),
            nodes: joined.nodes().unwrap(),
            end: joined.end,
        })
    }

    fn paths(&self) -> Vec<&str> {
        self.nodes.iter().map(|node| node.path.as_str()).collect()
    }
}

impl Fixture {
    fn new() -> Self {
        let limits = Limits {
            views_max: 1,
            watcher_bytes_max: 4096,
            ..Limits::default()
        };
        let mut cluster = Cluster::with_limits(1, limits);
        cluster.raise_feature_level();
        let writer = cluster.open_for(server(1), 60_000);
        let mut fixture = Self { cluster, writer };
        fixture.write(create("/big"));
        for number in 0..CHILDREN {
            fixture.write(Put::new(child(number), vec![7; VALUE_BYTES]));
        }
        for path in ["/s", "/s/a", "/s/a/x", "/s/a-b", "/s/ab", "/s/b", "/s-t"] {
            fixture.write(Put::new(path, path));
        }
        fixture
    }

    fn open(&mut self) -> Client {
        self.cluster.open_for(server(1), 60_000)
    }

    #[track_caller]
    fn write(&mut self, operation: impl Into<Operation>) {
        self.cluster.call_ok(&mut self.writer, operation.into());
    }

    fn ask(&mut self, client: &Client, id: u64, query: NodesQuery) {
        let query = Query::Nodes(Box::new(query));
        self.cluster.tell(client, local_read(id, query));
    }

    /// Reads a client's stream until the server sends no more.
    fn receive(&mut self, client: &Client) -> Vec<ServerFrame> {
        let mut received = Vec::new();
        loop {
            let event = ClientEvent::Drained {
                stream: client.stream,
                bytes: usize::MAX,
            };
            self.cluster.client_event(client.server, event);
            self.cluster.run();
            let frames = self.cluster.frames(client);
            if frames.is_empty() {
                return received;
            }
            received.extend(frames);
        }
    }

    #[track_caller]
    fn read(&mut self, query: NodesQuery) -> Result<Found, ReadRefusal> {
        let client = self.open();
        self.ask(&client, 1, query);
        Found::join(&self.receive(&client), 1)
    }

    /// Returns a client whose large read has the only view, and has sent its first page.
    fn stalled_reader(&mut self) -> Client {
        let client = self.open();
        self.ask(&client, 1, subtree("/big"));
        assert_eq!(self.open_views(), 1);
        client
    }

    fn open_views(&self) -> u64 {
        self.cluster.state(server(1)).limited_views().total()
    }

    /// Returns `/big` and its original children, from the state itself.
    fn big_nodes(&self) -> Vec<FoundNode> {
        let state = self.cluster.state(server(1));
        let found = |path: String| {
            let node = state.node(&path).unwrap();
            let ttl_ms = state.ttl_ms(&path);
            FoundNode::new(path, node.data.to_vec(), node.stat, ttl_ms)
        };
        let children = (0..CHILDREN).map(child);
        ["/big".to_owned()]
            .into_iter()
            .chain(children)
            .map(found)
            .collect()
    }
}

fn child(number: usize) -> String {
    format!("/big/{number:02}")
}

fn tree(path: &str, scope: WatchScope, prefix: &str) -> NodesQuery {
    NodesQuery::new(Selection::Tree {
        path: path.to_owned(),
        scope,
        prefix: prefix.to_owned(),
    })
}

fn subtree(path: &str) -> NodesQuery {
    tree(path, WatchScope::Recursive, "")
}

fn paths(paths: &[&str]) -> NodesQuery {
    let paths = paths.iter().map(|path| (*path).to_owned());
    NodesQuery::new(Selection::Paths(paths.collect()))
}

fn after(path: &str, query: NodesQuery) -> NodesQuery {
    let after = Some(path.to_owned());
    NodesQuery { after, ..query }
}

fn limited(limit: usize, query: NodesQuery) -> NodesQuery {
    let limit = Some(limit as u64);
    NodesQuery { limit, ..query }
}

fn put_with_ttl(path: &str, ttl: NewTtl) -> Put {
    let put = Put::new(path, vec![8; VALUE_BYTES]);
    Put { ttl, ..put }
}

#[test]
fn r85_a_read_selects_by_scope_prefix_and_position() {
    use WatchScope::{Children, Node, Recursive};
    let mut fixture = Fixture::new();
    let cases = [
        (subtree("/s"), "/s /s/a /s/a/x /s/a-b /s/ab /s/b"),
        (tree("/s", Children, ""), "/s /s/a /s/a-b /s/ab /s/b"),
        (tree("/s", Node, ""), "/s"),
        (subtree("/none"), ""),
        (tree("/s", Recursive, "a"), "/s/a /s/a/x /s/a-b /s/ab"),
        (tree("/s", Children, "a"), "/s/a /s/a-b /s/ab"),
        (tree("/s", Recursive, "a-"), "/s/a-b"),
        (tree("/s", Recursive, "aa"), ""),
        (tree("/s", Node, "a"), ""),
        (tree("/", Children, "s"), "/s /s-t"),
        (after("/s/a", subtree("/s")), "/s/a/x /s/a-b /s/ab /s/b"),
        (after("/s/a/none/deep", subtree("/s/a")), "/s/a/x"),
        (after("/big", subtree("/s/a")), "/s/a /s/a/x"),
        (after("/s-t", subtree("/s")), ""),
        (after("/s/a/x", tree("/s", Children, "a")), "/s/a-b /s/ab"),
        (after("/s/0", tree("/s", Children, "b")), "/s/b"),
        (paths(&["/s-t", "/s/b", "/none", "/s/b"]), "/s/b /s-t"),
        (after("/s/b", paths(&["/s-t", "/s/b", "/s"])), "/s-t"),
        (paths(&[]), ""),
    ];
    for (query, expected) in cases {
        let found = fixture.read(query.clone()).unwrap();
        assert_eq!(found.paths().join(" "), expected, "{query:?}");
        assert_eq!(found.end, PageEnd::Complete, "{query:?}");
        assert_eq!(found.zxid, fixture.cluster.last_zxid());
        for node in found.nodes {
            assert_eq!(node.data, node.path.as_bytes());
        }
    }
}

#[test]
fn r85_a_read_is_truncated_only_if_its_limit_leaves_a_node_out() {
    let mut fixture = Fixture::new();
    let all = fixture.big_nodes();
    for limit in 0..=all.len() + 1 {
        let found = fixture.read(limited(limit, subtree("/big"))).unwrap();
        let (expected, rest) = all.split_at(limit.min(all.len()));
        assert!(found.nodes == expected, "{limit}: {:?}", found.paths());
        assert_eq!(found.end == PageEnd::Truncated, !rest.is_empty(), "{limit}");
        if let Some(last) = expected.last() {
            let continued = fixture.read(after(&last.path, subtree("/big"))).unwrap();
            assert!(continued.nodes == rest, "{limit}: {:?}", continued.paths());
        }
        assert_eq!(fixture.open_views(), 0);
    }
    let nothing = fixture.read(limited(0, subtree("/none"))).unwrap();
    assert_eq!(nothing.end, PageEnd::Complete);
}

#[test]
fn r85_shortened_values_keep_their_stats() {
    let mut fixture = Fixture::new();
    for bytes in [0, 3, VALUE_BYTES - 1, VALUE_BYTES + 1] {
        let mut expected = fixture.big_nodes();
        for node in &mut expected {
            node.data.truncate(bytes);
        }
        let query = NodesQuery {
            value_bytes: Some(bytes as u32),
            ..subtree("/big")
        };
        assert!(fixture.read(query).unwrap().nodes == expected, "{bytes}");
    }
}

#[test]
fn r85_a_read_with_an_invalid_path_is_refused() {
    let mut fixture = Fixture::new();
    for query in [
        subtree("s/"),
        paths(&["/s", "s/"]),
        after("s/", subtree("/s")),
    ] {
        let refused = fixture.read(query);
        assert_matches!(&refused, Err(ReadRefusal::BadPath { path, .. }) if path == "s/");
    }
}

#[test]
fn r85_a_read_of_too_many_paths_closes_its_stream() {
    let mut fixture = Fixture::new();
    let found = fixture.read(paths(&vec!["/s"; READ_PATHS_MAX])).unwrap();
    assert_eq!(found.paths(), ["/s"]);
    let client = fixture.open();
    fixture.ask(&client, 1, paths(&vec!["/s"; READ_PATHS_MAX + 1]));
    let frames = fixture.cluster.frames(&client);
    assert_matches!(frames.as_slice(), [ServerFrame::Closing { .. }]);
}

#[test]
fn r85_a_large_read_shows_nothing_that_follows_its_zxid() {
    let named = NodesQuery::new(Selection::Paths((0..=CHILDREN).map(child).collect()));
    let prefixed = tree("/big", WatchScope::Children, "0");
    let cases = [(subtree("/big"), 0..13), (named, 1..13), (prefixed, 1..11)];
    for (query, selected) in cases {
        let mut fixture = Fixture::new();
        for number in 3..7 {
            fixture.write(put_with_ttl(&child(number), NewTtl::Millis(50_000)));
        }
        let expected = fixture.big_nodes();
        assert_eq!(expected[4].ttl_ms, Some(50_000));
        let client = fixture.open();
        let zxid = fixture.cluster.last_zxid();
        fixture.ask(&client, 1, query);
        assert_eq!(fixture.open_views(), 1);

        fixture.write(put_with_ttl(&child(3), NewTtl::Millis(40_000)));
        fixture.write(put_with_ttl(&child(3), NewTtl::Millis(30_000)));
        fixture.write(put_with_ttl(&child(4), NewTtl::Remove));
        fixture.write(put_with_ttl(&child(7), NewTtl::Millis(40_000)));
        fixture.write(put_with_ttl(&child(8), NewTtl::Millis(40_000)));
        for number in [5, 8, 9] {
            fixture.write(TreeOperation::delete(child(number), None));
        }
        for path in [&child(5), &child(CHILDREN), "/big/06-new", "/big/06/new"] {
            fixture.write(Put::new(path, "new"));
        }

        let found = Found::join(&fixture.receive(&client), 1).unwrap();
        assert!(found.nodes == expected[selected], "{:?}", found.paths());
        assert_eq!((found.zxid, found.end), (zxid, PageEnd::Complete));
        assert_eq!(fixture.open_views(), 0);
    }
}

#[test]
fn r85_a_view_keeps_nothing_of_nodes_that_come_and_go() {
    let mut fixture = Fixture::new();
    let state = fixture.cluster.server(server(1)).execution.state_mut();
    let span = Span::ChildrenAfter("/big".to_owned(), None);
    state
        .open_view_with_ttls(Some(&Team::from("pay")), span, None)
        .unwrap();
    let keeps_something = |fixture: &Fixture| {
        let state = fixture.cluster.state(server(1));
        !state.views_beyond_share(1).is_empty()
    };
    fixture.write(put_with_ttl("/big/brief", NewTtl::Millis(50_000)));
    assert!(keeps_something(&fixture));
    fixture.write(TreeOperation::delete("/big/brief", None));
    assert!(!keeps_something(&fixture));
}

#[test]
fn r85_a_large_read_waits_for_a_view_and_a_small_one_does_not() {
    let mut fixture = Fixture::new();
    let stalled = fixture.stalled_reader();
    let waiting = fixture.open();
    fixture.ask(&waiting, 1, subtree("/big"));
    assert_eq!(fixture.receive(&waiting), []);

    fixture.write(put_with_ttl("/s/b", NewTtl::Millis(50_000)));
    fixture.ask(&waiting, 2, subtree("/s/b"));
    let small = Found::join(&fixture.receive(&waiting), 2).unwrap();
    assert_eq!(small.nodes[0].ttl_ms, Some(50_000));

    // The end of a stream frees its view.
    fixture.write(Put::new(child(0), "later"));
    let zxid = fixture.cluster.last_zxid();
    fixture.cluster.close_by_client(server(1), stalled.stream);
    let large = Found::join(&fixture.receive(&waiting), 1).unwrap();
    assert!(large.nodes == fixture.big_nodes(), "{:?}", large.paths());
    assert_eq!(large.zxid, zxid);
}

#[test]
fn r85_the_large_reads_of_a_stream_follow_each_other() {
    let mut fixture = Fixture::new();
    let client = fixture.stalled_reader();
    for id in 2..=4 {
        fixture.ask(&client, id, subtree("/big"));
    }
    let mut frames = fixture.cluster.frames(&client);
    assert_eq!(frames.len(), 1, "the client has not read the first page");
    frames.extend(fixture.receive(&client));
    let ids = frames.iter().filter_map(|frame| match frame {
        ServerFrame::ReadReply { id, .. } => Some(id),
        _ => None,
    });
    assert!(ids.is_sorted());
    for id in 1..=4 {
        let found = Found::join(&frames, id).unwrap();
        assert!(found.nodes == fixture.big_nodes(), "read {id}");
    }
}

/// Without a limit, these reads would keep more than a gigabyte.
#[test]
fn r85_waiting_reads_of_many_paths_take_many_places() {
    let mut fixture = Fixture::new();
    let client = fixture.open();
    let query = paths(&[format!("/{}", "p".repeat(30_000)).as_str(); 32]);
    for id in 1..=80 {
        let read = Read {
            id: ReadId(id),
            after: RequestId(1),
            linearizable: false,
            query: Query::Nodes(Box::new(query.clone())),
        };
        fixture.cluster.tell(&client, ClientFrame::Read(read));
    }
    let frames = fixture.cluster.frames(&client);
    assert_eq!(Found::join(&frames, 80), Err(ReadRefusal::TooManyReads));
    assert!(frames.len() < 20, "{} reads are refused", frames.len());
}

#[test]
fn r85_a_client_that_does_not_read_loses_its_view() {
    let mut fixture = Fixture::new();
    let idle = fixture.stalled_reader();
    let waiting = fixture.open();
    fixture.ask(&waiting, 1, subtree("/big"));
    fixture.cluster.pass_ms(9_000);
    assert_eq!(fixture.receive(&waiting), []);
    fixture.cluster.pass_ms(4_000);
    let found = Found::join(&fixture.receive(&waiting), 1).unwrap();
    assert!(found.nodes == fixture.big_nodes(), "{:?}", found.paths());
    let refused = Found::join(&fixture.receive(&idle), 1);
    assert_eq!(refused, Err(ReadRefusal::TooManyViews));

    fixture.ask(&idle, 2, subtree("/big"));
    let repeated = Found::join(&fixture.receive(&idle), 2).unwrap();
    assert_eq!(repeated.end, PageEnd::Complete);
}

#[test]
fn r85_a_large_read_is_no_watch_of_its_client() {
    let mut fixture = Fixture::new();
    let client = fixture.stalled_reader();
    let id = WatchId(u64::MAX);
    let watch = Watch {
        id,
        path: "/s".to_owned(),
        scope: WatchScope::Node,
        from: None,
        with_snapshot: false,
        with_data: false,
    };
    fixture.cluster.tell(&client, ClientFrame::Watch(watch));
    fixture
        .cluster
        .tell(&client, ClientFrame::Unwatch { watch: id });
    assert_eq!(
        fixture
            .cluster
            .server(server(1))
            .execution
            .frontend
            .watches(),
        0
    );
    let frames = fixture.receive(&client);
    let reason = WatchEnd::TooMany;
    assert!(frames.contains(&ServerFrame::WatchEnded { watch: id, reason }));
    assert!(Found::join(&frames, 1).unwrap().nodes == fixture.big_nodes());
}

#[test]
fn r85_a_linearizable_read_waits_for_a_server_that_lags() {
    let (mut cluster, mut writer) = Cluster::with_client(3, server(1));
    let reader = cluster.open(server(2));
    cluster.server(server(2)).lags = true;
    cluster.call_ok(&mut writer, create("/a"));
    for (id, linearizable) in [(1, true), (2, false)] {
        let read = Read {
            id: ReadId(id),
            after: RequestId::ZERO,
            linearizable,
            query: Query::Nodes(Box::new(subtree("/a"))),
        };
        cluster.tell(&reader, ClientFrame::Read(read));
    }
    cluster.catch_up(server(2));
    let frames = cluster.frames(&reader);
    assert_eq!(Found::join(&frames, 1).unwrap().paths(), ["/a"]);
    assert_eq!(Found::join(&frames, 2).unwrap().nodes, []);
}
