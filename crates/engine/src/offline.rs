//! Creating a new store from a dump and the rest of a log, while no store is running.
//!
//! The dump is loaded, and frames of its store's log can be replayed on top, up to a revision or a
//! time. The live keys are then written into empty directories.
//!
//! For the members of the lost store, the new store is like a promoted standby: it has a term of
//! its own, which began where its history separates from their logs.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::clock::Clock;
use crate::dump::{Extent, read_key};
use crate::entry::{DumpHead, DumpItem, Entry, Replay as _};
use crate::error::OpenError;
use crate::format::dump::{DumpDecoder, DumpError};
use crate::log::{Archive, NewStore, TERM_NONE, Written};
use crate::options::{LogLocation, Options};
use crate::role::{MemberRole, Role, TermStart};
use crate::state::{Loader, State};
use crate::types::Revision;
use crate::values::Values;
use crate::vfs::Vfs;

/// The target of a point-in-time restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplayTo {
    /// Up to and including this revision.
    Revision(Revision),
    /// Up to and including this wall time.
    Time(Duration),
}

/// How the revisions of a restored store are numbered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewNumbers {
    /// Far above all numbers that the lost store can have returned after the dump, with everything
    /// older compacted. No client sees an old revision with a new meaning.
    FarAbove,
    /// The numbers of the dump and the log.
    Kept,
}

/// A position in the history of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    /// The revision.
    pub revision: Revision,
    /// The sequence number.
    pub sequence: u64,
    /// Wall time of the entry, or of the dump.
    pub wall: Duration,
}

/// The result of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Created {
    /// The restored position.
    pub point: Point,
    /// The revision of the new store.
    pub revision: Revision,
    /// The cluster id of the dump.
    pub cluster_id: u64,
    /// A new member id.
    pub member_id: u64,
    /// Live keys.
    pub keys: u64,
    /// Live leases.
    pub leases: u64,
}

/// Why no store was created.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    /// The bytes are not a complete dump.
    #[error(transparent)]
    Dump(#[from] DumpError),
    /// A directory or a segment cannot be used.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The log belongs to another store than the dump.
    #[error("{} is the log of cluster {found:x}, but the snapshot is of cluster {expected:x}", path.display())]
    OtherCluster { path: PathBuf, found: u64, expected: u64 },
    /// Frames between the dump and the log are missing.
    #[error("the log begins after revision {}, but the snapshot ends at {}; use a later snapshot", begins.0, dump.0)]
    LogTooShort { begins: Revision, dump: Revision },
    /// The dump was created after the requested point.
    #[error("the snapshot is of revision {}, after the requested point; use an earlier one", dump.revision.0)]
    DumpTooNew { dump: Point },
    /// The data of another program contradicts itself.
    #[error("the data cannot be imported: {reason}")]
    Unfit { reason: String },
    /// The log ends before the requested point.
    #[error("the log reaches to revision {}, which is before the requested point", reached.revision.0)]
    LogEnds { reached: Point },
}

/// A dump, and the frames that are replayed on top of it.
pub struct OfflineRestore {
    clock: Arc<dyn Clock>,
    decoder: DumpDecoder,
    loader: Loader,
    head: Option<DumpHead>,
    /// The position after the last replayed frame.
    replayed: Option<Point>,
}

/// Far above all numbers that the store can have returned before it was lost.
const REVISIONS_ABOVE: i64 = 1_000_000_000;
const SEQUENCES_ABOVE: u64 = 1 << 40;

/// More than a store can write. Added for the age of the restored data, so that a restore also
/// starts above the stores of earlier restores, which can have had the same clients.
const REVISIONS_PER_S: i64 = 1_000_000;

/// More than all terms that can exist, because each one takes a promotion by an operator.
const TERMS_ABOVE: u64 = 1_000_000;

impl OfflineRestore {
    /// Begins a restore without a dump.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let (decoder, loader) = (DumpDecoder::new(), Loader::new(Values::default()));
        Self { clock, decoder, loader, head: None, replayed: None }
    }

    /// Takes the next bytes of the dump.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), OfflineError> {
        let Self { decoder, loader, head, .. } = self;
        Ok(decoder.feed(bytes, &mut |item| {
            if let DumpItem::Head(found) = &item {
                *head = Some(*found);
            }
            loader.item(item)
        })?)
    }

    /// Replays the log in a directory on top of the complete dump. Its store must not be running,
    /// and is not changed. If the log ends too early, the error contains how far it reaches.
    pub fn replay(
        &mut self,
        vfs: &dyn Vfs,
        log_dir: &Path,
        to: ReplayTo,
    ) -> Result<Point, OfflineError> {
        let dump = self.dump_point()?;
        if to.is_before(&dump) {
            return Err(OfflineError::DumpTooNew { dump });
        }
        let archive = Archive::open(vfs, log_dir)?;
        let expected = self.cluster_id()?;
        if let Some(found) = archive.cluster_id().filter(|found| *found != expected) {
            return Err(OfflineError::OtherCluster { path: log_dir.to_owned(), found, expected });
        }
        if let Some((_, begins)) = archive.first().filter(|(first, _)| *first > dump.sequence + 1) {
            return Err(OfflineError::LogTooShort { begins, dump: dump.revision });
        }
        let mut reached = dump;
        let mut passed = false;
        archive.read(dump.sequence, &mut |frame, Written { revision, wall }| {
            let point = Point { revision, sequence: frame.sequence, wall };
            if to.is_before(&point) {
                passed = true;
                return Ok(ControlFlow::Break(()));
            }
            // The result has no history, so there is nothing to compact.
            if !matches!(frame.entry, Entry::Compact { .. }) {
                self.loader.frame(frame)?;
            }
            reached = point;
            Ok(ControlFlow::Continue(()))
        })?;
        if !passed && to != ReplayTo::Revision(reached.revision) {
            return Err(OfflineError::LogEnds { reached });
        }
        self.replayed = Some(reached);
        Ok(reached)
    }

    /// Writes the live keys into the directories of these options, which must be empty.
    pub fn create(self, options: &Options, numbers: NewNumbers) -> Result<Created, OfflineError> {
        let dump = self.dump_point()?;
        let cluster_id = self.cluster_id()?;
        let point = self.replayed.unwrap_or(dump);
        let location = location_of(options);
        let state = self.loader.finish().map_err(OpenError::from)?;
        let now = self.clock.wall();
        let head = new_head(&point, self.head.unwrap_or_default().term, numbers, now);
        let store = NewStore::begin(location, cluster_id, head, now)?;
        let member_id = store.ids().member_id;
        let began =
            TermStart { term: head.term, raised_by: member_id, after_sequence: point.sequence };
        let member_role = MemberRole { role: Role::Standalone, terms: vec![began] };
        write(store, &state, &head, now)?.finish(options, &member_role).map_err(OpenError::from)?;
        Ok(Created {
            point,
            revision: head.revision,
            cluster_id,
            member_id,
            keys: state.size.keys as u64,
            leases: state.leases.len() as u64,
        })
    }

    /// The position of the dump. Fails if it is incomplete.
    fn dump_point(&self) -> Result<Point, OfflineError> {
        self.decoder.finish()?;
        let DumpHead { revision, sequence, .. } = self.head.unwrap_or_default();
        let wall = self.decoder.origin().map_or_default(|origin| origin.created_at);
        Ok(Point { revision, sequence, wall })
    }

    fn cluster_id(&self) -> Result<u64, OfflineError> {
        self.decoder.finish()?;
        Ok(self.decoder.origin().map_or(0, |origin| origin.ids.cluster_id))
    }
}

pub(crate) fn location_of(options: &Options) -> &LogLocation {
    options.storage.location().expect("a memory store has no directories")
}

impl ReplayTo {
    /// Whether the point is after the end of the replay.
    fn is_before(self, point: &Point) -> bool {
        match self {
            Self::Revision(expected) => expected < point.revision,
            Self::Time(expected) => expected < point.wall,
        }
    }
}

/// The head of the new store. Only live versions remain, as after a compaction. The term is new,
/// because this log does not continue the log of any earlier member. If the dump came from a
/// standby with writes of its own, its term is unknown.
fn new_head(point: &Point, term: u64, numbers: NewNumbers, now: Duration) -> DumpHead {
    let age_s = u32::try_from(now.saturating_sub(point.wall).as_secs()).unwrap_or(u32::MAX);
    let (revisions, sequences) = match numbers {
        NewNumbers::FarAbove => {
            (REVISIONS_ABOVE + REVISIONS_PER_S * i64::from(age_s), SEQUENCES_ABOVE)
        }
        NewNumbers::Kept => (0, 0),
    };
    let revision = Revision(point.revision.0 + revisions);
    DumpHead {
        sequence: point.sequence + sequences,
        term: if term == TERM_NONE { TERMS_ABOVE } else { term + 1 },
        revision,
        compact_revision: revision,
    }
}

/// Writes the users, roles, keys and leases. Every lease has its full TTL from `now`.
fn write(
    mut store: NewStore,
    state: &State,
    head: &DumpHead,
    now: Duration,
) -> Result<NewStore, OpenError> {
    for change in state.auth.published().contents() {
        store.push(&DumpItem::Auth(change.with_new_secret()))?;
    }
    for (id, lease) in state.leases.all_published(state.sequence) {
        let expires_at = now + Duration::from_secs(lease.ttl_s.unsigned_abs());
        store.push(&DumpItem::Lease { id, ttl_s: lease.ttl_s, expires_at })?;
    }
    let mut items = Vec::new();
    for history in state.index.range(b"", None) {
        read_key(history, head, Extent::Live, &mut items);
        for item in items.drain(..) {
            store.push(&item)?;
        }
    }
    Ok(store)
}
