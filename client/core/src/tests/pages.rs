//! Rule R85: the pages of a read of several nodes become one answer.

use folkmoot_proto::client::{NodesPage, NodesQuery, PageEnd, Selection};

use super::*;

/// Opens a session, and sends reads with the ids from 1 on.
fn reading(count: usize) -> Script {
    let mut script = Script::open();
    for _ in 0..count {
        let query = NodesQuery::new(Selection::Paths(Vec::new()));
        script
            .core
            .submit_read(false, Query::Nodes(Box::new(query)));
    }
    assert_eq!(script.sent().len(), count);
    script
}

fn page(paths: &[&str], end: PageEnd) -> Result<ReadOutcome, ReadRefusal> {
    let mut page = NodesPage::default();
    for path in paths {
        page.push(path, b"value", &Stat::default(), None);
    }
    page.end = end;
    Ok(ReadOutcome::Nodes(Box::new(page)))
}

fn answer(id: u64, zxid: u64, result: Result<ReadOutcome, ReadRefusal>) -> ReadAnswer {
    ReadAnswer {
        id: ReadId(id),
        zxid: Zxid(zxid),
        result,
    }
}

impl Script {
    /// Passes in a reply, and returns the answer that it completes.
    fn read_reply(
        &mut self,
        id: u64,
        zxid: u64,
        result: Result<ReadOutcome, ReadRefusal>,
    ) -> Option<ReadAnswer> {
        self.receive(ServerFrame::ReadReply {
            id: ReadId(id),
            zxid: Zxid(zxid),
            result,
        });
        self.outputs().into_iter().find_map(|output| match output {
            Output::ReadAnswer(answer) => Some(answer),
            _ => None,
        })
    }
}

#[test]
fn r85_pages_are_joined_without_a_request_while_other_reads_pass() {
    let mut script = reading(2);
    assert_eq!(
        script.read_reply(1, 9, page(&["/a", "/b"], PageEnd::More)),
        None
    );
    assert_eq!(script.sent(), []);
    let small = page(&["/x"], PageEnd::Complete);
    assert_eq!(
        script.read_reply(2, 10, small.clone()),
        Some(answer(2, 10, small))
    );
    let joined = answer(1, 9, page(&["/a", "/b", "/c"], PageEnd::Truncated));
    assert_eq!(
        script.read_reply(1, 9, page(&["/c"], PageEnd::Truncated)),
        Some(joined)
    );
}

#[test]
fn r85_a_repeated_read_keeps_no_earlier_page() {
    for loses_stream in [true, false] {
        let mut script = reading(1);
        script.read_reply(1, 9, page(&["/old"], PageEnd::More));
        if loses_stream {
            script.reconnect(2, 9, 0);
        } else {
            assert_eq!(script.read_reply(1, 9, Err(ReadRefusal::BehindWatch)), None);
            script.pass(10);
        }
        assert!(matches!(&script.sent()[..], [ClientFrame::Read(_)]));
        script.read_reply(1, 12, page(&["/a"], PageEnd::More));
        let joined = answer(1, 12, page(&["/a", "/b"], PageEnd::Complete));
        assert_eq!(
            script.read_reply(1, 12, page(&["/b"], PageEnd::Complete)),
            Some(joined)
        );
    }
}

#[test]
fn r85_a_refusal_voids_the_pages_before_it() {
    let mut script = reading(1);
    script.read_reply(1, 9, page(&["/a"], PageEnd::More));
    let refusal = Err(ReadRefusal::TooManyViews);
    assert_eq!(
        script.read_reply(1, 12, refusal.clone()),
        Some(answer(1, 12, refusal))
    );
}
