//! Converts between the classes of `decube.store.types` and the engine's types, or etcd's messages.
//!
//! Bytes are copied in both directions: the engine's threads never own a Python object, and Python
//! never refers to the engine's memory.

/// Returns a class of `decube.store.types`.
macro_rules! store_type {
    ($py:expr, $name:literal) => {{
        static CLASS: pyo3::sync::PyOnceLock<pyo3::Py<pyo3::types::PyType>> =
            pyo3::sync::PyOnceLock::new();
        CLASS.import($py, "decube.store.types", $name)?
    }};
}

/// Returns a field of an instance of such a class.
macro_rules! field {
    ($object:expr, $name:literal) => {
        $object.getattr(pyo3::intern!($object.py(), $name))?
    };
}

mod command;
mod response;
mod users;
pub(crate) mod wire;

use pyo3::prelude::*;
use pyo3::types::PyTuple;

pub(crate) use self::command::{read_range, read_txn};
pub(crate) use self::response::{event, key_values, range_result, record_fields, responses};
pub(crate) use self::users::{RoleFields, UserFields, read_users};

type Value<'py> = Bound<'py, PyAny>;

/// Converts items, and returns them as a tuple.
pub(crate) fn tuple_of<'py, T>(
    py: Python<'py>,
    items: impl IntoIterator<Item = T>,
    convert: impl Fn(T) -> PyResult<Value<'py>>,
) -> PyResult<Bound<'py, PyTuple>> {
    PyTuple::new(py, items.into_iter().map(convert).collect::<PyResult<Vec<_>>>()?)
}

/// Converts the items of an iterable.
fn vec_of<T>(
    items: &Value<'_>,
    mut convert: impl FnMut(&Value<'_>) -> PyResult<T>,
) -> PyResult<Vec<T>> {
    items.try_iter()?.map(|item| convert(&item?)).collect()
}
