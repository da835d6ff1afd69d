//! Scenarios of puts, and of transactions that compare, branch and read (rule R86).

use folkmoot_core::state::View as _;
use folkmoot_proto::client::{Comparison, Put, Relation, Step, Test, Txn};
use folkmoot_proto::reply::Refusal;
use serde_json::json;

use super::access::{open_as, with_document};
use super::leader::{Client, Leader, create};

fn compare(path: &str, test: Test) -> Comparison {
    let path = path.to_owned();
    Comparison { path, test }
}

fn reading(path: &str, times: usize) -> Txn {
    let path = path.to_owned();
    Txn {
        then: vec![Step::Get { path }; times],
        ..Txn::default()
    }
}

/// Returns a leader, a session of `root`, and one of a team that may write below `/teams/pay`.
fn with_team() -> Result<(Leader, Client, Client), String> {
    let role = json!({"members": ["pay"], "write": ["/teams/pay"]});
    let (mut leader, root) = with_document(&json!({"role": {"pay": role}}))?;
    let team = open_as(&mut leader, 2, "pay")?;
    Ok((leader, root, team))
}

fn with_parents(path: &str, data: Vec<u8>) -> Put {
    Put {
        parents: true,
        ..Put::new(path, data)
    }
}

/// Two clients have read a node, and each writes it unless it has changed.
pub(super) fn one_failed_comparison_prevents_a_lost_update() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    leader.call_ok(&mut client, create("/a", false))?;
    let unchanged = Test::Mzxid(Relation::Equal, leader.state().zxid());
    for value in ["first", "second"] {
        let txn = Txn {
            comparisons: vec![
                compare("/a", unchanged.clone()),
                compare("/", Test::Exists(true)),
            ],
            then: vec![Step::Put(Put::new("/a", value))],
            otherwise: Vec::new(),
        };
        leader.call_ok(&mut client, txn.into())?;
    }
    match leader.state().node("/a").map(|node| node.data) {
        Some(b"first") => Ok(()),
        other => Err(format!("the value is {other:?}")),
    }
}

pub(super) fn a_transaction_reads_no_more_than_its_limit() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    leader.call_ok(&mut client, Put::new("/a", vec![0; 100_000]).into())?;
    leader.call_ok(&mut client, reading("/a", 41).into())?;
    match leader.call(&mut client, reading("/a", 42).into())?.err() {
        Some(Refusal::TooLarge { .. }) => Ok(()),
        other => Err(format!("more than 4 MiB get the refusal {other:?}")),
    }
}

/// Each new session can keep one reply, however large it is.
pub(super) fn the_values_in_replies_stay_within_a_share() -> Result<(), String> {
    let (mut leader, mut root, _) = with_team()?;
    leader.call_ok(
        &mut root,
        with_parents("/teams/pay", vec![0; 30_000]).into(),
    )?;
    leader.execution().set_state_limit(400_000);
    for name in 3..11 {
        let mut team = open_as(&mut leader, name, "pay")?;
        match leader.call(&mut team, reading("/teams/pay", 1).into())? {
            Ok(_) => {}
            Err(Refusal::QuotaExceeded { .. }) if name > 3 => return Ok(()),
            Err(other) => return Err(format!("session {name} gets {other:?}")),
        }
    }
    Err("a team keeps more than half of the state in replies".to_owned())
}

pub(super) fn comparisons_and_both_lists_need_rights() -> Result<(), String> {
    let (mut leader, mut root, mut team) = with_team()?;
    leader.call_ok(&mut root, Put::new("/secret", "1234").into())?;
    let guess = Txn {
        comparisons: vec![compare("/secret", Test::Value(Relation::Less, "5".into()))],
        ..Txn::default()
    };
    match leader.call(&mut team, guess.into())? {
        Err(Refusal::AccessDenied(_)) => {}
        other => return Err(format!("a comparison of a secret returns {other:?}")),
    }
    let read = Txn {
        comparisons: vec![compare("/teams/pay", Test::Exists(true))],
        then: reading("/teams/pay", 1).then,
        otherwise: reading("/secret", 1).then,
    };
    match leader.call(&mut team, read.into())? {
        Err(Refusal::MultiRefused { index: 1, code, .. }) if code == "access-denied" => Ok(()),
        other => Err(format!("a read of a secret returns {other:?}")),
    }
}

pub(super) fn a_put_creates_only_parents_that_it_may_write() -> Result<(), String> {
    let (mut leader, mut root, mut team) = with_team()?;
    let put = with_parents("/teams/pay/a/b", Vec::new());
    match leader.call(&mut team, put.clone().into())? {
        Err(Refusal::AccessDenied(_)) => {}
        other => return Err(format!("a put that would create /teams returns {other:?}")),
    }
    leader.call_ok(&mut root, create("/teams", false))?;
    leader.call_ok(&mut team, put.into())
}
