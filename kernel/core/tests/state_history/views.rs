//! Views of every span, compared with a filter of all records.

use std::sync::Arc;

use bytes::Bytes;
use folkmoot_core::state::{Key, PathKey, Span, State, View, ViewId};
use folkmoot_proto::client::Stat;
use proptest::prelude::*;
use proptest::sample::subsequence;

use super::leader::{Leader, Step, path_of};
use super::{records, steps};

/// The path, the value and the stat.
type ReadNode = (String, Vec<u8>, Stat);

proptest! {
    #![proptest_config(ProptestConfig::with_cases(320))]

    /// Views return the state as of their opening, no matter what changes meanwhile and how they
    /// are read.
    #[test]
    fn views_do_not_change(before in steps(), during in steps(), spans in spans()) {
        let mut leader = Leader::new();
        apply(&mut leader, &before);
        let state = leader.state.base_mut();
        let mut views = Vec::new();
        for span in spans.into_iter().chain([Span::Everything]) {
            let expected = expected_records(state, &span);
            views.push((state.open_view(span).expect("a view opens"), expected, Vec::new()));
        }
        let meta = state.meta();
        for &step in &during {
            apply(&mut leader, &[step]);
            let reader = usize::from(step.1) % (views.len() * 2);
            if let Some((view, _, got)) = views.get_mut(reader) {
                let chunk = leader.state.base_mut().read_view(*view, usize::from(step.2));
                got.extend(chunk.records);
            }
        }
        for (view, expected, mut got) in views {
            let state = leader.state.base_mut();
            prop_assert_eq!(state.view_meta(view), Some(&meta));
            loop {
                let chunk = state.read_view(view, 64);
                got.extend(chunk.records);
                if chunk.last {
                    break;
                }
            }
            state.close_view(view);
            prop_assert_eq!(expected, got);
        }
    }

    /// A read can begin after any path, within its span or not. It finds the same nodes with a view
    /// and without one, and reports its end together with its last node (rule R85).
    #[test]
    fn views_after_a_path_do_not_change(
        before in steps(),
        during in steps(),
        spans in spans(),
        after in "/|/(a|a-b|a b|aa|b|z)(/[0-4](/x[0-2])?)?",
    ) {
        let mut leader = Leader::new();
        apply(&mut leader, &before);
        let state = leader.state.base_mut();
        let after = Some(PathKey::new(&after));
        let mut views = Vec::new();
        for span in spans {
            let expected = expected_nodes(state, &span, after.as_ref());
            let mut present = Vec::new();
            let at_end = state.read_present(&span, after.clone(), &mut |path, node, _| {
                present.push((path.to_owned(), node.data.to_vec(), node.stat));
                present.len() < expected.len()
            });
            prop_assert_eq!((&present, at_end), (&expected, true), "{:?}", span);
            let view = state.open_view_with_ttls(None, span, after.clone());
            views.push((view.expect("a view opens"), expected, Vec::new()));
        }
        for &step in &during {
            apply(&mut leader, &[step]);
            if let Some((view, expected, got)) = views.get_mut(usize::from(step.1 % 14)) {
                let at_end = read_one(leader.state.base_mut(), *view, got);
                prop_assert_eq!(at_end, got.len() == expected.len());
            }
        }
        for (view, expected, mut got) in views {
            while !read_one(leader.state.base_mut(), view, &mut got) {
                prop_assert!(got.len() < expected.len());
            }
            prop_assert_eq!(expected, got);
        }
    }
}

fn apply(leader: &mut Leader, steps: &[Step]) {
    for &step in steps {
        leader.execute(step);
    }
    leader.cut();
    leader.apply_all();
}

/// Returns whether the view is at its end.
fn read_one(state: &mut State, view: ViewId, nodes: &mut Vec<ReadNode>) -> bool {
    state.read_view_with_ttls(view, &mut |path, node, _| {
        nodes.push((path.to_owned(), node.data.to_vec(), node.stat));
        false
    })
}

/// Selects as many spans as a state of these tests has views.
fn spans() -> impl Strategy<Value = Vec<Span>> {
    (0..5_u8).prop_flat_map(|number| subsequence(all_spans(number), 7))
}

/// Returns spans of nodes, some of them at a top that depends on `number`.
fn all_spans(number: u8) -> Vec<Span> {
    let top = path_of(number, 0);
    let paths = (0..12).map(|other| PathKey::new(&path_of(number + other / 4, other)));
    let prefixed = |parent: &str, prefix: &str, is_recursive| Span::Prefixed {
        parent: parent.to_owned(),
        prefix: prefix.to_owned(),
        is_recursive,
    };
    vec![
        Span::Node(top.clone()),
        Span::Paths(Arc::new(paths.collect())),
        Span::Subtree(top.clone()),
        Span::Subtree("/".into()),
        Span::Children(top.clone()),
        Span::Children("/".into()),
        Span::ChildrenAfter("/".into(), Some("a".into())),
        prefixed("/", "a", true),
        prefixed("/", "a", false),
        prefixed("/", "a-", true),
        prefixed(&top, "1", true),
    ]
}

fn expected_records(state: &mut State, span: &Span) -> Vec<(Bytes, Bytes)> {
    let is_selected = |(key, _): &(Bytes, Bytes)| match Key::decode(key) {
        Ok(Key::Node(path)) => selects(span, &path),
        Ok(_) => *span == Span::Everything,
        Err(error) => panic!("the key of a record does not decode: {error:?}"),
    };
    records(state).into_iter().filter(is_selected).collect()
}

fn expected_nodes(state: &mut State, span: &Span, after: Option<&PathKey>) -> Vec<ReadNode> {
    let mut nodes = Vec::new();
    for (key, _) in expected_records(state, span) {
        if let Ok(Key::Node(path)) = Key::decode(&key)
            && Some(&path) > after
            && let Some(node) = state.node(path.as_str())
        {
            nodes.push((path.as_str().to_owned(), node.data.to_vec(), node.stat));
        }
    }
    nodes
}

fn selects(span: &Span, path: &PathKey) -> bool {
    let above = path.split_last().map(|(above, _)| above);
    match span {
        Span::Everything => true,
        Span::Node(at) => path.as_str() == at,
        Span::Paths(paths) => paths.contains(path),
        Span::Subtree(top) => path.is_within(top),
        Span::Children(top) => path.as_str() == top || above == Some(top),
        Span::ChildrenAfter(top, after) => {
            above == Some(top) && after.as_deref().is_none_or(|after| path.name() > after)
        }
        Span::Prefixed {
            parent,
            prefix,
            is_recursive,
        } => {
            let beginning = PathKey::child(parent, prefix);
            path.as_str().starts_with(beginning.as_str())
                && (*is_recursive || above == Some(parent))
        }
    }
}
