//! Turns received bytes into frames: checks the preface, and joins headers of several frames.
//!
//! Frames are parsed where they were read. Only an incomplete one is copied.

use std::mem;
use std::time::Duration;

use tokio::time::Instant;

use crate::budget::{Account, Charge};
use crate::frame::{ConnectionError, ErrorCode, Frame, HEAD_BYTES, StreamId, protocol_error};
use crate::limits::Limits;

/// The first bytes of every client (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Headers may exceed their limit by this much, or by half, and still get a response.
const HEADER_EXCESS_BYTES_MIN: usize = 64 << 10;

pub(crate) struct Reader {
    /// The part of the preface that has not arrived.
    missing_preface: &'static [u8],
    preface_deadline: Instant,
    has_settings: bool,
    incomplete_frame: Vec<u8>,
    unfinished: Option<Box<UnfinishedHeaders>>,
    account: Account,
    header_timeout: Duration,
    block_bytes_max: usize,
}

/// Headers that continue in another frame.
struct UnfinishedHeaders {
    stream: StreamId,
    is_last: bool,
    block: Vec<u8>,
    /// With the heads of the frames, so that empty ones count too.
    received_bytes: usize,
    deadline: Instant,
    charge: Charge,
}

impl Reader {
    pub(crate) fn new(limits: &Limits, account: Account, now: Instant) -> Self {
        let header_bytes_max = limits.header_bytes_max as usize;
        Self {
            missing_preface: PREFACE,
            preface_deadline: now + limits.preface_timeout,
            has_settings: false,
            incomplete_frame: Vec::new(),
            unfinished: None,
            account,
            header_timeout: limits.header_timeout,
            block_bytes_max: header_bytes_max + (header_bytes_max / 2).max(HEADER_EXCESS_BYTES_MIN),
        }
    }

    /// When the rest of the preface or of unfinished headers must have arrived.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        if !self.missing_preface.is_empty() {
            return Some(self.preface_deadline);
        }
        self.unfinished.as_ref().map(|headers| headers.deadline)
    }

    /// Without unfinished headers, which have a charge of their own.
    pub(crate) fn held_bytes(&self) -> usize {
        self.incomplete_frame.capacity()
    }

    /// Calls `handle` for each frame that ends in `bytes`. It gets only complete headers.
    pub(crate) fn feed(
        &mut self,
        bytes: &[u8],
        mut handle: impl FnMut(Frame<'_>) -> Result<(), ConnectionError>,
    ) -> Result<(), ConnectionError> {
        let mut rest = self.skip_preface(bytes)?;
        let mut joined = mem::take(&mut self.incomplete_frame);
        if !joined.is_empty() {
            joined.extend_from_slice(rest);
            rest = &joined;
        }
        while let Some(frame) = Frame::take(&mut rest)? {
            self.pass_on(frame, &mut handle)?;
        }
        // A frame that trickles in is not copied again for each byte.
        self.incomplete_frame =
            if rest.len() == joined.len() && !joined.is_empty() { joined } else { rest.to_vec() };
        Ok(())
    }

    fn skip_preface<'a>(&mut self, bytes: &'a [u8]) -> Result<&'a [u8], ConnectionError> {
        let (start, rest) = bytes.split_at(bytes.len().min(self.missing_preface.len()));
        let missing = self.missing_preface.strip_prefix(start);
        self.missing_preface =
            missing.ok_or(protocol_error("this is not the preface of HTTP/2"))?;
        Ok(rest)
    }

    fn pass_on(
        &mut self,
        frame: Frame<'_>,
        handle: &mut impl FnMut(Frame<'_>) -> Result<(), ConnectionError>,
    ) -> Result<(), ConnectionError> {
        if !mem::replace(&mut self.has_settings, true) && !matches!(frame, Frame::Settings(_)) {
            return Err(protocol_error("the first frame is not SETTINGS"));
        }
        let (mut headers, block, is_continued) = match (self.unfinished.take(), frame) {
            (None, Frame::Headers { stream, block, is_last, is_continued: true }) => {
                (Box::new(self.begin_headers(stream, is_last)), block, true)
            }
            (Some(headers), Frame::Continuation { stream, block, is_continued })
                if stream == headers.stream =>
            {
                (headers, block, is_continued)
            }
            (Some(_), _) => return Err(protocol_error("a frame interrupts headers")),
            (None, Frame::Continuation { .. }) => {
                return Err(protocol_error("CONTINUATION follows no headers"));
            }
            (None, frame) => return handle(frame),
        };
        headers.received_bytes += HEAD_BYTES + block.len();
        if headers.received_bytes > self.block_bytes_max {
            return Err(ConnectionError(ErrorCode::EnhanceYourCalm, "the headers are too large"));
        }
        headers.block.extend_from_slice(block);
        let grown_bytes = headers.block.capacity() - headers.charge.bytes();
        if grown_bytes > 0 && headers.charge.add_input(grown_bytes).is_err() {
            return Err(ConnectionError(ErrorCode::EnhanceYourCalm, "too many unfinished headers"));
        }
        if is_continued {
            self.unfinished = Some(headers);
            return Ok(());
        }
        let UnfinishedHeaders { stream, is_last, ref block, .. } = *headers;
        handle(Frame::Headers { stream, block, is_last, is_continued })
    }

    fn begin_headers(&self, stream: StreamId, is_last: bool) -> UnfinishedHeaders {
        UnfinishedHeaders {
            stream,
            is_last,
            block: Vec::new(),
            received_bytes: 0,
            deadline: Instant::now() + self.header_timeout,
            charge: self.account.charge(),
        }
    }
}
