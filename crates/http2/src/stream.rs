//! One stream: it passes the request's data on, and sends the response as the windows allow.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes};
use http::{HeaderMap, StatusCode};
use tokio::time::Instant;

use crate::frame::{ErrorCode, PAYLOAD_BYTES_MAX, StreamId, WINDOW_BYTES_MAX};
use crate::incoming::Shared;
use crate::output::{Output, window_bytes};

/// Produces the response to one request, on the task of its connection.
///
/// It is dropped when the response is complete, or when the client resets the stream or leaves.
pub trait Responder {
    /// The head of the response; `None` resets the stream.
    fn poll_head(&mut self, context: &mut Context<'_>) -> Poll<Option<Head>>;

    /// The next part of the body. It is called only when the client has accepted the previous one.
    fn poll_part(&mut self, context: &mut Context<'_>) -> Poll<Part>;

    /// How long flow control may block the response before the stall timeout begins.
    fn allowed_pause(&self) -> Duration {
        Duration::ZERO
    }
}

/// The head of a response.
pub struct Head {
    pub status: StatusCode,
    /// Those of an HTTP/1.1 connection are left out.
    pub headers: HeaderMap,
    /// Ignored where HTTP allows no body: for HEAD, 204 and 304.
    pub has_body: bool,
}

/// A part of a response's body. All but `Data` end it.
pub enum Part {
    Data(Bytes),
    LastData(Bytes),
    Trailers(HeaderMap),
    /// Resets the stream after the earlier parts, so that the client sees the failure.
    Abort,
}

/// What a stream waits for after its turn.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    Responder,
    Room,
    StreamWindow,
    ConnectionWindow,
    Complete,
    Aborted,
}

/// How far the request has arrived.
pub(crate) struct Upload {
    pub(crate) is_complete: bool,
    /// How much more the client may send.
    pub(crate) window: usize,
    /// What `Content-Length` still announces.
    pub(crate) missing_bytes: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Head { allows_body: bool },
    Body,
    LastData,
}

pub(crate) struct Stream<R> {
    id: StreamId,
    responder: R,
    shared: Arc<Shared>,
    upload: Upload,
    phase: Phase,
    unsent: Bytes,
    /// The memory for the stream and its request's head.
    head_bytes: usize,
    /// The size of the part of which `unsent` is the rest.
    part_bytes: usize,
    /// The send window is this plus the client's initial window, which can change at any time.
    window_offset: i64,
    /// Since when flow control blocks `unsent`, not counting the allowed pause.
    pub(crate) stalled_since: Option<Instant>,
    /// The queue of `Streams` that has the stream.
    pub(crate) queued_for: Option<Progress>,
}

impl<R> Drop for Stream<R> {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl<R: Responder> Stream<R> {
    pub(crate) fn new(
        id: StreamId,
        responder: R,
        shared: Arc<Shared>,
        upload: Upload,
        (allows_body, head_bytes): (bool, usize),
    ) -> Self {
        shared.schedule();
        Self {
            id,
            responder,
            shared,
            upload,
            phase: Phase::Head { allows_body },
            unsent: Bytes::new(),
            head_bytes,
            part_bytes: 0,
            window_offset: 0,
            stalled_since: None,
            queued_for: None,
        }
    }

    pub(crate) fn is_request_complete(&self) -> bool {
        self.upload.is_complete
    }

    /// Without received data, which the connection's window counts.
    pub(crate) fn held_bytes(&self) -> usize {
        self.head_bytes + self.part_bytes
    }

    /// Passes data to the reader of the request. After an error, it has got none of it.
    pub(crate) fn receive(
        &mut self,
        bytes: &[u8],
        padding: usize,
        is_last: bool,
    ) -> Result<(), ErrorCode> {
        let upload = &mut self.upload;
        if upload.is_complete {
            return Err(ErrorCode::StreamClosed);
        }
        let window = upload.window.checked_sub(bytes.len() + padding);
        upload.window = window.ok_or(ErrorCode::FlowControl)?;
        if let Some(missing) = &mut upload.missing_bytes {
            let rest = missing.checked_sub(bytes.len() as u64);
            *missing = rest.filter(|rest| !is_last || *rest == 0).ok_or(ErrorCode::Protocol)?;
        }
        upload.is_complete = is_last;
        self.shared.receive(bytes, padding, is_last);
        Ok(())
    }

    /// Enlarges the send window, and resumes a stalled response. False if the window overflows.
    pub(crate) fn open_window(&mut self, increment: u32, output: &Output) -> bool {
        self.window_offset += i64::from(increment);
        if self.stalled_since.is_some() {
            self.shared.schedule();
        }
        output.initial_stream_window + self.window_offset <= WINDOW_BYTES_MAX
    }

    /// Takes a turn: adds the frames that are ready.
    pub(crate) fn advance(&mut self, output: &mut Output) -> Progress {
        self.shared.begin_turn();
        let waker = Waker::from(Arc::clone(&self.shared));
        let progress = self.respond(output, &mut Context::from_waker(&waker));
        if !self.upload.is_complete && !matches!(progress, Progress::Complete | Progress::Aborted) {
            self.request_more_data(output);
        }
        progress
    }

    fn request_more_data(&mut self, output: &mut Output) {
        let demand = self.shared.take_demand();
        if demand.needs_continue && matches!(self.phase, Phase::Head { .. }) {
            output.headers(self.id, Some(StatusCode::CONTINUE), &HeaderMap::new(), false);
        }
        self.upload.window += demand.window_increment;
        output.window_update(self.id, demand.window_increment);
    }

    fn respond(&mut self, output: &mut Output, context: &mut Context<'_>) -> Progress {
        if let Phase::Head { allows_body } = self.phase {
            let head = match self.responder.poll_head(context) {
                Poll::Pending => return Progress::Responder,
                Poll::Ready(None) => return Progress::Aborted,
                Poll::Ready(Some(head)) => head,
            };
            let has_body =
                head.has_body && allows_body && !matches!(head.status.as_u16(), 204 | 304);
            output.headers(self.id, Some(head.status), &head.headers, !has_body);
            if !has_body {
                return Progress::Complete;
            }
            self.phase = Phase::Body;
        }
        while output.has_room() {
            let stop = if self.unsent.is_empty() && self.phase == Phase::Body {
                self.take_part(output, context)
            } else {
                self.send_frame(output)
            };
            if let Some(progress) = stop {
                return progress;
            }
        }
        self.stalled_since = None;
        Progress::Room
    }

    fn take_part(&mut self, output: &mut Output, context: &mut Context<'_>) -> Option<Progress> {
        match self.responder.poll_part(context) {
            Poll::Pending => return Some(Progress::Responder),
            Poll::Ready(Part::Data(bytes)) => self.unsent = bytes,
            Poll::Ready(Part::LastData(bytes)) => {
                (self.unsent, self.phase) = (bytes, Phase::LastData);
            }
            Poll::Ready(Part::Trailers(trailers)) => {
                output.headers(self.id, None, &trailers, true);
                return Some(Progress::Complete);
            }
            Poll::Ready(Part::Abort) => return Some(Progress::Aborted),
        }
        self.part_bytes = self.unsent.len();
        None
    }

    fn send_frame(&mut self, output: &mut Output) -> Option<Progress> {
        let stream_window = output.initial_stream_window + self.window_offset;
        let window = usize::try_from(stream_window.min(output.window)).unwrap_or(0);
        let (now, later) =
            self.unsent.split_at(self.unsent.len().min(window).min(PAYLOAD_BYTES_MAX));
        if now.is_empty() && !later.is_empty() {
            self.stalled_since
                .get_or_insert_with(|| Instant::now() + self.responder.allowed_pause());
            let is_own = stream_window <= 0;
            return Some(if is_own { Progress::StreamWindow } else { Progress::ConnectionWindow });
        }
        let is_last = later.is_empty() && self.phase == Phase::LastData;
        output.data(self.id, now, is_last);
        self.window_offset -= window_bytes(now.len());
        self.stalled_since = None;
        if later.is_empty() {
            // An idle watch must not keep the memory of its last event.
            (self.unsent, self.part_bytes) = (Bytes::new(), 0);
        } else {
            self.unsent.advance(now.len());
        }
        is_last.then_some(Progress::Complete)
    }
}
