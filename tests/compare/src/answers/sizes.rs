//! Requests and names with sizes up to the limits. They are rare, so that the comparison stays quick.

use folkmoot_e2e::zookeeper::*;
use folkmoot_proto::limits::{PATH_BYTES_MAX, PATH_DEPTH_MAX};

use super::requests::Choices;

/// The body of the largest request that ZooKeeper accepts: a frame without its id and operation.
const BODY_BYTES_MAX: usize = 0xf_ffff - 8;
/// The longest path that is drawn. The rest is for `/zk`, and for short names that follow.
const PATH_BYTES: usize = PATH_BYTES_MAX - 64;
/// The parent of the nodes of large transactions.
pub(super) const WIDE: &str = "/t/wide";
/// The beginning of a chain of nodes, which grows during the comparison.
pub(super) const DEEP: &str = "/t/deep";
/// Characters at the borders of the ranges that ZooKeeper refuses.
const CHARACTERS: &str = "\0\u{1}\u{1f} ~\u{7f}\u{9f}\u{a0}\u{d7ff}\u{e000}\u{f8ff}\u{f900}\u{ffef}\u{fff0}\u{ffff}\u{1f600}";

fn chain(depth: usize) -> String {
    format!("{DEEP}{}", "/d".repeat(depth))
}

/// Adds parts to a `multi` as long as they fit into `bytes`. Returns their number, too.
fn fill(bytes: usize, mut part: impl FnMut(usize) -> Option<Body>) -> (Body, usize) {
    let (mut parts, mut count) = (body(), 0);
    while let Some(next) = part(count).filter(|next| parts.0.len() + next.0.len() <= bytes) {
        (parts, count) = (parts.bytes(&next.0), count + 1);
    }
    (parts, count)
}

impl Choices {
    /// Returns the maximum, or a number below it of any magnitude.
    fn size(&mut self, max: usize) -> usize {
        let most = max >> self.roll(10);
        match self.roll(6) {
            0 => max,
            _ => most - self.roll(most / 2 + 1),
        }
    }

    /// Returns a long path, a deep one, or one with an unusual character.
    pub(super) fn rare_path(&mut self) -> String {
        match self.roll(5) {
            0 => {
                let bytes = self.pick(&[255, 256, 2000, 8192, PATH_BYTES]);
                let below = self.pick(&["", "", "/a"]);
                format!("/t/{}{below}", "n".repeat(bytes.min(PATH_BYTES)))
            }
            // The end of the chain is left alone, so that it can grow.
            1 => chain(self.roll(self.depth.max(1))) + self.pick(&["", "/a"]),
            2 => self.pick(&[WIDE, "/t/wide/0", "/t"]).to_owned(),
            _ => {
                let characters: Vec<_> = CHARACTERS.chars().collect();
                format!("/t/c{}", self.pick(&characters))
            }
        }
    }

    /// Returns a request of up to the maximum size.
    pub(super) fn large_request(&mut self) -> (i32, Body) {
        let bytes = self.size(BODY_BYTES_MAX);
        let path = self.common_path();
        let wide = |number: usize| format!("{WIDE}/{number:x}");
        // Room for the end of a `multi`, and for its last operation.
        let room = bytes.saturating_sub(128);
        let parts = match self.roll(8) {
            0 => {
                let value = vec![b'v'; bytes.saturating_sub(path.len() + 12)];
                return (SET_DATA, body().text(path).text(value).int(-1));
            }
            1 => {
                let entries = room / 29;
                let list = body().text(path).int(entries as i32 + 1);
                let list = (0..entries).fold(list, |list, user| {
                    list.int(1).text("digest").text(format!("{user:x}:hash"))
                });
                return (SET_ACL, list.int(31).text("world").text("anyone").int(-1));
            }
            2 => {
                let read = |number| body().part(GET_DATA).text(wide(number)).flag(false);
                return (MULTI_READ, fill(room, |number| Some(read(number))).0.end());
            }
            3 => {
                let depth_max = ((PATH_BYTES - DEEP.len()) / 2).min(PATH_DEPTH_MAX - 4);
                let (parts, count) = fill(BODY_BYTES_MAX - 9, |number| {
                    let depth = Some(self.depth + number + 1).filter(|depth| *depth <= depth_max);
                    depth.map(|depth| body().part(CREATE).node(&chain(depth), 0))
                });
                self.depth += count;
                return (MULTI, parts.end());
            }
            4 => fill(room, |_| Some(body().part(CHECK).text("/t").int(-1))),
            5 => fill(room, |_| {
                Some(body().part(SET_DATA).text(WIDE).text("").int(-1))
            }),
            6 => fill(room, |number| {
                let created = body().part(CREATE).node(&wide(number), 0);
                Some(created.part(DELETE).text(wide(number)).int(-1))
            }),
            // They end with their session, so that the tree stays small.
            _ => fill(room, |number| {
                Some(body().part(CREATE).node(&wide(number), 1))
            }),
        };
        let last = self.pick(&["/t", "/t", "/t/missing"]);
        (MULTI, parts.0.part(CHECK).text(last).int(-1).end())
    }
}
