//! Reading the log while it is written: every durable frame from a sequence number on, in order.
//!
//! The latest commits come from memory, older ones from the segments. A follower never delays the
//! writer. It ends if it is so slow that its segment is removed, or if an installed dump makes the
//! sequence numbers jump or replaces the history.

use std::io;
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::recent::Commit;
use super::segment::{FIRST_FRAME, SegmentFile, read_frame};
use super::shared::Shared;
use super::window::Window;
use crate::error::{IoFailure, Named, OpenError};
use crate::format::Stamp;
use crate::format::copied_frame::WIRE_SALT;
use crate::format::frame::{self, FrameHeader, Kind};

/// Why a log cannot be followed from a sequence number.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    /// The store has no log.
    #[error("a memory store has no log to follow; use one on disk")]
    NoLog,
    /// The frames were removed. The follower needs a dump instead.
    #[error("frame {requested} is no longer in the log, which begins at {first}")]
    TooOld { requested: u64, first: u64 },
    /// The frames do not exist yet.
    #[error("frame {requested} is not yet in the log, which ends at {last}")]
    Ahead { requested: u64, last: u64 },
    /// Reading a segment failed.
    #[error(transparent)]
    Io(#[from] IoFailure),
    /// A segment is damaged or belongs to another store.
    #[error(transparent)]
    Damaged(OpenError),
    /// The store is closed.
    #[error("the store is closed")]
    Closed,
}

impl From<OpenError> for FollowError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Io { operation, path, source } => {
                Self::Io(IoFailure { operation, path, source })
            }
            other => Self::Damaged(other),
        }
    }
}

/// Consecutive frames, encoded for another member.
#[derive(Clone, Debug)]
pub struct FrameBatch {
    /// The encoded frames; [`crate::FrameReader`] decodes them.
    pub bytes: Bytes,
    /// The position of the first frame.
    pub first: Stamp,
    /// The position of the last frame.
    pub last: Stamp,
}

/// Returns the frames of a log in order.
#[derive(Debug)]
pub struct LogFollower {
    /// Weak, so that a follower does not keep a closed store locked.
    shared: Weak<Shared>,
    /// The sequence number of the next frame.
    next: u64,
    /// Identifies the history. Another one uses the same sequence numbers.
    histories_before: u64,
    reading: Option<OpenSegment>,
}

/// The segment that is read.
#[derive(Debug)]
struct OpenSegment {
    first_sequence: u64,
    segment: SegmentFile,
    /// The offset of frame `at`.
    offset: u64,
    at: u64,
}

impl LogFollower {
    pub(crate) fn new(shared: &Arc<Shared>, from: u64) -> Result<Self, FollowError> {
        let histories_before = shared.files().histories_before;
        let last = shared.recent.last();
        if from > last + 1 {
            return Err(FollowError::Ahead { requested: from, last });
        }
        shared.recent.join();
        let weak = Arc::downgrade(shared);
        let mut follower = Self { shared: weak, next: from, histories_before, reading: None };
        if from <= last && shared.recent.read(from, 1).is_none() {
            // No frame has this number if a dump was installed here.
            let first = follower.read_segment(shared, last, 1)?;
            first.ok_or_else(|| follower.too_old(shared))?;
            follower.reading = None;
        }
        Ok(follower)
    }

    /// The sequence number of the frame that comes next.
    #[must_use]
    pub fn next_sequence(&self) -> u64 {
        self.next
    }

    /// Returns the next frames: at least one, about `bytes_max` bytes; `None` after the last
    /// durable one. May read a segment, never waits for the writer.
    pub fn take(&mut self, bytes_max: usize) -> Result<Option<FrameBatch>, FollowError> {
        let shared = self.shared.upgrade().ok_or(FollowError::Closed)?;
        let batch = self.read(&shared, bytes_max)?;
        // Check after reading, because the history may have changed in the meantime.
        if shared.files().histories_before != self.histories_before {
            return Err(self.too_old(&shared));
        }
        self.next = batch.as_ref().map_or(self.next, |batch| batch.last.sequence + 1);
        Ok(batch)
    }

    fn read(
        &mut self,
        shared: &Shared,
        bytes_max: usize,
    ) -> Result<Option<FrameBatch>, FollowError> {
        let last = shared.recent.last();
        if self.next > last {
            return Ok(None);
        }
        let batch = match shared.recent.read(self.next, bytes_max) {
            Some(commits) => {
                self.reading = None;
                gather(&commits, self.next, bytes_max)
            }
            None => self.read_segment(shared, last, bytes_max)?,
        };
        batch.map(Some).ok_or_else(|| self.too_old(shared))
    }

    fn read_segment(
        &mut self,
        shared: &Shared,
        last: u64,
        bytes_max: usize,
    ) -> Result<Option<FrameBatch>, FollowError> {
        let next = self.next;
        let reading = self.find_segment(shared)?;
        let mut batch = Batch::default();
        let read = reading.read(next, last, bytes_max, &mut batch);
        read.named("read", &reading.segment.path)?;
        Ok(batch.finish())
    }

    /// The segment that contains the next frame: the last one that begins at or before it.
    fn find_segment(&mut self, shared: &Shared) -> Result<&mut OpenSegment, FollowError> {
        let requested = self.next;
        let first_sequence = {
            let files = shared.files();
            let firsts = files.segments.iter().map(|segment| segment.first_sequence);
            firsts.take_while(|first| *first <= requested).last()
        };
        let first_sequence = first_sequence.ok_or_else(|| self.too_old(shared))?;
        if self.reading.as_ref().is_none_or(|open| open.first_sequence != first_sequence) {
            match OpenSegment::open(shared, first_sequence) {
                Ok(reading) => self.reading = Some(reading),
                // The segment was removed after the list was read.
                Err(FollowError::Io(failure))
                    if failure.source.kind() == io::ErrorKind::NotFound =>
                {
                    return Err(self.too_old(shared));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(self.reading.as_mut().expect("the segment was just opened"))
    }

    fn too_old(&self, shared: &Shared) -> FollowError {
        let files = shared.files();
        let mut firsts = files.segments.iter().map(|segment| segment.first_sequence);
        let first = firsts.find(|first| *first > self.next);
        FollowError::TooOld { requested: self.next, first: first.unwrap_or(self.next + 1) }
    }
}

impl Drop for LogFollower {
    fn drop(&mut self) {
        if let Some(shared) = self.shared.upgrade() {
            shared.recent.leave();
        }
    }
}

impl OpenSegment {
    fn open(shared: &Shared, first_sequence: u64) -> Result<Self, FollowError> {
        let path = shared.dirs.segment_path(first_sequence);
        let segment = SegmentFile::open(&*shared.dirs.vfs, path)?;
        Ok(Self { first_sequence, segment, offset: FIRST_FRAME, at: first_sequence })
    }

    /// Reads frames `from` to `last`, as far as this segment contains them. Frames above `last` may
    /// be in the middle of being written.
    fn read(
        &mut self,
        from: u64,
        last: u64,
        bytes_max: usize,
        batch: &mut Batch,
    ) -> io::Result<()> {
        let mut window = Window::new(&*self.segment.file);
        while self.at <= last && batch.bytes.len() < bytes_max {
            let read = read_frame(&mut window, self.segment.header.salt, self.offset)?;
            let Some((header, payload)) = read else { return Ok(()) };
            // The segment ends at the mark of a closed log, or where an earlier process left the
            // rest of a truncated commit.
            if header.kind == Kind::Closed || header.sequence != self.at {
                return Ok(());
            }
            if header.sequence >= from {
                batch.push(&header, payload);
            }
            self.at += 1;
            self.offset += header.frame_bytes();
        }
        Ok(())
    }
}

/// Takes frames out of commits, starting with frame `from`.
fn gather(commits: &[Commit], from: u64, bytes_max: usize) -> Option<FrameBatch> {
    let mut batch = Batch::default();
    for commit in commits {
        let mut rest = &*commit.frames;
        while let Some(header) = FrameHeader::decode(commit.salt, rest) {
            if batch.bytes.len() >= bytes_max {
                return batch.finish();
            }
            let (frame, after) = rest.split_at_checked(header.frame_length())?;
            if header.sequence >= from {
                batch.push(&header, frame::payload(&header, frame)?);
            }
            rest = after;
        }
    }
    batch.finish()
}

/// A batch that is being filled.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    ends: Option<(Stamp, Stamp)>,
}

impl Batch {
    fn push(&mut self, header: &FrameHeader, payload: &[u8]) {
        frame::reseal(&mut self.bytes, WIRE_SALT, header, payload);
        let stamp = header.stamp();
        let first = self.ends.map_or(stamp, |(first, _)| first);
        self.ends = Some((first, stamp));
    }

    fn finish(self) -> Option<FrameBatch> {
        let (first, last) = self.ends?;
        Some(FrameBatch { bytes: self.bytes.into(), first, last })
    }
}
