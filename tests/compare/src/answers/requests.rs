//! Random requests of ZooKeeper's clients, on few paths, so that they often meet each other.

use folkmoot_e2e::zookeeper::*;
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg64Mcg;

/// One request in this many is large.
const LARGE_ONE_IN: usize = 400;
/// One path in this many is long, deep or unusual.
const RARE_ONE_IN: usize = 20;

/// The operations, and how often each one is chosen.
const OPERATIONS: [(usize, &[i32]); 4] = [
    (3, &[CREATE, DELETE]),
    (2, &[CREATE_2, SET_DATA, MULTI, EXISTS, GET_DATA]),
    (
        1,
        &[
            CREATE_CONTAINER,
            SET_ACL,
            GET_ACL,
            GET_CHILDREN,
            GET_CHILDREN_2,
        ],
    ),
    (
        1,
        &[
            GET_EPHEMERALS,
            COUNT_BELOW,
            SYNC,
            ADD_WATCH,
            CHECK_WATCHES,
            REMOVE_WATCHES,
            MULTI_READ,
            SET_WATCHES,
            WHO_AM_I,
        ],
    ),
];

/// A request, before its zxid is replaced by that of the system.
#[derive(Default)]
pub(super) struct Request {
    pub(super) operation: i32,
    pub(super) body: Body,
    /// The step whose zxid `setWatches` names.
    pub(super) seen: Option<usize>,
    /// The paths whose one-shot watches the request sets, checks or removes.
    pub(super) watched: Vec<String>,
}

/// Random choices that depend only on the seed.
pub(super) struct Choices {
    random: Pcg64Mcg,
    /// The length of the chain of nodes below [`DEEP`](super::sizes::DEEP).
    pub(super) depth: usize,
}

impl Choices {
    pub(super) fn new(seed: u64) -> Self {
        let random = Pcg64Mcg::seed_from_u64(seed);
        Self { random, depth: 0 }
    }

    pub(super) fn roll(&mut self, sides: usize) -> usize {
        self.random.next_u32() as usize % sides
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.roll(choices.len())]
    }

    /// Chooses the request that follows a number of steps.
    pub(super) fn request(
        &mut self,
        steps: usize,
        mut may_read: impl FnMut(&str) -> bool,
    ) -> Request {
        if self.roll(LARGE_ONE_IN) == 0 {
            let (operation, body) = self.large_request();
            return Request {
                operation,
                body,
                ..Request::default()
            };
        }
        let operations = OPERATIONS.map(|(times, operations)| operations.repeat(times));
        let operation = self.pick(&operations.concat());
        let path = self.path();
        let node = body().text(&path);
        let mut watched = Vec::new();
        let body = match operation {
            EXISTS | GET_DATA | GET_CHILDREN | GET_CHILDREN_2 => {
                watched.extend((self.roll(2) == 0).then_some(path));
                node.flag(!watched.is_empty())
            }
            GET_ACL | GET_EPHEMERALS | COUNT_BELOW => node,
            // ZooKeeper echoes a character beyond U+FFFF as invalid UTF-8. No node can have one.
            SYNC => body().text(path.replace(|it: char| it > '\u{ffff}', "")),
            ADD_WATCH => node.int(self.pick(&[0, 1])),
            CHECK_WATCHES | REMOVE_WATCHES => {
                watched.push(path);
                node.int(self.pick(&[1, 2, 3, 3, 4, 5]))
            }
            MULTI_READ => {
                let parts = (0..self.roll(5)).fold(body(), |parts, _| {
                    let read = parts.part(self.pick(&[GET_DATA, GET_CHILDREN]));
                    read.text(self.path()).flag(false)
                });
                parts.end()
            }
            SET_WATCHES => (0..3).fold(body(), |lists, _| {
                let mut paths: Vec<_> = (0..self.roll(3)).map(|_| self.path()).collect();
                // ZooKeeper's event repeats a character beyond U+FFFF as invalid UTF-8.
                paths.retain(|path| may_read(path) && path.chars().all(|c| c.len_utf16() == 1));
                watched.extend(paths.iter().cloned());
                paths.iter().fold(lists.int(paths.len() as i32), Body::text)
            }),
            MULTI => {
                let writes = [CREATE, CREATE_2, CREATE_CONTAINER, DELETE, SET_DATA, CHECK];
                let parts = (0..=self.roll(4)).fold(body(), |parts, _| {
                    let operation = self.pick(&writes);
                    self.write(parts.part(operation), operation)
                });
                parts.end()
            }
            WHO_AM_I => body(),
            _ => self.write(body(), operation),
        };
        Request {
            operation,
            body,
            seen: (operation == SET_WATCHES).then(|| self.roll(steps)),
            watched,
        }
    }

    fn write(&mut self, to: Body, operation: i32) -> Body {
        let path = match self.roll(15) {
            0 => self
                .pick(&["relative", "/t/a/", "/t//a", "/t/../a"])
                .to_owned(),
            _ => self.path(),
        };
        let version = self.pick(&[-1, -1, -1, 0, 1, 2]);
        match operation {
            CREATE | CREATE_2 | CREATE_CONTAINER => {
                let flags = match operation {
                    CREATE_CONTAINER => 4,
                    _ => self.pick(&[0, 0, 0, 0, 1, 2, 3, 9]),
                };
                let is_sequential = matches!(flags, 2 | 3);
                let path = match (is_sequential, path.rsplit_once('/')) {
                    (true, Some((parent, _))) => format!("{parent}/s"),
                    _ => path,
                };
                let node = self.value(to.text(path), "value");
                self.acl(node).int(flags)
            }
            DELETE | CHECK => to.text(path).int(version),
            SET_DATA => self.value(to.text(path), "other").int(version),
            _ => self.acl(to.text(path)).int(version),
        }
    }

    fn path(&mut self) -> String {
        match self.roll(RARE_ONE_IN) {
            0 => self.rare_path(),
            _ => self.common_path(),
        }
    }

    pub(super) fn common_path(&mut self) -> String {
        const NAMES: [&str; 5] = ["a", "b", "s0000000000", "s0000000001", "s0000000003"];
        let depth = self.pick(&[1, 1, 2, 2, 2, 3]);
        (0..depth).fold("/t".to_owned(), |path, _| {
            format!("{path}/{}", self.pick(&NAMES))
        })
    }

    /// Adds null, an empty value, or the given one.
    fn value(&mut self, to: Body, value: &str) -> Body {
        match self.roll(4) {
            0 => to.int(-1),
            1 => to.text(""),
            _ => to.text(value),
        }
    }

    fn acl(&mut self, to: Body) -> Body {
        let (permissions, scheme, id) = match self.roll(11) {
            0 => (1, "world", "anyone"),
            1 => (31, "auth", ""),
            2 => (15, "digest", "ann:rlE4OgUGLyLqEUzA0EyzfLAaNcs="),
            3 => (31, "ip", "127.0.0.0/8"),
            4 => (31, "ip", "nonsense"),
            _ => (31, "world", "anyone"),
        };
        to.int(1).int(permissions).text(scheme).text(id)
    }
}
