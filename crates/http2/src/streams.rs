//! The open streams of a connection: their states, their turns, and the receive window they share.
//!
//! A stream that finds the output or the connection's window full waits in a queue, and goes to its
//! end after each turn. So a large response does not starve small ones.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request};
use tokio::time::Instant;

use crate::frame::{ConnectionError, ErrorCode, StreamId, WINDOW_BYTES_MAX, protocol_error};
use crate::head::{content_length, expects_continue, head_bytes};
use crate::incoming::{Incoming, Shared};
use crate::limits::Limits;
use crate::output::Output;
use crate::signals::Signals;
use crate::stream::{Progress, Responder, Stream, Upload};

/// After this time, responders wait for the next turn: one may take milliseconds, as for a sorted
/// list, and a client can start thousands.
const TURN_TIME: Duration = Duration::from_millis(1);

/// The state of a stream and of a small responder.
const STREAM_BYTES: usize = 2 << 10;

const WINDOW_OVERFLOW: ConnectionError =
    ConnectionError(ErrorCode::FlowControl, "a window overflows");

pub(crate) struct Streams<R> {
    open: BTreeMap<StreamId, Stream<R>>,
    /// Higher streams are idle. Lower ones are open or closed.
    last: StreamId,
    pub(crate) signals: Arc<Signals>,
    /// Streams whose turn is due. Some may be closed.
    woken: VecDeque<StreamId>,
    awaiting_room: VecDeque<StreamId>,
    awaiting_window: VecDeque<StreamId>,
    has_initial_window_grown: bool,
    /// The sum of what the open streams hold.
    open_bytes: usize,
    /// The receive window while no data is unread.
    full_window: usize,
    /// How much more data the client may send.
    receive_window: usize,
    /// Bytes that were read since the last window update.
    released_bytes: usize,
    /// No stream has stalled for longer.
    stalled_since: Option<Instant>,
}

impl<R: Responder> Streams<R> {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self {
            open: BTreeMap::new(),
            last: 0,
            signals: Arc::default(),
            woken: VecDeque::new(),
            awaiting_room: VecDeque::new(),
            awaiting_window: VecDeque::new(),
            has_initial_window_grown: false,
            open_bytes: 0,
            full_window: limits.connection_window_bytes as usize,
            receive_window: limits.connection_window_bytes as usize,
            released_bytes: 0,
            stalled_since: None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// The memory for the streams, with their unread and unsent data.
    pub(crate) fn held_bytes(&self) -> usize {
        self.open_bytes + self.full_window.saturating_sub(self.receive_window + self.released_bytes)
    }

    /// Whether headers of this stream begin it. Then it is closed until [`Self::open`].
    pub(crate) fn begin(&mut self, id: StreamId) -> Result<bool, ConnectionError> {
        if id.is_multiple_of(2) {
            return Err(protocol_error("the streams of a client have odd numbers"));
        }
        let is_new = id > self.last;
        self.last = self.last.max(id);
        Ok(is_new)
    }

    /// Opens a stream with the responder that `accept` returns, or gives the code for its reset.
    pub(crate) fn open(
        &mut self,
        (id, head, is_complete): (StreamId, Request<()>, bool),
        limits: &Limits,
        accept: impl FnOnce(Request<Incoming>) -> Option<R>,
    ) -> Result<(), ErrorCode> {
        let missing_bytes = content_length(head.headers()).map_err(|_| ErrorCode::Protocol)?;
        if is_complete && missing_bytes.is_some_and(|bytes| bytes > 0) {
            return Err(ErrorCode::Protocol);
        }
        if self.open.len() >= limits.streams_max as usize {
            return Err(ErrorCode::RefusedStream);
        }
        let expects_continue = expects_continue(head.headers());
        let window = limits.stream_window_bytes as usize;
        let (shared, body) = Shared::new(id, Arc::clone(&self.signals), window, expects_continue);
        if is_complete {
            shared.receive(&[], 0, true);
        }
        let allows_body = head.method() != Method::HEAD;
        let bytes = STREAM_BYTES + head_bytes(head.uri(), head.headers());
        let responder = accept(head.map(|()| body)).ok_or(ErrorCode::RefusedStream)?;
        let upload = Upload { is_complete, window, missing_bytes };
        self.open.insert(id, Stream::new(id, responder, shared, upload, (allows_body, bytes)));
        self.open_bytes += bytes;
        Ok(())
    }

    /// Handles headers of an earlier stream, which must be trailers.
    pub(crate) fn receive_trailers(
        &mut self,
        id: StreamId,
        are_valid: bool,
        output: &mut Output,
    ) -> Result<(), ConnectionError> {
        let received = match self.open.get_mut(&id) {
            Some(stream) if stream.is_request_complete() => Err(ErrorCode::StreamClosed),
            Some(stream) if are_valid => stream.receive(&[], 0, true),
            Some(_) => Err(ErrorCode::Protocol),
            // They may have crossed our reset.
            None if are_valid => Ok(()),
            None => return Err(protocol_error("a request does not use a new stream")),
        };
        if let Err(code) = received {
            self.reset(id, code, output);
        }
        Ok(())
    }

    pub(crate) fn receive_data(
        &mut self,
        id: StreamId,
        (bytes, padding): (&[u8], usize),
        is_last: bool,
        output: &mut Output,
    ) -> Result<(), ConnectionError> {
        self.require_not_idle(id)?;
        let length = bytes.len() + padding;
        let exceeded = ConnectionError(ErrorCode::FlowControl, "data exceeds the window");
        self.receive_window = self.receive_window.checked_sub(length).ok_or(exceeded)?;
        let stream = self.open.get_mut(&id).ok_or(ErrorCode::StreamClosed);
        if let Err(code) = stream.and_then(|stream| stream.receive(bytes, padding, is_last)) {
            self.released_bytes += length;
            if self.open.contains_key(&id) || !output.may_have_reset(id) {
                self.reset(id, code, output);
            }
        }
        Ok(())
    }

    pub(crate) fn receive_reset(&mut self, id: StreamId) -> Result<(), ConnectionError> {
        self.require_not_idle(id)?;
        self.close(id);
        Ok(())
    }

    pub(crate) fn receive_window_update(
        &mut self,
        id: StreamId,
        increment: u32,
        output: &mut Output,
    ) -> Result<(), ConnectionError> {
        if id == 0 {
            output.window += i64::from(increment);
            return match increment {
                0 => Err(protocol_error("a window update is 0")),
                _ if output.window > WINDOW_BYTES_MAX => Err(WINDOW_OVERFLOW),
                _ => Ok(()),
            };
        }
        self.require_not_idle(id)?;
        let Some(stream) = self.open.get_mut(&id) else { return Ok(()) };
        if increment == 0 {
            self.reset(id, ErrorCode::Protocol, output);
        } else if !stream.open_window(increment, output) {
            self.reset(id, ErrorCode::FlowControl, output);
        }
        Ok(())
    }

    /// The streams notice it once in a turn, however many frames change it.
    pub(crate) fn set_initial_window(&mut self, bytes: u32, output: &mut Output) {
        let old = mem::replace(&mut output.initial_stream_window, bytes.into());
        self.has_initial_window_grown |= output.initial_stream_window > old;
    }

    /// Advances the streams that can continue, in a turn that began at `now`.
    pub(crate) fn advance(
        &mut self,
        now: Instant,
        output: &mut Output,
    ) -> Result<(), ConnectionError> {
        if mem::take(&mut self.has_initial_window_grown)
            && !self.open.values_mut().all(|stream| stream.open_window(0, output))
        {
            return Err(WINDOW_OVERFLOW);
        }
        while let Some(id) = self.pop_unblocked(output) {
            self.advance_stream(id, output);
        }
        self.signals.move_woken_to(&mut self.woken);
        while let Some(id) = self.woken.pop_front() {
            self.advance_stream(id, output);
            if !self.woken.is_empty() && now.elapsed() >= TURN_TIME {
                break;
            }
        }
        // Relative to the rest of the window, because unread streams may occupy most of it.
        self.released_bytes += self.signals.take_released_bytes();
        if self.released_bytes >= self.receive_window {
            self.receive_window += self.released_bytes;
            output.window_update(0, mem::take(&mut self.released_bytes));
        }
        Ok(())
    }

    /// Whether a stream can continue without a new signal.
    pub(crate) fn has_work(&self, output: &Output) -> bool {
        !self.woken.is_empty() || self.is_any_unblocked(output)
    }

    /// The number of streams that had no time in the last turn.
    pub(crate) fn backlog(&self) -> usize {
        self.woken.len()
    }

    fn is_any_unblocked(&self, output: &Output) -> bool {
        let has_window = output.window > 0 && !self.awaiting_window.is_empty();
        output.has_room() && (has_window || !self.awaiting_room.is_empty())
    }

    /// Resets the streams that have stalled for `timeout`. Returns when to call it again.
    pub(crate) fn reset_stalled(
        &mut self,
        timeout: Duration,
        now: Instant,
        output: &mut Output,
    ) -> Option<Instant> {
        if self.stalled_since? + timeout <= now {
            let is_late =
                |stream: &Stream<R>| stream.stalled_since.is_some_and(|at| at + timeout <= now);
            let late = self.open.iter().filter(|(_, stream)| is_late(stream));
            for id in late.map(|(id, _)| *id).collect::<Vec<_>>() {
                self.reset(id, ErrorCode::Internal, output);
            }
            self.stalled_since = self.open.values().filter_map(|stream| stream.stalled_since).min();
        }
        Some(self.stalled_since? + timeout)
    }

    fn pop_unblocked(&mut self, output: &Output) -> Option<StreamId> {
        if !self.is_any_unblocked(output) {
            return None;
        }
        let with_window = if output.window > 0 { self.awaiting_window.pop_front() } else { None };
        let id = with_window.or_else(|| self.awaiting_room.pop_front())?;
        self.open.get_mut(&id)?.queued_for = None;
        Some(id)
    }

    fn advance_stream(&mut self, id: StreamId, output: &mut Output) {
        let Some(stream) = self.open.get_mut(&id) else { return };
        self.open_bytes -= stream.held_bytes();
        let progress = stream.advance(output);
        self.open_bytes += stream.held_bytes();
        self.stalled_since = self.stalled_since.into_iter().chain(stream.stalled_since).min();
        let queue = match progress {
            Progress::Aborted => return self.reset(id, ErrorCode::Internal, output),
            Progress::Complete if stream.is_request_complete() => return self.close(id),
            // Tells the client to stop sending, and to keep the response (RFC 9113, 8.1).
            Progress::Complete => return self.reset(id, ErrorCode::NoError, output),
            Progress::Responder | Progress::StreamWindow => return,
            Progress::Room => &mut self.awaiting_room,
            Progress::ConnectionWindow => &mut self.awaiting_window,
        };
        if stream.queued_for.is_none() {
            stream.queued_for = Some(progress);
            queue.push_back(id);
        }
    }

    fn reset(&mut self, id: StreamId, code: ErrorCode, output: &mut Output) {
        output.reset(id, code);
        self.close(id);
    }

    fn close(&mut self, id: StreamId) {
        let Some(stream) = self.open.remove(&id) else { return };
        self.open_bytes -= stream.held_bytes();
        match stream.queued_for {
            Some(Progress::Room) => self.awaiting_room.retain(|other| *other != id),
            Some(_) => self.awaiting_window.retain(|other| *other != id),
            None => {}
        }
    }

    fn require_not_idle(&self, id: StreamId) -> Result<(), ConnectionError> {
        if id > self.last || id.is_multiple_of(2) {
            return Err(protocol_error("a frame names a stream that has not begun"));
        }
        Ok(())
    }
}
