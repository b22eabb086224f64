//! HTTP/2 with the limits of etcd's gRPC library.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use decube_http2::{Head, KeepAlive, Limits, Part, Responder, Server};
use http::header::CONTENT_LENGTH;
use http_body::{Body, Frame};

use crate::grpc::ReplyBody;
use crate::options::ServeOptions;
use crate::router::ResponseFuture;

/// Flow-control windows of a call and of a connection.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
const CONNECTION_WINDOW_BYTES: u32 = 1 << 20;

pub(super) fn new_server(options: &ServeOptions) -> Server {
    Server::new(Limits {
        streams_max: options.streams_per_connection_max,
        stream_window_bytes: STREAM_WINDOW_BYTES,
        connection_window_bytes: CONNECTION_WINDOW_BYTES,
        header_bytes_max: options.header_bytes_max,
        header_timeout: options.receive_timeout,
        preface_timeout: options.first_byte_timeout,
        first_request_timeout: None,
        idle_timeout: None,
        stall_timeout: None,
        keep_alive: Some(KeepAlive {
            interval: options.ping_interval,
            timeout: options.ping_timeout,
        }),
        client_ping_interval_min: Some(options.client_ping_interval_min),
    })
}

/// The response to a call: first its future, then its body.
pub(super) enum Reply {
    Pending(ResponseFuture),
    Started(ReplyBody),
}

impl Responder for Reply {
    fn poll_head(&mut self, context: &mut Context<'_>) -> Poll<Option<Head>> {
        let Self::Pending(future) = self else { return Poll::Ready(None) };
        let Ok(response) = ready!(future.as_mut().poll(context));
        let (http::response::Parts { status, mut headers, .. }, body) = response.into_parts();
        let has_body = !body.is_end_stream();
        if has_body && let Some(length) = body.size_hint().exact() {
            headers.insert(CONTENT_LENGTH, length.into());
        }
        *self = Self::Started(body);
        Poll::Ready(Some(Head { status, headers, has_body }))
    }

    fn poll_part(&mut self, context: &mut Context<'_>) -> Poll<Part> {
        let Self::Started(body) = self else { return Poll::Ready(Part::Abort) };
        let frame = ready!(Pin::new(&mut *body).poll_frame(context));
        Poll::Ready(match frame.map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(data))) if body.is_end_stream() => Part::LastData(data),
            Some(Ok(Ok(data))) => Part::Data(data),
            Some(Ok(Err(other))) => other.into_trailers().map_or(Part::Abort, Part::Trailers),
            Some(Err(_)) => Part::Abort,
            None => Part::LastData(bytes::Bytes::new()),
        })
    }
}
