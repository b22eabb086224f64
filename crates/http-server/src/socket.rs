//! The layers of a connection's socket: a deadline for writes below TLS, and a buffer above it.
//!
//! Each charges the connection's account for what it and the layer above it hold.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use decube_http2::{Account, Charge, SendBuffer, Timer};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf, copy, sink};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// How long a client may still send after an error.
pub(crate) const LINGER_TIME: Duration = Duration::from_secs(1);

const READ_AHEAD_BYTES: usize = 8 << 10;

/// The most that TLS buffers of a message that it receives, or of bytes that it cannot send.
const TLS_BUFFER_BYTES: usize = 64 << 10;
const TLS_BUFFER_STEP_BYTES: usize = 4 << 10;

/// The most that hyper queues for a socket that is full.
const QUEUED_BYTES: usize = 128 << 10;

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + 'static> Stream for S {}

/// A socket with a [`SendBuffer`]. Clones share it.
///
/// The connection's task calls [`Socket::poll_send`] after it has polled the protocol.
#[derive(Clone)]
pub(crate) struct Socket(Rc<RefCell<Buffered>>);

struct Buffered {
    stream: Box<dyn Stream>,
    unsent: SendBuffer,
    unread: Bytes,
    charge: Charge,
}

impl Socket {
    pub(crate) fn new(stream: Box<dyn Stream>, account: &Account) -> Self {
        let (unsent, unread) = Default::default();
        Self(Rc::new(RefCell::new(Buffered { stream, unsent, unread, charge: account.charge() })))
    }

    /// Makes the next reads begin with these bytes.
    pub(crate) fn unread(&self, bytes: &[u8]) {
        let unread = &mut self.0.borrow_mut().unread;
        *unread = [bytes, unread].concat().into();
    }

    /// Ready if the client's input has ended, and all of it was read. Consumes nothing.
    pub(crate) fn poll_end_of_input(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Buffered { stream, unread, .. } = &mut *self.0.borrow_mut();
        if unread.is_empty() {
            let mut room = [MaybeUninit::uninit(); READ_AHEAD_BYTES];
            let mut buffer = ReadBuf::uninit(&mut room);
            ready!(Pin::new(stream).poll_read(context, &mut buffer))?;
            *unread = Bytes::copy_from_slice(buffer.filled());
        }
        if unread.is_empty() { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    /// Appends to the buffer, whatever its size.
    pub(crate) fn queue(&self, bytes: &[u8]) {
        self.0.borrow_mut().unsent.push(bytes);
    }

    /// Sends the buffer; ready when it is empty.
    pub(crate) fn poll_send(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Buffered { stream, unsent, unread, charge } = &mut *self.0.borrow_mut();
        let sent = unsent.poll_send(stream, context);
        let queued_bytes = if unsent.bytes().is_empty() { 0 } else { QUEUED_BYTES };
        charge.set(unsent.held_bytes() + queued_bytes + unread.len());
        sent
    }

    /// Sends the buffer and closes. Until the client closes too, and at most for `linger`, its bytes
    /// are discarded: unread ones would reset the connection, and the client would lose ours.
    pub(crate) async fn close(mut self, linger: Duration, draining: &CancellationToken) {
        let sent = poll_fn(|context| self.poll_send(context)).await;
        if sent.is_ok() && self.shutdown().await.is_ok() && !linger.is_zero() {
            // The connection ends in any case.
            let _ =
                draining.run_until_cancelled(timeout(linger, copy(&mut self, &mut sink()))).await;
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Buffered { stream, unread, .. } = &mut *self.0.borrow_mut();
        if unread.is_empty() {
            return Pin::new(stream).poll_read(context, buffer);
        }
        buffer.put_slice(&unread.split_to(unread.len().min(buffer.remaining())));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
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
        let Buffered { stream, unsent, .. } = &mut *self.0.borrow_mut();
        unsent.poll_write(stream, context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.0.borrow_mut().stream).poll_shutdown(context)
    }
}

/// How long a client may accept nothing. The protocol above the stream can change it.
pub(crate) type StallTimeout = Rc<Cell<Duration>>;

/// A stream whose writes fail once the client has accepted nothing for a time.
pub(crate) struct WriteDeadline<S> {
    stream: S,
    timeout: StallTimeout,
    stalled: Option<(Instant, Timer)>,
    /// For the buffers of TLS above it, if there is any.
    tls: Option<Charge>,
    /// TLS holds no more of a message than has arrived since it last sent something.
    unanswered_bytes: usize,
}

impl<S> WriteDeadline<S> {
    pub(crate) fn new(stream: S, timeout: &StallTimeout, tls: Option<Charge>) -> Self {
        Self { stream, timeout: Rc::clone(timeout), stalled: None, tls, unanswered_bytes: 0 }
    }

    fn count_tls_buffers(&mut self) {
        if let Some(charge) = &mut self.tls {
            let unsent_bytes = if self.stalled.is_some() { TLS_BUFFER_BYTES } else { 0 };
            let bytes = self.unanswered_bytes + unsent_bytes;
            charge.set(bytes - bytes % TLS_BUFFER_STEP_BYTES);
        }
    }
}

impl<S: Stream> AsyncRead for WriteDeadline<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        let bytes = self.unanswered_bytes + buffer.filled().len() - before;
        self.unanswered_bytes = bytes.min(TLS_BUFFER_BYTES);
        self.count_tls_buffers();
        Poll::Ready(Ok(()))
    }
}

impl<S: Stream> AsyncWrite for WriteDeadline<S> {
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
        let this = self.get_mut();
        let written = Pin::new(&mut this.stream).poll_write_vectored(context, slices);
        if written.is_ready() {
            (this.stalled, this.unanswered_bytes) = (None, 0);
        } else {
            let (since, timer) =
                this.stalled.get_or_insert_with(|| (Instant::now(), Timer::default()));
            if timer.has_passed(*since + this.timeout.get(), context) {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        this.count_tls_buffers();
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
