//! Wishes and watches whose marks no relay has written, and the frames that they need.

use folkmoot_proto::client::{Change, ChangeKind, NodesPage, PageEnd, WatchEnd};
use folkmoot_proto::group::MemberSpec;
use serde_json::{Map, json};

use super::*;

const PATHS: [&str; 4] = ["/w", "/w/a", "/", "w//"];
const GUARDS: [&str; 3] = ["holders/l", "holders/m", "//"];

impl World {
    fn flag(&mut self) -> bool {
        self.roll(2) == 0
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.roll(choices.len() as u64) as usize]
    }

    pub(super) fn wishes(&mut self, stream: Stream) -> Wishes {
        let in_flight = self.roll(2);
        let answered = self.near(stream.request.saturating_sub(in_flight));
        let mut version = answered;
        let mut wishes = Vec::new();
        for id in 0..self.roll(5) {
            let has_version = self.flag();
            version = version.saturating_add(has_version.into());
            wishes.push(Wish {
                id,
                version: has_version.then_some(RequestId(version)),
                is_wanted: self.flag(),
                mark: self.mark(answered),
                subject: self.subject(),
            });
        }
        Wishes {
            answered: RequestId(answered),
            seen: self.flag().then(|| Zxid(self.near(20))),
            wait_ms: self.flag().then(|| self.near(0)),
            clock_ms: self.now.millis_since(Tick::ZERO),
            wishes,
            watches: (0..self.roll(3)).map(|id| self.watched(id)).collect(),
        }
    }

    fn subject(&mut self) -> Subject {
        match self.roll(4) {
            0 => Subject::Write(self.flag().then(|| (Operation::Sync, Vec::new()))),
            1 => Subject::Member(Membership {
                member: member(),
                spec: MemberSpec::at("a:1"),
                predecessor: None,
                with_partitions: self.flag(),
                with_followers: self.flag(),
            }),
            _ => Subject::Hold(Hold {
                mount: self.one_of(&PATHS).to_owned(),
                operation: "acquire".to_owned(),
                argument: json!({"wait_ms": self.near(100)}).to_string().into_bytes(),
                release: self.flag().then(|| "release".to_owned()),
                release_with: Map::new(),
                outcome: self.flag().then(|| "1".to_owned()),
                is_nested: self.flag(),
            }),
        }
    }

    fn grant(&mut self) -> serde_json::Value {
        json!({"token": self.near(INCARNATION.0), "guard": self.one_of(&GUARDS)})
    }

    fn mark(&mut self, answered: u64) -> Mark {
        let clock_ms = self.now.millis_since(Tick::ZERO);
        let all = json!({
            "phase": self.one_of(&["held", "held", "repeated", "surplus", "over"]),
            "grants": Vec::from_iter((0..=self.roll(2)).map(|_| self.grant())),
            "wait": {"request": self.near(answered), "ticket": self.near(1), "is_cancelled": self.flag()},
            "results": [self.near(1)],
            "repeats": self.near(1) as u32,
            "pause": {"began": self.near(clock_ms), "lasts": self.near(25)},
            "patience": {"began": self.near(clock_ms), "lasts": self.near(500)},
            "failures": self.near(4) as u32,
            "omits_outcome": true,
            "is_revoked": true,
            "is_lost": self.flag(),
            "joined": self.near(INCARNATION.0),
            "incarnation": self.near(INCARNATION.0),
            "listed": {"layout": self.near(1), "sum": self.near(0)},
            "is_refused": true,
        });
        let mut keys = all.as_object().unwrap().clone();
        keys.retain(|_, _| self.flag());
        serde_json::from_value(keys.into()).unwrap()
    }

    fn watched(&mut self, id: u64) -> Watched {
        let at = Zxid(self.near(20));
        let latest = Zxid(self.near(21));
        let mark = match self.roll(6) {
            0 => WatchMark::New,
            1 => WatchMark::Reset,
            2 => WatchMark::Paging {
                after: self.one_of(&PATHS).to_owned(),
                first: at,
                latest,
            },
            3 => WatchMark::Mending { at, latest },
            _ => WatchMark::Following {
                at,
                is_behind: self.flag(),
            },
        };
        Watched {
            id,
            path: self.one_of(&PATHS).to_owned(),
            scope: WatchScope::Recursive,
            with_data: true,
            with_snapshot: self.roll(4) > 0,
            from: (self.roll(8) == 0).then_some(at),
            mark,
        }
    }

    pub(super) fn frame_for_wishes(&mut self, stream: Stream) -> ServerFrame {
        let watch = WatchId(self.near(stream.watch));
        let zxid = Zxid(self.near(21));
        match self.roll(8) {
            0 => ServerFrame::Progress { watch, zxid },
            1 => ServerFrame::WatchEnded {
                watch,
                reason: match self.flag() {
                    true => WatchEnd::Compacted { floor: zxid },
                    false => WatchEnd::TooSlow { limit: 1 },
                },
            },
            2 | 3 => ServerFrame::Events {
                watch,
                zxid,
                changes: vec![Change {
                    path: self.one_of(&PATHS).to_owned(),
                    kind: ChangeKind::Set,
                    data: Vec::new(),
                    version: 0,
                }],
                last: self.flag(),
            },
            4 => {
                let mut page = NodesPage::default();
                let stat = Stat {
                    data_length: self.near(0) as u32,
                    ..Stat::default()
                };
                page.push(self.one_of(&PATHS), &[], &stat, None);
                page.end = self.one_of(&[PageEnd::Complete, PageEnd::Truncated, PageEnd::More]);
                ServerFrame::ReadReply {
                    id: ReadId(self.near(stream.read)),
                    zxid,
                    result: Ok(ReadOutcome::Nodes(page.into())),
                }
            }
            _ => ServerFrame::Reply {
                id: RequestId(self.near(stream.request)),
                zxid,
                reply: match self.roll(7) {
                    0 => Ok(Outcome::Synced),
                    1 => Ok(Outcome::Acknowledged),
                    2 => Ok(Outcome::Cancelled),
                    3 => Err(Refusal::DiskFull),
                    _ => Ok(Outcome::Invoked(self.grant().to_string().into_bytes())),
                },
            },
        }
    }
}
