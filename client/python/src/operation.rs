//! The client's thread, the operations that run on it, and the queue that reports their ends.

use std::io::{Read as _, Write as _};
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex};

use folkmoot_client::failure::Code;
use pyo3::IntoPyObjectExt as _;
use pyo3::prelude::*;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use crate::error::{Error, Result};
use crate::local::{Local, lock};

/// A Rust value that becomes a Python object when a thread of Python takes it.
pub(crate) trait ToPython: for<'py> IntoPyObject<'py> + Send + Sync + 'static {}

impl<T: for<'py> IntoPyObject<'py> + Send + Sync + 'static> ToPython for T {}

/// A result that Python has not taken yet. Dropping it releases the grants in it.
pub(crate) type Output = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send + Sync>;

pub(crate) fn output(result: Result<impl ToPython>) -> Output {
    Box::new(move |py| result?.into_py_any(py))
}

/// Returns the runtime of this process. The first call starts its thread, which is never joined.
pub(crate) fn runtime() -> Result<&'static Handle> {
    /// Locked only under the GIL, and so never during a fork.
    static RUNTIME: Mutex<Option<(u32, &'static Handle)>> = Mutex::new(None);
    let mut current = lock(&RUNTIME);
    if let Some((process, handle)) = *current
        && process == std::process::id()
    {
        return Ok(handle);
    }
    let failed = |error| Error::with_code(Code::Runtime, format!("cannot start a thread: {error}"));
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(failed)?;
    let handle = runtime.handle().clone();
    std::thread::Builder::new()
        .name("folkmoot".to_owned())
        .spawn(move || runtime.block_on(std::future::pending::<()>()))
        .map_err(failed)?;
    let handle = &*Box::leak(Box::new(handle));
    *current = Some((std::process::id(), handle));
    Ok(handle)
}

/// The keys of operations that have ended. Its socket is readable while there are any.
#[pyclass(frozen, module = "folkmoot._native")]
pub(crate) struct Completions(Local<Queue>);

struct Queue {
    keys: Mutex<Vec<u64>>,
    reader: UnixStream,
    writer: UnixStream,
}

impl Queue {
    fn push(&self, key: u64) {
        let mut keys = lock(&self.keys);
        if keys.is_empty() {
            // This neither blocks nor fails: the socket is empty, and its other end is open.
            let _ = (&self.writer).write_all(&[0]);
        }
        keys.push(key);
    }
}

#[pymethods]
impl Completions {
    #[new]
    fn new() -> PyResult<Self> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        Ok(Self(Local::new(Queue {
            keys: Mutex::default(),
            reader,
            writer,
        })))
    }

    fn fileno(&self) -> Result<RawFd> {
        Ok(self.0.get()?.reader.as_raw_fd())
    }

    fn drain(&self) -> Result<Vec<u64>> {
        let queue = self.0.get()?;
        let mut keys = lock(&queue.keys);
        if !keys.is_empty() {
            let _ = (&queue.reader).read_exact(&mut [0]);
        }
        Ok(std::mem::take(&mut *keys))
    }
}

/// A future on the client's thread. Closing or dropping this drops the future, or its result.
#[pyclass(frozen, module = "folkmoot._native")]
pub(crate) struct Operation(Local<Running>);

struct Running {
    state: Arc<Mutex<State>>,
    _cancel: oneshot::Sender<()>,
}

#[derive(Default)]
struct State {
    output: Option<Output>,
    listener: Option<(Arc<Queue>, u64)>,
}

/// Reports the end of a task when it is dropped, so that a panic leaves nobody waiting.
struct Ending(Arc<Mutex<State>>);

impl Drop for Ending {
    fn drop(&mut self) {
        let mut state = lock(&self.0);
        state.output.get_or_insert_with(|| {
            let message = "the client has panicked: report this bug";
            output(Err::<bool, _>(Error::with_code(
                Code::OutcomeUnknown,
                message,
            )))
        });
        if let Some((queue, key)) = state.listener.take() {
            queue.push(key);
        }
    }
}

impl Operation {
    /// Operations are first polled in the order of these calls, which is the order of the writes.
    pub(crate) fn start<R: ToPython>(
        work: impl Future<Output = Result<R>> + Send + 'static,
    ) -> Result<Self> {
        let state = Arc::<Mutex<State>>::default();
        let ending = Ending(Arc::clone(&state));
        let (_cancel, cancelled) = oneshot::channel();
        runtime()?.spawn(async move {
            tokio::select! {
                // A request is sent even if nobody waits for its reply.
                biased;
                result = work => lock(&ending.0).output = Some(output(result)),
                _ = cancelled => {}
            }
            drop(ending);
        });
        Ok(Self(Local::new(Running { state, _cancel })))
    }
}

#[pymethods]
impl Operation {
    /// Puts `key` into the queue when the operation has ended.
    fn notify(&self, completions: &Completions, key: u64) -> Result<()> {
        let (running, queue) = (self.0.get()?, completions.0.get()?);
        let mut state = lock(&running.state);
        match state.output {
            Some(_) => queue.push(key),
            None => state.listener = Some((queue, key)),
        }
        Ok(())
    }

    fn is_done(&self) -> Result<bool> {
        let running = self.0.get()?;
        Ok(lock(&running.state).output.is_some())
    }

    fn take(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let output = lock(&self.0.get()?.state).output.take();
        output.ok_or_else(Error::closed)?(py)
    }

    fn close(&self) -> Result<()> {
        self.0.close()
    }
}
