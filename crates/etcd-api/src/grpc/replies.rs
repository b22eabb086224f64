//! A call with several responses, each sent when it is ready.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::Response;
use http_body::Frame;
use prost::Message;
use tokio_stream::{Stream, StreamExt};
use tonic::Status;

use super::body::{ReplyBody, good_trailers};
use super::chunked::trailers;
use super::error_response;
use super::unary::{encoded, prefix, response};
use crate::metrics::Call;

/// Encoded responses with their prefixes; an error is the last item.
pub(crate) type ReplyStream = Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>;

/// The responses that are not sent yet.
pub(crate) struct Replies {
    first: Option<Bytes>,
    rest: ReplyStream,
}

impl Replies {
    /// The next frame, and whether it is the last.
    pub(super) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<(Frame<Bytes>, bool)> {
        let next = match self.first.take() {
            Some(first) => Some(Ok(first)),
            None => ready!(self.rest.as_mut().poll_next(context)),
        };
        Poll::Ready(match next {
            Some(Ok(message)) => (Frame::data(message), false),
            Some(Err(status)) => (Frame::trailers(trailers(&status)), true),
            None => (Frame::trailers(good_trailers()), true),
        })
    }
}

/// A streaming response whose headers are sent immediately, for clients that wait for them before
/// the first request.
pub(crate) fn replies_response(responses: ReplyStream) -> Response<ReplyBody> {
    response(ReplyBody::Replies(Box::new(Replies { first: None, rest: responses })))
}

/// A response whose headers are sent with the first message, so that a call with one request needs
/// one write.
pub(crate) async fn replies_response_with_first(mut responses: ReplyStream) -> Response<ReplyBody> {
    match responses.next().await {
        Some(Ok(first)) => {
            let replies = Replies { first: Some(first), rest: responses };
            response(ReplyBody::Replies(Box::new(replies)))
        }
        Some(Err(status)) => error_response(status),
        None => response(ReplyBody::Trailers),
    }
}

/// Encodes a response with its prefix.
pub(crate) fn reply(reply: &impl Message, call: Call<'_>) -> Result<Bytes, Status> {
    let length = reply.encoded_len();
    Ok(encoded(prefix(length, call)?, length, reply))
}
