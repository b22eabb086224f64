//! Recovery: rebuilding the acknowledged state from the files.
//!
//! It loads the newest valid checkpoint, then replays every frame after it. Any inconsistency is an
//! error that names the file and the offset, with one exception: the unfinished, unacknowledged
//! commit at the end of the log ([`super::tail`]). No file is changed before everything has been
//! read and verified.

mod applier;
mod checkpoints;
mod frames;

use std::path::{Path, PathBuf};

use self::applier::{Applier, ReplayError};
use super::directories::{Directories, Listing};
use super::segment::{ActiveSegment, SegmentFile};
use super::shared::SegmentEntry;
use super::{create, swap};
use crate::entry::Replay;
use crate::error::{Named, OpenError};
use crate::format::{FileHeader, StoreIds};
use crate::options::Options;
use crate::types::Revision;

/// A recovered store, before it becomes a [`super::Log`].
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) ids: StoreIds,
    pub(crate) active: ActiveSegment,
    pub(crate) segments: Vec<SegmentEntry>,
    pub(crate) checkpoints: Vec<u64>,
    /// Length of the loaded checkpoint.
    pub(crate) dump_bytes: u64,
    /// Whether its values are in files.
    pub(crate) has_pointers: bool,
    /// Length of the replayed frames.
    pub(crate) replayed_bytes: u64,
    pub(crate) recovered: Recovered,
}

/// The result of recovery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The sequence number of the loaded checkpoint; 0 for none.
    pub checkpoint_sequence: u64,
    /// The number of replayed frames.
    pub frames: u64,
    /// The last sequence number; 0 for a new store.
    pub sequence: u64,
    /// The term of the last frame or of the checkpoint; 1 for a new store.
    pub term: u64,
    /// The revision after the last frame or of the checkpoint; 1 for a new store.
    pub revision: Revision,
    /// Length of the unfinished commit that was truncated.
    pub tail_bytes_cut: u64,
    /// The cluster id that the store was created with. A standby takes over its primary's.
    pub first_cluster_id: u64,
    /// Damaged checkpoints that were renamed, each with its damage. The caller should log them.
    pub damaged_checkpoints: Vec<(PathBuf, String)>,
}

/// Recovers the store in these directories, or creates one if they are empty.
pub(crate) fn open(
    options: &Options,
    dirs: &Directories,
    replay: &mut dyn Replay,
) -> Result<Opened, OpenError> {
    Applier::run(replay, |applier| recover(options, dirs, applier))
}

fn recover(
    options: &Options,
    dirs: &Directories,
    applier: &mut Applier,
) -> Result<Opened, OpenError> {
    let listing = dirs.list()?;
    // An earlier process may have failed to sync the names that were just listed.
    dirs.sync_dirs()?;
    // In these cases a segment may be created before any replay.
    if listing.pending_swap.is_some() || listing.segments.is_empty() || !listing.has_ids_file {
        dirs.remove_spares()?;
    }
    let listing = swap::finish_pending(options, dirs, listing)?;
    let segments = open_segments(dirs, &listing)?;
    let ids = find_ids(dirs, &listing, &segments)?;
    let Some(ids) = ids else { return create::empty(options, dirs, &listing) };
    if !listing.has_ids_file {
        ids.write(dirs, options.clock.wall())?;
    }
    // An installed dump may belong to another cluster. The newest segment has its id.
    let cluster_id = segments.last().map(|segment| segment.header.ids.cluster_id);
    let cluster_id = cluster_id.unwrap_or(ids.cluster_id);
    let mut recovery = Recovery {
        options,
        dirs,
        ids: StoreIds { cluster_id, ..ids },
        applier,
        dump_bytes: 0,
        has_pointers: false,
        replayed_bytes: 0,
        recovered: fresh(),
    };
    for segment in &segments {
        recovery.check_ids(&segment.header, &segment.path)?;
    }
    recovery.remove_orphans(&listing)?;
    let damage = recovery.load_checkpoint(&listing, &segments)?;
    // If no log continues an older checkpoint, the damage of the newer one is the reason to report.
    let active = recovery.replay_log(segments.as_slice()).map_err(|e| damage.unwrap_or(e))?;
    recovery.rename_damaged()?;
    let mut opened = recovery.finish(active, &segments, listing.checkpoints)?;
    opened.recovered.first_cluster_id = ids.cluster_id;
    Ok(opened)
}

pub(super) fn fresh() -> Recovered {
    Recovered { term: 1, revision: Revision(1), ..Recovered::default() }
}

fn open_segments(dirs: &Directories, listing: &Listing) -> Result<Vec<SegmentFile>, OpenError> {
    let open = |first_sequence: &u64| {
        let segment = SegmentFile::open(&*dirs.vfs, dirs.segment_path(*first_sequence))?;
        if segment.header.sequence == *first_sequence {
            return Ok(segment);
        }
        let reason = "the sequence numbers in its header and its name differ";
        Err(OpenError::corrupt(&segment.path, 0, reason))
    };
    listing.segments.iter().map(open).collect()
}

/// The ids of the store; `None` if there is no store. Creating a store writes the ids last, so
/// without them there is at most one segment, which is empty.
fn find_ids(
    dirs: &Directories,
    listing: &Listing,
    segments: &[SegmentFile],
) -> Result<Option<StoreIds>, OpenError> {
    if listing.has_ids_file {
        return StoreIds::read(dirs).map(Some);
    }
    let (None, [] | [_]) = (listing.checkpoints.first(), segments) else {
        return Err(OpenError::corrupt(&dirs.ids_path(), 0, "the file is missing"));
    };
    let Some(first) = segments.first() else { return Ok(None) };
    let mut reader = first.frames();
    if first.header.sequence == 1 && reader.next()?.is_none() {
        return Ok(Some(first.header.ids));
    }
    Err(OpenError::corrupt(&dirs.ids_path(), 0, "the file is missing"))
}

struct Recovery<'a> {
    options: &'a Options,
    dirs: &'a Directories,
    ids: StoreIds,
    applier: &'a mut Applier,
    dump_bytes: u64,
    has_pointers: bool,
    replayed_bytes: u64,
    recovered: Recovered,
}

impl Recovery<'_> {
    /// Waits until everything read from a file is applied.
    fn settle(&mut self, path: &Path) -> Result<(), OpenError> {
        let settled = self.applier.settle();
        settled.map_err(|ReplayError { offset, reason }| OpenError::corrupt(path, offset, &reason))
    }

    fn check_ids(&self, header: &FileHeader, path: &Path) -> Result<(), OpenError> {
        if header.ids.member_id == self.ids.member_id {
            return Ok(());
        }
        Err(OpenError::corrupt(path, 0, "it belongs to another store than the file `identity`"))
    }

    fn finish(
        self,
        active: ActiveSegment,
        segments: &[SegmentFile],
        mut checkpoints: Vec<u64>,
    ) -> Result<Opened, OpenError> {
        checkpoints.retain(|sequence| *sequence <= self.recovered.checkpoint_sequence);
        let mut entries = Vec::new();
        for segment in segments.iter().filter(|segment| segment.path != active.path) {
            entries.push(SegmentEntry {
                first_sequence: segment.header.sequence,
                created_at: segment.header.created_at,
                bytes: segment.file.len().named("measure", &segment.path)?,
            });
        }
        entries.push(SegmentEntry {
            first_sequence: self.recovered.sequence + 1,
            created_at: self.options.clock.wall(),
            bytes: self.options.segment_bytes,
        });
        Ok(Opened {
            ids: self.ids,
            active,
            segments: entries,
            checkpoints,
            dump_bytes: self.dump_bytes,
            has_pointers: self.has_pointers,
            replayed_bytes: self.replayed_bytes,
            recovered: self.recovered,
        })
    }
}
