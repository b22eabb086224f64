//! Reads the options and certificates of a connection from Python.

use std::time::Duration;

use decube_grpc_client::tls::{Connector, PemKeyPair, UnusablePem};
use decube_grpc_client::{ConnectOptions, KeepAlive};
use pyo3::prelude::*;

use crate::errors;

/// Stands for no limit, and does not overflow the runtime's timer.
const TIMEOUT_S_MAX: f64 = 365.0 * 24.0 * 60.0 * 60.0;

#[pyclass(name = "TlsConnector", module = "decube._native", frozen)]
pub(crate) struct PyTlsConnector(Connector);

#[pymethods]
impl PyTlsConnector {
    #[new]
    fn new(py: Python<'_>, cas: &[u8], pair: Option<(Vec<u8>, Vec<u8>)>) -> PyResult<Self> {
        let connector = py.detach(move || {
            Connector::new(cas, pair.as_ref().map(|(chain, key)| PemKeyPair { chain, key }))
        });
        connector.map(Self).map_err(|error| match error {
            UnusablePem::Cas(reason) => errors::bad_argument("ca_file", reason),
            UnusablePem::Chain(reason) => errors::bad_argument("cert_file", reason),
            UnusablePem::Key(reason) => errors::bad_argument("key_file", reason),
        })
    }
}

pub(super) fn connect_options(options: &Bound<'_, PyAny>) -> PyResult<ConnectOptions> {
    let duration = |name: &str| options.getattr(name)?.extract().map(timeout);
    let tls: Option<Bound<'_, PyTlsConnector>> = options.getattr("tls")?.extract()?;
    Ok(ConnectOptions {
        host: options.getattr("host")?.extract()?,
        port: options.getattr("port")?.extract()?,
        tls: tls.map(|tls| tls.get().0.clone()),
        server_name: options.getattr("server_name")?.extract()?,
        timeout: duration("timeout_s")?,
        keep_alive: KeepAlive {
            interval: duration("keep_alive_interval_s")?,
            timeout: duration("keep_alive_timeout_s")?,
        },
    })
}

/// A negative time has passed.
pub(super) fn timeout(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds.min(TIMEOUT_S_MAX)).unwrap_or_default()
}
