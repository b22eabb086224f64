//! Converts an HTTP request with JSON to a gRPC call.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::unfold;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue};
use http::{HeaderMap, Request, Uri};
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use prost_reflect::MethodDescriptor;
use tonic::Status;

use super::json;
use super::values::Values;
use crate::grpc::{self, ReceiveLimits, RequestBody};

/// The prefix of HTTP headers that become gRPC metadata.
const METADATA: &str = "grpc-metadata-";

static TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// A call with one message.
pub(super) async fn unary(
    method: &MethodDescriptor,
    request: Request<RequestBody>,
    limits: &Arc<ReceiveLimits>,
) -> Result<Request<RequestBody>, Status> {
    let (parts, body) = request.into_parts();
    let mut values = Values::new(body, Arc::clone(limits));
    let message = match values.next().await? {
        Some(value) => json::decode(&method.input(), &value)?,
        None => Bytes::new(),
    };
    values.discard_rest().await?;
    let body = Full::new(grpc::framed(&message)).map_err(|never| match never {});
    Ok(call(method, &parts.headers, RequestBody::Converted(body.boxed_unsync())))
}

/// A call with any number of messages, each converted when it has arrived. As in etcd, invalid JSON
/// ends the requests, and the responses continue.
pub(super) fn stream(
    method: &MethodDescriptor,
    request: Request<RequestBody>,
    limits: &Arc<ReceiveLimits>,
) -> Request<RequestBody> {
    let (parts, body) = request.into_parts();
    let values = Values::new(body, Arc::clone(limits));
    let messages = unfold((values, method.input()), |(mut values, of)| async move {
        let read = values.next().await;
        let message =
            read.and_then(|value| value.map(|value| json::decode(&of, &value)).transpose());
        let message = message.inspect_err(|error| tracing::debug!(%error, "ended a JSON stream"));
        let frame = Frame::data(grpc::framed(&message.ok()??));
        Some((Ok(frame), (values, of)))
    });
    let body = StreamBody::new(messages.fuse()).boxed_unsync();
    call(method, &parts.headers, RequestBody::Converted(body))
}

fn call(method: &MethodDescriptor, headers: &HeaderMap, body: RequestBody) -> Request<RequestBody> {
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    let mut call = Request::new(body);
    *call.method_mut() = http::Method::POST;
    // The names in a descriptor are valid in a path.
    *call.uri_mut() = Uri::try_from(path).unwrap_or_default();
    *call.headers_mut() = metadata(headers);
    call
}

/// The headers of the call: the client's token, its time limit and its metadata.
fn metadata(headers: &HeaderMap) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    for (name, value) in headers {
        let name = match name.as_str().strip_prefix(METADATA) {
            Some(inner) => HeaderName::from_bytes(inner.as_bytes()).ok(),
            None => Some(name.clone()).filter(|name| name == AUTHORIZATION || name == TIMEOUT),
        };
        if let Some(name) = name {
            metadata.append(name, value.clone());
        }
    }
    metadata.insert(CONTENT_TYPE, HeaderValue::from_static(grpc::CONTENT_TYPE));
    metadata.insert(http::header::TE, HeaderValue::from_static("trailers"));
    metadata
}
