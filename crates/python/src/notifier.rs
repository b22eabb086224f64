//! Wakes an event loop through a descriptor that becomes readable.
//!
//! It is a socket pair, which the standard library supports on every Unix, unlike an eventfd.

use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;

pub(crate) struct Notifier {
    writer: UnixStream,
    reader: UnixStream,
}

impl Notifier {
    pub(crate) fn new() -> io::Result<Self> {
        let (writer, reader) = UnixStream::pair()?;
        writer.set_nonblocking(true)?;
        reader.set_nonblocking(true)?;
        Ok(Self { writer, reader })
    }

    /// Makes the descriptor readable. The owner calls this once until the next `clear`, so the
    /// buffer never fills. An error means that the reader is closed.
    pub(crate) fn notify(&self) {
        let _ = (&self.writer).write(&[1]);
    }

    /// Makes the descriptor unreadable. Call it before reading the data that it announced.
    pub(crate) fn clear(&self) {
        let _ = (&self.reader).read(&mut [0; 16]);
    }

    pub(crate) fn descriptor(&self) -> RawFd {
        self.reader.as_raw_fd()
    }
}
