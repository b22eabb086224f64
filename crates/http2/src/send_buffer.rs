//! Combines the writes of a connection into one TLS record and one system call.
//!
//! The task of a connection sends the buffer at the end of its turn. hyper's HTTP/1.1 and h2's
//! client flush much more often, so their sockets append to this buffer and ignore flushes.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::AsyncWrite;

/// Above this, writes wait for the peer.
pub(crate) const UNSENT_BYTES_MAX: usize = 64 << 10;

/// Enough for a few small messages, so that the buffer rarely grows.
const INITIAL_BYTES: usize = 4 << 10;

/// The unsent bytes of a connection.
#[derive(Default)]
pub struct SendBuffer {
    unsent: BytesMut,
    /// The size of its allocation, which stays when a part is sent.
    allocated_bytes: usize,
}

impl SendBuffer {
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.unsent
    }

    /// The memory that it takes.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.allocated_bytes.max(self.unsent.capacity())
    }

    /// The buffer, to append to it.
    pub(crate) fn bytes_mut(&mut self) -> &mut BytesMut {
        if self.unsent.capacity() == 0 {
            self.unsent = BytesMut::with_capacity(INITIAL_BYTES);
        }
        &mut self.unsent
    }

    /// Appends bytes, whatever the size of the buffer.
    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes_mut().extend_from_slice(bytes);
    }

    /// Appends as many bytes as fit, and returns their number. A full buffer is sent first.
    pub fn poll_write(
        &mut self,
        socket: &mut (impl AsyncWrite + Unpin),
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.unsent.len() >= UNSENT_BYTES_MAX {
            ready!(self.poll_send(socket, context))?;
        }
        let before = self.unsent.len();
        for slice in slices {
            let room = UNSENT_BYTES_MAX - self.unsent.len();
            self.push(slice.get(..room).unwrap_or(slice));
        }
        Poll::Ready(Ok(self.unsent.len() - before))
    }

    /// Sends the buffer; ready when it is empty.
    pub fn poll_send(
        &mut self,
        socket: &mut (impl AsyncWrite + Unpin),
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        self.allocated_bytes = self.held_bytes();
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut *socket).poll_write(context, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.unsent.advance(written),
            }
        }
        // An idle connection has no buffer.
        *self = Self::default();
        // TLS may still hold a part of the written bytes.
        Pin::new(socket).poll_flush(context)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn writes_reach_the_socket_only_when_the_buffer_is_full() {
        let (mut buffer, mut socket) = (SendBuffer::default(), Vec::new());
        let mut write = |bytes: &[u8]| {
            let context = &mut Context::from_waker(Waker::noop());
            let taken = buffer.poll_write(&mut socket, context, &[IoSlice::new(bytes)]);
            taken.map(|taken| (taken.unwrap(), socket.len()))
        };
        assert_eq!(write(b"abc"), Poll::Ready((3, 0)));
        assert_eq!(write(&vec![0; UNSENT_BYTES_MAX]), Poll::Ready((UNSENT_BYTES_MAX - 3, 0)));
        assert_eq!(write(b"abc"), Poll::Ready((3, UNSENT_BYTES_MAX)));
    }
}
