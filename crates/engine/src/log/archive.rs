//! Reading the log of a store that is not running, without changing it: to replay it on top of an
//! older dump, or to inspect it.

use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use super::directories::{self, LOCK, SEGMENT_SUFFIX, read_header, sequence_of};
use super::segment::{FIRST_FRAME, FoundFrame, SegmentFile, read_frame};
use super::window::Window;
use crate::entry::Frame;
use crate::error::{Named, OpenError};
use crate::format::frame::{FrameHeader, Kind};
use crate::format::{FileKind, entry};
use crate::types::Revision;
use crate::vfs::{Vfs, VfsLock};

/// The segments of one store, in order.
#[derive(Debug)]
pub(crate) struct Archive {
    segments: Vec<SegmentFile>,
    /// Keeps the store from being opened.
    _lock: Option<Box<dyn VfsLock>>,
}

/// The position of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Written {
    /// The store's revision after it.
    pub(crate) revision: Revision,
    /// Wall time when it was written.
    pub(crate) wall: Duration,
}

/// Receives the frames. It may stop the reading or report a frame as damaged.
type FrameVisitor<'a> = dyn FnMut(Frame, Written) -> Result<ControlFlow<()>, String> + 'a;

impl Archive {
    pub(crate) fn open(vfs: &dyn Vfs, dir: &Path) -> Result<Self, OpenError> {
        let names = vfs.list(dir).named("list", dir)?;
        let in_use = names.iter().any(|name| name == LOCK);
        let lock = if in_use { Some(directories::lock(vfs, dir)?) } else { None };
        let mut numbers: Vec<_> = names
            .iter()
            .filter_map(|name| sequence_of(name, SEGMENT_SUFFIX).map(|n| (n, name)))
            .collect();
        numbers.sort_unstable();
        let open = |(_, name): &(u64, &String)| SegmentFile::open(vfs, dir.join(name));
        let segments = numbers.iter().map(open).collect::<Result<_, _>>()?;
        Ok(Self { segments, _lock: lock })
    }

    /// The cluster of the segments; `None` if there are none.
    pub(crate) fn cluster_id(&self) -> Option<u64> {
        self.segments.last().map(|segment| segment.header.ids.cluster_id)
    }

    /// The first sequence number, and the revision before it.
    pub(crate) fn first(&self) -> Option<(u64, Revision)> {
        self.segments.first().map(|first| (first.header.sequence, first.header.revision))
    }

    /// Passes on the frames after a sequence number, until `take` stops or the log no longer
    /// continues without a gap.
    pub(crate) fn read(&self, after: u64, take: &mut FrameVisitor<'_>) -> Result<(), OpenError> {
        let start = self.segments.partition_point(|segment| segment.header.sequence <= after + 1);
        let needed = self.segments.get(start.saturating_sub(1)..).unwrap_or_default();
        let mut expected = None;
        for segment in needed {
            if expected.is_some_and(|expected| expected != segment.header.sequence) {
                return Ok(());
            }
            match read_segment(segment, after, take)? {
                ControlFlow::Continue(next) => expected = Some(next),
                ControlFlow::Break(()) => return Ok(()),
            }
        }
        Ok(())
    }

    /// Passes on all frames of all segments, until `take` stops. The sequence numbers jump where a
    /// dump replaced the state.
    pub(crate) fn read_all(&self, take: &mut FrameVisitor<'_>) -> Result<(), OpenError> {
        for segment in &self.segments {
            if read_segment(segment, 0, take)?.is_break() {
                return Ok(());
            }
        }
        Ok(())
    }
}

/// Passes on the valid frames after a sequence number. Returns the next expected one.
fn read_segment(
    segment: &SegmentFile,
    after: u64,
    take: &mut FrameVisitor<'_>,
) -> Result<ControlFlow<(), u64>, OpenError> {
    let mut reader = segment.frames();
    while let Some(found) = reader.next()? {
        if found.header.kind == Kind::Closed || found.header.sequence <= after {
            continue;
        }
        if hand_out(&segment.path, &found, take)?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
    }
    Ok(ControlFlow::Continue(reader.expected))
}

/// Passes on every frame that the log still contains, in order, with the store's revision after it,
/// until `take` stops. Nothing is changed. The sequence numbers jump where a dump replaced the
/// state.
pub fn read_log(
    vfs: &dyn Vfs,
    log_dir: &Path,
    mut take: impl FnMut(Frame, Revision) -> ControlFlow<()>,
) -> Result<(), OpenError> {
    Archive::open(vfs, log_dir)?.read_all(&mut |frame, written| Ok(take(frame, written.revision)))
}

/// Passes on every frame of a side file ([`crate::log::SideFile`]) in the same way.
pub fn read_side_file(
    vfs: &dyn Vfs,
    path: &Path,
    mut take: impl FnMut(Frame, Revision) -> ControlFlow<()>,
) -> Result<(), OpenError> {
    let take: &mut FrameVisitor<'_> = &mut |frame, written| Ok(take(frame, written.revision));
    let file = vfs.open(path).named("open", path)?;
    let header = read_header(&*file, path, FileKind::Side)?;
    let end = file.len().named("read", path)?;
    let mut window = Window::new(&*file);
    let (mut offset, mut last) = (FIRST_FRAME, header.sequence.saturating_sub(1));
    let corrupt = |offset, reason| OpenError::corrupt(path, offset, reason);
    while offset < end {
        let read = read_frame(&mut window, header.salt, offset).named("read", path)?;
        let (header, payload) = read.ok_or_else(|| corrupt(offset, "the frame is damaged"))?;
        if header.sequence <= last {
            return Err(corrupt(offset, "the frame is out of order"));
        }
        if hand_out(path, &FoundFrame { offset, header, payload }, take)?.is_break() {
            return Ok(());
        }
        last = header.sequence;
        offset += header.frame_bytes();
    }
    Ok(())
}

fn hand_out(
    path: &Path,
    found: &FoundFrame<'_>,
    take: &mut FrameVisitor<'_>,
) -> Result<ControlFlow<()>, OpenError> {
    let FrameHeader { sequence, term, wall, revision, .. } = found.header;
    let corrupt = |reason: &str| OpenError::corrupt(path, found.offset, reason);
    let entry = entry::decode_entry(&found.header, found.payload)
        .ok_or_else(|| corrupt("the entry is malformed"))?;
    let frame = Frame { sequence, term, wall, entry };
    take(frame, Written { revision, wall }).map_err(|reason| corrupt(&reason))
}
