//! A leaf of the index: neighbouring keys, with what is needed to count them quickly.

use super::key_history::KeyHistory;
use super::sorted::{Keyed, Sorted};
use crate::record::IndexRecord;
use crate::types::Revision;

/// Invariant: never empty; all keys are at or above the fence, and below the next leaf's.
#[derive(Debug)]
pub(super) struct Leaf {
    fence: Box<[u8]>,
    entries: Sorted<KeyHistory>,
    /// The number of keys whose newest version is not a tombstone.
    live: usize,
    /// No version is newer.
    newest: Revision,
}

impl Keyed for Leaf {
    fn key(&self) -> &[u8] {
        &self.fence
    }
}

impl Leaf {
    /// Creates a leaf after the keys up to `below`. The fence is the shortest prefix that separates
    /// them. With the lowest key as the fence, keys that arrive in descending order after a full
    /// leaf would each get a new leaf, and after a full branch a new branch.
    pub(super) fn after(below: &[u8], entries: Sorted<KeyHistory>) -> Self {
        let lowest = entries.get(0).map_or(&[][..], KeyHistory::key);
        let shared = below.iter().zip(lowest).take_while(|(a, b)| a == b).count();
        let fence = lowest.iter().copied().take(shared + 1).collect();
        let mut leaf = Self { fence, entries, live: 0, newest: Revision::default() };
        leaf.summarize();
        leaf
    }

    /// Lowers the fence of the first leaf for a smaller key. A short fence avoids lowering it again
    /// for each further key.
    pub(super) fn lower_fence(&mut self, key: &[u8]) {
        let pairs = self.fence.iter().zip(key);
        let shared = pairs.take_while(|(a, b)| a == b).count();
        self.fence = key.iter().copied().take(shared).collect();
    }

    pub(super) fn entries(&self) -> &Sorted<KeyHistory> {
        &self.entries
    }

    /// For changes that keep the newest version of the key.
    pub(super) fn get_mut(&mut self, slot: usize) -> Option<&mut KeyHistory> {
        self.entries.get_mut(slot)
    }

    /// Adds a version at the position that a search returned. If the leaf was full, returns the
    /// next one.
    pub(super) fn push(&mut self, slot: Result<usize, usize>, record: IndexRecord) -> Option<Self> {
        let (is_live, revision) = (!record.is_tombstone(), record.mod_revision());
        let upper = match slot {
            Ok(slot) => {
                if let Some(entry) = self.entries.get_mut(slot) {
                    self.live -= usize::from(entry.live().is_some());
                    entry.push(record);
                }
                None
            }
            Err(slot) => self.entries.insert(slot, KeyHistory::new(record)),
        };
        let Some(upper) = upper else {
            self.live += usize::from(is_live);
            self.newest = self.newest.max(revision);
            return None;
        };
        self.summarize();
        let below = self.entries.as_slice().last()?;
        Some(Self::after(below.key(), upper))
    }

    pub(super) fn remove(&mut self, slot: usize) {
        self.live -= usize::from(self.entries.remove(slot).live().is_some());
    }

    pub(super) fn retain(&mut self, keep: impl FnMut(&mut KeyHistory) -> bool) {
        self.entries.retain(keep);
        self.summarize();
    }

    /// Appends the next leaf, whose keys are all above.
    pub(super) fn absorb(&mut self, next: Self) {
        self.entries.absorb(next.entries);
        self.live += next.live;
        self.newest = self.newest.max(next.newest);
    }

    /// The number of keys that existed at `revision`, if that is known without looking at each.
    pub(super) fn count_at(&self, revision: Revision) -> Option<usize> {
        (self.newest <= revision).then_some(self.live)
    }

    fn summarize(&mut self) {
        let entries = self.entries.as_slice();
        self.live = entries.iter().filter(|entry| entry.live().is_some()).count();
        let newest = entries.iter().map(|entry| entry.latest().mod_revision()).max();
        self.newest = newest.unwrap_or_default();
    }
}
