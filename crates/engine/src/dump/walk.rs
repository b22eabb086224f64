//! Reading the state at one revision, a slice at a time, while writes and compactions continue.

use std::sync::Arc;

use super::pins::{Pin, PinLost};
use crate::entry::{DumpHead, DumpItem};
use crate::record::IndexRecord;
use crate::state::{KeyHistory, Published, State};
use crate::store::Core;
use crate::values::OpenFiles;

/// Keys read before the writer may take the lock.
const SLICE_KEYS: usize = 1_024;

/// How much history a dump includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    /// All history that `HashKV` covers.
    History,
    /// Only the live versions, as after a compaction at this revision.
    Live,
}

/// One pass over users and roles, the alarms, the leases and the keys.
#[derive(Debug)]
pub(crate) struct Walk {
    head: DumpHead,
    extent: Extent,
    /// Users, roles, alarms and leases as of the beginning.
    first: Vec<DumpItem>,
    /// The next key.
    resume: Option<Box<[u8]>>,
    /// Generation of the state that is read.
    generation: u64,
    pin: Pin,
}

/// Why a walk cannot begin or continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WalkEnd {
    /// Too many dumps are open.
    #[error("too many dumps are open")]
    TooMany,
    /// A panic left the state inconsistent.
    #[error("a panic interrupted a change of the state")]
    HalfDone,
    /// The walk was idle, and a compaction needed the history.
    #[error("it was idle for too long and blocked a compaction")]
    GivenUp,
    /// The state was replaced by another.
    #[error("the state was replaced")]
    Replaced,
}

impl Walk {
    /// Begins a walk over the published state.
    pub(crate) fn begin(core: &Core, state: &State, extent: Extent) -> Result<Self, WalkEnd> {
        if state.is_half_done() {
            return Err(WalkEnd::HalfDone);
        }
        let Published { revision, compact_revision, sequence } = state.published;
        let pin = Arc::clone(&core.pins).hold(compact_revision, core.clock.monotonic());
        let pin = pin.ok_or(WalkEnd::TooMany)?;
        let auth = state.auth.published().contents().into_iter().map(DumpItem::Auth);
        let alarms = state.alarms.published().map(DumpItem::Alarm);
        let leases = state.leases.all_published(sequence).map(|(id, lease)| DumpItem::Lease {
            id,
            ttl_s: lease.ttl_s,
            expires_at: lease.expires_at,
        });
        let compact_revision = match extent {
            Extent::History => compact_revision,
            Extent::Live => revision,
        };
        Ok(Self {
            head: DumpHead { sequence, term: core.term(), revision, compact_revision },
            extent,
            first: auth.chain(alarms).chain(leases).collect(),
            resume: Some(Box::default()),
            generation: state.generation,
            pin,
        })
    }

    pub(crate) fn head(&self) -> &DumpHead {
        &self.head
    }

    /// Returns users, roles, alarms and leases, once.
    pub(crate) fn take_first(&mut self) -> Vec<DumpItem> {
        std::mem::take(&mut self.first)
    }

    /// Returns the next items for a checkpoint, or `None` after the last. Records can be without
    /// their values. An error repeats on the next call, so that it cannot be mistaken for the end.
    pub(crate) fn next(&mut self, core: &Core) -> Result<Option<Vec<DumpItem>>, WalkEnd> {
        Ok(self.next_with_files(core)?.map(|(items, _files)| items))
    }

    /// Like [`Walk::next`], with the files that contain the values.
    pub(crate) fn next_with_files(
        &mut self,
        core: &Core,
    ) -> Result<Option<(Vec<DumpItem>, OpenFiles)>, WalkEnd> {
        if !self.first.is_empty() {
            return Ok(Some((self.take_first(), OpenFiles::default())));
        }
        let Some(from) = self.resume.clone() else { return Ok(None) };
        let state = core.state.read();
        self.check(core, &state)?;
        let mut items = Vec::new();
        let mut entries = state.index.range(&from, None);
        for entry in entries.by_ref().take(SLICE_KEYS) {
            read_key(entry, &self.head, self.extent, &mut items);
        }
        self.resume = entries.next().map(|entry| entry.key().into());
        Ok(Some((items, state.values.files())))
    }

    /// Checks that the state still has everything at the walk's revision, and marks the walk as read.
    pub(crate) fn check(&self, core: &Core, state: &State) -> Result<(), WalkEnd> {
        if state.generation != self.generation {
            return Err(WalkEnd::Replaced);
        }
        if state.is_half_done() {
            return Err(WalkEnd::HalfDone);
        }
        self.pin.touch(core.clock.monotonic()).map_err(|PinLost| WalkEnd::GivenUp)
    }
}

/// Collects the versions of a key that belong to a dump. Compacted versions are left out even if
/// they are still in memory, so a dump does not depend on the progress of a compaction. The last
/// compacted version is kept. A tombstone is kept only at the compacted revision itself, for a
/// watch that starts there.
pub(crate) fn read_key(
    history: &KeyHistory,
    head: &DumpHead,
    extent: Extent,
    items: &mut Vec<DumpItem>,
) {
    let compacted = head.compact_revision;
    let stays = |record: &&IndexRecord| {
        let watched = extent == Extent::History && record.mod_revision() == compacted;
        !record.is_tombstone() || watched
    };
    let known = history.versions().filter(|r| r.mod_revision() <= head.revision);
    let (mut base, mut newer) = (None, Vec::new());
    for record in known {
        if record.mod_revision() <= compacted {
            base = Some(record);
        } else {
            newer.push(record);
        }
    }
    let kept = base.filter(stays).into_iter().chain(newer);
    items.extend(kept.cloned().map(IndexRecord::into_record).map(DumpItem::Record));
}
