//! A socket with a [`SendBuffer`], so that calls that start together reach the server together.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use decube_http2::SendBuffer;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Stream for S {}

/// Shared by h2's connection and the task that polls it, so the lock is never contended.
#[derive(Clone)]
pub(crate) struct Socket(Arc<Mutex<Buffered>>);

struct Buffered {
    stream: Box<dyn Stream>,
    unsent: SendBuffer,
}

impl Socket {
    pub(crate) fn new(stream: impl Stream) -> Self {
        let buffered = Buffered { stream: Box::new(stream), unsent: SendBuffer::default() };
        Self(Arc::new(Mutex::new(buffered)))
    }

    /// Sends what h2 has written; ready when nothing is left.
    pub(crate) fn poll_send(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Buffered { stream, unsent } = &mut *self.0.lock();
        unsent.poll_send_with_delayed_ack(stream, context)
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Buffered { stream, unsent } = &mut *self.0.lock();
        unsent.poll_write(stream, context, &[IoSlice::new(bytes)])
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Buffered { stream, unsent } = &mut *self.0.lock();
        ready!(unsent.poll_send(stream, context))?;
        Pin::new(stream).poll_shutdown(context)
    }
}
