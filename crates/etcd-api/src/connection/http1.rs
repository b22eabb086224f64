//! HTTP/1.1 on hyper, for the JSON gateway and the pages.
//!
//! hyper would cancel a request when its client closes the sending side, so the socket withholds
//! that end of input until the response is sent.

use std::convert::Infallible;
use std::error::Error;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use decube_http_server::HalfClose;
use decube_http2::{Account, SendBuffer};
use decube_tls::Socket;
use http::header::CONNECTION;
use http::{HeaderValue, Request};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::timeout;
use tonic::Status;

use crate::grpc::{Http1Body, ReplyBody, RequestBody};
use crate::options::ServeOptions;
use crate::router::ResponseFuture;

/// Size limit for the headers of a request.
const HEADER_BYTES_MAX: usize = 16 << 10;

/// The buffers of hyper, and what it and the send buffer hold for a client that does not read.
const HYPER_BYTES: usize = 3 * HEADER_BYTES_MAX;
const UNSENT_BYTES: usize = 256 << 10;

/// How long a response waits for the part of the request that its handler did not need.
const UNREAD_BODY_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves a connection, from which `received` was already read.
pub(super) async fn serve(
    (stream, received): (Socket, Bytes),
    options: &ServeOptions,
    account: &Account,
    shutdown: impl Future<Output = ()>,
    handle: impl Fn(Request<RequestBody>) -> ResponseFuture,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let socket = SharedSocket::new(stream, received);
    let service = service_fn(|request: Request<Incoming>| {
        let call = socket.begin_call();
        let (head, body) = request.into_parts();
        let (body, unread) = Http1Body::new(body);
        let reply = handle(Request::from_parts(head, RequestBody::Http1(body)));
        async {
            let Ok(mut response) = reply.await;
            if !unread.discard(UNREAD_BODY_TIMEOUT).await {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response.map(|body| CallBody { body, _call: call }))
        }
    });
    let connection = Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(options.first_byte_timeout)
        .max_buf_size(HEADER_BYTES_MAX)
        .serve_connection(TokioIo::new(socket.clone()), service);
    let (mut connection, mut shutdown, mut is_draining) = (pin!(connection), pin!(shutdown), false);
    let mut charge = account.charge();
    poll_fn(|context| {
        if !is_draining && shutdown.as_mut().poll(context).is_ready() {
            is_draining = true;
            connection.as_mut().graceful_shutdown();
        }
        let served = connection.as_mut().poll(context);
        let sent = socket.poll_send(context);
        charge.set(HYPER_BYTES + if sent.is_pending() { UNSENT_BYTES } else { 0 });
        match sent {
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            _ => served.map_err(io::Error::other),
        }
    })
    .await?;
    Ok(timeout(options.ping_timeout, poll_fn(|context| socket.poll_send(context))).await??)
}

/// The body of a response. Its call is open until it is dropped.
struct CallBody {
    body: ReplyBody,
    _call: Arc<()>,
}

impl Body for CallBody {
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

/// The socket, shared by hyper and the task that polls it, so the lock is never contended.
#[derive(Clone)]
struct SharedSocket(Arc<Mutex<State>>);

struct State {
    stream: Socket,
    unread: Bytes,
    unsent: SendBuffer,
    /// An open call holds a clone.
    call: Arc<()>,
    half_close: HalfClose,
    is_end_withheld: bool,
    is_write_blocked: bool,
}

impl State {
    /// A call ends with its body, of which hyper may still hold a part.
    fn is_responding(&self) -> bool {
        Arc::strong_count(&self.call) > 1 || self.is_write_blocked
    }
}

impl SharedSocket {
    fn new(stream: Socket, unread: Bytes) -> Self {
        Self(Arc::new(Mutex::new(State {
            stream,
            unread,
            unsent: SendBuffer::default(),
            call: Arc::default(),
            half_close: HalfClose::default(),
            is_end_withheld: false,
            is_write_blocked: false,
        })))
    }

    /// Notes a new request, after which its client may close the sending side.
    fn begin_call(&self) -> Arc<()> {
        let mut state = self.0.lock();
        state.half_close = HalfClose::default();
        Arc::clone(&state.call)
    }

    /// Sends what hyper has written; ready when nothing is left.
    fn poll_send(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.0.lock();
        if state.is_end_withheld && !state.is_responding() {
            state.is_end_withheld = false;
            context.waker().wake_by_ref();
        }
        state.unsent.poll_send(&mut state.stream, context)
    }
}

impl AsyncRead for SharedSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let state = &mut *self.0.lock();
        if !state.unread.is_empty() {
            buffer.put_slice(&state.unread.split_to(state.unread.len().min(buffer.remaining())));
            return Poll::Ready(Ok(()));
        }
        let before = buffer.filled().len();
        let read = Pin::new(&mut state.stream).poll_read(context, buffer);
        if buffer.filled().len() > before {
            state.half_close = HalfClose::default();
        } else if state.is_responding() && !state.half_close.is_client_gone(&read, context) {
            state.is_end_withheld = read.is_ready();
            return Poll::Pending;
        }
        read
    }
}

impl AsyncWrite for SharedSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let State { stream, unsent, half_close, is_write_blocked, .. } = &mut *self.0.lock();
        let written = unsent.poll_write(stream, context, &[IoSlice::new(bytes)]);
        half_close.note_write(&written);
        *is_write_blocked = written.is_pending();
        written
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let State { stream, unsent, .. } = &mut *self.0.lock();
        ready!(unsent.poll_send(stream, context))?;
        Pin::new(stream).poll_shutdown(context)
    }
}
