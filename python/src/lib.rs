//! The native module `rgroups._native`; see docs/internals/python.md.
//!
//! Python polls the library's futures. No Rust thread takes the GIL or owns a Python object, and no
//! Python code runs while a mutex of this crate is locked.

mod address;
mod calls;
mod channel;
mod counter;
mod election;
mod failure;
mod flag;
mod fork;
mod guard;
mod join;
mod lock;
mod logging;
mod map;
mod operation;
mod reader;
mod requests;
mod runtime;
mod stream;
mod subscription;
mod topic;
mod value;
mod waiter;

use std::ffi::OsString;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

/// Longer times, including infinity, are reduced to this, so that deadlines cannot overflow.
const MAX_DURATION: Duration = Duration::from_secs(30 * 365 * 86_400);

/// Converts the argument `name` from seconds.
fn duration(name: &str, seconds: f64) -> PyResult<Duration> {
    if seconds.is_nan() || seconds < 0.0 {
        let message = format!("{name} is {seconds}: expected seconds, at least 0");
        return Err(PyValueError::new_err(message));
    }
    Ok(Duration::from_secs_f64(seconds.min(MAX_DURATION.as_secs_f64())))
}

fn optional_duration(name: &str, seconds: Option<f64>) -> PyResult<Option<Duration>> {
    seconds.map(|seconds| duration(name, seconds)).transpose()
}

/// Locks a mutex. No code of this crate that can panic leaves a value inconsistent.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs the `rgroups` command, and returns its exit code.
#[pyfunction]
fn run_command(py: Python<'_>, launcher: Vec<OsString>, arguments: Vec<OsString>) -> PyResult<u8> {
    // The first thread has too little stack on Windows.
    let thread = std::thread::Builder::new().stack_size(8 << 20);
    let thread = thread.spawn(|| rgroups_cli::main_embedded(launcher, arguments))?;
    Ok(py.detach(|| thread.join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
}

// The GIL keeps `fork` and other Python threads out of the calls into this module.
#[pymodule(gil_used = true)]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add("__version__", env!("CARGO_PKG_VERSION"))?;
    module.add("PENDING", operation::pending(module.py()))?;
    module.add_class::<address::Address>()?;
    module.add_class::<calls::Method>()?;
    module.add_class::<channel::Channel>()?;
    module.add_class::<counter::Counter>()?;
    module.add_class::<election::Election>()?;
    module.add_class::<flag::Flag>()?;
    module.add_class::<guard::Guard>()?;
    module.add_class::<lock::Lock>()?;
    module.add_class::<map::EntryGuard>()?;
    module.add_class::<map::Map>()?;
    module.add_class::<operation::Operation>()?;
    module.add_class::<requests::Request>()?;
    module.add_class::<requests::Requests>()?;
    module.add_class::<stream::Stream>()?;
    module.add_class::<subscription::Subscription>()?;
    module.add_class::<topic::Topic>()?;
    module.add_class::<waiter::Waiter>()?;
    module.add_function(wrap_pyfunction!(fork::after_fork, module)?)?;
    module.add_function(wrap_pyfunction!(join::join, module)?)?;
    module.add_function(wrap_pyfunction!(logging::enable_logging, module)?)?;
    module.add_function(wrap_pyfunction!(logging::log_records_ready, module)?)?;
    module.add_function(wrap_pyfunction!(logging::take_log_records, module)?)?;
    module.add_function(wrap_pyfunction!(run_command, module)?)?;
    module.add_function(wrap_pyfunction!(value::decode, module)?)?;
    module.add_function(wrap_pyfunction!(value::encode, module)?)
}
