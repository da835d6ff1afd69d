//! The values that the execution stage publishes after each turn.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};

use crossbeam_channel::{Receiver, Sender};
use folkmoot_core::access::control::Gate;
use folkmoot_core::execution::{Execution, ExecutionStatus};
use folkmoot_core::state::{State, View as _};
use folkmoot_proto::client::{CalledPlugin, PluginUsage};
use folkmoot_proto::{MountId, Tick};
use tokio::sync::watch;

use crate::lock::lock;

/// The state of execution for other threads, as of the last turn.
#[derive(Debug)]
pub(crate) struct ExecutionView {
    status: Mutex<ExecutionStatus>,
    applied_signal: (Sender<()>, Receiver<()>),
    gate: watch::Sender<Gate>,
    /// The paths of the mounts in the status, once a document can hide them.
    mounts: Mutex<BTreeMap<MountId, String>>,
    /// Bytes that the next checkpoint would write.
    dirty_bytes: AtomicU64,
    /// The start of the present turn, or its last progress, in microseconds; 0 between turns.
    busy_since: AtomicU64,
    /// The time by which the next turn must begin, in microseconds; 0 before the first one.
    turn_due: AtomicU64,
    /// Whether this server cannot run a plugin that the cluster uses.
    lacks_plugin: AtomicBool,
    /// Whether the first attempt to compile or load such a plugin has not ended.
    is_loading: AtomicBool,
    /// The size beyond which the state must not grow (rule R51).
    state_limit: AtomicU64,
    /// The bytes for each cache and queue that a write passes through (rule R51).
    allowance: AtomicUsize,
}

impl ExecutionView {
    pub(crate) fn new(execution: &Execution) -> Self {
        Self {
            status: Mutex::new(execution.status()),
            applied_signal: crossbeam_channel::bounded(1),
            gate: watch::Sender::new(Gate::new(execution.state())),
            mounts: Mutex::default(),
            dirty_bytes: AtomicU64::new(0),
            busy_since: AtomicU64::new(0),
            turn_due: AtomicU64::new(0),
            lacks_plugin: AtomicBool::new(false),
            is_loading: AtomicBool::new(true),
            state_limit: AtomicU64::new(u64::MAX),
            allowance: AtomicUsize::new(usize::MAX),
        }
    }

    pub(crate) fn status(&self) -> ExecutionStatus {
        lock(&self.status).clone()
    }

    /// Returns a channel that holds one message once further entries are applied. Only the checkpoint
    /// thread may take it.
    pub(crate) fn applied_signal(&self) -> &Receiver<()> {
        &self.applied_signal.1
    }

    pub(crate) fn has_lost_leader(&self) -> bool {
        let status = lock(&self.status);
        status.has_replayed && !status.has_leader
    }

    /// Returns the last applied document.
    pub(crate) fn gate(&self) -> Gate {
        self.gate.borrow().clone()
    }

    /// Returns a receiver of that document, and of later ones.
    pub(crate) fn gates(&self) -> watch::Receiver<Gate> {
        self.gate.subscribe()
    }

    pub(crate) fn mounts(&self) -> MutexGuard<'_, BTreeMap<MountId, String>> {
        lock(&self.mounts)
    }

    /// Returns the bytes that the next checkpoint would write.
    pub(crate) fn dirty_bytes(&self) -> u64 {
        self.dirty_bytes.load(Ordering::Relaxed)
    }

    /// Returns the start of the present turn; none between turns (rule R69).
    pub(crate) fn busy_since(&self) -> Option<Tick> {
        match self.busy_since.load(Ordering::Relaxed) {
            0 => None,
            tick => Some(Tick(tick)),
        }
    }

    /// Returns since when the thread has made no progress: within a turn, or while one is due. A leader that
    /// hangs between two turns proposes nothing, so no other symptom would show it.
    pub(crate) fn stalled_since(&self, now: Tick) -> Option<Tick> {
        // The end of a turn sets the next time first.
        self.busy_since().or_else(|| {
            let due = Tick(self.turn_due.load(Ordering::Acquire));
            (due != Tick::ZERO && due < now).then_some(due)
        })
    }

    pub(crate) fn set_turn_due(&self, due: Tick) {
        self.turn_due.store(due.0, Ordering::Release);
    }

    pub(crate) fn lacks_plugin(&self) -> bool {
        self.lacks_plugin.load(Ordering::Relaxed)
    }

    pub(crate) fn set_lacks_plugin(&self, lacks_plugin: bool) {
        self.lacks_plugin.store(lacks_plugin, Ordering::Relaxed);
    }

    pub(crate) fn is_loading(&self) -> bool {
        self.is_loading.load(Ordering::Relaxed)
    }

    pub(crate) fn set_loading(&self, is_loading: bool) {
        self.is_loading.store(is_loading, Ordering::Relaxed);
    }

    pub(crate) fn state_limit(&self) -> u64 {
        self.state_limit.load(Ordering::Relaxed)
    }

    pub(crate) fn set_state_limit(&self, bytes: u64) {
        self.state_limit.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn allowance(&self) -> usize {
        self.allowance.load(Ordering::Relaxed)
    }

    pub(crate) fn set_allowance(&self, bytes: usize) {
        self.allowance.store(bytes, Ordering::Relaxed);
    }

    /// Returns whether execution must soon wait for a checkpoint.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        self.dirty_bytes() >= self.allowance() as u64 / 2
    }

    /// Returns the number of suspended pieces of work. It is 0 while the log is applied again after a
    /// restart, because a later entry can end a suspension.
    pub(crate) fn suspended(&self) -> u64 {
        let status = lock(&self.status);
        match status.has_replayed {
            true => status.suspended,
            false => 0,
        }
    }

    pub(crate) fn begin_turn(&self, now: Tick) {
        self.busy_since.store(now.0.max(1), Ordering::Relaxed);
    }

    /// Runs a wait between two turns, which counts as a stall if it lasts (rule R69).
    pub(crate) fn while_busy<T>(&self, wait: impl FnOnce() -> T) -> T {
        self.begin_turn(crate::clock::tick());
        let result = wait();
        self.busy_since.store(0, Ordering::Relaxed);
        result
    }

    pub(crate) fn end_turn(&self, execution: &Execution) {
        let status = execution.status();
        let address = |status: &ExecutionStatus| status.plugins.as_deref().map(<[_]>::as_ptr);
        if status.access.is_some() && address(&status) != address(&lock(&self.status)) {
            self.name_mounts(
                execution.state(),
                status.plugins.as_deref().unwrap_or_default(),
            );
        }
        // The gate is published first, so that it is never older than the status.
        let has_applied = lock(&self.status).applied_index != status.applied_index;
        if has_applied {
            let gate = Gate::new(execution.state());
            if *self.gate.borrow() != gate {
                self.gate.send_replace(gate);
            }
        }
        debug_assert!(
            execution.is_stopped() || self.gate() == Gate::new(execution.state()),
            "the gate has changed without an applied entry"
        );
        *lock(&self.status) = status;
        if has_applied {
            let _ = self.applied_signal.0.try_send(());
        }
        let dirty_bytes = execution.state().dirty_bytes() as u64;
        self.dirty_bytes.store(dirty_bytes, Ordering::Relaxed);
        self.busy_since.store(0, Ordering::Relaxed);
    }

    fn name_mounts(&self, state: &State, plugins: &[PluginUsage]) {
        let mut mounts = self.mounts();
        mounts.retain(|id, _| state.mount(*id).is_some());
        for usage in plugins {
            if let CalledPlugin::Mount(id) = usage.plugin
                && let Some(mount) = state.mount(id)
            {
                mounts.entry(id).or_insert_with(|| mount.path.clone());
            }
        }
    }
}
