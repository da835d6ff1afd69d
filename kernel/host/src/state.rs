//! The data in an instance's store: the view of the current call, and what the call has used.

use folkmoot_core::plugin::{FaultKind, HOST_CALLS_MAX, TxnView};

use crate::limits::CallLimits;
use crate::meter::{Meter, Metered};

pub(crate) struct CallState {
    /// `None` in `describe` and `configure`.
    view: Option<TxnView>,
    /// The lines that were logged without a view.
    pub(crate) lines: Vec<String>,
    write_bytes_max: usize,
    written_bytes: usize,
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
    pub(crate) fn new(limits: CallLimits) -> Self {
        Self {
            view: None,
            lines: Vec::new(),
            write_bytes_max: limits.write_bytes,
            written_bytes: 0,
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
