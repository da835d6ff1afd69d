//! The plugin host of a server: recipes run on the execution stage, policies on threads of their
//! own, and a service examines and compiles components.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use folkmoot_core::driver::ExecutionInput;
use folkmoot_core::execution::Execution;
use folkmoot_core::state::View as _;
use folkmoot_host::{
    CallLimits, Compiler, Completion, Components, Failures, PluginService, Retries, Sandbox,
    WasmRuntime,
};
use folkmoot_proto::Digest;
use folkmoot_proto::access::Target;

use crate::error::StartError;
use crate::execution::policies::PolicyThreads;
use crate::parts::Parts;
use crate::problems::{ProblemKind, Problems};
use crate::services::ExecutionQueue;
use crate::views::ExecutionView;

/// The time after the start at which machine code without a component is removed. By then, the log has
/// installed those that the checkpoint lacks. A later one is compiled again.
const SWEEP_AFTER: Duration = Duration::from_mins(5);

/// The parts of the plugin host that the execution stage uses.
#[derive(Debug)]
pub(crate) struct Plugins {
    pub(crate) runtime: WasmRuntime,
    pub(crate) service: PluginService,
    pub(crate) policies: PolicyThreads,
    reports: Reports,
    started: Instant,
}

impl Plugins {
    /// Starts the plugin host. Returns the handles of the policy threads too.
    pub(crate) fn start(
        parts: &Parts,
        queue: ExecutionQueue,
    ) -> Result<(Self, Vec<JoinHandle<()>>), StartError> {
        let Parts { data, fatal, .. } = parts;
        let compiler = parts.options.compiler.clone().unwrap_or(Compiler::Here);
        let directory = data.directory.path().join("compiled");
        // The leader checks each upload against the cluster's limit, which can rise.
        let component_bytes_max = usize::MAX;
        let failed = |reason: String| StartError::PluginHost { reason };
        let sandbox = Sandbox::new().map_err(|error| failed(error.to_string()))?;
        let components = Components::in_directory(sandbox, compiler, &directory)
            .map_err(|error| failed(error.to_string()))?;
        let components = Arc::new(components.within_memory(crate::host::exhausted_memory));
        let (policies, threads) = PolicyThreads::start(&components, &queue, fatal)?;
        let runtime = WasmRuntime::new(components.clone(), CallLimits::default());
        // Dropped with the closure, when the service's threads end.
        let guard = fatal.guard("plugin-compiler");
        let on_done = move |completion| {
            let _guard = &guard;
            queue.send(input(completion).map(Into::into).into_iter().collect());
        };
        let service =
            PluginService::start(components, component_bytes_max, Retries::default(), on_done)
                .map_err(|error| failed(error.to_string()))?;
        let plugins = Self {
            runtime,
            service,
            policies,
            started: Instant::now(),
            reports: Reports {
                problems: parts.options.problems.clone(),
                reported: BTreeMap::new(),
            },
        };
        Ok((plugins, threads))
    }

    /// Reports the components that this server cannot run, or not yet.
    pub(crate) fn review(&mut self, execution: &Execution, view: &ExecutionView) {
        if self.started.elapsed() >= SWEEP_AFTER {
            self.service.sweep();
        }
        let user_of = |digest| execution.user_of(digest);
        view.set_lacks_plugin(self.reports.update(self.service.failures(), user_of));
        let mut needed = self.service.loading();
        needed.retain(|digest| user_of(*digest).is_some());
        view.set_loading(!needed.is_empty());
        // A component is installed first, and mounted later.
        needed
            .into_iter()
            .for_each(|digest| self.service.prefer(digest));
    }
}

/// Logs a line of a recipe, within the share of its team.
pub(super) fn log(execution: &Execution, mount: &str, line: &str) {
    let access = execution.state().access();
    let team = access.and_then(|access| access.target_team(Target::Path(mount)));
    if folkmoot_host::may_log(team.as_ref()) {
        tracing::info!(target: "folkmoot::plugin", %mount, "{line}");
    }
}

/// The failures of components, as the server's status shows them.
#[derive(Debug, Default)]
struct Reports {
    problems: Problems,
    /// The number of attempts and the message for each component.
    reported: BTreeMap<Digest, (u64, String)>,
}

impl Reports {
    /// Returns whether a failing component has a user.
    fn update(&mut self, failures: Failures, user_of: impl Fn(Digest) -> Option<String>) -> bool {
        let mut before = std::mem::take(&mut self.reported);
        let mut is_needed = false;
        for (digest, (attempts, error)) in failures {
            let (subject, user) = (digest.to_string(), user_of(digest));
            is_needed |= user.is_some();
            let user = user.map_or(String::new(), |user| format!(" of {user}"));
            let message = format!(
                "cannot run the plugin {subject:.12}{user}, because {error}: check the server's \
                 memory, and the directory `compiled` in its data directory"
            );
            // The user can change between two attempts, which are up to 5 minutes apart.
            let report = (attempts, message);
            if before.remove(&digest).as_ref() != Some(&report) {
                self.problems
                    .begin(ProblemKind::Plugin, &subject, &report.1);
            }
            self.reported.insert(digest, report);
        }
        for digest in before.keys() {
            self.problems.end(ProblemKind::Plugin, &digest.to_string());
        }
        is_needed
    }
}

/// Returns the input for execution that a completion causes.
fn input(completion: Completion) -> Option<ExecutionInput> {
    match completion {
        Completion::Examined {
            digest,
            ticket,
            result,
        } => {
            let result = result
                .map(|manifest| manifest.json)
                .map_err(|error| error.to_string());
            Some(ExecutionInput::Examined((digest, ticket), result))
        }
        Completion::Compiled {
            digest,
            result: Ok(()),
        } => Some(ExecutionInput::ComponentReady(digest)),
        Completion::Compiled {
            digest,
            result: Err(error),
        } => {
            tracing::error!(%digest, %error, "could not compile a component: this server cannot run it");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_names_a_new_user_before_the_next_attempt() {
        let mut reports = Reports::default();
        let failures = || Failures::from([(Digest::sha256(b"lock"), (1, "it fails".to_owned()))]);
        for _ in 0..2 {
            assert!(!reports.update(failures(), |_| None));
            assert_eq!(reports.problems.list()[0].count, 1);
        }

        assert!(reports.update(failures(), |_| Some("the mount at /locks".to_owned())));
        let problem = reports.problems.list().remove(0);
        assert!(problem.message.contains("/locks"), "{problem:?}");

        assert!(!reports.update(Failures::new(), |_| None));
        assert!(!reports.problems.list()[0].is_present);
    }
}
