//! Passes on a response from another server.
//!
//! The status of a call is in the trailers. If the other server disconnects before it sends them,
//! this server adds trailers with an error. Without trailers, the client would see a protocol error
//! and not retry.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame};
use hyper::body::Incoming;
use tonic::Status;

use super::body::GRPC_STATUS;
use super::chunked::trailers;

/// The body of a response from another server.
pub(crate) struct Relayed {
    /// `None`: it has ended.
    body: Option<Incoming>,
    /// Whether the client has received a status.
    has_status: bool,
    broken_off: Status,
}

impl Relayed {
    /// `headers` are those of the response; `broken_off` is the status to send if the response is
    /// incomplete.
    pub(crate) fn new(headers: &HeaderMap, body: Incoming, broken_off: Status) -> Self {
        // A response with only an error has its status in the headers.
        let has_status = headers.contains_key(&GRPC_STATUS);
        Self { body: Some(body), has_status, broken_off }
    }
}

impl Body for Relayed {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        if let Some(Ok(frame)) = ready!(Pin::new(body).poll_frame(context)) {
            self.has_status |= frame.is_trailers();
            return Poll::Ready(Some(Ok(frame)));
        }
        self.body = None;
        if self.has_status {
            return Poll::Ready(None);
        }
        tracing::debug!("the answer to a forwarded call is incomplete");
        Poll::Ready(Some(Ok(Frame::trailers(trailers(&self.broken_off)))))
    }

    fn is_end_stream(&self) -> bool {
        self.has_status && self.body.as_ref().is_none_or(Body::is_end_stream)
    }
}
