//! Conversions of Kubernetes objects between JSON and protobuf.

use decube_kubernetes_codec::{Error, Schema};
use pyo3::exceptions::{PyKeyError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::PyBytes;

/// A smaller input is converted in less time than it can take to get the GIL back.
const DETACH_BYTES_MIN: usize = 64 * 1024;

#[pyclass(name = "KubernetesCodec", module = "decube._native", frozen)]
pub(crate) struct PyKubernetesCodec {
    schema: Schema,
}

#[pymethods]
impl PyKubernetesCodec {
    #[new]
    fn new(table: &[u8]) -> PyResult<Self> {
        let schema = Schema::parse(table).map_err(exception)?;
        Ok(Self { schema })
    }

    fn object_to_json<'py>(
        &self,
        py: Python<'py>,
        content: &[u8],
    ) -> PyResult<Bound<'py, PyBytes>> {
        self.convert(py, content, Schema::object_to_json)
    }

    fn object_to_protobuf<'py>(
        &self,
        py: Python<'py>,
        content: &[u8],
    ) -> PyResult<Bound<'py, PyBytes>> {
        self.convert(py, content, Schema::object_to_protobuf)
    }

    #[staticmethod]
    fn watch_frame(event_type: &str, content: &[u8]) -> PyResult<Vec<u8>> {
        decube_kubernetes_codec::watch_frame(event_type, content).map_err(exception)
    }
}

impl PyKubernetesCodec {
    fn convert<'py>(
        &self,
        py: Python<'py>,
        content: &[u8],
        conversion: fn(&Schema, &[u8]) -> Result<Vec<u8>, Error>,
    ) -> PyResult<Bound<'py, PyBytes>> {
        let converted = if content.len() < DETACH_BYTES_MIN {
            conversion(&self.schema, content)
        } else {
            py.detach(|| conversion(&self.schema, content))
        };
        Ok(PyBytes::new(py, &converted.map_err(exception)?))
    }
}

pub(super) fn exception(error: Error) -> PyErr {
    match error {
        Error::UnknownKind(kind) => PyKeyError::new_err(kind),
        other => PyValueError::new_err(other.to_string()),
    }
}
