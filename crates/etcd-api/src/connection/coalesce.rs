//! A connection's socket that combines the writes of one poll into one system call.
//!
//! The task that polls the connection calls [`Coalesced::poll_drain`] after each poll, which sends
//! the [`SendBuffer`]. All bytes pass through here, so pings are counted here too, and headers are
//! changed that h2 would reject without need.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use decube_http_server::HalfClose;
use decube_http2_frames::{HeaderRoom, Headers, PREFACE, SendBuffer};
use decube_tls::Socket;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::pings::PingWatch;

/// The socket, shared by the HTTP connection and the task that polls it. Both run on one thread, so
/// the lock is never contended.
#[derive(Clone)]
pub(super) struct Coalesced(Arc<Mutex<Inner>>);

struct Inner {
    stream: Socket,
    unsent: SendBuffer,
    pings: PingWatch,
    headers: Headers,
    half_close: HalfClose,
    is_end_withheld: bool,
    is_write_blocked: bool,
}

impl Inner {
    /// A call ends with its body, of which hyper may still hold a part.
    fn is_responding(&self) -> bool {
        self.pings.has_calls() || self.is_write_blocked
    }

    fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, pings, headers, .. } = self;
        headers.poll_read(context, buffer, |context, buffer| {
            let before = buffer.filled().len();
            let read = Pin::new(&mut *stream).poll_read(context, buffer);
            if read.is_pending() {
                pings.mark_processed();
            } else if !pings.receive(buffer.filled().get(before..).unwrap_or_default()) {
                return Poll::Ready(Err(io::Error::other("the client pings too often")));
            }
            read.map_ok(|()| pings.may_be_http2())
        })
    }
}

impl Coalesced {
    pub(super) fn new(stream: Socket, pings: PingWatch, room: Arc<HeaderRoom>) -> Self {
        let headers = Headers::new(PREFACE.len(), room);
        Self(Arc::new(Mutex::new(Inner {
            stream,
            unsent: SendBuffer::default(),
            pings,
            headers,
            half_close: HalfClose::default(),
            is_end_withheld: false,
            is_write_blocked: false,
        })))
    }

    /// Writes the buffer; ready when it is empty.
    pub(super) fn poll_drain(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let inner = &mut *self.0.lock();
        if inner.is_end_withheld && !inner.is_responding() {
            inner.is_end_withheld = false;
            context.waker().wake_by_ref();
        }
        inner.unsent.poll_send_with_delayed_ack(&mut inner.stream, context)
    }

    /// Notes a new HTTP/1 request, after which its client may close the sending side.
    pub(super) fn begin_request(&self) {
        self.0.lock().half_close = HalfClose::default();
    }

    /// Whether the client's protocol is known.
    pub(super) fn is_protocol_known(&self) -> bool {
        self.0.lock().pings.is_protocol_known()
    }

    /// Buffers a GOAWAY for a client that pinged too often; false if it did not.
    pub(super) fn queue_goaway(&self) -> bool {
        let mut inner = self.0.lock();
        let goaway = inner.pings.goaway();
        inner.unsent.push(goaway.as_deref().unwrap_or_default());
        goaway.is_some()
    }

    /// Discards data from the client; ready when the client closes the connection.
    pub(super) fn poll_discard(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut room = [0; 4096];
        loop {
            let mut buffer = ReadBuf::new(&mut room);
            let read = Pin::new(&mut self.0.lock().stream).poll_read(context, &mut buffer);
            if ready!(read).is_err() || buffer.filled().is_empty() {
                return Poll::Ready(());
            }
        }
    }
}

impl AsyncRead for Coalesced {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let inner = &mut *self.0.lock();
        let before = buffer.filled().len();
        let read = inner.poll_read(context, buffer);
        if inner.pings.may_be_http2() {
            return read;
        }
        if buffer.filled().len() > before {
            inner.half_close = HalfClose::default();
        } else if inner.is_responding() && !inner.half_close.is_client_gone(&read, context) {
            // hyper would cancel the request at the end of the input.
            inner.is_end_withheld = read.is_ready();
            return Poll::Pending;
        }
        read
    }
}

impl AsyncWrite for Coalesced {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Inner { stream, unsent, pings, is_write_blocked, .. } = &mut *self.0.lock();
        let written = unsent.poll_write(stream, context, slices);
        *is_write_blocked = written.is_pending();
        let taken = ready!(written)?;
        pings.send(taken);
        Poll::Ready(Ok(taken.len()))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Inner { stream, unsent, .. } = &mut *self.0.lock();
        ready!(unsent.poll_send(stream, context))?;
        Pin::new(stream).poll_shutdown(context)
    }
}
