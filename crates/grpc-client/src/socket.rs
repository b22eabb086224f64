//! A socket with a [`SendBuffer`], so that calls that start together reach the server together.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use decube_http2::{BDP_PING, SendBuffer};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

const PING_ACK_HEADER: &[u8] = b"\0\0\x08\x06\x01\0\0\0\0";

/// etcd sends a BDP ping whenever it receives data, so the acknowledgements would be half of the
/// writes. No call depends on them, so each waits this long for other frames.
const BDP_ACK_DELAY: Duration = Duration::from_millis(20);

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Stream for S {}

/// Shared by h2's connection and the task that polls it, so the lock is never contended.
#[derive(Clone)]
pub(crate) struct Socket(Arc<Mutex<Buffered>>);

struct Buffered {
    stream: Box<dyn Stream>,
    unsent: SendBuffer,
    ack_timer: Option<Pin<Box<Sleep>>>,
}

impl Socket {
    pub(crate) fn new(stream: impl Stream) -> Self {
        let (unsent, ack_timer) = Default::default();
        Self(Arc::new(Mutex::new(Buffered { stream: Box::new(stream), unsent, ack_timer })))
    }

    /// Sends what h2 has written; ready when nothing is left.
    pub(crate) fn poll_send(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Buffered { stream, unsent, ack_timer } = &mut *self.0.lock();
        if unsent.bytes().strip_prefix(PING_ACK_HEADER) == Some(&BDP_PING) {
            ready!(Pin::new(&mut *stream).poll_flush(context))?;
            let timer = ack_timer.get_or_insert_with(|| Box::pin(sleep(BDP_ACK_DELAY)));
            ready!(timer.as_mut().poll(context));
        }
        ready!(unsent.poll_send(stream, context))?;
        *ack_timer = None;
        Poll::Ready(Ok(()))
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
        let Buffered { stream, unsent, .. } = &mut *self.0.lock();
        unsent.poll_write(stream, context, &[IoSlice::new(bytes)])
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Buffered { stream, unsent, .. } = &mut *self.0.lock();
        ready!(unsent.poll_send(stream, context))?;
        Pin::new(stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Waker;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::time::Instant;

    use super::*;

    const BDP_ACK: &[u8] = b"\0\0\x08\x06\x01\0\0\0\0\x02\x04\x10\x10\x09\x0e\x07\x07";
    const KEEPALIVE_ACK: &[u8] = b"\0\0\x08\x06\x01\0\0\0\0\0\0\0\0\0\0\0\0";
    const DATA: &[u8] = b"\0\0\x01\0\x01\0\0\0\x01x";

    #[tokio::test(start_paused = true)]
    async fn only_a_lone_bdp_ack_is_delayed() {
        let (stream, mut server) = duplex(1024);
        let mut socket = Socket::new(stream);
        for (frames, delay) in [
            ([DATA, BDP_ACK], BDP_ACK_DELAY),
            ([BDP_ACK, DATA], Duration::ZERO),
            ([DATA, KEEPALIVE_ACK], Duration::ZERO),
            ([KEEPALIVE_ACK, BDP_ACK], BDP_ACK_DELAY),
        ] {
            let begun = Instant::now();
            for frame in frames {
                socket.write_all(frame).await.unwrap();
                let _ = socket.poll_send(&mut Context::from_waker(Waker::noop()));
            }
            poll_fn(|context| socket.poll_send(context)).await.unwrap();
            let mut received = vec![0; frames.concat().len()];
            server.read_exact(&mut received).await.unwrap();
            assert_eq!((received, begun.elapsed()), (frames.concat(), delay));
        }
    }
}
