//! Requests that wait for a policy (`leader/asking.rs`).

use folkmoot_proto::client::{Operation, ServerFrame};
use folkmoot_proto::limits::POLICY_CONFIG_BYTES_MAX;
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::{Digest, ServerId};

use super::clients::{Client, invoke};
use super::cluster::{Cluster, Proposals, server};
use super::policies::policy_config;
use crate::policy::{PolicyAnswer, PolicyCall, PolicyCallId, PolicyFailure, PolicyWorld};

/// An operator who has installed a failure detector.
struct Operator {
    cluster: Cluster,
    client: Client,
    digest: Digest,
}

impl Operator {
    fn new() -> Self {
        let mut cluster = Cluster::new(3);
        let mut client = cluster.open_for(server(1), 300_000);
        let digest = cluster.install(&mut client, "failure-detector");
        Self {
            cluster,
            client,
            digest,
        }
    }

    fn check_policy(&mut self, digest: Digest, configuration: &str) -> Reply {
        self.cluster
            .call(&mut self.client, check_policy(digest, configuration))
    }

    /// Sends a request that waits for the policy.
    fn begin(&mut self, configuration: &str) {
        let waits = self.check_policy(self.digest, configuration);
        assert_matches!(waits, Ok(Outcome::Waiting(_)));
    }

    fn answer(&mut self, at: ServerId, id: PolicyCallId, answer: PolicyAnswer) {
        self.cluster.answer(at, id, answer);
        self.cluster.run();
    }

    /// Answers the only question that was asked.
    fn answer_one(&mut self, answer: PolicyAnswer) -> PolicyCall {
        let mut questions = self.cluster.questions();
        let (at, id, call) = questions.pop().expect("a question");
        assert!(
            questions.is_empty(),
            "there are more questions: {questions:?}"
        );
        self.answer(at, id, answer);
        call
    }

    /// Returns the result of the waiting request, once it is completed.
    fn completed(&mut self) -> Option<Reply> {
        completion(self.cluster.frames(&self.client))
    }
}

fn bad_configuration(message: &str) -> PolicyFailure {
    PolicyFailure::Rejected {
        code: "bad-configuration".to_owned(),
        message: message.to_owned(),
    }
}

fn check_policy(digest: Digest, configuration: &str) -> Operation {
    let choice = policy_config(digest, configuration);
    Operation::CheckPolicy { choice }
}

fn completion(frames: Vec<ServerFrame>) -> Option<Reply> {
    frames.into_iter().find_map(|frame| match frame {
        ServerFrame::Completion { reply, .. } => Some(reply),
        _ => None,
    })
}

#[test]
fn a_policy_that_accepts_its_configuration_is_asked_once() {
    let mut operator = Operator::new();
    operator.begin("{}");
    let call = operator.answer_one(Ok(Vec::new()));
    assert_eq!(call.world, PolicyWorld::FailureDetector);
    assert_eq!(call.configuration, b"{}");
    assert_eq!(call.tables, None);
    assert_eq!(operator.completed(), Some(Ok(Outcome::PolicyAccepted)));
    operator.cluster.pass_ms(60_000);
    assert!(operator.cluster.questions().is_empty());
}

#[test]
fn a_policys_objection_to_a_configuration_is_returned() {
    let mut operator = Operator::new();
    operator.begin("nonsense");
    operator.answer_one(Err(bad_configuration("no JSON")));
    let rejected = Refusal::Rejected {
        code: "bad-configuration".to_owned(),
        message: "no JSON".to_owned(),
        details: Vec::new(),
    };
    assert_eq!(operator.completed(), Some(Err(rejected)));
    operator.begin("traps");
    operator.answer_one(Err(PolicyFailure::Fault {
        kind: "panic".to_owned(),
        message: "overflow".to_owned(),
    }));
    let fault = Refusal::PluginFault {
        kind: "panic".to_owned(),
        message: "overflow".to_owned(),
    };
    assert_eq!(operator.completed(), Some(Err(fault)));
}

#[test]
fn a_policy_that_is_loading_is_asked_again() {
    let mut operator = Operator::new();
    operator.begin("{}");
    for _ in 0..3 {
        operator.answer_one(Err(PolicyFailure::NotReady));
        assert_eq!(operator.completed(), None);
        assert!(operator.cluster.questions().is_empty(), "not immediately");
        operator.cluster.pass_ms(500);
    }
    operator.answer_one(Ok(Vec::new()));
    assert_eq!(operator.completed(), Some(Ok(Outcome::PolicyAccepted)));
}

#[test]
fn a_policy_has_ten_seconds_to_answer() {
    let mut operator = Operator::new();
    operator.begin("{}");
    operator.cluster.pass_ms(9_000);
    assert_eq!(operator.completed(), None);
    operator.cluster.pass_ms(2_000);
    let reply = operator.completed();
    assert_matches!(&reply, Some(Err(Refusal::PluginFault { kind, .. })) if kind == "timeout");
    // A late answer has no effect.
    operator.answer_one(Ok(Vec::new()));
    assert_eq!(operator.completed(), None);
}

#[test]
fn a_new_leader_asks_again() {
    let mut operator = Operator::new();
    operator.begin("{}");
    let of_the_first = operator.cluster.questions();
    operator.cluster.change_leader(server(2));
    operator.cluster.pass_ms(500);
    let (at, id, _) = of_the_first.into_iter().next().expect("a question");
    operator.answer(at, id, Ok(Vec::new()));
    assert_eq!(operator.completed(), None, "it no longer leads");
    operator.answer_one(Ok(Vec::new()));
    assert_eq!(operator.completed(), Some(Ok(Outcome::PolicyAccepted)));
}

#[test]
fn other_components_and_long_configurations_are_refused() {
    let mut operator = Operator::new();
    let unknown = operator.check_policy(Digest([9; 32]), "");
    assert_matches!(unknown, Err(Refusal::UnknownComponent { .. }));
    let recipe = operator.cluster.install(&mut operator.client, "lock");
    let recipe = operator.check_policy(recipe, "");
    assert_matches!(recipe, Err(Refusal::WrongWorld { .. }));
    let most = "x".repeat(POLICY_CONFIG_BYTES_MAX);
    operator.begin(&most);
    assert_eq!(operator.cluster.questions().len(), 1);
    let above = operator.check_policy(operator.digest, &format!("{most}x"));
    assert_matches!(above, Err(Refusal::TooLarge { .. }));
    assert!(operator.cluster.questions().is_empty());
}

/// No policy is asked for a request that no longer waits.
#[test]
fn no_policy_is_asked_for_a_cancelled_request() {
    let mut operator = Operator::new();
    let request = operator.client.next;
    operator.begin("{}");
    operator.answer_one(Err(PolicyFailure::NotReady));
    let cancel = Operation::CancelWait { request };
    operator.cluster.submit(&mut operator.client, cancel);
    assert_eq!(operator.completed(), Some(Err(Refusal::WaitCancelled)));
    operator.cluster.pass_ms(60_000);
    assert!(operator.cluster.questions().is_empty());
}

/// After the overlay is discarded, the ticket can belong to another request.
#[test]
fn an_answer_for_a_discarded_request_reaches_no_other_request() {
    let mut operator = Operator::new();
    let digest = operator.digest;
    let cluster = &mut operator.cluster;
    let mut other = cluster.open_for(server(1), 300_000);
    cluster.proposals = Proposals::Hold;
    cluster.submit(&mut operator.client, check_policy(digest, "first"));
    let (at, id, _) = operator.cluster.questions().pop().expect("a question");
    operator.cluster.proposals = Proposals::Commit;
    operator.cluster.refuse_one();
    operator
        .cluster
        .submit(&mut other, check_policy(digest, "second"));
    let rejected = bad_configuration("of the first");
    operator.answer(at, id, Err(rejected));
    let frames = operator.cluster.frames(&other);
    assert_eq!(
        completion(frames),
        None,
        "the answer was for another request"
    );
    let call = operator.answer_one(Ok(Vec::new()));
    assert_eq!(call.configuration, b"second");
    let frames = operator.cluster.frames(&other);
    assert_eq!(completion(frames), Some(Ok(Outcome::PolicyAccepted)));
}

/// The overlay with a waiting question is discarded, and its zxid becomes the ticket of a wait for
/// a lock.
#[test]
fn an_answer_completes_no_lock_request_with_the_same_ticket() {
    let mut operator = Operator::new();
    let mut holder = operator.cluster.open_for(server(2), 300_000);
    let mut second = operator.cluster.open_for(server(3), 300_000);
    operator
        .cluster
        .install_and_mount(&mut holder, "lock", "/lock");
    let held = operator
        .cluster
        .call(&mut holder, invoke("/lock", "acquire"));
    assert_matches!(held, Ok(Outcome::Invoked(_)));
    operator.cluster.proposals = Proposals::Hold;
    let operation = check_policy(operator.digest, "{}");
    operator.cluster.submit(&mut operator.client, operation);
    let (at, id, _) = operator.cluster.questions().pop().expect("a question");
    operator.cluster.refuse_one();
    operator.cluster.proposals = Proposals::Commit;
    operator
        .cluster
        .call_waiting(&mut second, invoke("/lock", "acquire"));
    operator.answer(at, id, Ok(Vec::new()));
    let completed = completion(operator.cluster.frames(&second));
    assert_eq!(completed, None, "the lock is held by another");
}

/// The completion was in an overlay that is discarded. The request still waits, and is completed
/// again.
#[test]
fn a_lost_completion_is_repeated() {
    let mut operator = Operator::new();
    operator.begin("{}");
    let (at, id, _) = operator.cluster.questions().pop().expect("a question");
    operator.cluster.proposals = Proposals::Hold;
    operator.answer(at, id, Ok(Vec::new()));
    assert_eq!(operator.cluster.proposed.len(), 1, "the completion");
    operator.cluster.refuse_one();
    operator.cluster.proposals = Proposals::Commit;
    for _ in 0..12 {
        operator.cluster.pass_ms(1_000);
        for (at, id, _) in operator.cluster.questions() {
            operator.answer(at, id, Ok(Vec::new()));
        }
    }
    assert_eq!(operator.completed(), Some(Ok(Outcome::PolicyAccepted)));
}

/// A policy that can no longer be asked is reported soon, and not after 25 s.
#[test]
fn a_policy_that_is_removed_while_it_loads_is_reported() {
    let mut operator = Operator::new();
    operator.begin("{}");
    operator.answer_one(Err(PolicyFailure::NotReady));
    let digest = operator.digest;
    let removed = operator
        .cluster
        .call(&mut operator.client, Operation::RemoveComponent { digest });
    assert_eq!(removed, Ok(Outcome::ComponentRemoved));
    operator.cluster.pass_ms(1_000);
    let reply = operator.completed();
    assert_matches!(reply, Some(Err(Refusal::UnknownComponent { .. })));
}

/// A few questions are asked at a time, and not all in one turn.
#[test]
fn many_questions_are_not_asked_in_one_turn() {
    let mut operator = Operator::new();
    for _ in 0..200 {
        operator.begin("{}");
    }
    operator.cluster.questions();
    operator.cluster.change_leader(server(2));
    let asked = operator.cluster.questions().len();
    assert_eq!(asked, 4, "a thread has room for eight");
}

/// A snapshot replaces the machine of a former leader. Answers to that machine's questions are not
/// taken for answers to questions of the new one.
#[test]
fn a_machine_from_a_snapshot_reuses_no_question_ids() {
    let mut operator = Operator::new();
    let mut other = operator.cluster.open_for(server(3), 300_000);
    let first = operator.client.next;
    operator.begin("bad");
    let (at, id, call) = operator.cluster.questions().pop().expect("a question");
    assert_eq!(
        (at, call.configuration.as_slice()),
        (server(1), &b"bad"[..])
    );
    // The policy is slow, and its leader is deposed. The request is cancelled.
    operator.cluster.change_leader(server(2));
    operator.cluster.questions();
    let cancel = Operation::CancelWait { request: first };
    operator.cluster.submit(&mut operator.client, cancel);
    assert_eq!(operator.completed(), Some(Err(Refusal::WaitCancelled)));
    let good = check_policy(operator.digest, "good");
    operator.cluster.call_waiting(&mut other, good);
    // The former leader lags, gets a snapshot, and leads again.
    operator.cluster.replace_machine(server(1));
    operator.cluster.questions();
    operator.cluster.change_leader(server(1));
    let asked = operator.cluster.questions();
    assert_eq!(asked.len(), 1);
    let rejected = bad_configuration("bad");
    operator.answer(at, id, Err(rejected));
    let completed = completion(operator.cluster.frames(&other));
    assert_eq!(completed, None, "there is no answer about `good`");
}
