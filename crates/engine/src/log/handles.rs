//! Log handles for threads other than the writer.

use std::path::PathBuf;
use std::sync::{Arc, Weak};

use super::checkpoint;
use super::directories::read_header;
use super::follow::{FollowError, LogFollower};
use super::shared::Shared;
use super::side_file::{self, SavedTail};
use super::swap::Installation;
use super::throttle::Throttle;
use crate::entry::{DumpHead, DumpItem};
use crate::error::{IoFailure, OpenError};
use crate::format::{FileKind, VERSION_WITH_POINTERS};

/// Gives followers and installations access to the log. Does not keep the log open.
#[derive(Clone, Debug)]
pub struct Journal(pub(super) Weak<Shared>);

impl Journal {
    /// Follows the log from a sequence number, which may be the next one.
    pub fn follow(&self, from: u64) -> Result<LogFollower, FollowError> {
        LogFollower::new(&self.0.upgrade().ok_or(FollowError::Closed)?, from)
    }

    /// Saves the frames from `from` on in a separate file.
    pub(crate) fn save_tail(&self, from: u64) -> Result<SavedTail, FollowError> {
        side_file::keep(&self.0.upgrade().ok_or(FollowError::Closed)?, from)
    }

    /// Lists the side files; empty if the log is closed.
    pub(crate) fn side_files(&self) -> Result<Vec<PathBuf>, IoFailure> {
        self.0.upgrade().map_or(Ok(Vec::new()), |shared| side_file::list(&shared.dirs))
    }

    /// Creates the file of a dump that will be installed; `None` if the log is closed.
    pub(crate) fn begin_install(&self, head: &DumpHead) -> Option<Result<Installation, IoFailure>> {
        Some(Installation::create(self.0.upgrade()?, head))
    }
}

/// Log maintenance (retention, preallocation), run by a background thread. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Maintenance(pub(super) Arc<Shared>);

impl Maintenance {
    /// Fails if the log's directories were removed or replaced. Further writes would be lost.
    pub(crate) fn check_locks(&self) -> Result<(), IoFailure> {
        self.0.dirs.check_locks()
    }

    /// Removes expired checkpoints and segments, and prepares the next segment. An error only needs
    /// a log line: if the cause persists, the writer fails by itself.
    pub fn run(&self) -> Result<(), IoFailure> {
        // In this order, because on a full disk removed files make room for the next segment.
        self.0.remove_expired(&Throttle::On(Arc::clone(&self.0.clock)))?;
        self.0.prepare_spare()
    }

    /// The sequence numbers of the kept checkpoints, in order.
    pub(crate) fn checkpoints(&self) -> Vec<u64> {
        self.0.files().checkpoints.clone()
    }

    /// Passes on the items of a kept checkpoint, unless it cannot refer to value files.
    pub(crate) fn read_if_it_has_pointers(
        &self,
        sequence: u64,
        take: &mut dyn FnMut(DumpItem) -> Result<(), String>,
    ) -> Result<(), OpenError> {
        let path = self.0.dirs.checkpoint_path(sequence);
        let file = self.0.dirs.open(&path)?;
        let header = read_header(&*file, &path, FileKind::Checkpoint)?;
        if header.version >= VERSION_WITH_POINTERS {
            checkpoint::read(&*file, &path, &header, take)?;
        }
        Ok(())
    }

    /// Whether removed files remain on the disk because the time was up.
    pub(crate) fn has_more(&self) -> bool {
        !self.0.files().removed.is_empty()
    }
}
