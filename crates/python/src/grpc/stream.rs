//! Relays a stream between Python and its call, with backpressure.
//!
//! The task stops receiving while Python has too many unread bytes. HTTP/2's flow control then
//! stops the server.

use decube_grpc_client::{Channel, Request, Status};
use pyo3::prelude::*;
use tokio::sync::{mpsc, watch};

use super::inbox::{Outcome, Reply};
use crate::owned::Owned;

const UNREAD_BYTES_MAX: usize = 1 << 20;

/// About the memory of an empty message, so that small ones are limited too.
const MESSAGE_OVERHEAD_BYTES: usize = 64;

const QUEUED_REQUESTS_MAX: usize = 16;

#[pyclass(name = "GrpcStream", module = "decube._native", frozen)]
pub(crate) struct PyGrpcStream(Owned<Controls>);

struct Controls {
    requests: mpsc::Sender<Vec<u8>>,
    unread_bytes: watch::Sender<usize>,
}

/// The task's side of a stream.
pub(super) struct Relay {
    requests: mpsc::Receiver<Vec<u8>>,
    unread_bytes: watch::Sender<usize>,
}

pub(super) fn pair() -> (PyGrpcStream, Relay) {
    let (sender, receiver) = mpsc::channel(QUEUED_REQUESTS_MAX);
    let unread_bytes = watch::Sender::new(0);
    let controls = Controls { requests: sender, unread_bytes: unread_bytes.clone() };
    (PyGrpcStream(Owned::new(controls)), Relay { requests: receiver, unread_bytes })
}

#[pymethods]
impl PyGrpcStream {
    fn send_unless_blocked(&self, py: Python<'_>, message: &[u8]) -> PyResult<()> {
        let controls = self.0.get()?;
        py.detach(|| drop(controls.requests.try_send(message.to_vec())));
        Ok(())
    }

    fn mark_read(&self, py: Python<'_>) -> PyResult<()> {
        let controls = self.0.get()?;
        py.detach(|| controls.unread_bytes.send_replace(0));
        Ok(())
    }
}

impl Relay {
    /// Makes the call, and delivers its messages until it ends.
    pub(super) async fn run(
        mut self,
        channel: Channel,
        request: Request,
        is_bidirectional: bool,
        reply: &Reply,
    ) -> Result<(), Status> {
        let (mut requests, mut call) = channel.start(request, !is_bidirectional)?;
        let mut unread_bytes = self.unread_bytes.subscribe();
        loop {
            let receiving = async {
                let _ = unread_bytes.wait_for(|bytes| *bytes < UNREAD_BYTES_MAX).await;
                call.receive().await
            };
            tokio::select! {
                Some(message) = self.requests.recv() => requests.send_unless_blocked(&message)?,
                received = receiving => {
                    let Some(message) = received? else { return Ok(()) };
                    let size = message.len() + MESSAGE_OVERHEAD_BYTES;
                    self.unread_bytes.send_modify(|bytes| *bytes += size);
                    reply.deliver(Outcome::Message(message));
                }
            }
        }
    }
}
