//! Creating the files of a new store.

use std::time::Duration;

use super::checkpoint_file::CheckpointFile;
use super::directories::{Directories, LOCK, Listing};
use super::recovery::{Opened, Recovered, fresh};
use super::segment::{ActiveSegment, SegmentStart};
use super::shared::SegmentEntry;
use super::throttle::Throttle;
use crate::entry::{DumpHead, DumpItem};
use crate::error::{IoFailure, Named, OpenError};
use crate::format::dump::DumpOrigin;
use crate::format::{StoreIds, random_salt};
use crate::options::{LogLocation, Options};
use crate::role::MemberRole;
use crate::types::Revision;

/// A store that is being created from a dump, in empty directories. Until it is finished, the
/// directories contain a checkpoint without an identity, and opening them fails.
#[derive(Debug)]
pub(crate) struct NewStore {
    dirs: Directories,
    origin: DumpOrigin,
    head: DumpHead,
    file: CheckpointFile,
}

impl NewStore {
    /// Locks the directories, which must be empty, and starts the first checkpoint.
    pub(crate) fn begin(
        location: &LogLocation,
        cluster_id: u64,
        head: DumpHead,
        created_at: Duration,
    ) -> Result<Self, OpenError> {
        let dirs = Directories::lock(location)?;
        for dir in [&location.log_dir, &location.checkpoint_dir] {
            let names = location.vfs.list(dir).named("list", dir)?;
            if names.iter().any(|name| name != LOCK) {
                return Err(OpenError::NotEmpty { path: dir.clone() });
            }
        }
        let ids = StoreIds { cluster_id, ..StoreIds::random() };
        let origin = DumpOrigin { ids, created_at };
        let path = dirs.unfinished_checkpoint_path("restore");
        let file = CheckpointFile::create(&dirs, path, &origin, &head, Throttle::Off)?;
        Ok(Self { dirs, origin, head, file })
    }

    pub(crate) fn push(&mut self, item: &DumpItem) -> Result<(), IoFailure> {
        self.file.push(item)
    }

    /// The ids of the new store.
    pub(crate) fn ids(&self) -> StoreIds {
        self.origin.ids
    }

    /// Writes the checkpoint, the next segment, the role, and finally the ids, which complete the
    /// store.
    pub(crate) fn finish(
        mut self,
        options: &Options,
        member_role: &MemberRole,
    ) -> Result<(), IoFailure> {
        let Self { dirs, origin, head, file } = &mut self;
        file.finish()?;
        dirs.install(&file.path, &dirs.checkpoint_path(head.sequence))?;
        let start = SegmentStart {
            ids: origin.ids,
            salt: random_salt(),
            first_sequence: head.sequence + 1,
            revision: head.revision,
            created_at: origin.created_at,
            bytes: options.segment_bytes,
        };
        ActiveSegment::create(dirs, None, &start)?;
        member_role.write(dirs, origin.ids, origin.created_at)?;
        origin.ids.write(dirs, origin.created_at)
    }
}

/// Creates an empty store: its first segment, then its ids.
pub(super) fn empty(
    options: &Options,
    dirs: &Directories,
    listing: &Listing,
) -> Result<Opened, OpenError> {
    debug_assert!(!listing.has_ids_file && listing.segments.is_empty());
    let ids = StoreIds::random();
    let created_at = options.clock.wall();
    let start = SegmentStart {
        ids,
        salt: random_salt(),
        first_sequence: 1,
        revision: Revision(1),
        created_at,
        bytes: options.segment_bytes,
    };
    let active = ActiveSegment::create(dirs, None, &start)?;
    ids.write(dirs, created_at)?;
    Ok(Opened {
        ids,
        active,
        segments: vec![SegmentEntry { first_sequence: 1, created_at, bytes: start.bytes }],
        checkpoints: Vec::new(),
        dump_bytes: 0,
        has_pointers: false,
        replayed_bytes: 0,
        recovered: Recovered { first_cluster_id: ids.cluster_id, ..fresh() },
    })
}
