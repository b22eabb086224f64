//! Segments: the files of the log. One is written, the others are only read.
//!
//! Only one process writes to a segment: after a restart a new segment begins, unless the last one
//! is empty. So no frame of a segment is ever overwritten with different content, and bytes that
//! an earlier process left after its last valid frame cannot be mistaken for later frames.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::directories::{Directories, read_header, write_header};
use super::window::Window;
use crate::clock::Clock;
use crate::error::{IoFailure, Named, OpenError};
use crate::format::frame::{self, FRAME_HEADER_BYTES, FrameHeader, Kind};
use crate::format::{
    FileHeader, FileKind, HEADER_BYTES, StoreIds, VERSION_WITH_AUTH, VERSION_WITHOUT_AUTH,
};
use crate::types::Revision;
use crate::vfs::{Vfs, VfsFile};

/// The offset of the first frame.
pub(crate) const FIRST_FRAME: u64 = HEADER_BYTES as u64;

/// How far [`ActiveSegment::zero_fill`] writes ahead. The commit that does it waits for these bytes.
const ZERO_FILL_BYTES: u64 = 256 << 10;

/// A larger commit would lose more to the zeroes than it gains.
pub(super) const ZERO_FILL_COMMIT_BYTES_MAX: usize = 64 << 10;

/// The initial values of a new segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SegmentStart {
    pub(crate) ids: StoreIds,
    /// The same for all segments of one process, because frames are encoded before their segment is
    /// known.
    pub(crate) salt: u32,
    pub(crate) first_sequence: u64,
    /// The store's revision before the first frame.
    pub(crate) revision: Revision,
    pub(crate) created_at: Duration,
    /// The space to reserve.
    pub(crate) bytes: u64,
}

/// The duration of a commit's `write` and `fdatasync`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommitTimes {
    pub(crate) write: Duration,
    pub(crate) sync: Duration,
}

/// The segment that is written.
#[derive(Debug)]
pub(crate) struct ActiveSegment {
    pub(crate) path: PathBuf,
    pub(crate) salt: u32,
    /// The offset of the next frame.
    pub(crate) offset: u64,
    /// The end of the last zero fill.
    zero_filled_to: u64,
    header: FileHeader,
    file: Box<dyn VfsFile>,
}

impl ActiveSegment {
    /// Creates a segment, durably, from a prepared file if there is one.
    pub(crate) fn create(
        dirs: &Directories,
        spare: Option<Spare>,
        start: &SegmentStart,
    ) -> Result<Self, IoFailure> {
        let Spare { file, path: unfinished } = match spare {
            Some(spare) => spare,
            None => Spare::create(dirs, "next", start.bytes)?,
        };
        let header = FileHeader {
            kind: FileKind::Segment,
            version: VERSION_WITHOUT_AUTH,
            salt: start.salt,
            ids: start.ids,
            sequence: start.first_sequence,
            revision: start.revision,
            created_at: start.created_at,
        };
        write_header(&*file, &unfinished, &header)?;
        let path = dirs.segment_path(start.first_sequence);
        dirs.install(&unfinished, &path)?;
        Ok(Self::reuse(path, header, file))
    }

    /// Continues a segment that contains no frames.
    pub(crate) fn reuse(path: PathBuf, header: FileHeader, file: Box<dyn VfsFile>) -> Self {
        Self { path, salt: header.salt, offset: FIRST_FRAME, zero_filled_to: 0, header, file }
    }

    /// Marks the segment as one with users and roles, durably, before the first of them is written.
    /// The header is in one sector, so a crash leaves the old or the new one.
    pub(crate) fn admit_auth(&mut self) -> Result<(), IoFailure> {
        if self.header.version >= VERSION_WITH_AUTH {
            return Ok(());
        }
        self.header.version = VERSION_WITH_AUTH;
        write_header(&*self.file, &self.path, &self.header)
    }

    /// Appends frames and makes them durable. Returns the duration of both steps.
    pub(crate) fn write(
        &mut self,
        frames: &[u8],
        clock: &dyn Clock,
    ) -> Result<CommitTimes, IoFailure> {
        let begun = clock.monotonic();
        let end = self.offset + frames.len() as u64;
        if end > self.zero_filled_to && frames.len() <= ZERO_FILL_COMMIT_BYTES_MAX {
            self.zero_fill(end).named("write", &self.path)?;
        }
        self.file.write_all_at(self.offset, frames).named("write", &self.path)?;
        let written = clock.monotonic();
        self.file.sync_data().named("sync", &self.path)?;
        let synced = clock.monotonic();
        self.offset = end;
        Ok(CommitTimes {
            write: written.saturating_sub(begun),
            sync: synced.saturating_sub(written),
        })
    }

    /// Writes zeroes over the preallocated space from `start` on, which already reads as zero.
    ///
    /// The first write to a preallocated block changes the file's metadata, so its sync waits for
    /// the file system's journal too. This way one commit does that for the following ones.
    fn zero_fill(&mut self, start: u64) -> io::Result<()> {
        self.zero_filled_to = start + ZERO_FILL_BYTES;
        if !self.file.overwrites_in_place() {
            return Ok(());
        }
        let length = self.file.len()?.saturating_sub(start).min(ZERO_FILL_BYTES);
        self.file.write_all_at(start, &vec![0; usize::try_from(length).unwrap_or_default()])
    }
}

/// A preallocated file for a future segment.
#[derive(Debug)]
pub(crate) struct Spare {
    file: Box<dyn VfsFile>,
    path: PathBuf,
}

impl Spare {
    /// Reserves the space for a segment. The name must be unused.
    pub(crate) fn create(dirs: &Directories, name: &str, bytes: u64) -> Result<Self, IoFailure> {
        let path = dirs.unfinished_log_path(name);
        Ok(Self { file: dirs.create(&path, bytes)?, path })
    }
}

/// A segment that is read.
#[derive(Debug)]
pub(crate) struct SegmentFile {
    pub(crate) path: PathBuf,
    pub(crate) file: Box<dyn VfsFile>,
    pub(crate) header: FileHeader,
}

impl SegmentFile {
    pub(crate) fn open(vfs: &dyn Vfs, path: PathBuf) -> Result<Self, OpenError> {
        let file = vfs.open(&path).named("open", &path)?;
        let header = read_header(&*file, &path, FileKind::Segment)?;
        Ok(Self { path, file, header })
    }

    /// Reads its frames, starting with the first.
    pub(crate) fn frames(&self) -> SegmentReader<'_> {
        SegmentReader {
            window: Window::new(&*self.file),
            path: &self.path,
            salt: self.header.salt,
            offset: FIRST_FRAME,
            expected: self.header.sequence,
            commit_at: FIRST_FRAME,
            closed: false,
        }
    }
}

/// Reads a segment's frames in order.
#[derive(Debug)]
pub(crate) struct SegmentReader<'a> {
    pub(crate) window: Window<'a>,
    path: &'a Path,
    salt: u32,
    /// The expected offset of the next frame.
    pub(crate) offset: u64,
    /// The expected sequence number of the next frame.
    pub(crate) expected: u64,
    /// The offset of the last frame's commit.
    pub(crate) commit_at: u64,
    /// Whether the last frame marks a closed log.
    pub(crate) closed: bool,
}

/// A valid frame and its offset.
#[derive(Debug)]
pub(crate) struct FoundFrame<'a> {
    pub(crate) offset: u64,
    pub(crate) header: FrameHeader,
    pub(crate) payload: &'a [u8],
}

impl SegmentReader<'_> {
    /// Returns the next frame, including the mark of a closed log; `None` if no valid frame
    /// follows.
    pub(crate) fn next(&mut self) -> Result<Option<FoundFrame<'_>>, OpenError> {
        let offset = self.offset;
        let read = read_frame(&mut self.window, self.salt, offset).named("read", self.path)?;
        let Some((header, payload)) = read else { return Ok(None) };
        if header.sequence != self.expected {
            let reason = format!("found frame {} instead of {}", header.sequence, self.expected);
            return Err(OpenError::Corrupt { path: self.path.to_owned(), offset, reason });
        }
        if header.position == 0 {
            self.commit_at = offset;
        }
        self.closed = header.kind == Kind::Closed;
        self.expected += u64::from(!self.closed);
        self.offset += header.frame_bytes();
        Ok(Some(FoundFrame { offset, header, payload }))
    }
}

/// Reads the frame at `offset`; `None` if it is incomplete or damaged.
pub(crate) fn read_frame<'a>(
    window: &'a mut Window<'_>,
    salt: u32,
    offset: u64,
) -> io::Result<Option<(FrameHeader, &'a [u8])>> {
    let Some(header) = FrameHeader::decode(salt, window.at(offset, FRAME_HEADER_BYTES)?) else {
        return Ok(None);
    };
    let frame = window.at(offset, header.frame_length())?;
    Ok(frame::payload(&header, frame).map(|payload| (header, payload)))
}
