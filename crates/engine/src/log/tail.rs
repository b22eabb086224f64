//! Examines the bytes after the last valid frame: nothing, an unfinished commit, or damage.
//!
//! When a process ends, at most one commit is not durable, and its space was zero before. So the
//! bytes belong to an unfinished commit only if (1) no later commit began, and (2) the first
//! invalid frame has a sector, or an end, that is still zero. Anything else is damage of
//! acknowledged data. `docs/internals/store-format.md`, section 6, has the argument.

use std::io;

use super::window::Window;
use crate::format::frame::{FRAME_HEADER_BYTES, FrameHeader};

/// The smallest unit that a disk writes completely or not at all.
const SECTOR_BYTES: u64 = 512;
/// Bytes examined at once.
const SCAN_BYTES: usize = 1 << 20;

/// The content after the last valid frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Tail {
    /// Nothing.
    Clean,
    /// Part of an unacknowledged commit, of this length.
    Unfinished(u64),
    /// Anything else, with a description.
    Damaged(String),
}

/// Examines the bytes from `offset` on, where no valid frame starts. `expected` is the sequence
/// number of the missing frame.
pub(crate) fn classify(
    window: &mut Window<'_>,
    salt: u32,
    offset: u64,
    expected: u64,
) -> io::Result<Tail> {
    let Some(end) = end_of_bytes(window, offset)? else { return Ok(Tail::Clean) };
    if let Some(at) = find_later_commit(window, salt, offset..end, expected)? {
        let reason = format!("the frame is damaged, and a later commit follows at byte {at}");
        return Ok(Tail::Damaged(reason));
    }
    let header = FrameHeader::decode(salt, window.at(offset, FRAME_HEADER_BYTES)?);
    let header_end = offset + FRAME_HEADER_BYTES as u64;
    let frame_end = header.map_or(header_end, |header| offset + header.frame_bytes());
    let cut_short = end < frame_end || end <= header_end;
    if cut_short || has_zero_sector(window, offset..frame_end)? {
        return Ok(Tail::Unfinished(end - offset));
    }
    let part = if header.is_some() { "payload" } else { "header" };
    Ok(Tail::Damaged(format!("the frame is complete, but the checksum of its {part} is wrong")))
}

/// The end of the last non-zero byte after `offset`.
fn end_of_bytes(window: &mut Window<'_>, offset: u64) -> io::Result<Option<u64>> {
    let mut end = None;
    let mut at = offset;
    loop {
        let chunk = window.at(at, SCAN_BYTES)?;
        if chunk.is_empty() {
            return Ok(end);
        }
        if let Some(length) = length_without_zeros(chunk) {
            end = Some(at + length as u64);
        }
        at += chunk.len() as u64;
    }
}

/// The length without trailing zeros.
fn length_without_zeros(bytes: &[u8]) -> Option<usize> {
    // Most of a segment is zero, so check whole blocks first.
    let zero = |block: &[u8]| block.iter().fold(0, |all, byte| all | byte) == 0;
    let last = bytes.chunks(4096).rposition(|block| !zero(block))?;
    let end = bytes.len().min((last + 1) * 4096);
    bytes.get(..end)?.iter().rposition(|byte| *byte != 0).map(|at| at + 1)
}

/// Searches for the header of a frame whose commit starts after `expected`. Such a commit was
/// written only after the one that contains `expected` was durable.
fn find_later_commit(
    window: &mut Window<'_>,
    salt: u32,
    range: std::ops::Range<u64>,
    expected: u64,
) -> io::Result<Option<u64>> {
    let mut at = range.start;
    while at < range.end {
        let chunk = window.at(at, SCAN_BYTES)?;
        let found = chunk.windows(FRAME_HEADER_BYTES).position(|bytes| {
            FrameHeader::is_likely(bytes)
                && FrameHeader::decode(salt, bytes)
                    .is_some_and(|header| header.commit_start() > expected)
        });
        if let Some(found) = found {
            return Ok(Some(at + found as u64));
        }
        // Overlap the chunks, so that a header across two of them is complete in the second.
        let step = chunk.len().saturating_sub(FRAME_HEADER_BYTES - 1);
        if step == 0 {
            return Ok(None);
        }
        at += step as u64;
    }
    Ok(None)
}

/// Whether a sector in the range is zero, from the range's start to the sector's end. Bytes after
/// the end of the file count as zero.
fn has_zero_sector(window: &mut Window<'_>, range: std::ops::Range<u64>) -> io::Result<bool> {
    let mut at = range.start;
    while at < range.end {
        let sector_end = (at / SECTOR_BYTES + 1) * SECTOR_BYTES;
        let length = usize::try_from(sector_end - at).unwrap_or(usize::MAX);
        if window.at(at, length)?.iter().all(|byte| *byte == 0) {
            return Ok(true);
        }
        at = sector_end;
    }
    Ok(false)
}
