//! The HTTP server.
//!
//! Its frequent calls keep the GIL, unlike the engine's: releasing it would let another Python thread
//! take it for milliseconds. This is safe because the server's locks are held only to move bytes, and
//! its thread never takes the GIL.

mod exchange;
mod scope;
mod tls;

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd, RawFd};
use std::sync::Arc;

use decube_http_server::{Event, HttpServer, Limits, Options, Usage};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyList};

pub(crate) use self::exchange::PyHttpExchange;
pub(crate) use self::tls::PyHttpTls;
use crate::errors;
use crate::notifier::Notifier;
use crate::options::{PortBudget, seconds};
use crate::owned::Owned;

#[pyclass(name = "HttpServer", module = "decube._native", frozen)]
pub(crate) struct PyHttpServer {
    server: Owned<HttpServer>,
    notifier: Arc<Notifier>,
}

/// The attributes of `decube.serving.rest.transport.listener.ListenerOptions`.
#[derive(FromPyObject)]
struct ListenerOptions {
    limits: ConnectionLimits,
    budget: PortBudget,
    keep_alive_s: f64,
    handshake_timeout_s: f64,
    grpc: Option<GrpcLimits>,
}

#[derive(FromPyObject)]
struct ConnectionLimits {
    timeout_s: f64,
    header_bytes_max: usize,
    connections_max: usize,
    streamed_suffixes: Vec<Vec<u8>>,
}

#[derive(FromPyObject)]
struct GrpcLimits {
    streams_max: u32,
    stall_timeout_s: f64,
    ping_interval_s: f64,
    ping_timeout_s: f64,
}

impl GrpcLimits {
    fn into_core(self) -> PyResult<decube_http_server::GrpcLimits> {
        Ok(decube_http_server::GrpcLimits {
            streams_max: self.streams_max,
            stall_timeout: seconds("stall_timeout_s", self.stall_timeout_s)?,
            ping_interval: seconds("ping_interval_s", self.ping_interval_s)?,
            ping_timeout: seconds("ping_timeout_s", self.ping_timeout_s)?,
        })
    }
}

impl ListenerOptions {
    fn into_core(self) -> PyResult<Limits> {
        Ok(Limits {
            timeout: seconds("timeout_s", self.limits.timeout_s)?,
            streamed_suffixes: self.limits.streamed_suffixes,
            keep_alive: seconds("keep_alive_s", self.keep_alive_s)?,
            handshake_timeout: seconds("handshake_timeout_s", self.handshake_timeout_s)?,
            header_bytes_max: self.limits.header_bytes_max,
            connections_max: self.limits.connections_max,
            budget: self.budget.into_core(),
            grpc: self.grpc.map(GrpcLimits::into_core).transpose()?,
        })
    }
}

/// New requests, changed exchanges, and whether the server has drained.
type Events<'py> = (Bound<'py, PyList>, Vec<(u64, bool)>, bool);

/// The name of a share, and the fields of its [`Usage`].
type ShareUsage = (&'static str, usize, usize, u64, u64);

#[pymethods]
impl PyHttpServer {
    #[staticmethod]
    fn start(
        options: ListenerOptions,
        listener: Option<RawFd>,
        unix_listener: Option<RawFd>,
        tls: Option<&PyHttpTls>,
    ) -> PyResult<Self> {
        let limits = options.into_core()?;
        let start = || {
            let options = Options {
                listener: listener.map(duplicate).transpose()?.map(Into::into),
                unix_listener: unix_listener.map(duplicate).transpose()?.map(Into::into),
                tls: tls.map(PyHttpTls::shared),
                limits,
            };
            let notifier = Arc::new(Notifier::new()?);
            let shared = Arc::clone(&notifier);
            let server = HttpServer::start(options, move || shared.notify())?;
            Ok(Self { server: Owned::new(server), notifier })
        };
        start().map_err(|error| errors::of_system(&error))
    }

    fn fileno(&self) -> RawFd {
        self.notifier.descriptor()
    }

    fn take<'py>(&self, py: Python<'py>) -> PyResult<Events<'py>> {
        let (requests, mut changes, mut is_drained) = (PyList::empty(py), Vec::new(), false);
        let server = self.server.get()?;
        self.notifier.clear();
        for event in server.take() {
            match event {
                Event::Request(request) => {
                    let scope = scope::build(py, &request.head)?;
                    let body = request.body.map(|body| PyBytes::new(py, &body));
                    let id = request.exchange.id();
                    requests.append((id, scope, body, PyHttpExchange(request.exchange)))?;
                }
                Event::Changed { id, is_closed } => changes.push((id, is_closed)),
                Event::Drained => is_drained = true,
            }
        }
        Ok((requests, changes, is_drained))
    }

    fn flush(&self) -> PyResult<()> {
        self.server.get().map(HttpServer::flush)
    }

    fn connections(&self) -> PyResult<usize> {
        self.server.get().map(HttpServer::connections)
    }

    fn handshakes(&self) -> PyResult<usize> {
        self.server.get().map(HttpServer::handshakes)
    }

    fn usage(&self) -> PyResult<Vec<ShareUsage>> {
        let fields = |(name, usage): (_, Usage)| {
            (name, usage.bytes, usage.bytes_max, usage.evicted_connections, usage.rejected_requests)
        };
        Ok(self.server.get()?.usage().map(fields).into())
    }

    fn drain(&self) -> PyResult<()> {
        self.server.get().map(HttpServer::drain)
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        self.server.get().map(|server| py.detach(|| server.close()))
    }
}

fn duplicate(descriptor: RawFd) -> io::Result<OwnedFd> {
    if descriptor < 0 {
        return Err(rustix::io::Errno::BADF.into());
    }
    // SAFETY: it is not -1, and the caller keeps its socket open during the call.
    unsafe { BorrowedFd::borrow_raw(descriptor) }.try_clone_to_owned()
}
