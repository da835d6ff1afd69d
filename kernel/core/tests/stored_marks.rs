//! The records of imports store marks as hashes. Release 0.1.1 has written these, so they must never
//! change.

use std::collections::BTreeSet;

use folkmoot_core::ImportLedger;
use folkmoot_core::import_plan::{Extra, Fate, Survey};
use folkmoot_proto::import::{CopiedNode, History, MARKS_MAX};
use folkmoot_proto::zookeeper::Life;
use folkmoot_proto::{WallTime, Zxid};

// Each hash covers a path, and the numbers beside it.
const WITNESS: u64 = 0x5696_298a_42fa_0ebe; // [1, 5, 7]
const FOREIGN: u64 = 0x6731_ef26_4b3f_85af; // [2, 0, 0]
const CROWDED: u64 = 0xdbda_e215_84bf_348c; // [3, 0, 0]
const LIST: u64 = 0xf61c_92c7_1089_7113; // [4, 3, 0]
const RAISED: u64 = 0xd675_50fd_f551_35a4; // [5, 2, 0]
const MORTAL: u64 = 0x6f0d_712b_a60c_4642; // [6, 0, 0]
const UNFINISHED: u64 = 0xb9e5_a684_388b_6e50; // [7, 0, 0]
const CONTAINER: u64 = 0x9ba3_8a60_35e0_5b54; // [16, 5, 0]
const TIMED: u64 = 0xf2a3_7313_80bc_04bd; // [17, 5, 0]

fn node() -> CopiedNode {
    CopiedNode {
        path: "/zk/app/a".to_owned(),
        history: History {
            czxid: Zxid(5),
            mzxid: Zxid(6),
            ctime: WallTime(7),
            mtime: WallTime(8),
            version: 2,
            ..History::default()
        },
        ..CopiedNode::default()
    }
}

/// Returns the survey of nodes that the cluster lacks.
fn survey(nodes: &[CopiedNode]) -> Survey<'_> {
    Survey {
        root: "/zk/app",
        run: 1,
        zxid: Zxid(10),
        checked: Zxid(11),
        now: WallTime(12),
        nodes,
        here: vec![None; nodes.len()],
        extra: Vec::new(),
        filled: &[],
        copied: None,
        is_whole: true,
    }
}

#[track_caller]
fn assert_final_marks(survey: &Survey<'_>, expected: &[u64]) {
    let [_, marks] = survey.plan(&ImportLedger::default()).marks;
    assert_eq!(BTreeSet::from_iter(&marks), BTreeSet::from_iter(expected));
}

#[test]
fn an_unfinished_import_keeps_its_mark() {
    let marks = survey(&[]).plan(&ImportLedger::default()).marks;
    assert_eq!(marks, [vec![UNFINISHED], vec![]]);
}

#[test]
fn each_subtree_of_one_run_keeps_its_record() {
    let mut ledger = ImportLedger::default();
    for root in ["/zk/a", "/zk/b", "/zk/a"] {
        let mut survey = survey(&[]);
        survey.root = root;
        let plan = survey.plan(&ledger);
        ledger.update(plan.record, &[], Zxid(12));
    }
    let roots = Vec::from_iter(ledger.records().map(|record| record.root.as_str()));
    assert_eq!(roots, ["/zk/a", "/zk/b"]);
}

#[test]
fn copied_nodes_keep_their_marks() {
    let timed = Life::TimeToLive { millis: 1000 };
    for (acl_version, life, marks) in [
        (0, None, &[WITNESS][..]),
        (3, None, &[WITNESS, LIST]),
        (0, Some(Life::Container), &[WITNESS, MORTAL, CONTAINER]),
        (0, Some(timed), &[WITNESS, MORTAL, TIMED]),
    ] {
        let node = CopiedNode {
            acl_version,
            life,
            ..node()
        };
        assert_final_marks(&survey(&[node]), marks);
    }
}

#[test]
fn a_revived_node_keeps_its_mark() {
    let (nodes, copied) = ([node()], BTreeSet::from([node().path]));
    let mut survey = survey(&nodes);
    survey.copied = Some(&copied);
    assert_final_marks(&survey, &[WITNESS, RAISED]);
}

#[test]
fn foreign_nodes_keep_their_marks() {
    let extra = |index| Extra {
        path: format!("/zk/app/{index:05}"),
        here: node().as_present(),
        fate: Fate::Kept,
    };
    for (count, mark) in [(1, FOREIGN), (MARKS_MAX, CROWDED)] {
        let mut survey = survey(&[]);
        survey.extra = (0..count).map(extra).collect();
        assert_final_marks(&survey, &[mark]);
    }
}
