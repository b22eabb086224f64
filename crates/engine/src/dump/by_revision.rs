//! A dump whose versions are in the order of their writes, as in etcd's database.
//!
//! Versions up to the last compaction are only in the index, which is sorted by key. References to
//! them are collected and sorted first: 8 bytes for each key. All later versions are read from the
//! history, which has this order.

use std::fmt;
use std::sync::Arc;

use super::walk::{Extent, Walk};
use crate::entry::{DumpHead, DumpItem};
use crate::error::Error;
use crate::format::StoreIds;
use crate::record::{IndexRecord, Record};
use crate::store::Core;
use crate::types::Revision;

/// References that are copied at a time.
const SLICE_RECORDS: usize = 1_000;

/// The store at one revision, with all versions that `HashKV` covers. It can be read several times,
/// with the same result. Like a [`super::Dump`], it fails if it is not read for a minute and blocks
/// a compaction.
pub struct DumpByRevision {
    core: Arc<Core>,
    /// Keeps the history, and notices when the state is replaced.
    walk: Walk,
    small_items: Vec<DumpItem>,
    /// The kept versions up to the compaction, in order.
    compacted: Vec<IndexRecord>,
    next: Next,
}

#[derive(Clone, Copy, Debug)]
enum Next {
    Compacted(usize),
    Later(Revision),
}

impl DumpByRevision {
    /// Reads the whole index, so it takes a while for a large store.
    pub(crate) fn open(core: &Arc<Core>) -> Result<Self, Error> {
        core.check_open()?;
        let mut walk = Walk::begin(core, &core.state.read(), Extent::History)?;
        let compact_revision = walk.head().compact_revision;
        let (mut small_items, mut compacted) = (Vec::new(), Vec::new());
        while let Some(items) = walk.next(core)? {
            for item in items {
                match item {
                    // The order is stored next to the reference: reading it from the records while
                    // they are sorted would wait for memory.
                    DumpItem::Record(record) if record.mod_revision() <= compact_revision => {
                        compacted.push((record.order(), IndexRecord::from(record)));
                    }
                    DumpItem::Record(_) => {}
                    other => small_items.push(other),
                }
            }
        }
        compacted.sort_unstable_by_key(|(order, _)| *order);
        let mut compacted: Vec<_> = compacted.into_iter().map(|(_, record)| record).collect();
        compacted.shrink_to_fit();
        let next = Next::Compacted(0);
        Ok(Self { core: Arc::clone(core), walk, small_items, compacted, next })
    }

    /// The dump's revision and log position.
    #[must_use]
    pub fn head(&self) -> &DumpHead {
        self.walk.head()
    }

    /// The ids of the store.
    #[must_use]
    pub fn ids(&self) -> StoreIds {
        self.core.ids()
    }

    /// The items other than key versions: users and roles, alarms and leases.
    #[must_use]
    pub fn small_items(&self) -> &[DumpItem] {
        &self.small_items
    }

    /// Returns the next versions; none at the end. After that it begins again.
    pub fn take(&mut self) -> Result<Vec<Record>, Error> {
        self.core.check_open()?;
        let state = self.core.state.read();
        self.walk.check(&self.core, &state)?;
        let DumpHead { revision, compact_revision, .. } = *self.walk.head();
        if let Next::Compacted(from) = self.next {
            let rest = self.compacted.get(from..).unwrap_or_default();
            if !rest.is_empty() {
                let taken = rest.get(..SLICE_RECORDS.min(rest.len())).unwrap_or_default();
                self.next = Next::Compacted(from + taken.len());
                // Their values may have moved to another file.
                let current = |kept: &IndexRecord| state.version(kept.key(), kept.order()).cloned();
                let taken = taken.iter().map(|kept| current(kept).unwrap_or_else(|| kept.clone()));
                let (taken, files) = (taken.collect(), state.values.files());
                drop(state);
                return files.load_all(taken);
            }
            self.next = Next::Later(Revision(compact_revision.0 + 1));
        }
        if let Next::Later(from) = self.next
            && from <= revision
        {
            let (changes, last) = state.history.read(from, revision, |_| true);
            self.next = Next::Later(Revision(last.0 + 1));
            if !changes.is_empty() {
                let files = state.values.files();
                drop(state);
                return files.load_all(changes.into_iter().map(|change| change.record).collect());
            }
        }
        self.next = Next::Compacted(0);
        Ok(Vec::new())
    }
}

impl fmt::Debug for DumpByRevision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DumpByRevision").field("head", self.head()).finish_non_exhaustive()
    }
}
