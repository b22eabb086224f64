//! A small gRPC implementation for frequent calls, without a task or a buffer per call.

mod body;
mod chunked;
pub(crate) mod deadline;
mod decode;
mod gzip;
mod http1_body;
mod messages;
mod method;
mod pieces;
mod receive_limits;
mod relayed;
mod replies;
mod request_body;
mod unary;

pub(crate) use body::ReplyBody;
pub(crate) use chunked::Chunks;
pub(crate) use decode::{decode, decode_of_stream};
pub(crate) use http1_body::Http1Body;
pub(crate) use messages::{MessageStream, Messages, PREFIX_BYTES, read_message};
pub(crate) use method::Method;
pub(crate) use receive_limits::{ACCOUNT, ReceiveLimits};
pub(crate) use relayed::Relayed;
pub(crate) use replies::{replies_response, replies_response_with_first, reply};
pub(crate) use request_body::RequestBody;
pub(crate) use unary::{chunked_response, framed, message_response, prefix, range_response, unary};

use http::{HeaderMap, HeaderValue, Response};
use tonic::Status;

/// The content type of all gRPC.
pub(crate) const CONTENT_TYPE: &str = "application/grpc";

/// Whether a request is a gRPC call.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    headers
        .get(http::header::CONTENT_TYPE)
        .is_some_and(|content_type| content_type.as_bytes().starts_with(CONTENT_TYPE.as_bytes()))
}

/// A response with only an error.
pub(crate) fn error_response(status: Status) -> Response<ReplyBody> {
    let mut response = status.into_http::<ReplyBody>();
    response
        .headers_mut()
        .insert(http::header::CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE));
    response
}
