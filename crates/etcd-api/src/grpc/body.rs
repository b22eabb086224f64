//! The body of every response.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body::{Body, Frame, SizeHint};
use tonic::Status;

use super::chunked::Chunked;
use super::pieces::Pieces;
use super::replies::Replies;

pub(super) static GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// A response body.
#[derive(Default)]
pub(crate) enum ReplyBody {
    /// Nothing more.
    #[default]
    Done,
    /// A gRPC message, then trailers that report success.
    Message(Bytes),
    /// A long message in pieces, then the same trailers.
    Pieces(Box<Pieces>),
    /// Several messages, then trailers with the status.
    Chunked(Box<Chunked>),
    /// Responses to several requests of a call, then trailers with the status.
    Replies(Box<Replies>),
    /// Trailers that report success.
    Trailers,
    /// A plain HTTP body.
    Plain(Bytes),
    /// A body from tonic.
    Tonic(tonic::body::Body),
}

impl Body for ReplyBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Self::Tonic(body) = &mut *self {
            return Pin::new(body).poll_frame(context);
        }
        if let Self::Pieces(pieces) = &mut *self {
            if let Some(piece) = pieces.next() {
                return Poll::Ready(Some(Ok(Frame::data(piece))));
            }
            *self = Self::Trailers;
        }
        if let Self::Chunked(chunked) = &mut *self {
            let (frame, is_last) = chunked.next();
            if is_last {
                *self = Self::Done;
            }
            return Poll::Ready(Some(Ok(frame)));
        }
        if let Self::Replies(replies) = &mut *self {
            let (frame, is_last) = ready!(replies.poll_next(context));
            if is_last {
                *self = Self::Done;
            }
            return Poll::Ready(Some(Ok(frame)));
        }
        let (frame, next) = match std::mem::take(&mut *self) {
            Self::Message(message) => (Frame::data(message), Self::Trailers),
            Self::Trailers => (Frame::trailers(good_trailers()), Self::Done),
            Self::Plain(text) => (Frame::data(text), Self::Done),
            _ => return Poll::Ready(None),
        };
        *self = next;
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Done => true,
            Self::Plain(text) => text.is_empty(),
            Self::Tonic(body) => body.is_end_stream(),
            _ => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Done => SizeHint::with_exact(0),
            Self::Plain(text) => SizeHint::with_exact(text.len() as u64),
            _ => SizeHint::default(),
        }
    }
}

/// Trailers that report success.
pub(super) fn good_trailers() -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(&GRPC_STATUS, HeaderValue::from_static("0"));
    trailers
}
