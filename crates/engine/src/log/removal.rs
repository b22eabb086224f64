//! Removing expired files.
//!
//! Removing a large file at once takes tens of milliseconds, and a sync of the log would wait for
//! that. So the file is first renamed, so that recovery ignores it, and then truncated in small
//! steps. A follower that still reads it finds an early end and reports that its frames are gone.

use std::io;
use std::mem;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::shared::Shared;
use super::throttle::Throttle;
use crate::error::{IoFailure, Named};

/// How long one call truncates files while the store is running. The thread has other tasks.
const TURN: Duration = Duration::from_secs(1);

/// Bytes that one step truncates.
const PIECE_BYTES: u64 = if cfg!(test) { 64 << 10 } else { 8 << 20 };

impl Shared {
    /// Removes expired checkpoints and segments. The next call continues if the time is up or a
    /// file cannot be removed now.
    pub(crate) fn remove_expired(&self, throttle: &Throttle) -> Result<(), IoFailure> {
        self.mark_expired()?;
        let mut marked = mem::take(&mut self.files().removed);
        if marked.is_empty() {
            return Ok(());
        }
        let removed = self.remove_all(&mut marked, throttle);
        self.files().removed.append(&mut marked);
        removed
    }

    fn mark_expired(&self) -> Result<(), IoFailure> {
        let _housekeeping = self.housekeeping();
        let (checkpoints, segments) = {
            let files = self.files();
            let segments = if self.segments_are_held() {
                Vec::new()
            } else {
                self.retention.expired_segments(&files, self.clock.wall())
            };
            (self.retention.expired_checkpoints(&files), segments)
        };
        for sequence in checkpoints {
            let marked = if_exists(self.dirs.mark_removed(&self.dirs.checkpoint_path(sequence)))?;
            let mut files = self.files();
            files.checkpoints.retain(|kept| *kept != sequence);
            files.removed.extend(marked);
        }
        for sequence in segments {
            let marked = if_exists(self.dirs.mark_removed(&self.dirs.segment_path(sequence)))?;
            let mut files = self.files();
            files.segments.retain(|kept| kept.first_sequence != sequence);
            files.removed.extend(marked);
        }
        Ok(())
    }

    /// Removes the files. Those that remain stay in the list.
    fn remove_all(&self, paths: &mut Vec<PathBuf>, throttle: &Throttle) -> Result<(), IoFailure> {
        // A crash must not restore the old name of a truncated file.
        self.dirs.sync_dirs()?;
        let end = self.clock.monotonic() + TURN;
        while let Some(path) = paths.last() {
            if if_exists(self.cut(path, throttle, end))? == Some(false) {
                break;
            }
            if_exists(self.dirs.remove(path))?;
            paths.pop();
        }
        self.dirs.sync_dirs()
    }

    /// Truncates a file in steps, down to the last one, or at once if the store is closing. Returns
    /// false if the time was up first.
    fn cut(&self, path: &Path, throttle: &Throttle, end: Duration) -> Result<bool, IoFailure> {
        self.dirs.check_locks()?;
        let file = self.dirs.open(path)?;
        let mut left = file.len().named("look at", path)?;
        while left > PIECE_BYTES && throttle.is_on() && !self.is_closing.load(Ordering::Relaxed) {
            if self.clock.monotonic() >= end {
                return Ok(false);
            }
            let begun = throttle.begin();
            left -= PIECE_BYTES;
            file.set_len(left).named("cut", path)?;
            throttle.rest(begun);
        }
        Ok(true)
    }
}

/// Returns `None` if the file does not exist: it was already removed.
fn if_exists<T>(done: Result<T, IoFailure>) -> Result<Option<T>, IoFailure> {
    match done {
        Err(failure) if failure.source.kind() == io::ErrorKind::NotFound => Ok(None),
        done => done.map(Some),
    }
}

#[cfg(test)]
#[path = "removal_tests.rs"]
mod tests;
