//! Rule R43: a failure detector can only object, and its verdicts are valid only for the state that
//! they are based on. Rule R41: a suspicion takes nothing away from a member, and is recorded only
//! when it changes.

use folkmoot_proto::client::Operation;
use folkmoot_proto::group::{GroupOperation, MemberRecord, MemberSpec, MemberState};
use folkmoot_proto::limits::{DETECTORS_MAX, POLICY_CONFIG_BYTES_MAX};
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::{Digest, ServerId};

mod choices;
mod discarded;
mod input;
mod shadow;
mod suspicions;
pub(super) mod verdicts;

use super::clients::{Client, member_write};
use super::cluster::{Cluster, assert_same_state, server};
use super::policies::{assert_logs_at, policy_config, strings, table, u32s, u64s};
use crate::policy::{
    Cells, PolicyAnswer, PolicyCall, PolicyCallId, PolicyFailure, PolicyWorld, Table,
};
use crate::state::View;

const CHOSEN: Reply = Ok(Outcome::DetectorSet);

/// A question to a policy, and the server that waits for the answer.
struct Question {
    at: ServerId,
    id: PolicyCallId,
    call: PolicyCall,
}

/// A row of `subjects`.
#[derive(Clone, Copy, Debug)]
struct Subject {
    key: u64,
    touch: u64,
    silent_ms: u64,
    state: u32,
}

impl Question {
    fn subjects(&self) -> Vec<Subject> {
        subjects(&self.call)
    }
}

fn subjects(call: &PolicyCall) -> Vec<Subject> {
    let table = table(call, "subjects");
    let row = |row: usize| Subject {
        key: u64s(table, "key")[row],
        touch: u64s(table, "touch")[row],
        silent_ms: u64s(table, "silent-ms")[row],
        state: u32s(table, "state")[row],
    };
    (0..table.rows as usize).map(row).collect()
}

/// Returns a detector's verdicts. For each subject, `judge` returns whether it is suspected and for
/// how long it is held, or none without a verdict.
fn verdicts(call: &PolicyCall, judge: impl Fn(&Subject) -> Option<(bool, u64)>) -> PolicyAnswer {
    let judged: Vec<_> = subjects(call)
        .into_iter()
        .filter_map(|subject| Some((subject, judge(&subject)?)))
        .collect();
    let keys = judged.iter().map(|(row, _)| row.key).collect();
    let touches = judged.iter().map(|(row, _)| row.touch).collect();
    let holds = judged.iter().map(|(_, (_, hold_ms))| *hold_ms).collect();
    let suspect = judged.iter().map(|(_, (suspect, _))| u32::from(*suspect));
    let why = judged
        .iter()
        .map(|(row, _)| format!("silent for {} ms", row.silent_ms));
    let verdicts = Table::new("verdicts", judged.len())
        .with("key", Cells::U64s(keys))
        .with("touch", Cells::U64s(touches))
        .with("suspicion", Cells::F64s(vec![0.0; judged.len()]))
        .with("suspect", Cells::U32s(suspect.collect()))
        .with("hold-ms", Cells::U64s(holds))
        .with("why", Cells::Strings(why.collect()));
    let verdicts = vec![verdicts];
    assert_eq!(PolicyWorld::FailureDetector.check_output(&verdicts), Ok(()));
    Ok(verdicts)
}

pub(super) fn no_verdicts(_: &PolicyCall) -> PolicyAnswer {
    Ok(vec![
        Table::new("verdicts", 0)
            .with("key", Cells::U64s(vec![]))
            .with("touch", Cells::U64s(vec![]))
            .with("suspicion", Cells::F64s(vec![]))
            .with("suspect", Cells::U32s(vec![]))
            .with("hold-ms", Cells::U64s(vec![])),
    ])
}

fn hold_all(call: &PolicyCall) -> PolicyAnswer {
    verdicts(call, |_| Some((true, 500)))
}

/// Suspects sessions that are silent for half a second.
fn suspect_silent(call: &PolicyCall) -> PolicyAnswer {
    verdicts(call, |row| (row.silent_ms >= 500).then_some((true, 0)))
}

/// A cluster of three servers with a detector for all sessions.
struct Watched {
    cluster: Cluster,
    admin: Client,
    digest: Digest,
    beats: u64,
}

impl Watched {
    fn new() -> Self {
        let mut watched = Self::without_choice();
        assert_eq!(watched.choose("", "", Some(watched.digest)), CHOSEN);
        watched
    }

    fn without_choice() -> Self {
        let mut cluster = Cluster::new(3);
        let mut admin = cluster.open_for(server(1), 300_000);
        let digest = cluster.install(&mut admin, "failure-detector");
        Self {
            cluster,
            admin,
            digest,
            beats: 0,
        }
    }

    fn choose(&mut self, group: &str, configuration: &str, digest: Option<Digest>) -> Reply {
        let choice = digest.map(|digest| policy_config(digest, configuration));
        let group = group.to_owned();
        let choose = Operation::SetDetector { group, choice };
        self.cluster.call(&mut self.admin, choose)
    }

    fn open(&mut self, timeout_ms: u32) -> Client {
        self.cluster.open_for(server(2), timeout_ms)
    }

    /// Opens a session that is member `id` of a group.
    fn join(&mut self, group: &str, id: &str, timeout_ms: u32) -> Client {
        let mut client = self.open(timeout_ms);
        let spec = MemberSpec {
            zone: format!("z-{id}/rack"),
            ..MemberSpec::at("a:1")
        };
        let join = member_write(
            group,
            id,
            GroupOperation::Join {
                spec,
                predecessor: None,
            },
        );
        let joined = self.cluster.call(&mut client, join);
        assert_eq!(joined, Ok(Outcome::GroupChanged));
        client
    }

    fn close_stream(&mut self, client: &Client) {
        self.cluster.close_by_client(client.server, client.stream);
        self.cluster.run();
    }

    fn beat(&mut self, client: &Client) {
        self.beats += 1;
        self.cluster.heartbeat(client, self.beats);
        self.cluster.run();
    }

    /// Lets time pass, and returns the questions of that time, which are not answered.
    fn pass_unanswered(&mut self, millis: u64) -> Vec<Question> {
        self.cluster.pass_ms(millis);
        let question = |(at, id, call)| Question { at, id, call };
        self.cluster.questions().into_iter().map(question).collect()
    }

    /// Lets time pass while a policy answers each question immediately. Returns the number of
    /// questions.
    fn pass(&mut self, millis: u64, policy: impl Fn(&PolicyCall) -> PolicyAnswer) -> usize {
        let mut asked = 0;
        for _ in 0..millis.div_ceil(20) {
            for question in self.pass_unanswered(20) {
                asked += 1;
                let answer = policy(&question.call);
                self.answer(&question, answer);
            }
        }
        asked
    }

    /// Lets time pass until there is a question.
    fn next_question(&mut self) -> Question {
        for _ in 0..100 {
            if let Some(question) = self.pass_unanswered(20).pop() {
                return question;
            }
        }
        panic!("there is no question");
    }

    fn answer(&mut self, question: &Question, answer: PolicyAnswer) {
        self.cluster.answer(question.at, question.id, answer);
        self.cluster.run();
    }

    fn lives(&self, client: &Client) -> bool {
        let state = self.cluster.state(server(1));
        state.session(client.session).is_some()
    }

    fn sessions(&self) -> usize {
        self.cluster.state(server(1)).sessions().len()
    }

    fn record(&self, group: &str, id: &str) -> MemberRecord {
        let path = format!("/folkmoot/groups/{group}/members/{id}");
        let node = self.cluster.state(server(3)).node(&path);
        serde_json::from_slice(node.expect("a record").data).expect("a member's record")
    }

    fn record_version(&self, group: &str, id: &str) -> u64 {
        let path = format!("/folkmoot/groups/{group}/members/{id}");
        let node = self.cluster.state(server(3)).node(&path);
        node.expect("a record").stat.version
    }
}

#[test]
fn the_lines_and_faults_of_a_detector_are_in_the_log_of_its_choice() {
    for (group, place) in [("", "cluster:detector"), ("g", "group:g")] {
        let mut watched = Watched::without_choice();
        let member = watched.join("g", "a", 3000);
        assert_eq!(watched.choose(group, "", Some(watched.digest)), CHOSEN);
        watched.beat(&member);
        let question = watched.next_question();
        assert_logs_at(&mut watched.cluster, question.at, question.id, place);
    }
}
