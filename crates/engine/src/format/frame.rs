//! Frames: the entries of the log as bytes. Layout in `docs/internals/store-format.md`, section 3.
//!
//! ```text
//! 0            4             8          16     24     32         40              44     45      48
//! | length u32 | payload crc | sequence | term | wall | revision | position in commit | kind | magic | header crc
//! 52 payload .. | 1 byte end
//! ```
//!
//! Header and payload have separate checksums: the length stays trustworthy if the payload is
//! damaged, and a header alone proves that earlier commits were durable. The end byte is never
//! zero, so a frame whose last bytes did not reach the disk is recognisable.

use std::time::Duration;

use bytes::{Buf, BufMut};

use super::entry::encode_entry;
use super::{ENTRY_BYTES_MAX, nanoseconds};
use crate::entry::Entry;
use crate::types::Revision;

/// Length of the header.
pub(crate) const FRAME_HEADER_BYTES: usize = 52;
/// Length of a frame without its payload.
pub(crate) const FRAME_OVERHEAD_BYTES: usize = FRAME_HEADER_BYTES + 1;

const MAGIC: [u8; 3] = [0xdb, 0xf7, 0xa3];
/// The part of the header that its checksum, the last field, covers.
const CHECKED_BYTES: usize = FRAME_HEADER_BYTES - 4;
/// Offset of the magic bytes, for a quick check.
const MAGIC_AT: usize = CHECKED_BYTES - MAGIC.len();
const END: u8 = 0xf5;

/// The log position of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// Its sequence number.
    pub sequence: u64,
    /// The term in which it was written.
    pub term: u64,
    /// Wall time since the Unix epoch when it was written.
    pub wall: Duration,
    /// The store's revision after this entry.
    pub revision: Revision,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    Write = 1,
    LeaseGrant = 2,
    LeaseKeepAlive = 3,
    LeaseEnd = 4,
    Compact = 5,
    /// The log was closed: everything before it is durable. Has no payload, and contains the next
    /// sequence number without using it.
    Closed = 6,
    Alarm = 7,
    /// Needs a segment of format version 2.
    Auth = 8,
}

impl Kind {
    fn of(entry: &Entry) -> Self {
        match entry {
            Entry::Write { .. } => Self::Write,
            Entry::LeaseGrant { .. } => Self::LeaseGrant,
            Entry::LeaseKeepAlive { .. } => Self::LeaseKeepAlive,
            Entry::LeaseEnd { .. } => Self::LeaseEnd,
            Entry::Compact { .. } => Self::Compact,
            Entry::Alarm { .. } => Self::Alarm,
            Entry::Auth { .. } => Self::Auth,
        }
    }

    fn from_byte(byte: u8) -> Option<Self> {
        [
            Self::Write,
            Self::LeaseGrant,
            Self::LeaseKeepAlive,
            Self::LeaseEnd,
            Self::Compact,
            Self::Closed,
            Self::Alarm,
            Self::Auth,
        ]
        .into_iter()
        .find(|kind| *kind as u8 == byte)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub(crate) sequence: u64,
    pub(crate) term: u64,
    pub(crate) wall: Duration,
    /// The store's revision after this entry.
    pub(crate) revision: Revision,
    /// Number of frames before it in the same commit.
    pub(crate) position: u32,
    pub(crate) kind: Kind,
    length: u32,
    payload_checksum: u32,
}

impl FrameHeader {
    /// Decodes a header; `None` if the bytes are not a valid one.
    pub(crate) fn decode(salt: u32, bytes: &[u8]) -> Option<Self> {
        let (mut body, mut checksum) = bytes.split_at_checked(CHECKED_BYTES)?;
        if !body.ends_with(&MAGIC)
            || checksum.try_get_u32_le().ok()? != crc32c::crc32c_append(salt, body)
        {
            return None;
        }
        let length = body.try_get_u32_le().ok()?;
        let payload_checksum = body.try_get_u32_le().ok()?;
        Some(Self {
            sequence: body.try_get_u64_le().ok()?,
            term: body.try_get_u64_le().ok()?,
            wall: Duration::from_nanos(body.try_get_u64_le().ok()?),
            revision: Revision(body.try_get_i64_le().ok()?),
            position: body.try_get_u32_le().ok()?,
            kind: Kind::from_byte(body.try_get_u8().ok()?)?,
            length,
            payload_checksum,
        })
    }

    /// Whether a header may start here. A cheap test with one false positive in 16 million.
    pub(crate) fn is_likely(bytes: &[u8]) -> bool {
        bytes.get(MAGIC_AT..CHECKED_BYTES) == Some(&MAGIC[..])
    }

    /// The sequence number of the first frame in the same commit.
    pub(crate) fn commit_start(&self) -> u64 {
        self.sequence.saturating_sub(u64::from(self.position))
    }

    /// Length of the whole frame.
    pub(crate) fn frame_bytes(&self) -> u64 {
        self.frame_length() as u64
    }

    /// Length of the whole frame, as a `usize`.
    pub(crate) fn frame_length(&self) -> usize {
        self.payload_length() + FRAME_OVERHEAD_BYTES
    }

    pub(crate) fn payload_length(&self) -> usize {
        self.length as usize
    }

    pub(crate) fn stamp(&self) -> Stamp {
        let Self { sequence, term, wall, revision, .. } = *self;
        Stamp { sequence, term, wall, revision }
    }

    /// The same header at another position in a commit.
    pub(crate) fn at_position(self, position: u32) -> Self {
        Self { position, ..self }
    }

    /// Encodes the header for a file with this salt.
    pub(crate) fn encode(&self, salt: u32) -> [u8; FRAME_HEADER_BYTES] {
        let mut bytes = [0; FRAME_HEADER_BYTES];
        let mut out = &mut bytes[..];
        out.put_u32_le(self.length);
        out.put_u32_le(self.payload_checksum);
        out.put_u64_le(self.sequence);
        out.put_u64_le(self.term);
        out.put_u64_le(nanoseconds(self.wall));
        out.put_i64_le(self.revision.0);
        out.put_u32_le(self.position);
        out.put_u8(self.kind as u8);
        out.put_slice(&MAGIC);
        let (body, mut checksum) = bytes.split_at_mut(CHECKED_BYTES);
        checksum.put_u32_le(crc32c::crc32c_append(salt, body));
        bytes
    }
}

/// The position of a frame that is about to be written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FramePosition {
    pub(crate) salt: u32,
    /// Number of frames before it in the same commit.
    pub(crate) in_commit: u32,
    pub(crate) stamp: Stamp,
}

/// Appends a frame. Returns `None`, without appending, if the entry exceeds [`ENTRY_BYTES_MAX`].
pub(crate) fn encode(out: &mut Vec<u8>, position: &FramePosition, entry: &Entry) -> Option<()> {
    let start = out.len();
    out.extend_from_slice(&[0; FRAME_HEADER_BYTES]);
    encode_entry(out, entry);
    let done = seal(out, start, position, Kind::of(entry));
    if done.is_none() {
        out.truncate(start);
    }
    done
}

/// Appends the mark of a closed log.
pub(crate) fn encode_closed(out: &mut Vec<u8>, position: &FramePosition) {
    let start = out.len();
    out.extend_from_slice(&[0; FRAME_HEADER_BYTES]);
    seal(out, start, position, Kind::Closed).expect("a frame without payload is within the limit");
}

/// Completes the frame that starts at `start`: its header and its end byte.
fn seal(out: &mut Vec<u8>, start: usize, position: &FramePosition, kind: Kind) -> Option<()> {
    let payload = out.get(start + FRAME_HEADER_BYTES..)?;
    if payload.len() > ENTRY_BYTES_MAX {
        return None;
    }
    let Stamp { sequence, term, wall, revision } = position.stamp;
    let header = FrameHeader {
        sequence,
        term,
        wall,
        revision,
        position: position.in_commit,
        kind,
        length: u32::try_from(payload.len()).ok()?,
        payload_checksum: crc32c::crc32c(payload),
    };
    out.get_mut(start..start + FRAME_HEADER_BYTES)?.copy_from_slice(&header.encode(position.salt));
    out.push(END);
    Some(())
}

/// The payload of a frame; `None` if the frame is incomplete or damaged.
pub(crate) fn payload<'a>(header: &FrameHeader, frame: &'a [u8]) -> Option<&'a [u8]> {
    let end = FRAME_HEADER_BYTES + header.length as usize;
    let payload = frame.get(FRAME_HEADER_BYTES..end)?;
    let whole = frame.get(end) == Some(&END) && crc32c::crc32c(payload) == header.payload_checksum;
    whole.then_some(payload)
}

/// Appends a frame with another salt and position. The payload must be verified.
pub(crate) fn reseal(out: &mut Vec<u8>, salt: u32, header: &FrameHeader, payload: &[u8]) {
    out.extend_from_slice(&header.encode(salt));
    out.extend_from_slice(payload);
    out.push(END);
}
