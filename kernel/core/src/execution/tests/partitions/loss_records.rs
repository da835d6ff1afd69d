//! The operations on losses, their feature level, and the records that a loss leaves.

use folkmoot_proto::Zxid;
use folkmoot_proto::client::{KernelOperation, Operation};
use folkmoot_proto::group::GroupOperation;
use folkmoot_proto::group_call::{AcceptLoss, SetOnLoss};
use folkmoot_proto::partition::{MapConfig, MapOperation, OnLoss, PartitionId, on_loss_path};
use folkmoot_proto::reply::KernelRefusal;
use folkmoot_proto::servers::Servers;
use serde_json::json;

use super::{GROUP, Shards, config, other_than, server};
use crate::audit::{Auditor, Line};
use crate::state::chronicle::{Happened, Step};
use crate::state::{LEVEL_OF_REPLICA_STATES, Notice, State, View};

fn store(workers: usize) -> Shards {
    let config = MapConfig {
        readiness: true,
        offline_delay_ms: 1000,
        ..config()
    };
    Shards::running(config, 1, workers)
}

fn wait() -> Operation {
    let (group, on_loss) = (GROUP.to_owned(), OnLoss::Wait);
    KernelOperation::SetOnLoss(SetOnLoss { group, on_loss }).into()
}

fn accept(seen: Zxid) -> Operation {
    let (group, partitions) = (GROUP.to_owned(), vec![PartitionId(0)]);
    KernelOperation::AcceptLoss(AcceptLoss {
        group,
        partitions,
        seen,
    })
    .into()
}

fn last_change(shards: &Shards) -> Zxid {
    shards.partition(PartitionId(0)).changed
}

/// Returns the audit lines and the notices of the whole log.
fn records(shards: &Shards) -> (Vec<Line>, Vec<Notice>) {
    let log = &shards.cluster.log;
    let mut state = State::new(log[0].payload.clone()).unwrap();
    let (mut auditor, mut out, mut notices) = (Auditor::default(), Vec::new(), Vec::new());
    for entry in log {
        auditor.write(entry, Zxid::ZERO, &mut out).unwrap();
        let txns = state.apply_entry(entry).unwrap();
        notices.extend(txns.into_iter().flat_map(|txn| txn.notices));
    }
    let lines = serde_json::Deserializer::from_slice(&out).into_iter();
    (lines.map(Result::unwrap).collect(), notices)
}

#[test]
fn r5_nothing_about_losses_is_logged_below_their_feature_level() {
    let mut shards = store(2);
    let servers = Servers {
        feature_level: Some(LEVEL_OF_REPLICA_STATES - 1),
        ..shards.cluster.state(server(1)).servers().clone()
    };
    shards.cluster.change_servers(&servers);
    for operation in [wait(), accept(Zxid::ZERO)] {
        assert_eq!(
            shards.call(operation),
            Err(KernelRefusal::UpgradeNeeded.into())
        );
    }
    let holder = shards.owner_name(0).unwrap();
    shards.close(&holder);
    for _ in 0..10 {
        let stored = shards.assignment(PartitionId(0));
        let mut former = stored.clone();
        former.forget_states();
        assert_eq!(stored, former);
        shards.pass(500);
    }
    assert_eq!(shards.owner_name(0).as_deref(), Some(other_than(&holder)));
    assert!(records(&shards).0.iter().all(|line| line.losses.is_empty()));
}

#[test]
fn r57_a_loss_has_an_audit_line_a_notice_and_a_step() {
    let mut shards = store(2);
    shards.cluster.raise_feature_level();
    shards.call(wait()).unwrap();
    let holder = shards.owner_name(0).unwrap();
    shards.close(&holder);
    shards.pass(5000);
    shards.call(accept(last_change(&shards))).unwrap();
    shards.pass(2000);

    let (lines, notices) = records(&shards);
    for operation in ["set-on-loss", "accept-loss"] {
        let line = lines.iter().find(|line| line.operation == operation);
        assert_eq!(line.expect(operation).paths[0], "group:shards");
    }
    let lost = lines.iter().filter(|line| !line.losses.is_empty());
    let lost = Vec::from_iter(lost.map(|line| json!([line.name, line.losses])));
    let loss =
        json!({"target": "group:shards", "partitions": [0], "holder": holder, "accepted": true});
    assert_eq!(lost, [json!(["report", [loss]])]);
    assert!(notices.contains(&Notice::DataLost {
        map: shards.map().0,
        partitions: vec![PartitionId(0)],
        holder: holder.clone(),
        accepted: true
    }));

    let mut steps = Vec::new();
    for notice in notices {
        if let Notice::Happened(happened) = notice
            && let Happened::Moved(_, it) = *happened
        {
            steps.push((it.step, it.from, it.to));
        }
    }
    let last = [Step::DataLost, Step::Promoted].map(|step| {
        (
            step,
            Some(holder.clone()),
            vec![other_than(&holder).to_owned()],
        )
    });
    assert!(steps.ends_with(&last), "{steps:?}");
}

#[test]
fn the_setting_on_losses_goes_with_its_map() {
    let mut shards = store(0);
    shards.cluster.raise_feature_level();
    shards.call(wait()).unwrap();
    assert!(shards.view().node(&on_loss_path(GROUP)).is_some());
    shards.ask(MapOperation::Remove).unwrap();
    assert!(shards.view().node(&on_loss_path(GROUP)).is_none());
}

#[test]
fn r38_an_operator_ends_only_the_wait_that_they_saw() {
    for (has_served_again, has_gone_again) in [(false, false), (false, true), (true, true)] {
        let mut shards = store(2);
        shards.cluster.raise_feature_level();
        shards.call(wait()).unwrap();
        let holder = shards.owner_name(0).unwrap();
        shards.close(&holder);
        shards.pass(500);
        let seen = last_change(&shards);
        shards.obedient = has_served_again;
        shards.join(&holder);
        shards.pass(500);
        assert_eq!(shards.owner(0).is_some(), has_served_again);
        if has_gone_again {
            shards.close(&holder);
            shards.pass(500);
        }
        for (seen, is_accepted) in [(seen, false), (last_change(&shards), true)] {
            shards.call(accept(seen)).unwrap();
            let vacancy = shards.assignment(PartitionId(0)).vacancy.unwrap();
            assert_eq!(vacancy.accepted.is_some(), is_accepted);
        }
    }
}

#[test]
fn r38_an_accepted_loss_awaits_an_outdated_copy_until_its_member_is_removed() {
    for returns in [true, false] {
        let mut shards = store(2);
        shards.cluster.raise_feature_level();
        shards.configure(|it| (it.replicas, it.offline_delay_ms) = (2, 3_600_000));
        shards.pass(2000);
        assert_eq!(shards.replicas(), [0, 1]);
        let holder = shards.owner_name(0).unwrap();
        let outdated = other_than(&holder);
        shards.close(outdated);
        shards.close(&holder);
        shards.join("empty");
        shards.pass(500);
        shards.call(accept(last_change(&shards))).unwrap();
        shards.pass(5000);
        assert_eq!(shards.owner_name(0), None);
        let successor = if returns {
            shards.join(outdated);
            outdated
        } else {
            shards.ask_group(outdated, GroupOperation::Forget).unwrap();
            "empty"
        };
        shards.pass(2000);
        assert_eq!(shards.owner_name(0).as_deref(), Some(successor));
    }
}
