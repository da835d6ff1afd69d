//! The data in an instance's store: the view of the current call, and what the call has used.

use std::time::Duration;

use folkmoot_core::plugin::{CallCost, FaultKind, HOST_CALLS_MAX, TxnView};

use crate::limits::CallLimits;
use crate::meter::{Meter, Metered};

pub(crate) struct CallState {
    /// `None` in `describe` and `configure`.
    view: Option<TxnView>,
    /// The lines that were logged without a view.
    pub(crate) lines: Vec<String>,
    write_bytes_max: usize,
    pub(crate) written_bytes: usize,
    /// The fuel with which the function began.
    pub(crate) fuel_max: u64,
    pub(crate) is_interpreted: bool,
    /// The CPU time of the thread from which the mount pays for the call; `None` without a clock.
    pub(crate) charged_since: Option<Duration>,
    pub(crate) meter: Meter,
}

/// Why the host ends a call. Wasmtime reports it as the cause of the guest's error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Stop {
    #[error("the call made more than {0} host calls")]
    HostCalls(u32),
    #[error("the call wrote more than {0} bytes")]
    Writes(usize),
    /// The guest has called the kernel outside a transaction.
    #[error("describe and configure can call only the log")]
    NoTransaction,
}

impl Stop {
    pub(crate) const fn kind(self) -> FaultKind {
        match self {
            Self::HostCalls(_) => FaultKind::HostCalls,
            Self::Writes(_) => FaultKind::TooLarge,
            Self::NoTransaction => FaultKind::Contract,
        }
    }
}

impl CallState {
    pub(crate) fn new(limits: CallLimits, is_interpreted: bool) -> Self {
        Self {
            view: None,
            lines: Vec::new(),
            write_bytes_max: limits.write_bytes,
            written_bytes: 0,
            fuel_max: 0,
            is_interpreted,
            charged_since: None,
            meter: Meter::new(limits.millis, limits.memory_bytes, limits.host_calls),
        }
    }

    /// Begins a call, and resets what the previous one has used.
    pub(crate) fn begin(&mut self, view: Option<TxnView>) {
        self.view = view;
        self.written_bytes = 0;
        self.meter.begin();
    }

    /// Ends a call, and returns its view.
    pub(crate) fn end(&mut self) -> Option<TxnView> {
        self.view.take()
    }

    /// Returns the cost of the function apart from its time, if this much fuel is left.
    pub(crate) fn fuel_cost(&self, fuel_left: u64) -> CallCost {
        CallCost {
            fuel: self.fuel_max.saturating_sub(fuel_left),
            is_interpreted: self.is_interpreted,
            ..CallCost::default()
        }
    }

    /// Returns the view, without counting a host call.
    pub(crate) fn view(&self) -> Result<&TxnView, Stop> {
        self.view.as_ref().ok_or(Stop::NoTransaction)
    }

    /// Counts a host call, and returns the view.
    pub(crate) fn enter(&mut self) -> Result<&mut TxnView, Stop> {
        self.meter.count_host_call()?;
        self.view.as_mut().ok_or(Stop::NoTransaction)
    }

    /// Does the same as [`CallState::enter`], for a host call that writes this many bytes.
    pub(crate) fn enter_to_write(&mut self, bytes: usize) -> Result<&mut TxnView, Stop> {
        self.written_bytes = self.written_bytes.saturating_add(bytes);
        if self.written_bytes > self.write_bytes_max {
            return Err(Stop::Writes(self.write_bytes_max));
        }
        self.enter()
    }

    pub(crate) fn log(&mut self, message: String) -> Result<(), Stop> {
        let line = self.meter.take_line(message)?;
        match &mut self.view {
            Some(view) => view.log(line),
            None if self.lines.len() < HOST_CALLS_MAX as usize => self.lines.push(line.to_owned()),
            None => {}
        }
        Ok(())
    }
}

impl Metered for CallState {
    fn meter(&mut self) -> &mut Meter {
        &mut self.meter
    }
}
