//! A change of the leader under load. These connections never reconnect, unlike those of a library.

use std::sync::mpsc;
use std::thread;

use crate::zookeeper::start;
use crate::zookeeper::wire::*;

/// The number of writes that each client keeps in flight.
const WINDOW: i32 = 32;

/// A client that writes its own node. Each write expects the version that the one before it creates,
/// so that a write which is lost, repeated or reordered fails.
struct Writer {
    client: Connection,
    path: String,
    sent: i32,
    answered: i32,
}

impl Writer {
    fn new(gateway: &str, path: String) -> Self {
        let mut client = session(gateway);
        client.ask(CREATE, body().node(&path, 1)).unwrap();
        Self {
            client,
            path,
            sent: 0,
            answered: 0,
        }
    }

    /// Waits for this number of replies, and keeps the window full.
    fn write(&mut self, count: i32) {
        for _ in 0..count {
            while self.sent < self.answered + WINDOW {
                let write = body().text(&self.path).text("value").int(self.sent);
                self.client.send(SET_DATA, write);
                self.sent += 1;
            }
            self.expect_reply();
        }
    }

    fn expect_reply(&mut self) {
        self.answered += 1;
        let stat = self.client.reply().map(|stat| stat.version());
        assert_eq!(stat, Ok(self.answered), "{}", self.path);
    }

    fn finish(mut self) {
        while self.answered < self.sent {
            self.expect_reply();
        }
        let stat = self.client.ask(EXISTS, body().text(&self.path).flag(false));
        assert_eq!(stat.unwrap().version(), self.sent);
    }
}

#[test]
fn a_leader_that_is_killed_under_load_fails_no_write_on_other_servers() {
    let (mut cluster, gateways) = start(3, "");
    let leader = cluster.leader();
    let others = (1..).zip(&gateways).filter(|(id, _)| *id != leader);
    let writers: Vec<_> = (0..4)
        .zip(others.cycle())
        .map(|(number, (_, gateway))| Writer::new(gateway, format!("/{number}")))
        .collect();
    let (mut notices, mut threads) = (Vec::new(), Vec::new());
    for mut writer in writers {
        writer.write(WINDOW);
        // The channel closes after the kill.
        let (notice, killed) = mpsc::channel::<()>();
        notices.push(notice);
        threads.push(thread::spawn(move || {
            while killed.try_recv() == Err(mpsc::TryRecvError::Empty) {
                writer.write(1);
            }
            // Only a new leader can answer the second window.
            writer.write(2 * WINDOW);
            writer.finish();
        }));
    }
    let _ = cluster.kill(leader);
    drop(notices);
    for thread in threads {
        thread.join().unwrap();
    }
}
