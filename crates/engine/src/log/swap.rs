//! Replacing the state on disk with a dump.
//!
//! The dump is written under a name that recovery removes. When it is complete, durable and
//! verified, it gets its final numbers and is renamed to `N.install` or `N.reseed`. From then on it
//! is valid. The remaining steps can be repeated: remove files that contradict it, create the next
//! segment, and rename the dump to an ordinary checkpoint. Opening a store that has such a file
//! completes these steps first.

use std::sync::Arc;

use super::Log;
use super::checkpoint;
use super::checkpoint_file::CheckpointFile;
use super::directories::{Directories, Listing, read_header};
use super::segment::{ActiveSegment, SegmentStart, Spare};
use super::shared::{SegmentEntry, Shared};
use super::throttle::Throttle;
use crate::entry::{DumpHead, DumpItem};
use crate::error::{Error, IoFailure, OpenError};
use crate::format::dump::DumpOrigin;
use crate::format::{FileKind, StoreIds, random_salt};
use crate::options::Options;

/// What happens to the log before an installed dump.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogBefore {
    /// It is kept like any log that a checkpoint covers, so that a restore can be undone. The
    /// dump's sequence number is above all of it.
    Kept,
    /// It is removed, because it may belong to another history.
    Removed,
}

/// A valid dump that does not have its final name yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Swap {
    /// The sequence number of the dump's last frame.
    pub(crate) sequence: u64,
    pub(crate) before: LogBefore,
}

/// A dump that is being installed. Leaves no file when it is dropped before that.
#[derive(Debug)]
pub(crate) struct Installation {
    shared: Arc<Shared>,
    file: CheckpointFile,
    bytes: u64,
    named: bool,
}

/// Why a dump was not installed.
#[derive(Debug)]
pub(crate) enum NotInstalled {
    /// The log is unchanged.
    Unchanged(IoFailure),
    /// It is unknown whether the dump is valid. Opening the store again decides it.
    Latched(Error),
}

impl Installation {
    pub(crate) fn create(shared: Arc<Shared>, head: &DumpHead) -> Result<Self, IoFailure> {
        let number = {
            let mut files = shared.files();
            files.installations += 1;
            files.installations
        };
        let path = shared.dirs.unfinished_checkpoint_path(&format!("install-{number}"));
        let origin = DumpOrigin { ids: shared.ids(), created_at: shared.clock.wall() };
        let file = CheckpointFile::create(&shared.dirs, path, &origin, head, Throttle::Off)?;
        Ok(Self { shared, file, bytes: 0, named: false })
    }

    /// Adds the next item. The head is written automatically.
    pub(crate) fn push(&mut self, item: &DumpItem) -> Result<(), IoFailure> {
        self.file.push(item)
    }

    /// Makes everything except the final numbers durable.
    pub(crate) fn finish(&mut self) -> Result<(), IoFailure> {
        self.bytes = self.file.finish()?;
        Ok(())
    }
}

impl Drop for Installation {
    fn drop(&mut self) {
        if !self.named {
            // A file that cannot be removed now is removed when the store is opened again.
            drop(self.shared.dirs.remove(&self.file.path));
        }
    }
}

impl Log {
    /// Makes a finished dump the state as of `head`, and continues the log after it. The buffer
    /// must be empty.
    pub(crate) fn install(
        &mut self,
        mut dump: Installation,
        ids: StoreIds,
        head: &DumpHead,
        before: LogBefore,
    ) -> Result<(), NotInstalled> {
        self.reject_if_latched().map_err(NotInstalled::Latched)?;
        assert_eq!(self.buffered, 0, "a dump is installed between two commits");
        let shared = Arc::clone(&self.shared);
        let origin = DumpOrigin { ids, created_at: shared.clock.wall() };
        dump.file.rewrite_preface(&origin, head).map_err(NotInstalled::Unchanged)?;
        let _housekeeping = shared.housekeeping();
        let (existing, spare) = {
            let mut files = shared.files();
            files.forget_checkpoint_running();
            // Before the removal, so that a follower notices it after each read.
            files.histories_before += u64::from(before == LogBefore::Removed);
            let segments = files.segments.iter().map(|segment| segment.first_sequence).collect();
            let checkpoints = files.checkpoints.clone();
            (Listing { segments, checkpoints, ..Listing::default() }, files.spare.take())
        };
        let start = SegmentStart {
            ids,
            salt: self.active.salt,
            first_sequence: head.sequence + 1,
            revision: head.revision,
            created_at: origin.created_at,
            bytes: shared.segment_bytes,
        };
        // From here until the end, it is unknown what is valid after a crash.
        dump.named = true;
        let swap = Swap { sequence: head.sequence, before };
        let pending = shared.dirs.swap_path(swap);
        let begun = shared
            .dirs
            .install(&dump.file.path, &pending)
            .and_then(|()| settle(&shared.dirs, &existing, &start, swap, spare));
        self.active = self.latch_on(begun).map_err(NotInstalled::Latched)?;
        shared.set_ids(ids);
        shared.recent.jump(head.sequence);
        self.continue_after(head, &start, dump.bytes, before);
        // For followers that began in the meantime.
        shared.files().histories_before += u64::from(before == LogBefore::Removed);
        Ok(())
    }

    fn continue_after(
        &mut self,
        head: &DumpHead,
        start: &SegmentStart,
        dump_bytes: u64,
        before: LogBefore,
    ) {
        let written = self.log_bytes();
        self.term = head.term;
        (self.sequence, self.durable_sequence) = (head.sequence, head.sequence);
        (self.revision, self.durable_revision) = (head.revision, head.revision);
        let mut files = self.shared.files();
        let stays = |sequence: u64| before == LogBefore::Kept && sequence <= head.sequence;
        files.segments.retain(|segment| stays(segment.first_sequence));
        files.checkpoints.retain(|sequence| stays(*sequence));
        files.segments.push(SegmentEntry {
            first_sequence: start.first_sequence,
            created_at: start.created_at,
            bytes: start.bytes,
        });
        files.checkpoints.push(head.sequence);
        files.dump_bytes = dump_bytes;
        files.is_of_other_engine = self.shared.has_value_files;
        files.checkpoint_at_bytes = written;
        files.checkpoint_at_sequence = head.sequence;
    }
}

/// Completes the installation of an earlier process.
pub(crate) fn finish_pending(
    options: &Options,
    dirs: &Directories,
    listing: Listing,
) -> Result<Listing, OpenError> {
    let Some(swap) = listing.pending_swap else { return Ok(listing) };
    let path = dirs.swap_path(swap);
    let file = dirs.open(&path)?;
    let header = read_header(&*file, &path, FileKind::Checkpoint)?;
    // A damaged dump must not cause the removal of other files.
    checkpoint::read(&*file, &path, &header, &mut |_| Ok(()))?;
    let start = SegmentStart {
        ids: header.ids,
        salt: random_salt(),
        first_sequence: swap.sequence + 1,
        revision: header.revision,
        created_at: options.clock.wall(),
        bytes: options.segment_bytes,
    };
    settle(dirs, &listing, &start, swap, None)?;
    Ok(dirs.list()?)
}

/// Completes an installation after the rename that makes the dump valid.
fn settle(
    dirs: &Directories,
    existing: &Listing,
    start: &SegmentStart,
    swap: Swap,
    spare: Option<Spare>,
) -> Result<ActiveSegment, IoFailure> {
    let goes = |other: &&u64| swap.before == LogBefore::Removed || **other > swap.sequence;
    for checkpoint in existing.checkpoints.iter().filter(goes) {
        dirs.remove(&dirs.checkpoint_path(*checkpoint))?;
    }
    for segment in existing.segments.iter().filter(goes) {
        dirs.remove(&dirs.segment_path(*segment))?;
    }
    dirs.sync_dirs()?;
    let active = ActiveSegment::create(dirs, spare, start)?;
    dirs.install(&dirs.swap_path(swap), &dirs.checkpoint_path(swap.sequence))?;
    Ok(active)
}
