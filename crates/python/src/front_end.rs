//! The port of a store in a storage cluster.

use std::collections::HashMap;
use std::path::PathBuf;

use decube_engine::Revision;
use decube_etcd_api::front_end::Options;
use decube_etcd_api::tls::{ClientAuth, TlsFiles};
use decube_etcd_api::{ClusterOptions, FrontEndServer};
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::errors;
use crate::options::{ListenerOptions, seconds};
use crate::owned::Owned;

/// The attributes of `decube.store.front_end.FrontEndOptions`.
#[derive(FromPyObject)]
pub(crate) struct FrontEndOptions {
    postgres_url: Option<String>,
    postgres_position: Vec<i64>,
    endpoints: Vec<String>,
    ca_file: Option<PathBuf>,
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
    timeout_s: f64,
    takeover_s: f64,
    txn_operations_max: usize,
    secret: Vec<u8>,
    first_revision: i64,
}

impl FrontEndOptions {
    fn into_core(self) -> PyResult<(ClusterOptions, Options)> {
        let tls = self.cert_file.zip(self.key_file).map(|(cert_file, key_file)| TlsFiles {
            cert_file,
            key_file,
            ca_file: self.ca_file,
            client_auth: ClientAuth::None,
        });
        let timeout = seconds("timeout_s", self.timeout_s)?;
        let cluster = ClusterOptions {
            postgres_url: self.postgres_url,
            postgres_position: self.postgres_position,
            endpoints: self.endpoints,
            tls,
            timeout,
        };
        let options = Options {
            seat_time: seconds("takeover_s", self.takeover_s)?,
            txn_operations_max: self.txn_operations_max,
            secret: self.secret.into(),
            first_revision: Revision(self.first_revision),
            ..Options::default()
        };
        Ok((cluster, options))
    }
}

#[pyclass(name = "FrontEnd", module = "decube._native", frozen)]
pub(crate) struct PyFrontEnd {
    #[pyo3(get)]
    address: String,
    server: Owned<FrontEndServer>,
}

#[pymethods]
impl PyFrontEnd {
    #[staticmethod]
    fn open(py: Python<'_>, options: FrontEndOptions, listener: ListenerOptions) -> PyResult<Self> {
        let server = py.detach(|| {
            let (cluster, front) = options.into_core()?;
            FrontEndServer::start(cluster, front, listener.into_core()?)
                .map_err(|error| errors::no_front_end(&error))
        })?;
        Ok(Self { address: server.local_address().to_string(), server: Owned::new(server) })
    }

    fn secret<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyBytes>> {
        Ok(PyBytes::new(py, self.server.get()?.secret()))
    }

    fn postgres_position(&self, py: Python<'_>) -> PyResult<Option<Vec<i64>>> {
        let server = self.server.get()?;
        Ok(py.detach(|| server.postgres_position()))
    }

    fn tls_status(&self) -> PyResult<Option<(u64, Option<String>, u64)>> {
        Ok(self.server.get()?.tls().map(|tls| {
            let status = tls.status();
            (status.not_after_s, status.rejected, tls.handshake_failures())
        }))
    }

    fn revoke_certificates(&self, revoked_before_s: HashMap<String, u64>) -> PyResult<()> {
        self.server.get()?.revocations().replace(revoked_before_s);
        Ok(())
    }

    fn stop(&self, py: Python<'_>, grace_s: f64) -> PyResult<bool> {
        let server = self.server.get()?;
        let grace = seconds("grace_s", grace_s)?;
        Ok(py.detach(|| server.stop(grace)))
    }
}
