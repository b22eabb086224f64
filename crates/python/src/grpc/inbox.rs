//! Passes the results of the client's tasks to the event loop.
//!
//! The size is bounded: one result per task, and the unread messages that `stream.rs` allows.

use std::os::fd::RawFd;
use std::sync::Arc;
use std::{io, mem, thread};

use bytes::Bytes;
use decube_grpc_client::{Channel, Metadata, Status};
use parking_lot::Mutex;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use tokio::sync::Notify;

use super::PyGrpcChannel;
use crate::notifier::Notifier;
use crate::owned::Owned;

pyo3::create_exception!(
    decube._native,
    GrpcError,
    pyo3::exceptions::PyException,
    "A failed call: `args` is the status code, its message, and whether it may have been sent."
);

pub(super) enum Outcome {
    Connected(Channel),
    Response(Bytes, Metadata),
    /// A message of a stream. Only this is not the last outcome of its task.
    Message(Bytes),
    Ended,
    Failed(Status),
}

impl Outcome {
    pub(super) fn into_python(self, py: Python<'_>) -> PyResult<Bound<'_, PyAny>> {
        match self {
            Self::Connected(channel) => PyGrpcChannel(Owned::new(channel)).into_bound_py_any(py),
            Self::Response(message, metadata) => {
                (PyBytes::new(py, &message), metadata).into_bound_py_any(py)
            }
            Self::Message(message) => PyBytes::new(py, &message).into_bound_py_any(py),
            Self::Ended => Ok(py.None().into_bound(py)),
            Self::Failed(Status { code, message, maybe_sent }) => {
                GrpcError::new_err((code, message, maybe_sent)).into_bound_py_any(py)
            }
        }
    }
}

pub(super) struct Inbox {
    waiting: Mutex<Vec<(u64, Outcome)>>,
    has_outcomes: Notify,
    notifier: Notifier,
}

impl Inbox {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            waiting: Mutex::default(),
            has_outcomes: Notify::new(),
            notifier: Notifier::new()?,
        })
    }

    pub(super) fn descriptor(&self) -> RawFd {
        self.notifier.descriptor()
    }

    /// Wakes the event loop. As a task, it runs after the others that are ready, so that their
    /// outcomes join the batch.
    pub(super) async fn announce_outcomes(self: Arc<Self>) {
        loop {
            self.has_outcomes.notified().await;
            self.notifier.notify();
        }
    }

    /// Takes everything. Later entries wake the loop again.
    pub(super) fn take(&self) -> Vec<(u64, Outcome)> {
        self.notifier.clear();
        mem::take(&mut *self.waiting.lock())
    }
}

/// Delivers the outcomes of one task.
pub(super) struct Reply {
    inbox: Arc<Inbox>,
    ticket: u64,
}

impl Reply {
    pub(super) fn new(inbox: Arc<Inbox>, ticket: u64) -> Self {
        Self { inbox, ticket }
    }

    pub(super) fn deliver(&self, outcome: Outcome) {
        let mut waiting = self.inbox.waiting.lock();
        let is_first = waiting.is_empty();
        waiting.push((self.ticket, outcome));
        drop(waiting);
        if is_first {
            self.inbox.has_outcomes.notify_one();
        }
    }

    pub(super) fn finish(self, result: Result<Outcome, Status>) {
        self.deliver(result.unwrap_or_else(Outcome::Failed));
    }
}

impl Drop for Reply {
    /// The task also enforces the deadline: after a panic, its caller would wait forever.
    fn drop(&mut self) {
        if thread::panicking() {
            self.deliver(Outcome::Failed(Status::internal("the client's task panicked")));
        }
    }
}
