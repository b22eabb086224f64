//! Replaying the frames after the checkpoint, and handling the end of the log.

use super::Recovery;
use crate::entry::Frame;
use crate::error::{Named, OpenError};
use crate::format::frame::{FrameHeader, Kind};
use crate::format::{entry, random_salt};
use crate::log::segment::{ActiveSegment, FIRST_FRAME, SegmentFile, SegmentReader, SegmentStart};
use crate::log::tail::{self, Tail};

impl Recovery<'_> {
    /// Replays every frame after the checkpoint, and returns the segment for new frames.
    pub(super) fn replay_log(
        &mut self,
        segments: &[SegmentFile],
    ) -> Result<ActiveSegment, OpenError> {
        let reached = self.recovered.checkpoint_sequence + 1;
        let start = segments.partition_point(|segment| segment.header.sequence <= reached);
        let needed = segments.get(start.saturating_sub(1)..).unwrap_or_default();
        let nexts = needed.iter().skip(1).map(Some).chain([None]);
        for (segment, next) in needed.iter().zip(nexts) {
            let reader = self.replay_segment(segment)?;
            match next {
                // A segment begins after everything before it is durable, so this one ends exactly
                // there.
                Some(next) if next.header.sequence == reader.expected => {}
                Some(next) => {
                    let reason = format!(
                        "frame {} is missing; the next segment begins at frame {}",
                        reader.expected, next.header.sequence
                    );
                    return Err(OpenError::corrupt(&segment.path, reader.offset, &reason));
                }
                None => return self.settle_end(segment, reader),
            }
        }
        unreachable!("loading the checkpoint verified that there is a segment")
    }

    fn replay_segment<'s>(
        &mut self,
        segment: &'s SegmentFile,
    ) -> Result<SegmentReader<'s>, OpenError> {
        let mut reader = segment.frames();
        while let Some(found) = reader.next()? {
            let (header, offset) = (found.header, found.offset);
            if header.kind == Kind::Closed || header.sequence <= self.recovered.checkpoint_sequence
            {
                continue;
            }
            let entry = entry::decode_entry(&header, found.payload).ok_or_else(|| {
                OpenError::corrupt(&segment.path, offset, "the entry is malformed")
            })?;
            let FrameHeader { sequence, term, wall, revision, .. } = header;
            let frame = Frame { sequence, term, wall, entry };
            self.applier.frame(offset, header.frame_bytes(), frame);
            self.recovered.frames += 1;
            self.recovered.sequence = sequence;
            self.recovered.term = term;
            self.recovered.revision = revision;
            self.replayed_bytes += header.frame_bytes();
        }
        self.settle(&segment.path)?;
        Ok(reader)
    }

    /// Examines the bytes after the last valid frame, makes that frame durable, and returns the
    /// segment for new frames.
    fn settle_end(
        &mut self,
        segment: &SegmentFile,
        mut reader: SegmentReader<'_>,
    ) -> Result<ActiveSegment, OpenError> {
        let (end, expected) = (reader.offset, reader.expected);
        if expected <= self.recovered.checkpoint_sequence {
            let reason = format!(
                "the log ends before frame {expected}, but the checkpoint includes frame {}",
                self.recovered.checkpoint_sequence
            );
            return Err(OpenError::corrupt(&segment.path, end, &reason));
        }
        let salt = segment.header.salt;
        let judged = tail::classify(&mut reader.window, salt, end, expected);
        let tail = judged.named("read", &segment.path)?;
        match &tail {
            Tail::Damaged(reason) => return Err(OpenError::corrupt(&segment.path, end, reason)),
            Tail::Unfinished(bytes) => self.recovered.tail_bytes_cut = *bytes,
            Tail::Clean => {}
        }
        self.dirs.remove_spares()?;
        if end == FIRST_FRAME && tail == Tail::Clean {
            let file = self.dirs.open(&segment.path)?;
            return Ok(ActiveSegment::reuse(segment.path.clone(), segment.header, file));
        }
        rewrite_last_commit(segment, &mut reader)?;
        let start = SegmentStart {
            ids: self.ids,
            salt: random_salt(),
            first_sequence: expected,
            revision: self.recovered.revision,
            created_at: self.options.clock.wall(),
            bytes: self.options.segment_bytes,
        };
        let active = ActiveSegment::create(self.dirs, None, &start)?;
        if active.path != segment.path {
            // Releases the reserved space. Recovery does not depend on it, because the new segment
            // shows where this one ends.
            segment.file.set_len(end).named("truncate", &segment.path)?;
        }
        Ok(active)
    }
}

/// Rewrites and syncs the last commit. If an earlier process failed to sync it, the operating
/// system may show its pages without ever writing them.
fn rewrite_last_commit(
    segment: &SegmentFile,
    reader: &mut SegmentReader<'_>,
) -> Result<(), OpenError> {
    let (start, end) = (reader.commit_at, reader.offset);
    if start == end || reader.closed {
        return Ok(());
    }
    let length = usize::try_from(end - start).unwrap_or(usize::MAX);
    let commit = reader.window.at(start, length).named("read", &segment.path)?;
    segment.file.write_all_at(start, commit).named("write", &segment.path)?;
    segment.file.sync_data().named("sync", &segment.path)?;
    Ok(())
}
