//! `folkmoot watch PATH -- COMMAND`: runs a command with the present nodes.
//!
//! The events only show that it is time to read again. So a gap in them loses nothing.

use std::ffi::OsString;
use std::time::Duration;

use folkmoot_admin::nodes::FoundNodes;
use folkmoot_client::{FoundNode, Nodes, Session, WatchError, Zxid};
use folkmoot_io::escape;
use folkmoot_proto::client::{NodesQuery, Selection};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout};

use super::{Watch, note_start};
use crate::args::Global;
use crate::connect;
use crate::failure::{Code, Failure};
use crate::follow::{Lasting, next_transaction, with_lasting_session};
use crate::supervise::{cannot_start, cannot_supervise, exit_code, input_file};
use crate::ui::{json, note};

/// The longest burst, as a multiple of `--debounce`. Constant changes must not starve the command.
const BURST_MAX: u32 = 10;
/// The pauses before a command that has failed runs again without a change.
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_LAST: Duration = Duration::from_secs(60);
/// The time between SIGTERM and SIGKILL. An interrupted program exits within 4 s, whatever it still does.
const GRACE: Duration = Duration::from_secs(1);

pub(super) async fn run(global: &Global, arguments: &Watch) -> Result<(), Failure> {
    let mut handler = Handler {
        arguments,
        variables: connect::variables(global)?,
        has_own_group: std::fs::File::open("/dev/tty").is_err(),
        running: None,
        runs: 0,
        last_exit: 0,
        handled: None,
        retry_after: None,
    };
    let body = async |lasting: &mut Lasting| handler.follow(lasting).await;
    let result = with_lasting_session(global, body).await;
    handler.stop().await;
    result?;
    match handler.last_exit {
        0 => Ok(()),
        exit => Err(Code::Command.because(failed(exit)).with_exit(exit)),
    }
}

struct Handler<'a> {
    arguments: &'a Watch,
    /// The variables that select the cluster of the session.
    variables: Vec<(&'static str, OsString)>,
    /// Whether each run leads a process group, so that an interrupt ends its children too.
    has_own_group: bool,
    running: Option<Child>,
    runs: u64,
    last_exit: u8,
    /// The input of the last run, if that has succeeded and no change has followed.
    handled: Option<Vec<FoundNode>>,
    /// Present if the last run has failed.
    retry_after: Option<Duration>,
}

impl Handler<'_> {
    async fn follow(&mut self, lasting: &mut Lasting) -> Result<(), Failure> {
        loop {
            match self.follow_in(lasting.session()).await {
                Err(failure) if failure.code == Code::Compacted => {}
                Err(failure) if self.runs > 0 => lasting.recover(failure).await?,
                result => return result,
            }
        }
    }

    /// Runs the command as often as `--count` says, unless the watch ends before.
    async fn follow_in(&mut self, session: &Session) -> Result<(), Failure> {
        let mut watch = session.watch(self.arguments.scope()).await?;
        note_start(&self.arguments.path(), watch.position());
        while !self.is_done() {
            let present = self.read(session).await?;
            let zxid = present.zxid;
            if self.handled.as_ref() != Some(&present.nodes) {
                self.handle(present).await?;
            }
            if !self.is_done() {
                self.wait_for_next_run(&mut watch, zxid).await?;
                self.handled = None;
            }
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.arguments.count.is_some_and(|count| self.runs >= count)
    }

    /// Reads a state that is not older than the start of the watch, so that no change lies between them.
    async fn read(&self, session: &Session) -> Result<Nodes, Failure> {
        let watched = self.arguments.scope();
        let query = NodesQuery::new(Selection::Tree {
            path: watched.path,
            scope: watched.scope,
            prefix: String::new(),
        });
        Ok(session.linearizable().read_nodes(query).await?)
    }

    async fn handle(&mut self, present: Nodes) -> Result<(), Failure> {
        if present.nodes.is_empty() {
            let path = self.arguments.path();
            note(format!(
                "warning: there is no node at {path}, so the command gets an empty list"
            ));
        }
        let input = escape::json(&json(&FoundNodes::new(&present, true)));
        self.last_exit = self.execute(&input).await?;
        self.runs += 1;
        if self.last_exit == 0 {
            self.handled = Some(present.nodes);
            self.retry_after = None;
            return Ok(());
        }
        let longer = |pause: Duration| RETRY_LAST.min(pause * 2);
        let pause = self.retry_after.map_or(RETRY_FIRST, longer);
        self.handled = None;
        self.retry_after = Some(pause);
        if !self.is_done() {
            note(format!(
                "{}: running it again in {} s, or after the next change",
                failed(self.last_exit),
                pause.as_secs()
            ));
        }
        Ok(())
    }

    /// Runs the command, and returns its exit code.
    async fn execute(&mut self, input: &str) -> Result<u8, Failure> {
        let mut words = self.arguments.command().iter();
        let program = words.next().cloned().unwrap_or_default();
        let mut command = Command::new(&program);
        // At a terminal, the command must stay in the foreground group to use it.
        if self.has_own_group {
            command.process_group(0);
        }
        let started = command
            .args(words)
            .envs(self.variables.iter().cloned())
            .stdin(input_file(input).map_err(cannot_supervise)?)
            .spawn();
        let child = started.map_err(|error| cannot_start(&program, &error))?;
        let status = self.running.insert(child).wait().await;
        self.running = None;
        Ok(exit_code(status.map_err(cannot_supervise)?))
    }

    /// Waits for the end of a burst of changes after `zxid`, or until a failed run is to be repeated.
    async fn wait_for_next_run(
        &self,
        watch: &mut folkmoot_client::Watch,
        zxid: Zxid,
    ) -> Result<(), WatchError> {
        let change = async {
            while next_transaction(watch).await?.zxid <= zxid {}
            Ok::<(), WatchError>(())
        };
        match timeout(self.retry_after.unwrap_or(Duration::MAX), change).await {
            Ok(change) => change?,
            Err(_) => return Ok(()),
        }
        let debounce = self.arguments.debounce;
        let end = Instant::now() + debounce * BURST_MAX;
        while let Some(left) = end.checked_duration_since(Instant::now())
            && let Ok(next) = timeout(debounce.min(left), next_transaction(watch)).await
        {
            next?;
        }
        Ok(())
    }

    /// Ends a command that still runs after an interrupt. It could otherwise overwrite the newer result of
    /// the next watcher.
    async fn stop(&mut self) {
        let Some(mut child) = self.running.take() else {
            return;
        };
        let Some(process) = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) else {
            return;
        };
        let send = |signal| match self.has_own_group {
            true => kill_process_group(process, signal),
            false => kill_process(process, signal),
        };
        let _ = send(Signal::TERM);
        let has_exited = timeout(GRACE, child.wait()).await.is_ok();
        if self.has_own_group || !has_exited {
            let _ = send(Signal::KILL);
        }
    }
}

fn failed(exit: u8) -> String {
    format!("the command exited with {exit}")
}
