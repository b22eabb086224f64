//! One request's body and response.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use decube_http_server::Exchange;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyString};

#[pyclass(name = "HttpExchange", module = "decube._native", frozen)]
pub(crate) struct PyHttpExchange(pub(super) Arc<Exchange>);

#[pymethods]
impl PyHttpExchange {
    fn read<'py>(&self, py: Python<'py>) -> (Bound<'py, PyBytes>, bool) {
        let (bytes, is_complete) = self.0.read();
        (PyBytes::new(py, &bytes), is_complete)
    }

    fn admit(&self, user: &Bound<'_, PyString>) {
        self.0.admit(&user.to_string_lossy());
    }

    fn is_admitted(&self) -> bool {
        self.0.is_admitted()
    }

    fn stream_body(&self) {
        self.0.stream_body();
    }

    fn hold(&self, size: usize) -> bool {
        self.0.hold(size);
        !self.0.is_evicted()
    }

    fn respond(&self, status: u16, headers: &Bound<'_, PyAny>, body: &[u8]) -> PyResult<()> {
        self.start(status, headers)?;
        self.0.write(body, true);
        Ok(())
    }

    fn start(&self, status: u16, headers: &Bound<'_, PyAny>) -> PyResult<()> {
        let mut head = Response::new(());
        *head.status_mut() = StatusCode::from_u16(status).map_err(invalid)?;
        *head.headers_mut() = header_map(headers)?;
        self.0.start(head);
        Ok(())
    }

    fn write(&self, body: &[u8], is_last: bool) -> bool {
        self.0.write(body, is_last)
    }

    fn finish(&self, body: &[u8], trailers: &Bound<'_, PyAny>) -> PyResult<()> {
        self.0.finish(body, header_map(trailers)?);
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.0.is_full()
    }

    fn allow_pause(&self, seconds: u32) {
        self.0.allow_pause(Duration::from_secs(seconds.into()));
    }

    fn abort(&self) {
        self.0.abort();
    }
}

fn header_map(fields: &Bound<'_, PyAny>) -> PyResult<HeaderMap> {
    let mut headers = HeaderMap::new();
    for field in fields.try_iter()? {
        let (name, value): (Bound<'_, PyBytes>, Bound<'_, PyBytes>) = field?.extract()?;
        let name = HeaderName::from_bytes(name.as_bytes()).map_err(invalid)?;
        let value = HeaderValue::from_bytes(value.as_bytes()).map_err(invalid)?;
        headers.try_append(name, value).map_err(invalid)?;
    }
    Ok(headers)
}

fn invalid(error: impl Display) -> PyErr {
    PyValueError::new_err(format!("cannot send the response: {error}"))
}
