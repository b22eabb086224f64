//! The streams of HTTP/2 as exchanges.
//!
//! A stream takes bytes from its exchange only as the client's window allows, so a slow reader holds
//! up only its own handler. An abort or a stalled reader resets only the stream.

use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use decube_http2::{Head, Incoming, KeepAlive, Part, Responder};
use http::HeaderName;
use http::header::DATE;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::connection::Client;
use crate::exchange::Chunk;
use crate::options::Limits;
use crate::rejection::{Rejection, date};
use crate::socket::{LINGER_TIME, StallTimeout, Stream};
use crate::transfer::{RequestBody, Transfer};

/// Open streams of a connection, as in Go's server. client-go opens another connection for more.
const STREAMS_MAX: u32 = 250;

/// The application also works on requests that the client has reset.
const HANDLERS_PER_STREAM_MAX: usize = 4;

/// Received bytes of a stream that the application has not asked for.
const STREAM_WINDOW_BYTES: u32 = 128 << 10;
const WINDOW_BYTES_MAX: u32 = (1 << 31) - 1;

static GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

pub(crate) fn new_server(limits: &Limits) -> decube_http2::Server {
    let unless_grpc = |timeout| limits.grpc.is_none().then_some(timeout);
    decube_http2::Server::new(decube_http2::Limits {
        streams_max: streams_max(limits),
        stream_window_bytes: STREAM_WINDOW_BYTES,
        // Queued requests must not use up the window that running ones need.
        connection_window_bytes: streams_max(limits)
            .saturating_mul(STREAM_WINDOW_BYTES)
            .clamp(STREAM_WINDOW_BYTES, WINDOW_BYTES_MAX),
        // The 431 of that limit has no body, so ours comes first.
        header_bytes_max: u32::try_from(2 * limits.header_bytes_max).unwrap_or(u32::MAX),
        header_timeout: limits.timeout,
        preface_timeout: unless_grpc(limits.timeout).unwrap_or(limits.handshake_timeout),
        first_request_timeout: unless_grpc(limits.timeout),
        idle_timeout: unless_grpc(limits.keep_alive),
        stall_timeout: Some(limits.grpc.map_or(limits.timeout, |grpc| grpc.stall_timeout)),
        keep_alive: limits
            .grpc
            .map(|grpc| KeepAlive { interval: grpc.ping_interval, timeout: grpc.ping_timeout }),
        client_ping_interval_min: None,
    })
}

fn streams_max(limits: &Limits) -> u32 {
    limits.grpc.map_or(STREAMS_MAX, |grpc| grpc.streams_max)
}

/// Serves requests until the connection must close. Returns how long it should linger.
pub(crate) async fn serve(stream: &mut impl Stream, client: Client) -> Duration {
    let server = &client.server;
    let handlers_max = HANDLERS_PER_STREAM_MAX * streams_max(&server.limits) as usize;
    let handlers = Arc::new(Semaphore::new(handlers_max));
    let accept = |request| {
        let permit = Arc::clone(&handlers).try_acquire_owned().ok()?;
        let transfer = Transfer::new(request, &client, Instant::now(), Some(permit));
        Some(Reply { transfer, trailers: None, stall_timeout: Rc::clone(&client.stall_timeout) })
    };
    let draining = server.shared.draining.cancelled();
    let ended = server.http2.serve(stream, &[], &client.account, draining, accept).await;
    if let Err(error) = ended {
        tracing::debug!(%error, "an HTTP/2 connection failed");
    }
    LINGER_TIME
}

struct Reply {
    transfer: Transfer<Incoming>,
    /// They follow the last chunk.
    trailers: Option<Box<http::HeaderMap>>,
    stall_timeout: StallTimeout,
}

impl Responder for Reply {
    fn poll_head(&mut self, context: &mut Context<'_>) -> Poll<Option<Head>> {
        let Some(response) = ready!(self.transfer.poll_head(context)) else {
            return Poll::Ready(None);
        };
        let http::response::Parts { status, mut headers, .. } = response.into_parts().0;
        if status.is_informational() {
            let rejection = Rejection::invalid("an upgrade needs HTTP/1.1");
            self.transfer.exchange().replace_response(&rejection);
            return self.poll_head(context);
        }
        if let Ok(date) = date().try_into() {
            headers.entry(DATE).or_insert(date);
        }
        // curl pauses by not reading the socket, rather than by flow control.
        self.stall_timeout.set(self.stall_timeout.get().max(self.allowed_pause()));
        // gRPC's "Trailers-Only" response must be a single frame.
        let has_body = !headers.contains_key(&GRPC_STATUS);
        Poll::Ready(Some(Head { status, headers, has_body }))
    }

    fn poll_part(&mut self, context: &mut Context<'_>) -> Poll<Part> {
        if let Some(trailers) = self.trailers.take() {
            return Poll::Ready(Part::Trailers(*trailers));
        }
        self.transfer.poll_chunk(context).map(|chunk| match chunk {
            Chunk::More(bytes) => Part::Data(bytes),
            Chunk::Last(bytes) => {
                self.trailers = self.transfer.exchange().take_trailers();
                if self.trailers.is_some() { Part::Data(bytes) } else { Part::LastData(bytes) }
            }
            Chunk::Aborted => Part::Abort,
        })
    }

    fn allowed_pause(&self) -> Duration {
        self.transfer.exchange().allowed_pause()
    }
}

impl RequestBody for Incoming {
    fn is_empty(&self) -> bool {
        self.is_at_end()
    }

    fn poll_bytes(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Rejection>> {
        self.poll_data(context).map_err(Rejection::malformed)
    }
}
