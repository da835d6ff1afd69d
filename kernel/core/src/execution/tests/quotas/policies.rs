//! The slow policies and compilations of `shop` cost `pay` little.

use std::collections::VecDeque;

use folkmoot_proto::access::Credential;
use folkmoot_proto::client::Operation;
use folkmoot_proto::partition::{Layout, MapConfig, MapOperation};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{Digest, LogTime};

use super::super::clients::{Client, join_at, map_write, member_write, upload_chunk};
use super::super::cluster::{Cluster, server};
use super::super::detectors::no_verdicts;
use super::super::policies::{policy_config, trapped};
use super::super::shadow::shadow;
use crate::execution::ExecutionAction;
use crate::policy::{PolicyAnswer, PolicyCall};
use crate::state::{AppliedTxn, Notice, View};

const TEAMS: &str = r#"{"role": {
    "pay": {"members": ["pay"], "manage": ["group:pay*", "plugin:pay.*"]},
    "shop": {"members": ["shop"], "manage": ["group:shop*", "plugin:shop.*"]}}}"#;

/// Returns a cluster with a component, and sessions of `shop` and `pay`.
fn two_teams(component: &str) -> (Cluster, Digest, [Client; 2]) {
    let (mut cluster, mut root) = Cluster::with_root(1);
    let digest = cluster.install(&mut root, component);
    cluster.apply(&mut root, TEAMS);
    let clients = ["shop", "pay"].map(|team| open(&mut cluster, team));
    (cluster, digest, clients)
}

fn open(cluster: &mut Cluster, team: &str) -> Client {
    cluster.connect_with(Credential::named(team));
    cluster.open_for(server(1), 20_000)
}

/// Acts as a thread on which each policy of `shop` takes all of its time. Returns the times of the
/// answers to `shop` and to `pay`, in milliseconds.
fn serve(
    cluster: &mut Cluster,
    millis: u64,
    policy: impl Fn(&PolicyCall) -> PolicyAnswer,
) -> [Vec<u64>; 2] {
    let (mut queue, mut now, mut answers) = (VecDeque::new(), 0, [Vec::new(), Vec::new()]);
    while now < millis {
        queue.extend(cluster.questions());
        let next = queue.pop_front();
        let slow = next
            .as_ref()
            .filter(|(.., call)| call.configuration == b"shop");
        let took = slow.map_or(10, |(.., call)| call.millis_max(2_000));
        cluster.pass_ms(took);
        now += took;
        if let Some((at, id, call)) = next {
            answers[usize::from(call.configuration == b"pay")].push(now);
            cluster.answer(at, id, policy(&call));
            cluster.run();
        }
    }
    answers
}

/// Creates twelve groups of `shop` and then two of `pay`, each with a member, and configures them.
fn with_groups(cluster: &mut Cluster, configure: impl Fn(&str, String) -> Operation) {
    for (team, groups) in [("shop", 12), ("pay", 2)] {
        for number in 0..groups {
            let (mut client, group) = (open(cluster, team), format!("{team}{number}"));
            cluster.call_ok(&mut client, member_write(&group, "a", join_at("a:1", None)));
            cluster.call_ok(&mut client, configure(team, group));
        }
    }
}

#[test]
fn r55_slow_detectors_outdate_no_verdict_of_another_team() {
    let (mut cluster, digest, _) = two_teams("failure-detector");
    with_groups(&mut cluster, |team, group| Operation::SetDetector {
        group,
        choice: Some(policy_config(digest, team)),
    });
    // Detectors are asked after a quarter of the timeout.
    let [shop, pay] = serve(&mut cluster, 10_000, no_verdicts);
    assert!(shop.len() >= 15 && pay.len() >= 20, "{shop:?} {pay:?}");
    assert!(pay.windows(3).all(|at| at[2] - at[0] < 500), "{pay:?}");
}

#[test]
fn the_only_team_with_detectors_has_the_usual_time() {
    let (mut cluster, digest, _) = two_teams("failure-detector");
    with_groups(&mut cluster, |team, group| match team {
        "pay" => Operation::SetDetector {
            group,
            choice: Some(policy_config(digest, team)),
        },
        _ => Operation::Sync,
    });
    let [_, pay] = serve(&mut cluster, 7_000, |call| {
        assert_eq!(call.millis_max(2_000), 2_000);
        no_verdicts(call)
    });
    assert!(!pay.is_empty());
}

#[test]
fn a_candidate_has_the_time_that_it_would_have_in_use() {
    for (chooser, expected) in [("pay", 2_000), ("shop", 200)] {
        let (mut cluster, digest, _) = two_teams("failure-detector");
        with_groups(&mut cluster, |team, group| match team == chooser {
            true => Operation::SetDetector {
                group,
                choice: Some(policy_config(digest, "")),
            },
            false => Operation::Sync,
        });
        let mut root = open(&mut cluster, "root");
        let candidate = cluster.install(&mut root, "failure-detector-2");
        serve(&mut cluster, 5_500, no_verdicts);
        cluster.call_waiting(&mut root, shadow("pay0", "failure-detector-2"));
        let limit = std::cell::Cell::new(None);
        serve(&mut cluster, 1_000, |call| {
            if call.digest == candidate {
                limit.set(Some(call.millis_max(2_000)));
            }
            no_verdicts(call)
        });
        assert_eq!(limit.get(), Some(expected), "{chooser}");
    }
}

#[test]
fn a_check_of_a_detector_has_the_time_that_its_team_would_have() {
    for (chooser, expected) in [("pay", 2_000), ("shop", 200)] {
        let (mut cluster, digest, [_, mut pay]) = two_teams("failure-detector");
        with_groups(&mut cluster, |team, group| match team == chooser {
            true => Operation::SetDetector {
                group,
                choice: Some(policy_config(digest, "")),
            },
            false => Operation::Sync,
        });
        let choice = policy_config(digest, "checked");
        cluster.call_waiting(&mut pay, Operation::CheckPolicy { choice });
        let questions = Vec::from_iter(cluster.questions());
        let check = questions
            .iter()
            .find(|(.., call)| call.configuration == b"checked");
        let limit = check.map(|(.., call)| call.millis_max(2_000));
        assert_eq!(limit, Some(expected), "{chooser}");
    }
}

#[test]
fn r55_a_plan_waits_for_one_slow_plan_of_another_team() {
    let (mut cluster, digest, _) = two_teams("rebalancer");
    with_groups(&mut cluster, |team, group| {
        let config = MapConfig {
            policy: Some(policy_config(digest, team)),
            ..MapConfig::default()
        };
        let layout = Layout::Ranges(1);
        map_write(&group, MapOperation::Create { config, layout })
    });
    let [shop, pay] = serve(&mut cluster, 6_000, |_| Err(trapped()));
    assert!(shop.len() == 3 && pay[1] < 2_500, "{shop:?} {pay:?}");
}

fn check(digest: Digest, team: &str) -> Operation {
    let choice = policy_config(digest, team);
    Operation::CheckPolicy { choice }
}

#[test]
fn r55_the_trials_of_one_team_leave_room_and_time_for_another() {
    let (mut cluster, digest, [mut shop, mut pay]) = two_teams("rebalancer");
    for _ in 0..192 {
        cluster.call_waiting(&mut shop, check(digest, "shop"));
    }
    let refused = cluster.call(&mut shop, check(digest, "shop"));
    assert_matches!(refused, Err(Refusal::TooLarge { .. }));
    for _ in 0..6 {
        cluster.call_waiting(&mut pay, check(digest, "pay"));
    }
    let [shop, pay] = serve(&mut cluster, 4_000, |_| Ok(Vec::new()));
    assert_eq!((shop, pay.len()), (vec![2_000, 4_060], 6));
}

/// Uploads a component whose bytes are `contents`, and asks for its installation.
fn install(cluster: &mut Cluster, client: &mut Client, team: &str, contents: &str) -> Digest {
    let (digest, name) = (
        Digest::sha256(contents.as_bytes()),
        format!("{team}.{contents}"),
    );
    let size = u32::try_from(contents.len()).unwrap();
    cluster.call_ok(client, upload_chunk(digest, size, 0, contents.into()));
    cluster.call_waiting(client, Operation::Install { digest, name });
    digest
}

fn released(cluster: &mut Cluster) -> Vec<Digest> {
    let digest = |(_, action)| match action {
        ExecutionAction::ForgetComponent { digest } => Some(digest),
        _ => None,
    };
    cluster.others.drain(..).filter_map(digest).collect()
}

#[test]
fn r55_a_team_has_one_examination_at_a_time() {
    let (mut cluster, _, [mut shop, mut pay]) = two_teams("rebalancer");
    cluster.hold_examinations = true;
    let endless = install(&mut cluster, &mut shop, "shop", "counter");
    cluster.hold_examinations = false;
    let mut second = open(&mut cluster, "shop");
    let digests = [
        install(&mut cluster, &mut second, "shop", "memory"),
        install(&mut cluster, &mut pay, "pay", "lock"),
    ];
    let installed =
        |cluster: &Cluster| digests.map(|it| cluster.state(server(1)).component(it).is_some());
    assert_eq!(installed(&cluster), [false, true]);
    cluster.submit(&mut shop, Operation::CloseSession);
    assert_eq!(installed(&cluster), [true, true]);
    assert_eq!(released(&mut cluster), [endless]);
}

#[test]
fn r55_code_is_released_when_no_team_can_install_it_any_more() {
    let (mut cluster, _, [mut shop, mut pay]) = two_teams("rebalancer");
    let bad = install(&mut cluster, &mut shop, "shop", "bad");
    assert_eq!(released(&mut cluster), [bad]);
    cluster.frames(&shop);
    cluster.hold_examinations = true;
    let lock = install(&mut cluster, &mut shop, "shop", "lock");
    install(&mut cluster, &mut pay, "pay", "lock");
    cluster.submit(&mut shop, Operation::CloseSession);
    assert!(released(&mut cluster).is_empty());
    cluster.submit(&mut pay, Operation::CloseSession);
    assert_eq!(released(&mut cluster), [lock]);
}

#[test]
fn a_component_that_one_entry_installs_and_removes_is_not_compiled() {
    let (mut cluster, digest) = (Cluster::with_root(1).0, Digest::sha256(b"lock"));
    let notices = [
        Notice::ComponentPut { digest },
        Notice::ComponentRemoved { digest },
    ];
    let txns = notices.map(|notice| AppliedTxn {
        zxid: cluster.last_zxid(),
        log_time: LogTime(0),
        wall_time: cluster.now().wall,
        origin: None,
        completions: Vec::new(),
        notices: vec![notice],
        changes: Vec::new(),
    });
    let execution = &mut cluster.server(server(1)).execution;
    execution.cx.components_applied(&txns);
    let actions = Vec::from_iter(std::iter::from_fn(|| execution.poll_action()));
    assert_eq!(actions, [ExecutionAction::ForgetComponent { digest }]);
}

#[test]
fn r55_only_the_machine_code_of_a_team_is_limited() {
    let (mut cluster, _, [mut shop, _]) = two_teams("rebalancer");
    let mut root = open(&mut cluster, "root");
    cluster.hold_examinations = true;
    install(&mut cluster, &mut shop, "shop", "lock");
    install(&mut cluster, &mut root, "root", "counter");
    let limits = cluster
        .others
        .iter()
        .filter_map(|(_, action)| match action {
            ExecutionAction::ExamineComponent { limits_code, .. } => Some(*limits_code),
            _ => None,
        });
    assert_eq!(Vec::from_iter(limits), [true, false]);
}

#[test]
fn a_former_leader_releases_the_code_that_its_successor_refuses() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(3));
    cluster.hold_examinations = true;
    let bad = install(&mut cluster, &mut client, "any", "bad");
    cluster.hold_examinations = false;
    cluster.change_leader(server(2));
    assert_eq!(released(&mut cluster), [bad, bad]);
}

#[test]
fn the_figures_of_a_policy_end_with_it() {
    let (mut cluster, digest, [_, mut pay]) = two_teams("rebalancer");
    let figures = |cluster: &mut Cluster| {
        serve(cluster, 200, |_| Ok(Vec::new()));
        cluster
            .server(server(1))
            .execution
            .status()
            .plugins
            .unwrap()
            .len()
    };
    cluster.call_waiting(&mut pay, check(digest, "pay"));
    assert_eq!(figures(&mut cluster), 1);
    let mut root = open(&mut cluster, "root");
    cluster.call_waiting(&mut root, check(digest, "late"));
    cluster.call_ok(&mut root, Operation::RemoveComponent { digest });
    assert_eq!(figures(&mut cluster), 0);
}
