//! The gRPC client: a thread that runs its connections and calls.
//!
//! Python queues each task with a ticket, and starts them together: calls that leave in one write
//! let etcd commit them with one sync. Results return through the inbox, with one wake-up of the
//! event loop for all that arrived in between.

mod inbox;
mod options;
mod stream;

use std::io;
use std::os::fd::RawFd;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use decube_grpc_client::{Channel, Metadata, Request, Status, with_timeout};
use parking_lot::Mutex;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyList};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Notify, oneshot};

pub(crate) use self::inbox::GrpcError;
use self::inbox::{Inbox, Outcome, Reply};
pub(crate) use self::options::PyTlsConnector;
use self::options::{connect_options, timeout};
pub(crate) use self::stream::PyGrpcStream;
use crate::errors;
use crate::owned::Owned;

#[pyclass(name = "GrpcClient", module = "decube._native", frozen)]
pub(crate) struct PyGrpcClient(Owned<Client>);

#[pyclass(name = "GrpcChannel", module = "decube._native", frozen)]
pub(crate) struct PyGrpcChannel(Owned<Channel>);

#[pyclass(name = "GrpcTask", module = "decube._native", frozen)]
pub(crate) struct PyGrpcTask {
    cancelled: Arc<Notify>,
}

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Path, first message, metadata, timeout in seconds, and the size limit of a response.
type RequestTuple<'py> = (String, Bound<'py, PyBytes>, Metadata, Option<f64>, usize);

struct Client {
    runtime: Handle,
    inbox: Arc<Inbox>,
    /// The tasks until the next `flush`. Locked only with the GIL held.
    unstarted: Mutex<Vec<Task>>,
    /// The thread ends when the sender is dropped.
    thread: Mutex<Option<(oneshot::Sender<()>, JoinHandle<()>)>>,
}

#[pymethods]
impl PyGrpcClient {
    #[new]
    fn new(py: Python<'_>) -> PyResult<Self> {
        let client = py.detach(Client::start).map_err(|error| errors::of_system(&error))?;
        Ok(Self(Owned::new(client)))
    }

    fn fileno(&self) -> PyResult<RawFd> {
        Ok(self.0.get()?.inbox.descriptor())
    }

    fn take<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyList>> {
        let inbox = &self.0.get()?.inbox;
        let list = PyList::empty(py);
        for (ticket, outcome) in py.detach(|| inbox.take()) {
            list.append((ticket, outcome.into_python(py)?))?;
        }
        Ok(list)
    }

    fn connect(&self, ticket: u64, options: &Bound<'_, PyAny>) -> PyResult<PyGrpcTask> {
        let options = connect_options(options)?;
        self.queue(ticket, |reply| async move {
            reply.finish(connection_outcome(Channel::connect(options).await));
        })
    }

    fn connect_unix(&self, ticket: u64, path: PathBuf, timeout_s: f64) -> PyResult<PyGrpcTask> {
        self.queue(ticket, |reply| async move {
            let connected = Channel::connect_unix(&path, timeout(timeout_s)).await;
            reply.finish(connection_outcome(connected));
        })
    }

    fn unary(
        &self,
        ticket: u64,
        channel: &Bound<'_, PyGrpcChannel>,
        request: RequestTuple<'_>,
    ) -> PyResult<PyGrpcTask> {
        let channel = channel.get().0.get()?.clone();
        let request = read_request(request);
        self.queue(ticket, |reply| async move {
            let response = with_timeout(request.timeout, channel.unary(request)).await;
            reply.finish(response.map(|(message, metadata)| Outcome::Response(message, metadata)));
        })
    }

    fn repeat(
        &self,
        ticket: u64,
        channel: &Bound<'_, PyGrpcChannel>,
        request: RequestTuple<'_>,
        count: usize,
    ) -> PyResult<PyGrpcTask> {
        let channel = channel.get().0.get()?.clone();
        let request = read_request(request);
        self.queue(ticket, |reply| async move {
            reply.finish(channel.repeat(request, count).await.map(|()| Outcome::Ended));
        })
    }

    fn stream(
        &self,
        ticket: u64,
        channel: &Bound<'_, PyGrpcChannel>,
        request: RequestTuple<'_>,
        is_bidirectional: bool,
    ) -> PyResult<(PyGrpcTask, PyGrpcStream)> {
        let channel = channel.get().0.get()?.clone();
        let request = read_request(request);
        let (stream, relay) = stream::pair();
        let task = self.queue(ticket, |reply| async move {
            let limit = request.timeout;
            let relaying = relay.run(channel, request, is_bidirectional, &reply);
            let ended = with_timeout(limit, relaying).await;
            reply.finish(ended.map(|()| Outcome::Ended));
        })?;
        Ok((task, stream))
    }

    fn flush(&self, py: Python<'_>) -> PyResult<()> {
        let client = self.0.get()?;
        let tasks = std::mem::take(&mut *client.unstarted.lock());
        // Spawned from here, the first task would run before the second is queued.
        let start_all = async move {
            for task in tasks {
                tokio::spawn(task);
            }
        };
        py.detach(|| drop(client.runtime.spawn(start_all)));
        Ok(())
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        let client = self.0.get()?;
        py.detach(|| client.stop());
        Ok(())
    }
}

impl PyGrpcClient {
    fn queue<F: Future<Output = ()> + Send + 'static>(
        &self,
        ticket: u64,
        task: impl FnOnce(Reply) -> F,
    ) -> PyResult<PyGrpcTask> {
        let client = self.0.get()?;
        let task = task(Reply::new(Arc::clone(&client.inbox), ticket));
        let cancelled = Arc::new(Notify::new());
        let handle = PyGrpcTask { cancelled: Arc::clone(&cancelled) };
        client.unstarted.lock().push(Box::pin(async move {
            tokio::select! {
                biased;
                () = cancelled.notified() => {}
                () = task => {}
            }
        }));
        Ok(handle)
    }
}

#[pymethods]
impl PyGrpcChannel {
    #[getter]
    fn is_ready(&self) -> PyResult<bool> {
        Ok(self.0.get()?.is_ready())
    }
}

#[pymethods]
impl PyGrpcTask {
    fn cancel(&self, py: Python<'_>) {
        py.detach(|| self.cancelled.notify_one());
    }
}

impl Client {
    fn start() -> io::Result<Self> {
        const NAME: &str = "grpc-client";
        let inbox = Arc::new(Inbox::new()?);
        let runtime = Builder::new_current_thread().enable_all().thread_name(NAME).build()?;
        runtime.spawn(Arc::clone(&inbox).announce_outcomes());
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        let thread = thread::Builder::new().name(NAME.to_owned()).spawn(move || {
            let _ = runtime.block_on(stopped);
            // Drops all tasks, but does not wait for a name server.
            runtime.shutdown_background();
        })?;
        Ok(Self {
            runtime: handle,
            inbox,
            unstarted: Mutex::default(),
            thread: Mutex::new(Some((stop, thread))),
        })
    }

    fn stop(&self) {
        if let Some((stop, thread)) = self.thread.lock().take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.stop();
    }
}

fn connection_outcome(connected: io::Result<Channel>) -> Result<Outcome, Status> {
    connected.map(Outcome::Connected).map_err(|error| Status::not_sent(error.to_string()))
}

fn read_request(request: RequestTuple<'_>) -> Request {
    let (path, message, metadata, timeout_s, response_bytes_max) = request;
    let message = message.as_bytes().to_vec();
    Request { path, metadata, timeout: timeout_s.map(timeout), message, response_bytes_max }
}
