//! The state that the writer, checkpoints and maintenance of an open log share.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use super::checkpoint_due::CheckpointPolicy;
use super::directories::{Directories, SPARE_PREFIX};
use super::recent::Recent;
use super::retention::RetentionPolicy;
use super::segment::Spare;
use crate::clock::Clock;
use crate::error::IoFailure;
use crate::format::StoreIds;
use crate::options::{Options, Storage};

/// The shared state of an open log.
pub(crate) struct Shared {
    pub(crate) dirs: Directories,
    ids: Mutex<StoreIds>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) segment_bytes: u64,
    pub(crate) checkpoints: CheckpointPolicy,
    pub(crate) retention: RetentionPolicy,
    /// Whether checkpoints can refer to values in other files.
    pub(crate) has_value_files: bool,
    /// Held during the IO of creating and removing files. Taken before `files`.
    housekeeping: Mutex<()>,
    /// Never held during IO.
    files: Mutex<LogFiles>,
    /// The number of readers that need all segments. Changed with `housekeeping` held.
    segment_readers: AtomicUsize,
    /// The log is closing: remaining work should run at full speed.
    pub(crate) is_closing: AtomicBool,
    /// No other lock is taken while its lock is held.
    pub(crate) recent: Recent,
}

/// The existing files, and the length of the log.
#[derive(Debug, Default)]
pub(crate) struct LogFiles {
    /// In order. The last one is being written.
    pub(crate) segments: Vec<SegmentEntry>,
    /// Sequence numbers of the checkpoints, in order.
    pub(crate) checkpoints: Vec<u64>,
    /// The prepared file for the next segment, and the number of prepared files so far.
    pub(crate) spare: Option<Spare>,
    pub(crate) spares_made: u64,
    /// Renamed files that have yet to be removed.
    pub(crate) removed: Vec<PathBuf>,
    pub(crate) checkpoint_running: bool,
    /// The length of the log when the last checkpoint began, in bytes since recovery's checkpoint.
    pub(crate) checkpoint_at_bytes: u64,
    /// The sequence number at that time.
    pub(crate) checkpoint_at_sequence: u64,
    /// The length of the last checkpoint.
    pub(crate) dump_bytes: u64,
    /// Whether the last checkpoint is complete although values are in files, or the other way
    /// round. Reset when the next one begins.
    pub(crate) is_of_other_engine: bool,
    /// Whether only the last checkpoint is kept, so that value files are not needed any more.
    pub(crate) is_last_alone: bool,
    /// The largest size of the state since it last shrank to its half, if values are in files.
    pub(crate) largest_bytes: u64,
    /// The checkpoints that must follow until none refers to the files of removed values.
    pub(crate) checkpoints_for_space: usize,
    /// Number of replacements of the state. A checkpoint of an older state is discarded.
    pub(crate) epoch: u64,
    /// Number of earlier histories. A follower reads only one history.
    pub(crate) histories_before: u64,
    /// Number of installations that were started.
    pub(crate) installations: u64,
}

impl LogFiles {
    /// Marks a running checkpoint as obsolete, because the state is being replaced.
    pub(crate) fn forget_checkpoint_running(&mut self) {
        self.epoch += 1;
        self.checkpoint_running = false;
    }
}

/// One segment of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentEntry {
    pub(crate) first_sequence: u64,
    pub(crate) created_at: Duration,
    pub(crate) bytes: u64,
}

impl Shared {
    pub(crate) fn new(
        dirs: Directories,
        ids: StoreIds,
        options: &Options,
        files: LogFiles,
        durable_sequence: u64,
    ) -> Self {
        Self {
            dirs,
            ids: Mutex::new(ids),
            clock: Arc::clone(&options.clock),
            segment_bytes: options.segment_bytes,
            checkpoints: CheckpointPolicy::new(options),
            retention: RetentionPolicy::new(options),
            has_value_files: matches!(options.storage, Storage::Disk(_)),
            housekeeping: Mutex::new(()),
            files: Mutex::new(files),
            segment_readers: AtomicUsize::new(0),
            is_closing: AtomicBool::new(false),
            recent: Recent::new(durable_sequence),
        }
    }

    /// Changes when the dump of another store is installed.
    pub(crate) fn ids(&self) -> StoreIds {
        *self.ids.lock()
    }

    pub(crate) fn set_ids(&self, ids: StoreIds) {
        *self.ids.lock() = ids;
    }

    /// Held during the IO of every thread except the writer that names or removes files.
    pub(crate) fn housekeeping(&self) -> MutexGuard<'_, ()> {
        self.housekeeping.lock()
    }

    /// Prevents the removal of segments until the result is dropped.
    pub(crate) fn hold_segments(&self, _housekeeping: &MutexGuard<'_, ()>) -> HeldSegments<'_> {
        self.segment_readers.fetch_add(1, Ordering::Relaxed);
        HeldSegments(self)
    }

    pub(crate) fn files(&self) -> MutexGuard<'_, LogFiles> {
        self.files.lock()
    }

    /// Whether a reader currently needs all segments.
    pub(crate) fn segments_are_held(&self) -> bool {
        self.segment_readers.load(Ordering::Relaxed) > 0
    }

    /// Prepares the file for the next segment, if there is none.
    pub(crate) fn prepare_spare(&self) -> Result<(), IoFailure> {
        let _housekeeping = self.housekeeping.lock();
        let number = {
            let mut files = self.files();
            if files.spare.is_some() {
                return Ok(());
            }
            files.spares_made += 1;
            files.spares_made
        };
        let spare =
            Spare::create(&self.dirs, &format!("{SPARE_PREFIX}{number}"), self.segment_bytes)?;
        self.files().spare = Some(spare);
        Ok(())
    }
}

/// A guard that prevents the removal of segments; see [`Shared::hold_segments`].
pub(crate) struct HeldSegments<'a>(&'a Shared);

impl Drop for HeldSegments<'_> {
    fn drop(&mut self) {
        self.0.segment_readers.fetch_sub(1, Ordering::Relaxed);
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").field("files", &self.dirs).finish_non_exhaustive()
    }
}
