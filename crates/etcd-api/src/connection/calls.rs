//! Counts the open calls of a connection, from their headers to the last frame of their responses.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tonic::Status;

use crate::grpc::ReplyBody;

/// Every open call of a connection holds a clone, so the reference count is the number of calls.
#[derive(Clone, Default)]
pub(super) struct OpenCalls(Arc<()>);

impl OpenCalls {
    /// Whether calls are open: `connection_clones` is the number of clones that are not calls.
    pub(super) fn has_more_clones_than(&self, connection_clones: usize) -> bool {
        Arc::strong_count(&self.0) > connection_clones
    }
}

/// The body of a response; its call is open until the body is dropped.
pub(super) struct ResponseBody {
    pub(super) body: ReplyBody,
    pub(super) _call: OpenCalls,
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
