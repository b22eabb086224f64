//! HTTP/1.1 and 1.0 on hyper, and the raw bytes that follow a 101.
//!
//! The connection's [`Phase`] adds what hyper lacks: the deadlines of idle connections and of heads,
//! errors with a body, and an abort that first sends what was written.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use decube_http2::{Charge, Timer};
use http::header::{CONNECTION, TRANSFER_ENCODING};
use http::{HeaderValue, Request, Response, StatusCode, Version};
use hyper::body::{Body, Frame, Incoming};
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use crate::connection::Client;
use crate::exchange::{Chunk, Exchange};
use crate::half_close::HalfClose;
use crate::rejection::Rejection;
use crate::socket::{LINGER_TIME, Socket};
use crate::target::encode_request_line;
use crate::transfer::{RequestBody, Transfer};

/// hyper's default is 100, and impersonation takes a header for each group.
const HEADERS_MAX: usize = 1_000;

/// hyper's buffers hold at least this, or the largest head.
const BUFFER_BYTES: usize = 64 << 10;

/// The state of hyper, and its buffer for the heads of responses.
const HYPER_BYTES: usize = 8 << 10;

const TUNNEL_READ_BYTES: usize = 16 << 10;

/// The far end of a tunnel, such as a command in a pod, may leave its input unread for long.
const TUNNEL_STALL_TIME: Duration = Duration::from_hours(4);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// No byte of the next request has arrived.
    Idle {
        until: Instant,
    },
    /// A part of a head has arrived.
    Receiving {
        since: Instant,
    },
    Responding,
    /// hyper has the end of the response, and has not flushed it yet.
    Flushing {
        then: AfterResponse,
    },
    Switched,
    Closed,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum AfterResponse {
    KeepAlive,
    Switch,
    Close,
}

struct Connection {
    client: Client,
    phase: Cell<Phase>,
    /// The latest request.
    transfer: RefCell<Option<Transfer<Incoming>>>,
    half_close: RefCell<HalfClose>,
}

/// Serves requests until the connection must close. Returns how long it should linger.
pub(crate) async fn serve(socket: &Socket, client: Client) -> Duration {
    let phase = Cell::new(Phase::Idle { until: Instant::now() + client.server.limits.timeout });
    let (transfer, half_close) = Default::default();
    let connection = Rc::new(Connection { client, phase, transfer, half_close });
    let (served, unparsed) = run_hyper(socket, &connection).await;
    let (limits, transfer) = (&connection.client.server.limits, connection.transfer.take());
    if let (Phase::Switched, Some(transfer)) = (connection.phase.get(), &transfer) {
        transfer.exchange().stream_body();
        // A streamed body is never rejected.
        let _ = transfer.exchange().receive(&unparsed);
        drop(unparsed);
        let (exchange, stall_timeout) = (transfer.exchange(), &connection.client.stall_timeout);
        let pause = exchange.allowed_pause();
        let tunnel = poll_fn(|context| {
            let is_open = exchange.is_response_open(context);
            stall_timeout.set(if is_open { TUNNEL_STALL_TIME } else { limits.timeout + pause });
            poll_tunnel(socket, exchange, context)
        });
        // An error only means that the client is gone.
        let _ = tunnel.await;
        stall_timeout.set(limits.timeout + pause);
        // A ping to a closed socket resets it, which discards what the client has yet to receive.
        return LINGER_TIME + pause;
    }
    if transfer.is_some_and(|transfer| !transfer.is_request_complete()) {
        // Many clients read the response only after they have sent the whole body.
        return limits.timeout;
    }
    let rejection = match served {
        Err(Failure::Late) if !unparsed.trim_ascii().is_empty() => {
            Rejection::timeout(limits.timeout)
        }
        Err(Failure::Hyper(error)) if error.is_parse() && connection.is_between_requests() => {
            explain(&error, &unparsed, limits.header_bytes_max)
        }
        _ => return Duration::ZERO,
    };
    socket.queue(&rejection.to_http1());
    LINGER_TIME
}

enum Failure {
    /// The next head has not arrived in time.
    Late,
    Hyper(hyper::Error),
    Socket,
}

/// Returns how the connection ended, and the bytes that hyper has read but not parsed.
async fn run_hyper(socket: &Socket, connection: &Rc<Connection>) -> (Result<(), Failure>, Bytes) {
    let server = &connection.client.server;
    let header_bytes_max = server.limits.header_bytes_max;
    let io = ObservedSocket {
        socket: socket.clone(),
        connection: Rc::clone(connection),
        head_bytes: 0,
        charge: connection.client.account.charge(),
    };
    let service = service_fn(|request| connection.begin(request, socket.clone()));
    let mut hyper = Builder::new()
        .header_read_timeout(None)
        .half_close(true)
        .max_headers(HEADERS_MAX)
        .max_header_size(header_bytes_max)
        .max_buf_size(header_bytes_max.max(BUFFER_BYTES))
        .serve_connection(TokioIo::new(io), service);
    let mut draining = pin!(server.shared.draining.cancelled());
    let (mut is_draining, mut timer) = (false, Timer::default());
    let ended = poll_fn(|context| {
        if !is_draining && draining.as_mut().poll(context).is_ready() {
            is_draining = true;
            Pin::new(&mut hyper).graceful_shutdown();
        }
        if let Poll::Ready(ended) = hyper.poll_without_shutdown(context) {
            return Poll::Ready(ended.map_err(Failure::Hyper));
        }
        if let Poll::Ready(Err(_)) = socket.poll_send(context) {
            return Poll::Ready(Err(Failure::Socket));
        }
        let deadline = match connection.phase.get() {
            Phase::Idle { until } => until,
            Phase::Receiving { since } => since + server.limits.timeout,
            Phase::Responding if connection.is_client_gone(socket, context) => {
                return Poll::Ready(Err(Failure::Socket));
            }
            Phase::Responding | Phase::Flushing { .. } => return Poll::Pending,
            Phase::Switched | Phase::Closed => return Poll::Ready(Ok(())),
        };
        if timer.has_passed(deadline, context) {
            Poll::Ready(Err(Failure::Late))
        } else {
            Poll::Pending
        }
    })
    .await;
    (ended, hyper.into_parts().read_buf)
}

fn explain(error: &hyper::Error, unparsed: &[u8], header_bytes_max: usize) -> Rejection {
    let request_line = unparsed.split(|&byte| byte == b'\r').next().unwrap_or_default();
    if error.is_parse_too_large() {
        Rejection::head_too_large(header_bytes_max)
    } else if request_line.ends_with(b" HTTP/2.0") {
        Rejection::http2_not_negotiated()
    } else {
        Rejection::malformed(error)
    }
}

/// Relays bytes in both directions, until either side ends.
fn poll_tunnel(
    socket: &Socket,
    exchange: &Exchange,
    context: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    while socket.poll_send(context)?.is_ready() {
        match exchange.poll_chunk(context) {
            Poll::Ready(Chunk::More(bytes)) => socket.queue(&bytes),
            Poll::Ready(Chunk::Last(bytes)) => {
                socket.queue(&bytes);
                return Poll::Ready(Ok(()));
            }
            Poll::Ready(Chunk::Aborted) => return Poll::Ready(Ok(())),
            Poll::Pending => break,
        }
    }
    let mut room = [0; TUNNEL_READ_BYTES];
    while exchange.has_room(context) {
        let mut buffer = ReadBuf::new(&mut room);
        ready!(Pin::new(&mut socket.clone()).poll_read(context, &mut buffer))?;
        if buffer.filled().is_empty() {
            return Poll::Ready(Ok(()));
        }
        exchange.receive(buffer.filled()).map_err(io::Error::other)?;
    }
    Poll::Pending
}

impl Connection {
    /// Starts a request. The future fails if the application aborts it without a response.
    fn begin(
        self: &Rc<Self>,
        request: Request<Incoming>,
        socket: Socket,
    ) -> impl Future<Output = io::Result<Response<ResponseBody>>> + Unpin + use<> {
        let began = match self.phase.replace(Phase::Responding) {
            Phase::Receiving { since } => since,
            _ => Instant::now(),
        };
        let version = request.version();
        self.transfer.replace(Some(Transfer::new(request, &self.client, began, None)));
        self.half_close.take();
        let connection = Rc::clone(self);
        poll_fn(move |context| {
            // The response can be ready at the first poll, so look for a half-close before it.
            if connection.is_client_gone(&socket, context) {
                return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
            }
            let mut transfer = connection.transfer.borrow_mut();
            let transfer = transfer.as_mut().ok_or(io::ErrorKind::ConnectionAborted)?;
            let head = ready!(transfer.poll_head(context));
            let mut head = head.ok_or(io::ErrorKind::ConnectionAborted)?;
            connection.half_close.borrow_mut().begin_response();
            let Client { server, stall_timeout, .. } = &connection.client;
            stall_timeout.set(server.limits.timeout + transfer.exchange().allowed_pause());
            // hyper chooses the framing.
            head.headers_mut().remove(TRANSFER_ENCODING);
            let then = if head.status() == StatusCode::SWITCHING_PROTOCOLS {
                AfterResponse::Switch
            } else if transfer.is_request_complete() && version == Version::HTTP_11 {
                AfterResponse::KeepAlive
            } else {
                // The next bytes could be the body or a new request (RFC 9110, 10.1.1).
                head.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                AfterResponse::Close
            };
            let connection = Rc::clone(&connection);
            Poll::Ready(Ok(head.map(|()| ResponseBody { connection, then, is_complete: false })))
        })
    }

    /// While a body arrives, it is hyper that reads the socket and notices its end.
    fn is_client_gone(&self, socket: &Socket, context: &mut Context<'_>) -> bool {
        if !self.transfer.borrow().as_ref().is_some_and(Transfer::is_request_complete) {
            return false;
        }
        self.half_close.borrow_mut().is_client_gone(&socket.poll_end_of_input(context), context)
    }

    fn is_between_requests(&self) -> bool {
        matches!(self.phase.get(), Phase::Idle { .. } | Phase::Receiving { .. })
    }
}

impl RequestBody for Incoming {
    fn is_empty(&self) -> bool {
        self.is_end_stream()
    }

    fn poll_bytes(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Rejection>> {
        let frame = ready!(Pin::new(self).poll_frame(context)).transpose();
        // Trailers end the body too.
        let bytes = frame.map(|frame| frame.and_then(|frame| frame.into_data().ok()));
        Poll::Ready(bytes.map_err(Rejection::malformed))
    }
}

/// hyper drops it when it needs no more bytes: for HEAD and for a 101, at once.
struct ResponseBody {
    connection: Rc<Connection>,
    then: AfterResponse,
    is_complete: bool,
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let chunk = match self.connection.transfer.borrow_mut().as_mut() {
            Some(transfer) => ready!(transfer.poll_chunk(context)),
            None => Chunk::Aborted,
        };
        self.is_complete = matches!(chunk, Chunk::Last(_));
        match chunk {
            Chunk::More(bytes) | Chunk::Last(bytes) => Poll::Ready(Some(Ok(Frame::data(bytes)))),
            Chunk::Aborted => {
                // After an error hyper would not flush. It does when it is polled again.
                if self.connection.phase.get() == Phase::Responding {
                    self.connection.phase.set(Phase::Flushing { then: AfterResponse::Close });
                    context.waker().wake_by_ref();
                }
                Poll::Pending
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.is_complete
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        self.connection.phase.set(Phase::Flushing { then: self.then });
        if self.then != AfterResponse::Switch
            && let Some(transfer) = &*self.connection.transfer.borrow()
        {
            transfer.exchange().discard_body();
        }
    }
}

/// The socket as hyper sees it. Its reads and flushes advance the phase.
struct ObservedSocket {
    socket: Socket,
    connection: Rc<Connection>,
    /// What hyper has read of the next head.
    head_bytes: usize,
    /// For hyper's read buffer, which does not shrink.
    charge: Charge,
}

impl AsyncRead for ObservedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !matches!(self.connection.phase.get(), Phase::Receiving { .. }) {
            self.head_bytes = 0;
        }
        let bytes = self.charge.bytes().max(HYPER_BYTES + self.head_bytes + buffer.remaining());
        self.charge.set(bytes);
        ready!(Pin::new(&mut self.socket).poll_read(context, buffer))?;
        self.head_bytes += buffer.filled().len();
        if let Phase::Idle { .. } = self.connection.phase.get() {
            self.connection.phase.set(Phase::Receiving { since: Instant::now() });
            if let Some(encoded) = encode_request_line(buffer.filled()) {
                self.socket.unread(&encoded);
                buffer.clear();
                return Pin::new(&mut self.socket).poll_read(context, buffer);
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ObservedSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.connection.is_between_requests() {
            // hyper's own response to a malformed head, which has no body. `serve` sends ours.
            return Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()));
        }
        let written = Pin::new(&mut self.socket).poll_write_vectored(context, slices);
        self.connection.half_close.borrow_mut().note_write(&written);
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Connection { client, phase, .. } = &*self.connection;
        if let Phase::Flushing { then } = phase.get() {
            phase.set(match then {
                AfterResponse::KeepAlive => {
                    Phase::Idle { until: Instant::now() + client.server.limits.keep_alive }
                }
                AfterResponse::Switch => Phase::Switched,
                AfterResponse::Close => Phase::Closed,
            });
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
