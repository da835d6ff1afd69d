//! Tests of the grants that a session follows.

use folkmoot_proto::session::{Revocation, Revocations};

use super::*;

const PATH: &str = "/locks/holders/l";
const TOKEN: Zxid = Zxid(5);

/// A session that has received a grant at time 0.
struct Holder {
    script: Script,
    grants: Grants,
}

impl Holder {
    fn new() -> Self {
        let (script, grants) = (Script::open(), Grants::default());
        let mut holder = Self { script, grants };
        holder.follow(1, PATH);
        holder
    }

    fn follow(&mut self, key: GrantKey, path: &str) {
        let guard = Guard {
            path: path.to_owned(),
            token: TOKEN,
        };
        let now = self.script.now;
        self.grants
            .follow(now, key, guard, grant_lease(now, 0, None));
    }

    fn pass(&mut self, millis: u64) {
        let script = &mut self.script;
        script.now = script.now.plus_millis(millis);
        self.grants.handle_timeout(script.now, &mut script.core);
    }

    /// Returns the events for the holder.
    fn events(&mut self) -> Vec<(GrantKey, GrantEvent)> {
        let Script { core, now, .. } = &mut self.script;
        while let Some(output) = core.poll_output() {
            let passed = self.grants.filter(*now, core, output);
            let is_internal = matches!(passed, Some(Output::Watch(..) | Output::ReadAnswer(_)));
            assert!(!is_internal, "{passed:?}");
        }
        std::iter::from_fn(|| self.grants.poll_event()).collect()
    }

    /// Answers the reads that are sent now, as if every grant's node had this token. Returns the
    /// watches that are sent with them, and the number of the reads.
    fn serve(&mut self, token: Option<Zxid>) -> (Vec<Watch>, usize) {
        let (mut watches, mut reads) = (Vec::new(), 0);
        for frame in self.script.sent() {
            match frame {
                ClientFrame::Watch(watch) => watches.push(watch),
                ClientFrame::Read(Read { id, query, .. }) => {
                    let stat = token.map(|czxid| Stat {
                        czxid,
                        ..Stat::default()
                    });
                    let result = match query {
                        Query::Get { path } => Err(ReadRefusal::NoNode { path }),
                        _ => Ok(ReadOutcome::Exists(stat)),
                    };
                    let zxid = Zxid(7);
                    self.script
                        .receive(ServerFrame::ReadReply { id, zxid, result });
                    reads += 1;
                }
                _ => {}
            }
        }
        (watches, reads)
    }

    fn change(&mut self, watch: &Watch, kind: ChangeKind, data: Vec<u8>) {
        let path = watch.path.clone();
        self.script.receive(ServerFrame::Events {
            watch: watch.id,
            zxid: Zxid(9),
            changes: vec![Change {
                path,
                kind,
                data,
                version: 0,
            }],
            last: true,
        });
    }
}

fn shortened(jeopardy_ms: u64, lost_ms: u64) -> (GrantKey, GrantEvent) {
    let lease = LeaseView {
        state: SessionState::Active,
        jeopardy_at: at(jeopardy_ms),
        expires_at: at(lost_ms),
    };
    (1, GrantEvent::Shortened(lease))
}

#[test]
fn a_short_hold_sends_nothing() {
    let mut holder = Holder::new();
    holder.pass(19);
    holder.grants.forget(&mut holder.script.core, 1);
    holder.pass(1_000);
    assert_eq!(holder.script.sent(), []);
    assert_eq!(holder.grants.poll_timeout(), None);
}

#[test]
fn a_grant_is_lost_with_its_node() {
    let mut holder = Holder::new();
    holder.pass(20);
    let (watches, _) = holder.serve(Some(TOKEN));
    assert_eq!(holder.events(), []);
    holder.change(&watches[1], ChangeKind::Deleted, Vec::new());
    assert_eq!(holder.events(), [shortened(20, 20)]);
}

#[test]
fn a_grant_that_ended_before_the_watch_is_lost() {
    for token in [None, Some(Zxid(6))] {
        let mut holder = Holder::new();
        holder.pass(20);
        holder.serve(token);
        assert_eq!(holder.events(), [shortened(20, 20)]);
    }
}

#[test]
fn a_grant_that_ended_during_a_reconnect_is_lost() {
    let mut holder = Holder::new();
    holder.pass(20);
    holder.serve(Some(TOKEN));
    assert_eq!(holder.events(), []);
    holder.script.core.handle_disconnected();
    holder.script.connect(2);
    holder.script.sent();
    holder.script.receive(attached(2, 0, 7));
    assert_eq!(holder.events(), []);
    let (watches, _) = holder.serve(None);
    assert!(watches.len() == 2 && watches.iter().all(|watch| watch.from.is_none()));
    assert_eq!(holder.events(), [shortened(20, 20)]);
}

#[test]
fn a_revoked_grant_is_released_only_after_it_is_lost() {
    let mut holder = Holder::new();
    holder.follow(2, "/locks/holders/other");
    holder.pass(20);
    let (watches, _) = holder.serve(Some(TOKEN));
    let grants = vec![Revocation {
        path: PATH.to_owned(),
        token: TOKEN,
        due: folkmoot_proto::LogTime(1),
    }];
    let value = format!(r#"{{"grants":[{{"path":"{PATH}","token":5,"due":1}}]}}"#);
    assert_eq!(Revocations::parse(value.as_bytes()).grants, grants);
    holder.change(&watches[0], ChangeKind::Created, value.into_bytes());
    assert_eq!(holder.events(), [shortened(20, 10_020)]);
    holder.pass(10_999);
    assert_eq!(holder.events(), []);
    holder.pass(1);
    assert_eq!(holder.events(), [(1, GrantEvent::Release)]);
}

#[test]
fn grants_without_a_watch_are_read_regularly() {
    let mut holder = Holder::new();
    for key in 2..=200 {
        holder.follow(key, &format!("/locks/holders/{key}"));
    }
    holder.pass(20);
    let (watches, reads) = holder.serve(Some(TOKEN));
    assert_eq!((watches.len(), reads), (128, 201));
    let (watch, reason) = (watches[1].id, WatchEnd::TooMany);
    holder
        .script
        .receive(ServerFrame::WatchEnded { watch, reason });
    assert_eq!(holder.events(), []);
    holder.pass(2_000);
    assert_eq!(holder.serve(None).1, 74);
    assert_eq!(holder.events().len(), 74);
}

#[test]
fn a_duration_counts_from_before_the_request() {
    let lease = |now_ms, millis| {
        let lease = grant_lease(at(now_ms), 9_000, Some((at(1_000), millis)));
        (lease.jeopardy_at, lease.expires_at)
    };
    // It loses 1 % for clock drift.
    assert_eq!(lease(1_990, 4_000), (at(3_970), at(4_960)));
    assert_eq!(lease(1_000, 100_000), (at(97_000), at(100_000)));
    assert_eq!(lease(9_000, 4_000), (at(4_960), at(4_960)));
    assert_eq!(lease(1_000, u64::MAX).1, Tick(u64::MAX));
}
