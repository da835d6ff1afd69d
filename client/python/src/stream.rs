//! Sequences of items, such as the events of a watch.

use std::collections::VecDeque;
use std::time::Duration;

use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use tokio::sync::{oneshot, watch};

use crate::error::Result;
use crate::local::Local;
use crate::operation::{Operation, Output, ToPython, output, runtime};

/// The number of items that [`Sink::send`] reads ahead. The rest stays in the Rust client, which
/// limits its size.
const AHEAD_MAX: usize = 16;

/// Items that a task produces until this is closed or dropped.
///
/// Waiting and taking are separate steps, so that a cancelled wait loses no item.
#[pyclass(frozen, module = "folkmoot._native")]
pub(crate) struct Stream(Local<Producer>, Option<Local<Age>>);

/// A function that returns how old a copy may be.
pub(crate) type Age = Box<dyn Fn() -> Duration + Send + Sync>;

struct Producer {
    sink: Sink,
    _stop: oneshot::Sender<()>,
}

#[derive(Clone, Default)]
pub(crate) struct Sink(watch::Sender<Buffer>);

#[derive(Default)]
struct Buffer {
    items: VecDeque<Output>,
    ended: bool,
}

impl Sink {
    pub(crate) fn push(&self, item: impl ToPython) {
        let item = output(Ok(item));
        self.0.send_modify(|buffer| buffer.items.push_back(item));
    }

    /// Adds an item, and waits until there is room for another.
    pub(crate) async fn send(&self, item: impl ToPython) {
        self.push(item);
        self.until(|buffer| buffer.items.len() < AHEAD_MAX).await;
    }

    /// Adds an item in place of those that were not taken.
    pub(crate) fn replace(&self, item: impl ToPython) {
        let item = output(Ok(item));
        self.0.send_modify(|buffer| buffer.items = [item].into());
    }

    async fn until(&self, condition: impl FnMut(&Buffer) -> bool) {
        // This cannot fail, because `self` is a sender.
        let _ = self.0.subscribe().wait_for(condition).await;
    }
}

impl Stream {
    /// Runs `produce` on the client's thread, which must be the caller. Its error is the last item.
    pub(crate) fn new<F: Future<Output = Result<()>> + Send + 'static>(
        sink: Sink,
        produce: impl FnOnce(Sink) -> F,
    ) -> Self {
        let (_stop, stopped) = oneshot::channel();
        let (producing, buffer) = (produce(sink.clone()), sink.0.clone());
        tokio::spawn(async move {
            let error = tokio::select! {
                result = producing => result.err(),
                _ = stopped => None,
            };
            buffer.send_modify(|buffer| {
                let last = error.map(|error| output(Err::<bool, _>(error)));
                buffer.items.extend(last);
                buffer.ended = true;
            });
        });
        Self(Local::new(Producer { sink, _stop }), None)
    }

    /// Does the same as [`Stream::new`] for a thread of Python.
    pub(crate) fn start<F: Future<Output = Result<()>> + Send + 'static>(
        produce: impl FnOnce(Sink) -> F,
    ) -> Result<Self> {
        let _entered = runtime()?.enter();
        Ok(Self::new(Sink::default(), produce))
    }

    /// Adds the age of a watch, which stays readable after [`Stream::close`].
    pub(crate) fn with_age(mut self, age: Age) -> Self {
        self.1 = Some(Local::new(age));
        self
    }
}

#[pymethods]
impl Stream {
    /// Returns a list with the next item, an empty list if there is none yet, or `None` at the end.
    fn pop(&self, py: Python<'_>) -> PyResult<Option<Vec<Py<PyAny>>>> {
        let (mut item, mut ended) = (None, true);
        self.0.read(|producer| {
            let pop =
                |buffer: &mut Buffer| (item, ended) = (buffer.items.pop_front(), buffer.ended);
            producer.sink.0.send_modify(pop);
        })?;
        match item {
            Some(item) => Ok(Some(vec![item(py)?])),
            None => Ok((!ended).then(Vec::new)),
        }
    }

    /// Waits until [`Stream::pop`] has an item or the end.
    fn ready(&self) -> Result<Operation> {
        self.0.start_or(Ok(true), |producer| async move {
            let is_ready = |buffer: &Buffer| buffer.ended || !buffer.items.is_empty();
            producer.sink.until(is_ready).await;
            Ok(true)
        })
    }

    fn age(&self) -> PyResult<f64> {
        let Some(age) = &self.1 else {
            return Err(PyTypeError::new_err(
                "only the stream of a watch has an age",
            ));
        };
        let age = age.get()?;
        Ok(age().as_secs_f64())
    }

    fn close(&self) -> Result<()> {
        self.0.close()
    }
}
