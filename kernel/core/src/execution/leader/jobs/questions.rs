//! Sends the questions of other jobs to policies, and returns the answers.

use folkmoot_proto::Tick;
use folkmoot_proto::client::PluginLineKind;

use super::Job;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::mutation::{self, Mutation};
use crate::plugin::PluginRuntime;
use crate::policy::client::{Asker, Question};
use crate::policy::{PolicyAnswer, PolicyFailure};
use crate::turn::Work;

#[derive(Debug, Default)]
pub(super) struct PolicyQuestions;

impl Job for PolicyQuestions {
    const WORK: Option<Work> = None;

    fn run(leader: &mut Leader, cx: &mut Context, _: &mut dyn PluginRuntime) {
        leader.executor.ask_in_turn(cx);
    }

    fn due(&self, _: &Leader, cx: &Context) -> Option<Tick> {
        cx.questions.next_late()
    }
}

impl Leader {
    /// Passes a policy's answer to the part that asked.
    pub(in crate::execution) fn policy_answered(
        &mut self,
        cx: &mut Context,
        question: Question,
        answer: PolicyAnswer,
    ) {
        // A question of another leader refers to that leader's touches and clock.
        if question.term != self.term() && !mutation::is_on(Mutation::VerdictOfOldTerm) {
            return;
        }
        let nanos = cx.tick().0.saturating_sub(question.began.0) * 1000;
        self.mounts.policy_answered(cx, &question, &answer, nanos);
        if let Err(failure) = &answer
            && *failure != PolicyFailure::NotReady
        {
            self.keep_policy_lines(
                cx,
                &question,
                PluginLineKind::Fault,
                vec![failure.to_string()],
            );
        }
        let work = match question.asker {
            Asker::Detector(_) => Work::FailureDetection,
            Asker::Map(map) => Work::Map { map },
            Asker::Request(ticket) => Work::Wait { ticket },
            Asker::Shadow(_) => Work::Inspection,
        };
        self.contain(cx, work, |leader, cx| match question.asker {
            Asker::Detector(choice) => {
                let is_pending = |session| leader.sessions.is_touched(session);
                let detection = &mut leader.jobs.detection;
                detection.answered(cx.tick(), choice, &question, answer, is_pending);
            }
            Asker::Map(map) => leader.jobs.maps.answered(map, question.id, answer),
            Asker::Request(ticket) => {
                leader
                    .jobs
                    .policy_requests
                    .answered(ticket, question.id, answer)
            }
            Asker::Shadow(ticket) => {
                leader
                    .jobs
                    .shadow
                    .answered((ticket, question.id), answer, nanos)
            }
        });
    }
}
