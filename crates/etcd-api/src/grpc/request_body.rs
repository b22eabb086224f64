//! The body of every request.
//!
//! It has no trailers. They mean nothing in gRPC, and a server that gets them with a forwarded call
//! may close the connection that all clients of a worker share.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame};
use http_body_util::combinators::UnsyncBoxBody;

pub(crate) enum RequestBody {
    Http1(super::Http1Body),
    Http2(decube_http2::Incoming),
    /// Converted from JSON.
    Converted(UnsyncBoxBody<Bytes, io::Error>),
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        Poll::Ready(match &mut *self {
            Self::Http1(body) => ready!(body.poll_frame(context)),
            Self::Http2(body) => ready!(body.poll_data(context))
                .transpose()
                .map(|data| data.map(Frame::data).map_err(io::Error::other)),
            Self::Converted(body) => ready!(Pin::new(body).poll_frame(context)),
        })
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Http1(body) => body.is_end_stream(),
            Self::Http2(body) => body.is_at_end(),
            Self::Converted(body) => body.is_end_stream(),
        }
    }
}
