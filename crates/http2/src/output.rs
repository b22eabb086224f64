//! Encodes the frames of a connection into one buffer, and keeps the client's windows.

use std::io;
use std::task::{Context, Poll};

use bytes::{BufMut, BytesMut};
use http::{HeaderMap, StatusCode};
use tokio::io::AsyncWrite;

use crate::frame::{
    self, DEFAULT_WINDOW_BYTES, ErrorCode, HEAD_BYTES, PAYLOAD_BYTES_MAX, PingPayload, StreamId,
    flag, kind, setting,
};
use crate::head::is_connection_specific;
use crate::hpack::Encoder;
use crate::limits::Limits;
use crate::send_buffer::{SendBuffer, UNSENT_BYTES_MAX};

pub(crate) struct Output {
    buffer: SendBuffer,
    pub(crate) encoder: Encoder,
    /// How much data the client accepts on the connection.
    pub(crate) window: i64,
    /// The same for a new stream.
    pub(crate) initial_stream_window: i64,
    /// The size of all HEADERS and DATA frames so far.
    response_bytes: usize,
    highest_reset: StreamId,
}

impl Output {
    /// Begins with the server's preface.
    pub(crate) fn new(limits: &Limits) -> Self {
        let mut output = Self {
            buffer: SendBuffer::default(),
            encoder: Encoder::default(),
            window: DEFAULT_WINDOW_BYTES,
            initial_stream_window: DEFAULT_WINDOW_BYTES,
            response_bytes: 0,
            highest_reset: 0,
        };
        let mut settings = Vec::new();
        for (id, value) in [
            (setting::MAX_CONCURRENT_STREAMS, limits.streams_max),
            (setting::INITIAL_WINDOW_SIZE, limits.stream_window_bytes),
            (setting::MAX_HEADER_LIST_SIZE, limits.header_bytes_max),
        ] {
            settings.put_u16(id);
            settings.put_u32(value);
        }
        output.frame(kind::SETTINGS, 0, 0, &settings);
        output.window_update(0, (limits.connection_window_bytes as usize).saturating_sub(65_535));
        output
    }

    /// Whether responses may add data. Other frames are always added.
    pub(crate) fn has_room(&self) -> bool {
        self.buffer.bytes().len() < UNSENT_BYTES_MAX
    }

    /// Whether the client provokes frames that it does not read, so that we must stop reading too.
    pub(crate) fn is_congested(&self) -> bool {
        self.buffer.bytes().len() >= 2 * UNSENT_BYTES_MAX
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.buffer.held_bytes()
    }

    /// Wraps around.
    pub(crate) fn response_bytes(&self) -> usize {
        self.response_bytes
    }

    /// Sends the buffer; ready when it is empty.
    pub(crate) fn poll_send(
        &mut self,
        socket: &mut (impl AsyncWrite + Unpin),
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        self.buffer.poll_send(socket, context)
    }

    /// Adds the head of a response, or trailers if there is no status.
    pub(crate) fn headers(
        &mut self,
        stream: StreamId,
        status: Option<StatusCode>,
        headers: &HeaderMap,
        is_last: bool,
    ) {
        let buffer = self.buffer.bytes_mut();
        let start = buffer.len();
        buffer.put_bytes(0, HEAD_BYTES);
        self.encoder.begin_block(buffer);
        if let Some(status) = status {
            self.encoder.put_field(buffer, ":status", status.as_str().as_bytes());
        }
        for (name, value) in headers.iter().filter(|(name, _)| !is_connection_specific(name)) {
            self.encoder.put_field(buffer, name.as_str(), value.as_bytes());
        }
        frame_header_block(buffer, start, stream, if is_last { flag::END_STREAM } else { 0 });
        self.response_bytes = self.response_bytes.wrapping_add(buffer.len() - start);
    }

    /// Adds at most one frame's worth of data, which the windows allow.
    pub(crate) fn data(&mut self, stream: StreamId, bytes: &[u8], is_last: bool) {
        self.frame(kind::DATA, if is_last { flag::END_STREAM } else { 0 }, stream, bytes);
        self.window -= window_bytes(bytes.len());
        self.response_bytes = self.response_bytes.wrapping_add(HEAD_BYTES + bytes.len());
    }

    pub(crate) fn reset(&mut self, stream: StreamId, code: ErrorCode) {
        self.frame(kind::RST_STREAM, 0, stream, &(code as u32).to_be_bytes());
        self.highest_reset = self.highest_reset.max(stream);
    }

    /// Whether frames of a closed stream may have been on their way when we reset it.
    pub(crate) fn may_have_reset(&self, stream: StreamId) -> bool {
        stream <= self.highest_reset
    }

    /// Does nothing for an increment of 0.
    pub(crate) fn window_update(&mut self, stream: StreamId, increment: usize) {
        if let Ok(increment @ 1..) = u32::try_from(increment) {
            self.frame(kind::WINDOW_UPDATE, 0, stream, &increment.to_be_bytes());
        }
    }

    pub(crate) fn settings_ack(&mut self) {
        self.frame(kind::SETTINGS, flag::ACK, 0, &[]);
    }

    pub(crate) fn ping(&mut self, payload: PingPayload) {
        self.frame(kind::PING, 0, 0, &payload);
    }

    pub(crate) fn ping_ack(&mut self, payload: PingPayload) {
        self.frame(kind::PING, flag::ACK, 0, &payload);
    }

    pub(crate) fn goaway(&mut self, last_stream: StreamId, code: ErrorCode, reason: &str) {
        let (last_stream, code) = (last_stream.to_be_bytes(), (code as u32).to_be_bytes());
        self.frame(kind::GOAWAY, 0, 0, &[&last_stream, &code, reason.as_bytes()].concat());
    }

    fn frame(&mut self, kind: u8, flags: u8, stream: StreamId, payload: &[u8]) {
        let buffer = self.buffer.bytes_mut();
        buffer.extend_from_slice(&frame::head(payload.len(), kind, flags, stream));
        buffer.extend_from_slice(payload);
    }
}

/// A length as a part of a window, which can be negative.
pub(crate) fn window_bytes(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX)
}

/// Fills in the frame head at `start`, and splits the block after it if it exceeds a frame.
fn frame_header_block(buffer: &mut BytesMut, start: usize, stream: StreamId, flags: u8) {
    let length = (buffer.len() - start - HEAD_BYTES).min(PAYLOAD_BYTES_MAX);
    let end = start + HEAD_BYTES + length;
    let rest = buffer.get(end..).unwrap_or_default().to_vec();
    buffer.truncate(end);
    let end_flag = |is_end| if is_end { flag::END_HEADERS } else { 0 };
    if let Some(head) = buffer.get_mut(start..).and_then(<[u8]>::first_chunk_mut) {
        *head = frame::head(length, kind::HEADERS, flags | end_flag(rest.is_empty()), stream);
    }
    let mut fragments = rest.chunks(PAYLOAD_BYTES_MAX);
    while let Some(fragment) = fragments.next() {
        let flags = end_flag(fragments.len() == 0);
        buffer.extend_from_slice(&frame::head(fragment.len(), kind::CONTINUATION, flags, stream));
        buffer.extend_from_slice(fragment);
    }
}
