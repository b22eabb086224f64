//! Deciding when to write a checkpoint.

use super::shared::LogFiles;
use crate::options::Options;

/// A log of few, long entries may grow to this multiple of the normal threshold.
const DEFER_FACTOR: u64 = 4;

/// Closing a store writes a final checkpoint if the log since the last one is longer than a dump
/// divided by this number, because replaying log is slower than loading a dump.
const DUMP_PER_LOG: u64 = 4;

/// The minimum log between two checkpoints.
#[derive(Debug)]
pub(crate) struct CheckpointPolicy {
    bytes_min: u64,
    entries_min: u64,
    kept: usize,
}

/// The end of the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogEnd {
    /// Bytes since the recovered checkpoint.
    pub(crate) bytes: u64,
    /// The last durable sequence number.
    pub(crate) sequence: u64,
}

impl CheckpointPolicy {
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            bytes_min: options.checkpoint_bytes_min,
            entries_min: options.checkpoint_entries_min,
            kept: options.checkpoints_kept,
        }
    }

    /// Records the size of a state whose values are in files. If compactions have removed half of
    /// it, checkpoints follow that free the space: one to count what is used, and the kept ones.
    pub(crate) fn note_size(&self, files: &mut LogFiles, bytes: u64) {
        files.largest_bytes = files.largest_bytes.max(bytes);
        if files.largest_bytes - bytes > self.bytes_min.max(bytes) {
            files.largest_bytes = bytes;
            files.checkpoints_for_space = 1 + self.kept;
        }
    }

    /// Whether a checkpoint is due. `state_bytes` is the approximate size of a new one.
    ///
    /// A growing state is written whenever the log is as long as the last dump. After a compaction
    /// made the state smaller, a new dump is cheap, so the threshold is its smaller size. A dump of
    /// the other engine is replaced soon, because it is large or needs value files.
    pub(crate) fn is_due(&self, files: &LogFiles, end: LogEnd, state_bytes: u64) -> bool {
        let dump_bytes = files.dump_bytes.min(state_bytes);
        let frees_space =
            files.checkpoints_for_space > 0 && end.sequence > files.checkpoint_at_sequence;
        !files.checkpoint_running
            && (files.is_of_other_engine
                || frees_space
                || self.has_grown_by(dump_bytes, files, end))
    }

    /// Whether a final checkpoint would make the next start noticeably faster.
    pub(crate) fn saves_time(&self, files: &LogFiles, end: LogEnd, state_bytes: u64) -> bool {
        let dump_bytes = files.dump_bytes.min(state_bytes);
        self.has_grown_by(dump_bytes / DUMP_PER_LOG, files, end)
    }

    /// Whether the log has grown by more than `bytes` since the last checkpoint, and by more than
    /// the minimum.
    fn has_grown_by(&self, bytes: u64, files: &LogFiles, end: LogEnd) -> bool {
        let grown = end.bytes.saturating_sub(files.checkpoint_at_bytes);
        let entries = end.sequence.saturating_sub(files.checkpoint_at_sequence);
        let due = self.bytes_min.max(bytes);
        let put_off = entries < self.entries_min && grown / DEFER_FACTOR <= due;
        grown > due && !put_off
    }
}
