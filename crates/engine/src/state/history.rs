//! All uncompacted changes in revision order, for watchers that catch up and for hashes.

use std::collections::VecDeque;

use crate::record::IndexRecord;
use crate::types::Revision;

/// One change of one key.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) record: IndexRecord,
    /// The key's previous version; `None` if it did not exist or is compacted.
    pub(crate) previous: Option<IndexRecord>,
}

/// Limits one read of the history, because it holds the lock and one response to a watcher contains
/// all of it.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) changes: Vec<Change>,
    looked_at: usize,
    bytes: usize,
}

impl Batch {
    const CHANGES_MAX: usize = 1_000;
    const BYTES_MAX: usize = 1 << 20;

    pub(crate) fn push(&mut self, change: Change) {
        self.bytes += change.record.size_bytes();
        self.changes.push(change);
    }

    pub(crate) fn is_full(&self) -> bool {
        let changes = self.looked_at.max(self.changes.len());
        changes >= Self::CHANGES_MAX || self.bytes >= Self::BYTES_MAX
    }
}

/// Changes from the compacted revision (inclusive) to the latest, ordered by revision and
/// sub-revision.
#[derive(Debug, Default)]
pub(crate) struct History {
    changes: VecDeque<Change>,
}

impl History {
    pub(crate) fn push(&mut self, change: Change) {
        self.changes.push_back(change);
    }

    /// Copies the matching changes from `from` through `through` until a batch is full. It contains
    /// whole revisions, and at least one if there is one. Returns the changes and the last revision
    /// that was read completely.
    pub(crate) fn read(
        &self,
        from: Revision,
        through: Revision,
        predicate: impl Fn(&IndexRecord) -> bool,
    ) -> (Vec<Change>, Revision) {
        let start = self.changes.partition_point(|change| change.record.mod_revision() < from);
        let mut batch = Batch::default();
        let mut last = Revision(from.0 - 1);
        for change in self.changes.range(start..) {
            let revision = change.record.mod_revision();
            if revision > through {
                break;
            }
            if revision != last && batch.is_full() {
                return (batch.changes, last);
            }
            last = revision;
            batch.looked_at += 1;
            if predicate(&change.record) {
                batch.push(change.clone());
            }
        }
        (batch.changes, through.max(last))
    }

    pub(crate) fn front(&self) -> Option<&Change> {
        self.changes.front()
    }

    pub(crate) fn pop_front(&mut self) -> Option<Change> {
        self.changes.pop_front()
    }

    pub(crate) fn get_mut(&mut self, at: usize) -> Option<&mut Change> {
        self.changes.get_mut(at)
    }

    /// The change with this revision and sub-revision.
    pub(crate) fn find_mut(&mut self, order: (Revision, u32)) -> Option<&mut Change> {
        let at = self.changes.binary_search_by_key(&order, |change| change.record.order()).ok()?;
        self.changes.get_mut(at)
    }

    /// Removes the changes that `keep` rejects, up to and including revision `through`.
    pub(crate) fn retain_through(
        &mut self,
        through: Revision,
        keep: impl Fn(&IndexRecord) -> bool,
    ) {
        let end = self.changes.partition_point(|change| change.record.mod_revision() <= through);
        let later = self.changes.split_off(end);
        self.changes.retain(|change| keep(&change.record));
        self.changes.extend(later);
    }

    /// Releases memory after many changes were removed.
    pub(crate) fn shrink(&mut self) {
        if self.changes.len() < self.changes.capacity() / 4 {
            self.changes.shrink_to(self.changes.len() * 2);
        }
    }
}
