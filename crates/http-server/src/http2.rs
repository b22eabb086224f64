//! HTTP/2 on h2, with one task for each stream.
//!
//! A stream takes bytes from its exchange only as the client's window allows, so a slow reader holds
//! up only its own handler. An abort or a stalled reader resets only the stream. h2 responds to
//! pings, and closes connections that flood it with resets or small frames.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use decube_http2_frames::{Headers, PREFACE};
use h2::server::{Builder, Connection, SendResponse};
use h2::{Ping, PingPong, Reason, RecvStream, SendStream};
use http::header::{CONNECTION, DATE, TE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderName, HeaderValue, Method, Response, StatusCode};
use tokio::sync::Semaphore;
use tokio::task::{spawn_local, yield_now};
use tokio::time::{Instant, sleep, timeout};

use crate::connection::Client;
use crate::exchange::Chunk;
use crate::options::{GrpcLimits, Limits};
use crate::rejection::{Rejection, date};
use crate::socket::{LINGER_TIME, Socket};
use crate::timer::Timer;
use crate::transfer::{RequestBody, Transfer};

/// Open streams of a connection, as in Go's server. client-go opens another connection for more.
const STREAMS_MAX: u32 = 250;

/// The application also works on requests that the client has reset.
const HANDLERS_PER_STREAM_MAX: usize = 4;

/// Received bytes of a stream that the application has not asked for.
const STREAM_WINDOW_BYTES: u32 = 128 << 10;
const WINDOW_BYTES_MAX: u32 = (1 << 31) - 1;

/// Unsent bytes of a stream in h2.
const SEND_BUFFER_BYTES: usize = 64 << 10;

/// After a GOAWAY, how long a connection without streams waits for requests that are on their way.
const GOAWAY_TIME: Duration = Duration::from_millis(250);

static GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// Serves requests until the connection must close. Returns how long it should linger.
pub(crate) async fn serve(socket: &Socket, client: Client) -> Duration {
    let server = Rc::clone(&client.server);
    if server.limits.grpc.is_some() {
        socket.repair_headers(Headers::new(PREFACE.len(), Arc::clone(&server.header_room)));
    }
    // h2's own 431 has no body, so ours comes first.
    let header_bytes_max = u32::try_from(2 * server.limits.header_bytes_max).unwrap_or(u32::MAX);
    let streams_max = streams_max(&server.limits);
    // Queued requests must not use up the window that running ones need.
    let window_bytes = streams_max.saturating_mul(STREAM_WINDOW_BYTES).min(WINDOW_BYTES_MAX);
    let handshake = Builder::new()
        .max_concurrent_streams(streams_max)
        // A client may cancel all its requests at once.
        .max_pending_accept_reset_streams(streams_max as usize)
        .max_concurrent_reset_streams(streams_max as usize)
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(window_bytes)
        .max_send_buffer_size(SEND_BUFFER_BYTES)
        .max_header_list_size(header_bytes_max)
        .handshake(socket.clone());
    let mut handshake = Box::pin(timeout(server.limits.preface_timeout(), handshake));
    let handshake = poll_fn(move |context| {
        let connection = handshake.as_mut().poll(context);
        // An error appears again at the next use.
        let _ = socket.poll_send(context);
        connection
    });
    let Some(Ok(Ok(mut connection))) = server.shared.draining.run_until_cancelled(handshake).await
    else {
        return Duration::ZERO;
    };
    let pings = server.limits.grpc.and_then(|grpc| Some((connection.ping_pong()?, grpc)));
    tokio::select! {
        biased;
        ended = accept_streams(connection, socket, &client) => {
            if let Err(error) = ended {
                tracing::debug!(%error, "an HTTP/2 connection failed");
            }
            LINGER_TIME
        }
        () = wait_until_silent(pings) => Duration::ZERO,
    }
}

fn streams_max(limits: &Limits) -> u32 {
    limits.grpc.map_or(STREAMS_MAX, |grpc| grpc.streams_max)
}

/// Sends pings, and returns when the client has not acknowledged one.
async fn wait_until_silent(pings: Option<(PingPong, GrpcLimits)>) {
    let Some((mut pings, limits)) = pings else { return pending().await };
    loop {
        sleep(limits.ping_interval).await;
        if timeout(limits.ping_timeout, pings.ping(Ping::opaque())).await.is_err() {
            return;
        }
    }
}

async fn accept_streams(
    mut connection: Connection<Socket, Bytes>,
    socket: &Socket,
    client: &Client,
) -> Result<(), h2::Error> {
    let limits = &client.server.limits;
    let handlers = Arc::new(Semaphore::new(HANDLERS_PER_STREAM_MAX * streams_max(limits) as usize));
    let timeout = limits.request_timeout();
    let mut draining = pin!(client.server.shared.draining.cancelled());
    let (mut idle_until, mut timer) = (Some(Instant::now() + timeout), Timer::default());
    let mut is_closing = false;
    poll_fn(|context| {
        loop {
            while let Poll::Ready(accepted) = connection.poll_accept(context)? {
                let Some((request, mut respond)) = accepted else { return Poll::Ready(Ok(())) };
                idle_until = None;
                let Ok(permit) = Arc::clone(&handlers).try_acquire_owned() else {
                    respond.send_reset(Reason::REFUSED_STREAM);
                    continue;
                };
                let is_head = request.method() == Method::HEAD;
                let transfer = Transfer::new(request, client, Instant::now(), Some(permit));
                let stream = Stream { transfer, respond, is_head, timeout };
                // It ends with the connection, which resets all its streams.
                spawn_local(stream.serve());
            }
            if let Poll::Ready(Err(_)) = socket.poll_send(context) {
                return Poll::Ready(Ok(()));
            }
            let idle_time = if is_closing { GOAWAY_TIME } else { limits.idle_timeout() };
            idle_until = (!connection.has_streams())
                .then(|| idle_until.unwrap_or_else(|| Instant::now() + idle_time));
            let is_expired = idle_until.is_some_and(|until| timer.has_passed(until, context));
            if is_closing {
                return if is_expired { Poll::Ready(Ok(())) } else { Poll::Pending };
            }
            if !is_expired && draining.as_mut().poll(context).is_pending() {
                return Poll::Pending;
            }
            connection.graceful_shutdown();
            (is_closing, idle_until) = (true, None);
        }
    })
    .await
}

struct Stream {
    transfer: Transfer<RecvStream>,
    respond: SendResponse<Bytes>,
    is_head: bool,
    timeout: Duration,
}

/// The response cannot be completed.
struct Broken;

impl From<h2::Error> for Broken {
    fn from(_: h2::Error) -> Self {
        Self
    }
}

impl Stream {
    async fn serve(mut self) {
        if self.send_response().await.is_err() {
            self.respond.send_reset(Reason::INTERNAL_ERROR);
        }
    }

    async fn send_response(&mut self) -> Result<(), Broken> {
        let mut body = {
            let head = poll_fn(|context| self.poll_head(context)).await?;
            // gRPC's "Trailers-Only" response must be a single frame.
            let has_no_body = self.is_head
                || matches!(head.status().as_u16(), 204 | 304)
                || head.headers().contains_key(&GRPC_STATUS);
            let body = self.respond.send_response(for_http2(head), has_no_body)?;
            if has_no_body {
                return Ok(());
            }
            body
        };
        loop {
            let chunk = poll_fn(|context| match self.transfer.poll_chunk(context) {
                Poll::Pending => body.poll_reset(context).map(|_| Err(Broken)),
                Poll::Ready(chunk) => Poll::Ready(Ok(chunk)),
            });
            match chunk.await? {
                Chunk::More(bytes) => send(&mut body, bytes, false, self.timeout).await?,
                Chunk::Last(bytes) => {
                    let Some(trailers) = self.transfer.exchange().take_trailers() else {
                        return send(&mut body, bytes, true, self.timeout).await;
                    };
                    if !bytes.is_empty() {
                        send(&mut body, bytes, false, self.timeout).await?;
                    }
                    return Ok(body.send_trailers(*trailers)?);
                }
                Chunk::Aborted => {
                    // A reset drops the stream's queued frames, so the connection sends them first.
                    yield_now().await;
                    return Err(Broken);
                }
            }
        }
    }

    fn poll_head(&mut self, context: &mut Context<'_>) -> Poll<Result<Response<()>, Broken>> {
        let awaited_continue = self.transfer.awaits_continue();
        match self.transfer.poll_head(context) {
            Poll::Ready(Some(head)) if head.status().is_informational() => {
                let rejection = Rejection::invalid("an upgrade needs HTTP/1.1");
                self.transfer.exchange().replace_response(&rejection);
                self.poll_head(context)
            }
            Poll::Ready(head) => Poll::Ready(head.ok_or(Broken)),
            Poll::Pending => {
                if awaited_continue && !self.transfer.awaits_continue() {
                    let mut interim = Response::new(());
                    *interim.status_mut() = StatusCode::CONTINUE;
                    self.respond.send_informational(interim)?;
                }
                self.respond.poll_reset(context).map(|_| Err(Broken))
            }
        }
    }
}

/// Sends bytes as the client's window allows. Fails if the window stays closed for `limit`.
async fn send(
    body: &mut SendStream<Bytes>,
    mut bytes: Bytes,
    is_last: bool,
    limit: Duration,
) -> Result<(), Broken> {
    loop {
        body.reserve_capacity(bytes.len().min(SEND_BUFFER_BYTES));
        while !bytes.is_empty() && body.capacity() == 0 {
            // Boxed, because an idle watch should not have memory for a timer.
            let capacity = Box::pin(timeout(limit, poll_fn(|context| body.poll_capacity(context))));
            capacity.await.ok().flatten().ok_or(Broken)??;
        }
        let part = bytes.split_to(body.capacity().min(bytes.len()));
        body.send_data(part, is_last && bytes.is_empty())?;
        if bytes.is_empty() {
            return Ok(());
        }
    }
}

/// Adds the date, and removes the headers of an HTTP/1.1 connection (RFC 9113, 8.2.2).
fn for_http2(mut head: Response<()>) -> Response<()> {
    let headers = head.headers_mut();
    for name in [CONNECTION, TE, TRANSFER_ENCODING, UPGRADE] {
        headers.remove(name);
    }
    headers.remove("keep-alive");
    headers.remove("proxy-connection");
    if let Ok(date) = HeaderValue::try_from(date()) {
        headers.entry(DATE).or_insert(date);
    }
    head
}

impl RequestBody for RecvStream {
    fn is_empty(&self) -> bool {
        self.is_end_stream()
    }

    fn poll_bytes(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Rejection>> {
        let bytes = ready!(self.poll_data(context)).transpose().map_err(Rejection::malformed)?;
        let length = bytes.as_ref().map_or(0, Bytes::len);
        self.flow_control().release_capacity(length).map_err(Rejection::malformed)?;
        Poll::Ready(Ok(bytes))
    }
}
