//! Frames on their way from one member's log to another's.
//!
//! They travel as they are stored, except for the salt. The salt of a log stays secret, because
//! recovery relies on it. The receiver verifies every checksum before it applies a frame.

use bytes::{Buf, Bytes, BytesMut};

use super::ENTRY_BYTES_MAX;
use super::entry;
use super::frame::{self, FRAME_HEADER_BYTES, FrameHeader, Kind, Stamp};
use crate::entry::Entry;

/// The salt of frames outside a log.
pub(crate) const WIRE_SALT: u32 = 0;

/// A verified and decoded frame of another member's log.
#[derive(Clone, Debug)]
pub struct CopiedFrame {
    header: FrameHeader,
    entry: Entry,
    payload: Bytes,
}

impl CopiedFrame {
    /// Its log position.
    #[must_use]
    pub fn stamp(&self) -> Stamp {
        self.header.stamp()
    }

    /// The change it carries.
    #[must_use]
    pub fn entry(&self) -> &Entry {
        &self.entry
    }

    /// Appends the frame for a log with this salt, at this position in its commit.
    pub(crate) fn encode(&self, out: &mut Vec<u8>, salt: u32, position: u32) {
        frame::reseal(out, salt, &self.header.at_position(position), &self.payload);
    }
}

/// The received bytes are not a sequence of frames.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the received bytes are not a valid frame: {0}")]
pub struct BadFrame(&'static str);

/// Splits a stream of bytes into frames. The stream may arrive in pieces of any length.
#[derive(Debug, Default)]
pub struct FrameReader {
    waiting: BytesMut,
}

impl FrameReader {
    /// Takes the next bytes and returns the frames that they complete. After an error the reader
    /// cannot be used again.
    pub fn push(&mut self, bytes: &[u8]) -> Result<Vec<CopiedFrame>, BadFrame> {
        self.waiting.extend_from_slice(bytes);
        let mut frames = Vec::new();
        while let Some(head) = self.waiting.get(..FRAME_HEADER_BYTES) {
            let header =
                FrameHeader::decode(WIRE_SALT, head).ok_or(BadFrame("the header is damaged"))?;
            if header.payload_length() > ENTRY_BYTES_MAX || header.kind == Kind::Closed {
                return Err(BadFrame("its length or kind is invalid"));
            }
            if self.waiting.len() < header.frame_length() {
                break;
            }
            let frame = self.waiting.split_to(header.frame_length()).freeze();
            frames.push(decode(header, &frame)?);
        }
        Ok(frames)
    }
}

fn decode(header: FrameHeader, frame: &Bytes) -> Result<CopiedFrame, BadFrame> {
    let payload = frame::payload(&header, frame).ok_or(BadFrame("the payload is damaged"))?;
    let entry = entry::decode_entry(&header, payload).ok_or(BadFrame("the entry is malformed"))?;
    let mut rest = frame.clone();
    rest.advance(FRAME_HEADER_BYTES);
    rest.truncate(header.payload_length());
    Ok(CopiedFrame { header, entry, payload: rest })
}
