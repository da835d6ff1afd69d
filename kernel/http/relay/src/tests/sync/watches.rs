//! Snapshots and events that do not fit into one response.

use super::*;

/// The size after which a response takes no further node or transaction.
const PORTION_BYTES: usize = 256 * 1024;

impl Script {
    fn news_of(&mut self, watch: &mut Watched) -> WatchNews {
        self.news_of_all(std::slice::from_mut(watch)).remove(0)
    }

    fn news_of_all(&mut self, watches: &mut [Watched]) -> Vec<WatchNews> {
        self.submit(Wishes {
            watches: watches.to_vec(),
            ..self.request(&[])
        });
        let synced = self.synced();
        assert!(synced.terms.lease_ms > 0);
        for (watch, news) in watches.iter_mut().zip(&synced.watches) {
            assert_eq!(watch.id, news.id);
            watch.mark = news.mark.clone();
        }
        synced.watches
    }
}

/// Returns a watch that has caught up with an empty tree.
fn following(script: &mut Script, with_snapshot: bool) -> Watched {
    let mut watch = Watched {
        with_snapshot,
        ..watched(1)
    };
    script.news_of(&mut watch);
    script.news_of(&mut watch);
    assert!(!watch.mark.is_behind());
    watch
}

/// Returns several such watches. Each gets all changes.
fn all_following(script: &mut Script, count: u64) -> Vec<Watched> {
    let mut watches = Vec::from_iter((1..=count).map(watched));
    for _ in 0..4 {
        script.news_of_all(&mut watches);
    }
    assert!(watches.iter().all(|it| !it.mark.is_behind()));
    watches
}

#[test]
fn r87_a_large_snapshot_comes_in_bounded_parts() {
    for (count, value_bytes) in [(3000, 10), (40, 50_000), (3, 1_000_000)] {
        let mut script = Script::default();
        for number in 0..count {
            script.set(&format!("/w/{number:04}"), vec![number as u8; value_bytes]);
        }
        let mut watch = watched(1);
        let mut parts = Vec::new();
        while watch.mark.position().is_none() {
            parts.push(script.news_of(&mut watch).snapshot.expect("a part"));
            assert!(parts.len() <= 10);
        }
        assert!(parts.len() >= 3);
        for (place, part) in parts.iter().enumerate() {
            assert_eq!(part.is_first, place == 0);
            assert_eq!(part.is_last, place + 1 == parts.len());
            assert!((part.nodes.len() - 1) * value_bytes < PORTION_BYTES);
            assert!(part.nodes.len() <= 1024);
        }
        let nodes = parts.into_iter().flat_map(|part| part.nodes);
        assert!(nodes.map(|it| (it.path, it.data)).eq(script.nodes));
    }
}

#[test]
fn a_feed_pauses_for_a_slow_client_and_skips_nothing() {
    let mut script = Script::default();
    let mut watch = following(&mut script, true);
    assert_eq!(script.watches.len(), 1);
    for number in 0..30 {
        script.set("/w/a", vec![number; 100_000]);
    }
    assert!(script.watches.is_empty());
    assert!(script.bench.relay.cached_bytes < 3 * PORTION_BYTES);

    let mut changes = Vec::new();
    for _ in 0..20 {
        let news = script.news_of(&mut watch);
        assert!(news.transactions.len() <= 3);
        changes.extend(news.transactions.into_iter().flat_map(|(_, it)| it));
        assert!(news.mark.is_behind() || changes.len() == 30);
    }
    assert!(changes == script.history);
    assert!(!watch.mark.is_behind());
}

#[test]
fn a_watch_that_has_missed_changes_gets_a_snapshot_or_ends() {
    for with_snapshot in [true, false] {
        let mut watch = following(&mut Script::default(), with_snapshot);
        let mut script = Script::default();
        script.set("/w/a", vec![1]);
        script.floor = script.zxid();
        let floor = script.floor;
        let end = script.news_of(&mut watch).end;
        if with_snapshot {
            assert_eq!(end, None);
            let part = script.news_of(&mut watch).snapshot.unwrap();
            assert!(part.is_first && part.is_last && part.nodes.len() == 1);
        } else {
            assert_eq!(end, Some(WatchEnd::Compacted { floor }));
        }
    }
}

#[test]
fn a_watch_ends_when_a_request_leaves_it_out() {
    let mut script = Script::default();
    following(&mut script, true);
    assert_eq!(script.watches.len(), 1);
    script.submit(script.request(&[]));
    assert!(script.watches.is_empty());
}

#[test]
fn a_server_serves_a_watch_again_once_the_client_is_past_its_gap() {
    let mut script = Script::default();
    let mut watch = following(&mut Script::default(), false);
    script.set("/w/a", vec![1]);
    script.floor = script.zxid();
    assert!(script.news_of(&mut watch).end.is_some());

    watch.mark = WatchMark::Following {
        at: script.zxid(),
        is_behind: false,
    };
    script.set("/w/a", vec![2]);
    let news = script.news_of(&mut watch);
    assert_eq!(news.end, None);
    assert_eq!(news.transactions.len(), 1);
}

#[test]
fn a_busy_watch_does_not_starve_the_next() {
    let mut script = Script::default();
    let mut watches = all_following(&mut script, 3);
    let mut served = Vec::new();
    for _ in 0..6 {
        script.set("/w/a", vec![0; PORTION_BYTES]);
        let news = script.news_of_all(&mut watches).into_iter();
        served.extend(
            news.filter(|it| !it.transactions.is_empty())
                .map(|it| it.id),
        );
    }
    assert_eq!(served, [1, 2, 3, 1, 2, 3]);
}

#[test]
fn many_watches_of_a_large_value_have_bounded_memory_and_all_get_it() {
    const VALUE_BYTES: usize = 1_000_000;
    let mut script = Script::default();
    let mut watches = all_following(&mut script, 40);
    script.set("/w/a", vec![0; VALUE_BYTES]);
    let mut served = BTreeSet::new();
    for _ in 0..2 * watches.len() {
        assert!(script.bench.relay.cached_bytes < 16 * PORTION_BYTES + 2 * VALUE_BYTES);
        for news in script.news_of_all(&mut watches) {
            assert!(news.transactions.is_empty() || served.insert(news.id));
        }
    }
    assert_eq!(served.len(), watches.len());
}

#[test]
fn a_watch_is_behind_while_its_server_has_applied_less_than_the_client_has_seen() {
    let mut script = Script::default();
    let mut watch = following(&mut script, true);
    let request = |script: &Script, watch: &Watched, wait_ms| Wishes {
        seen: Some(Zxid(1001)),
        wait_ms: Some(wait_ms),
        watches: vec![watch.clone()],
        ..script.request(&[])
    };
    script.submit(request(&script, &watch, 0));
    watch.mark = script.synced().watches.remove(0).mark;
    assert!(watch.mark.is_behind());

    script.submit(request(&script, &watch, 1000));
    // The server applies a transaction that has no event for the watch.
    script.watches.clear();
    script.set("/other", Vec::new());
    let (Ok(Response::Synced(synced)), waited_ms) = script.timed_answer() else {
        panic!("the request fails");
    };
    assert!(!synced.watches[0].mark.is_behind() && waited_ms <= 25);
}
