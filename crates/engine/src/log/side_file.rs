//! Side files: frames that this member wrote and the new primary of its cluster does not have.
//!
//! A side file is written before the new primary's log replaces the one that contains the frames.
//! It is for people, who read it through [`crate::read_side_file`]. Layout in
//! `docs/internals/store-format.md`, section 8.
//!
//! Unreadable frames must not prevent a member from joining its cluster again. They are skipped up
//! to the next segment, and reported.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::directories::Directories;
use super::follow::FollowError;
use super::segment::{FoundFrame, SegmentFile, SegmentReader};
use super::shared::{HeldSegments, Shared};
use super::tail::{self, Tail};
use crate::error::{IoFailure, Named, OpenError};
use crate::format::copied_frame::WIRE_SALT;
use crate::format::frame::{self, FrameHeader, Kind};
use crate::format::{FileHeader, FileKind, HEADER_BYTES, Stamp, VERSION_WITHOUT_AUTH};
use crate::vfs::VfsFile;

const PREFIX: &str = "tail-";
const SUFFIX: &str = ".frames";

/// Frames are written in pieces of this size.
const PIECE_BYTES: usize = 1 << 20;

/// The diverged tail of a log, saved in a side file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SavedTail {
    /// `None` if there were no frames, or none that could be read.
    pub file: Option<SideFile>,
    /// The unreadable parts of the log.
    pub damaged: Vec<LogDamage>,
}

/// A file with log frames that the new primary did not have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SideFile {
    /// The path of the file.
    pub path: PathBuf,
    /// The first frame in it.
    pub first: u64,
    /// The last frame in it, of the same term.
    pub last: u64,
    /// The number of sequence numbers in between without a frame. A restored snapshot uses a
    /// sequence number but writes no frame.
    pub absent: u64,
}

/// An unreadable part of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDamage {
    /// The segment.
    pub path: PathBuf,
    /// The offset of the damage.
    pub offset: u64,
    /// The kind of damage.
    pub reason: String,
    /// The first lost frame.
    pub first: u64,
    /// The last lost frame. The next segment continues after it.
    pub last: u64,
}

/// A segment that may contain frames to save.
struct Source {
    /// An error if its header is damaged.
    segment: Result<SegmentFile, OpenError>,
    first: u64,
    /// The next sequence number after this segment, if no dump was installed: where the next
    /// segment begins, or the log ends.
    end: u64,
}

/// Saves all frames from `from` on in a separate file, durably. Frames that the log no longer
/// contains are skipped.
pub(crate) fn keep(shared: &Arc<Shared>, from: u64) -> Result<SavedTail, FollowError> {
    let (sources, _held) = open_segments(shared, from);
    let mut keeping =
        SideFileWriter { shared, from, file: None, absent: 0, jumped: 0, damaged: Vec::new() };
    let count = sources.len();
    for (number, Source { segment, first, end }) in sources.into_iter().enumerate() {
        match segment {
            Ok(segment) => keeping.keep(&segment, end, number + 1 == count)?,
            Err(error) => keeping.note(error, first, end)?,
        }
    }
    keeping.finish()
}

/// Opens the segments that may contain frames from `from` on. They stay complete while they are
/// held: removal would truncate them first.
fn open_segments(shared: &Shared, from: u64) -> (Vec<Source>, HeldSegments<'_>) {
    let housekeeping = shared.housekeeping();
    let held = shared.hold_segments(&housekeeping);
    let firsts: Vec<_> =
        shared.files().segments.iter().map(|segment| segment.first_sequence).collect();
    let end_of_log = shared.recent.last() + 1;
    let ends = firsts.iter().skip(1).copied().chain([end_of_log]);
    let selected = firsts.iter().copied().zip(ends).filter(|(_, end)| *end > from);
    let open = |(first, end)| {
        let path = shared.dirs.segment_path(first);
        Source { segment: SegmentFile::open(&*shared.dirs.vfs, path), first, end }
    };
    (selected.map(open).collect(), held)
}

/// Writes frames to a side file.
struct SideFileWriter<'a> {
    shared: &'a Shared,
    from: u64,
    file: Option<Unfinished>,
    /// Sequence numbers without a frame: between the saved frames, and after the last one.
    absent: u64,
    jumped: u64,
    damaged: Vec<LogDamage>,
}

impl SideFileWriter<'_> {
    fn keep(&mut self, segment: &SegmentFile, end: u64, is_last: bool) -> Result<(), FollowError> {
        let mut reader = segment.frames();
        // Bytes after the end may be in the middle of being written.
        while reader.expected < end {
            match reader.next() {
                Ok(Some(FoundFrame { header, payload, .. })) => {
                    if header.kind != Kind::Closed && header.sequence >= self.from {
                        self.push(&header, payload)?;
                    }
                }
                Ok(None) => return self.stop(&mut reader, segment, end, is_last),
                Err(error) => return self.note(error, reader.expected, end),
            }
        }
        Ok(())
    }

    /// Handles an expected frame that is missing.
    fn stop(
        &mut self,
        reader: &mut SegmentReader<'_>,
        segment: &SegmentFile,
        end: u64,
        is_last: bool,
    ) -> Result<(), FollowError> {
        let (offset, expected) = (reader.offset, reader.expected);
        let tail = tail::classify(&mut reader.window, segment.header.salt, offset, expected);
        let reason = match tail.named("read", &segment.path)? {
            // A dump was installed after the segment's last frame.
            Tail::Clean if !is_last => {
                self.jumped += end - expected;
                return Ok(());
            }
            Tail::Clean => "the frame is missing".to_owned(),
            Tail::Unfinished(_) => "the frame is incomplete".to_owned(),
            Tail::Damaged(reason) => reason,
        };
        self.note(OpenError::corrupt(&segment.path, offset, reason), expected, end)
    }

    /// Records that the frames from `first` to the end of the segment are lost.
    fn note(&mut self, error: OpenError, first: u64, end: u64) -> Result<(), FollowError> {
        let OpenError::Corrupt { path, offset, reason } = error else { return Err(error.into()) };
        let first = first.max(self.from);
        self.damaged.push(LogDamage { path, offset, reason, first, last: end - 1 });
        Ok(())
    }

    fn push(&mut self, header: &FrameHeader, payload: &[u8]) -> Result<(), IoFailure> {
        let jumped = std::mem::take(&mut self.jumped);
        let file = match &mut self.file {
            Some(file) => {
                self.absent += jumped;
                file
            }
            None => self.file.insert(Unfinished::begin(self.shared, &header.stamp())?),
        };
        file.push(header, payload)
    }

    fn finish(self) -> Result<SavedTail, FollowError> {
        let Self { shared, file, absent, damaged, .. } = self;
        let file = file.map(|file| file.finish(shared, absent)).transpose()?;
        Ok(SavedTail { file, damaged })
    }
}

/// A side file while it is written.
struct Unfinished {
    file: Box<dyn VfsFile>,
    temporary: PathBuf,
    path: PathBuf,
    first: u64,
    last: u64,
    offset: u64,
    /// The bytes of the next write.
    piece: Vec<u8>,
}

impl Unfinished {
    fn begin(shared: &Shared, first: &Stamp) -> Result<Self, IoFailure> {
        let name = format!("{PREFIX}{}-{:020}{SUFFIX}", first.term, first.sequence);
        let temporary = shared.dirs.unfinished_log_path(&name);
        let path = shared.dirs.log_path(&name);
        // An earlier failure may have left this file.
        drop(shared.dirs.remove(&temporary));
        let file = shared.dirs.create(&temporary, 0)?;
        let header = FileHeader {
            kind: FileKind::Side,
            version: VERSION_WITHOUT_AUTH,
            salt: WIRE_SALT,
            ids: shared.ids(),
            sequence: first.sequence,
            revision: first.revision,
            created_at: shared.clock.wall(),
        };
        file.write_all_at(0, &header.encode()).named("write", &temporary)?;
        let (first, offset, piece) = (first.sequence, HEADER_BYTES as u64, Vec::new());
        Ok(Self { file, temporary, path, first, last: first, offset, piece })
    }

    fn push(&mut self, header: &FrameHeader, payload: &[u8]) -> Result<(), IoFailure> {
        frame::reseal(&mut self.piece, WIRE_SALT, header, payload);
        self.last = header.sequence;
        if self.piece.len() < PIECE_BYTES { Ok(()) } else { self.write() }
    }

    fn write(&mut self) -> Result<(), IoFailure> {
        self.file.write_all_at(self.offset, &self.piece).named("write", &self.temporary)?;
        self.offset += self.piece.len() as u64;
        self.piece.clear();
        Ok(())
    }

    fn finish(mut self, shared: &Shared, absent: u64) -> Result<SideFile, IoFailure> {
        self.write()?;
        let Self { file, temporary, path, first, last, .. } = self;
        file.sync_data().named("sync", &temporary)?;
        shared.dirs.install(&temporary, &path)?;
        Ok(SideFile { path, first, last, absent })
    }
}

/// Lists the side files, in order.
pub(crate) fn list(dirs: &Directories) -> Result<Vec<PathBuf>, IoFailure> {
    let dir = dirs.log_path("");
    let dir: &Path = &dir;
    let mut names = dirs.vfs.list(dir).named("list", dir)?;
    names.retain(|name| name.starts_with(PREFIX) && name.ends_with(SUFFIX));
    names.sort_unstable();
    Ok(names.iter().map(|name| dir.join(name)).collect())
}
