//! The body of a request, between its stream and its reader.
//!
//! Received data is appended to one buffer, so small frames cost no more than their bytes. Reading
//! it opens the flow-control windows again.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::frame::StreamId;
use crate::signals::Signals;

/// The body of a request. Any task can read it; dropping it discards the rest.
pub struct Incoming(Arc<Shared>);

/// The stream has ended before its request was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stream was reset")]
pub struct StreamReset;

impl Incoming {
    /// The next bytes; `None` at the end. A client that expects `100 Continue` gets it now.
    pub fn poll_data(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, StreamReset>> {
        let shared = &self.0;
        let mut body = shared.body.lock();
        if !body.unread.is_empty() {
            let bytes = mem::take(&mut body.unread);
            shared.release(&mut body, bytes.len());
            return Poll::Ready(Ok(Some(bytes.into())));
        }
        if let Some(end) = body.end {
            return Poll::Ready(end.map(|()| None));
        }
        body.reader = Some(context.waker().clone());
        if mem::take(&mut body.expects_continue) {
            body.needs_continue = true;
            shared.schedule();
        }
        Poll::Pending
    }

    /// Whether the body is complete, and all of it was read.
    #[must_use]
    pub fn is_at_end(&self) -> bool {
        let body = self.0.body.lock();
        body.unread.is_empty() && body.end == Some(Ok(()))
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        let mut body = self.0.body.lock();
        body.is_discarded = true;
        self.0.signals.release(mem::take(&mut body.unread).len());
    }
}

/// What a stream shares with the reader of its body. It is also the stream's waker.
pub(crate) struct Shared {
    stream: StreamId,
    signals: Arc<Signals>,
    is_scheduled: AtomicBool,
    /// The stream's window is opened in steps of at least this size.
    increment_min: usize,
    body: Mutex<Body>,
}

#[derive(Default)]
struct Body {
    unread: Vec<u8>,
    end: Option<Result<(), StreamReset>>,
    reader: Option<Waker>,
    is_discarded: bool,
    /// Bytes that were read since the last window update.
    released_bytes: usize,
    expects_continue: bool,
    needs_continue: bool,
}

/// The frames that a client needs to send more of a body.
pub(crate) struct Demand {
    pub(crate) needs_continue: bool,
    /// Or 0.
    pub(crate) window_increment: usize,
}

impl Shared {
    pub(crate) fn new(
        stream: StreamId,
        signals: Arc<Signals>,
        window_bytes: usize,
        expects_continue: bool,
    ) -> (Arc<Self>, Incoming) {
        let shared = Arc::new(Self {
            stream,
            signals,
            is_scheduled: AtomicBool::new(false),
            increment_min: window_bytes / 2,
            body: Mutex::new(Body { expects_continue, ..Body::default() }),
        });
        (Arc::clone(&shared), Incoming(shared))
    }

    /// Gives the stream a turn.
    pub(crate) fn schedule(&self) {
        if !self.is_scheduled.swap(true, Ordering::AcqRel) {
            self.signals.wake_stream(self.stream);
        }
    }

    /// From now on, a wake-up gives the stream another turn.
    pub(crate) fn begin_turn(&self) {
        self.is_scheduled.swap(false, Ordering::AcqRel);
    }

    pub(crate) fn receive(&self, bytes: &[u8], padding: usize, is_last: bool) {
        let mut body = self.body.lock();
        body.end = is_last.then_some(Ok(()));
        body.expects_continue = false;
        if body.is_discarded {
            self.signals.release(bytes.len());
        } else {
            body.unread.extend_from_slice(bytes);
        }
        self.release(&mut body, padding);
        let reader = body.reader.take();
        drop(body);
        reader.into_iter().for_each(Waker::wake);
    }

    pub(crate) fn take_demand(&self) -> Demand {
        let mut body = self.body.lock();
        let is_due = body.released_bytes >= self.increment_min;
        Demand {
            needs_continue: mem::take(&mut body.needs_continue),
            window_increment: if is_due { mem::take(&mut body.released_bytes) } else { 0 },
        }
    }

    /// Ends the body with its stream. What was not read is lost.
    pub(crate) fn close(&self) {
        let mut body = self.body.lock();
        if body.end.is_none() || !body.unread.is_empty() {
            body.end = Some(Err(StreamReset));
            self.signals.release(mem::take(&mut body.unread).len());
        }
        let reader = body.reader.take();
        drop(body);
        reader.into_iter().for_each(Waker::wake);
    }

    fn release(&self, body: &mut Body, bytes: usize) {
        self.signals.release(bytes);
        body.released_bytes += bytes;
        if body.end.is_none() && body.released_bytes >= self.increment_min {
            self.schedule();
        }
    }
}

impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        self.schedule();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.schedule();
    }
}
