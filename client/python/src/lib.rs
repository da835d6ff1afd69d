//! The native part of the Python client: the module `folkmoot._native`.
//!
//! One thread runs all clients. It never takes the GIL and owns no Python object, so heartbeats
//! continue while the interpreter is busy, and nothing calls an interpreter that is shutting down.
//! No function here waits or releases the GIL either. A request returns an `Operation`, and Python
//! waits for the socket of its `Completions`.

mod error;
mod followers;
mod groups;
mod incidents;
mod local;
mod nodes;
mod operation;
mod owner;
mod recipes;
mod session;
mod stream;
mod transactions;

use pyo3::prelude::*;

#[pyfunction]
fn key_hash(key: &[u8]) -> u64 {
    folkmoot_client::key_hash(key)
}

#[pymodule]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add("VERSION", env!("CARGO_PKG_VERSION"))?;
    module.add_function(wrap_pyfunction!(session::connect, module)?)?;
    module.add_function(wrap_pyfunction!(key_hash, module)?)?;
    module.add_class::<operation::Completions>()?;
    module.add_class::<operation::Operation>()?;
    module.add_class::<stream::Stream>()?;
    module.add_class::<session::Session>()?;
    module.add_class::<recipes::Recipes>()?;
    module.add_class::<recipes::Grant>()?;
    module.add_class::<recipes::Delivery>()?;
    module.add_class::<recipes::Participant>()?;
    module.add_class::<groups::Group>()?;
    module.add_class::<groups::Member>()?;
    module.add_class::<groups::Discovery>()?;
    module.add_class::<groups::Router>()?;
    module.add_class::<followers::Sending>()?;
    module.add_class::<owner::Owner>()?;
    module.add_class::<owner::Callback>()
}
