//! The faults of guests that trap or exceed a limit.

use core::fmt::Write as _;

use folkmoot_core::plugin::{FaultKind, PluginFault};
use wasmtime::{Trap, WasmBacktrace};

use crate::limits::FAULT_MESSAGE_BYTES_MAX;
use crate::meter::Meter;
use crate::state::Stop;

/// The maximum number of frames in a fault's backtrace.
const FRAMES_MAX: usize = 8;

/// Converts the error of a call to a fault.
pub(crate) fn fault_of(error: &wasmtime::Error, meter: &Meter) -> PluginFault {
    let (kind, mut message) = cause_of(error, meter);
    if kind == FaultKind::Trap
        && let Some(line) = meter.last_line()
    {
        let _ = write!(message, ": {line}");
    }
    if let Some(backtrace) = error.downcast_ref::<WasmBacktrace>() {
        write_backtrace(&mut message, backtrace);
    }
    fault(kind, message)
}

/// Creates a fault, and cuts its message to the limit.
pub(crate) fn fault(kind: FaultKind, message: impl Into<String>) -> PluginFault {
    let mut message = message.into();
    message.truncate(message.floor_char_boundary(FAULT_MESSAGE_BYTES_MAX));
    PluginFault { kind, message }
}

fn cause_of(error: &wasmtime::Error, meter: &Meter) -> (FaultKind, String) {
    if let Some(stop) = error.downcast_ref::<Stop>() {
        return (stop.kind(), stop.to_string());
    }
    match error.downcast_ref::<Trap>() {
        Some(Trap::OutOfFuel) => (FaultKind::OutOfFuel, "the call used up its fuel".to_owned()),
        Some(Trap::Interrupt) => (
            FaultKind::Timeout,
            "the call exceeded its time limit".to_owned(),
        ),
        // A guest that is denied memory panics or aborts, which looks like any other panic.
        Some(Trap::UnreachableCodeReached) if meter.memory.was_denied() => (
            FaultKind::Memory,
            "the plugin aborted after it had reached its memory limit".to_owned(),
        ),
        Some(Trap::UnreachableCodeReached) => (FaultKind::Trap, "the plugin aborted".to_owned()),
        Some(trap @ Trap::HostcallFuelExhausted) => (FaultKind::TooLarge, trap.to_string()),
        Some(trap) => (FaultKind::Trap, trap.to_string()),
        None if meter.memory.was_denied() => (FaultKind::Memory, error.root_cause().to_string()),
        None => (FaultKind::Contract, error.root_cause().to_string()),
    }
}

/// Appends the names of the active functions, the innermost first, without those of the panic
/// machinery.
fn write_backtrace(message: &mut String, backtrace: &WasmBacktrace) {
    let names = backtrace.frames().iter().filter_map(|frame| {
        let name = name_of(frame)?;
        let machinery = [
            "std::", "core::", "__rust", "rust_", "<core::", "<std::", "<alloc::",
        ];
        (!machinery.iter().any(|prefix| name.starts_with(prefix))).then_some(name)
    });
    for name in names.take(FRAMES_MAX) {
        message.push_str("\n  in ");
        message.push_str(&name);
    }
}

/// Returns the demangled name of a frame's function.
fn name_of(frame: &wasmtime::FrameInfo) -> Option<String> {
    let symbol = frame.symbols().first().and_then(|symbol| symbol.name());
    let name = symbol.or_else(|| frame.func_name())?;
    // The alternate format omits the hash that the compiler appends.
    Some(format!("{:#}", rustc_demangle::demangle(name)))
}
