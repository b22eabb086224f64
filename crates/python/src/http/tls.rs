//! The certificates of HTTP servers.

use std::fmt::Display;
use std::sync::Arc;

use decube_tls::{ListenerTls, TlsMaterial};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

#[pyclass(name = "HttpTls", module = "decube._native", frozen)]
pub(crate) struct PyHttpTls(Arc<ListenerTls>);

/// The fields of `decube._native_http.TlsMaterial`.
#[derive(FromPyObject)]
struct Material(Vec<Vec<u8>>, Vec<u8>, Vec<Vec<u8>>, String);

impl Material {
    fn into_core(self) -> PyResult<TlsMaterial> {
        let Self(chain, key, cas, client_auth) = self;
        Ok(TlsMaterial { chain, key, cas, client_auth: client_auth.parse().map_err(invalid)? })
    }
}

impl PyHttpTls {
    pub(super) fn shared(&self) -> Arc<ListenerTls> {
        Arc::clone(&self.0)
    }
}

#[pymethods]
impl PyHttpTls {
    #[staticmethod]
    fn open(py: Python<'_>, material: Material) -> PyResult<Self> {
        let material = material.into_core()?;
        Ok(Self(Arc::new(py.detach(|| ListenerTls::new(material)).map_err(invalid)?)))
    }

    fn replace(&self, py: Python<'_>, material: Material) -> PyResult<()> {
        let material = material.into_core()?;
        py.detach(|| self.0.replace(material)).map_err(invalid)
    }
}

fn invalid(error: impl Display) -> PyErr {
    PyValueError::new_err(error.to_string())
}
