//! Limits incomplete headers and trailers.
//!
//! h2 accepts headers up to a limit that is high enough for tokens. Through references to its
//! dynamic table, a few bytes can expand to headers of that size, which h2 keeps until the headers
//! are complete. Nearly all headers fit in one frame. So only some connections may be inside
//! headers of several frames at a time, with a time limit. h2 keeps trailers until they are read,
//! in each of thousands of calls. No gRPC client sends trailers, so they must be short.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Sleep, sleep};

use crate::frames::{END_HEADERS, FrameHead, HEADERS};

/// Size limit for a frame of trailers.
const TRAILER_BYTES_MAX: u32 = 256;

/// The limits that all connections of a worker share.
pub struct HeaderRoom {
    permits: Arc<Semaphore>,
    timeout: Duration,
}

impl HeaderRoom {
    #[must_use]
    pub fn new(permits: usize, timeout: Duration) -> Self {
        Self { permits: Arc::new(Semaphore::new(permits)), timeout }
    }
}

/// The incomplete headers of one connection.
pub(super) struct Unfinished {
    room: Arc<HeaderRoom>,
    last_stream: u32,
    begun: Option<PartialHeaders>,
}

/// Headers that continue in another frame.
struct PartialHeaders {
    _permit: OwnedSemaphorePermit,
    late: Pin<Box<Sleep>>,
}

impl Unfinished {
    pub(super) fn new(room: Arc<HeaderRoom>) -> Self {
        Self { room, last_stream: 0, begun: None }
    }

    /// Checks the head of each header frame.
    pub(super) fn see(&mut self, head: FrameHead) -> io::Result<()> {
        let ends = head.flags & END_HEADERS != 0;
        if head.kind == HEADERS {
            if head.stream > self.last_stream {
                self.last_stream = head.stream;
            } else if !ends || head.payload_bytes > TRAILER_BYTES_MAX {
                return Err(io::Error::other("the client sends long trailers"));
            }
        }
        if ends {
            self.begun = None;
        } else if self.begun.is_none() {
            let permit = Arc::clone(&self.room.permits).try_acquire_owned();
            let permit = permit.map_err(|_full| io::Error::other("too many unfinished headers"))?;
            let late = Box::pin(sleep(self.room.timeout));
            self.begun = Some(PartialHeaders { _permit: permit, late });
        }
        Ok(())
    }

    /// Ready when the time limit is reached.
    pub(super) fn poll_late(&mut self, context: &mut Context<'_>) -> Poll<()> {
        match &mut self.begun {
            Some(begun) => begun.late.as_mut().poll(context),
            None => Poll::Pending,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::time::Instant;

    use super::*;
    use crate::frames::CONTINUATION;

    const PATIENCE: Duration = Duration::from_secs(60);

    fn room(permits: usize) -> Arc<HeaderRoom> {
        Arc::new(HeaderRoom::new(permits, PATIENCE))
    }

    fn head(kind: u8, flags: u8, stream: u32) -> FrameHead {
        FrameHead { payload_bytes: TRAILER_BYTES_MAX, kind, flags, stream }
    }

    #[tokio::test]
    async fn headers_in_several_frames_hold_a_permit_until_they_are_complete() {
        let room = room(1);
        let (mut first, mut second) =
            (Unfinished::new(Arc::clone(&room)), Unfinished::new(Arc::clone(&room)));
        first.see(head(HEADERS, 0, 1)).expect("a place");
        first.see(head(CONTINUATION, 0, 1)).expect("the same place");
        second.see(head(HEADERS, END_HEADERS, 1)).expect("complete headers need no place");
        second.see(head(HEADERS, 0, 3)).expect_err("all places are taken");
        first.see(head(CONTINUATION, END_HEADERS, 1)).expect("complete headers");
        second.see(head(HEADERS, 0, 5)).expect("a place");
        drop(second);
        first.see(head(HEADERS, 0, 3)).expect("a place");
    }

    #[tokio::test(start_paused = true)]
    async fn incomplete_headers_have_a_time_limit() {
        let mut unfinished = Unfinished::new(room(1));
        unfinished.see(head(HEADERS, 0, 1)).expect("a place");
        let begun = Instant::now();
        poll_fn(|context| unfinished.poll_late(context)).await;
        assert_eq!(begun.elapsed(), PATIENCE);
    }

    #[tokio::test]
    async fn trailers_are_short() {
        let mut unfinished = Unfinished::new(room(9));
        unfinished.see(head(HEADERS, END_HEADERS, 1)).expect("a call");
        unfinished.see(head(HEADERS, END_HEADERS, 1)).expect("short trailers");
        unfinished.see(head(HEADERS, 0, 1)).expect_err("longer than a frame");
        let long =
            FrameHead { payload_bytes: TRAILER_BYTES_MAX + 1, ..head(HEADERS, END_HEADERS, 1) };
        unfinished.see(long).expect_err("longer than the limit");
    }
}
