//! All keys in order, with their versions.
//!
//! Three levels of sorted arrays: leaves of keys, branches of leaves, and the branches. An entry
//! contains no copy of its key, because the record has it. A `BTreeMap` would need one: 100 MB for
//! a million keys of 70 bytes. Each leaf has a fence, a lower bound of its keys.

use std::cmp::Ordering;

use super::key_history::KeyHistory;
use super::leaf::Leaf;
use super::sorted::{Keyed as _, Sorted};
use crate::record::IndexRecord;
use crate::types::Revision;

/// An ordered map from key to [`KeyHistory`].
#[derive(Debug, Default)]
pub(crate) struct Index {
    branches: Vec<Branch>,
}

/// Never empty.
type Branch = Sorted<Leaf>;

/// The position of a key, or where it would be inserted. Valid until the index changes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    branch: usize,
    leaf: usize,
    slot: Result<usize, usize>,
}

impl Index {
    pub(crate) fn find(&self, key: &[u8]) -> Position {
        let (branch, leaf) = self.locate(key);
        let slot = self.leaf(branch, leaf).map_or(Err(0), |leaf| leaf.entries().search(key));
        Position { branch, leaf, slot }
    }

    /// Like [`Index::find`], but fast for ascending keys after the last one.
    pub(crate) fn find_at_end(&self, key: &[u8]) -> Position {
        let branch = self.branches.len().saturating_sub(1);
        let leaf = self.branches.last().map_or(0, |branch| branch.len().saturating_sub(1));
        let entries = self.leaf(branch, leaf).map_or(&[][..], |leaf| leaf.entries().as_slice());
        let slot = match entries.last().map(|last| last.key().cmp(key)) {
            Some(Ordering::Less) => Err(entries.len()),
            Some(Ordering::Equal) => Ok(entries.len() - 1),
            Some(Ordering::Greater) | None => return self.find(key),
        };
        Position { branch, leaf, slot }
    }

    /// Like [`Index::find`], but fast for the key right after `before`.
    pub(crate) fn find_after(&self, before: Position, key: &[u8]) -> Position {
        let slot = before.slot.map_or_else(|slot| slot, |slot| slot + 1);
        let next = self.leaf(before.branch, before.leaf).and_then(|leaf| leaf.entries().get(slot));
        match next {
            Some(next) if next.key() == key => Position { slot: Ok(slot), ..before },
            _ => self.find(key),
        }
    }

    pub(crate) fn at(&self, position: Position) -> Option<&KeyHistory> {
        self.leaf(position.branch, position.leaf)?.entries().get(position.slot.ok()?)
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&KeyHistory> {
        self.at(self.find(key))
    }

    pub(crate) fn get_mut(&mut self, key: &[u8]) -> Option<&mut KeyHistory> {
        let Position { branch, leaf, slot } = self.find(key);
        self.branches.get_mut(branch)?.get_mut(leaf)?.get_mut(slot.ok()?)
    }

    /// Adds a version at the position that [`Index::find`] returned.
    pub(crate) fn push_at(&mut self, position: Position, record: IndexRecord) {
        let Some(branch) = self.branches.get_mut(position.branch) else {
            let leaf = Leaf::after(&[], Sorted::of(vec![KeyHistory::new(record)]));
            return self.branches.push(Sorted::of(vec![leaf]));
        };
        let is_below = |leaf: &Leaf| *record.key() < *leaf.key();
        if position.slot == Err(0) && branch.get(position.leaf).is_some_and(is_below) {
            branch.change(position.leaf, |leaf| leaf.lower_fence(record.key()));
        }
        let Some(leaf) = branch.get_mut(position.leaf) else { return };
        let Some(upper) = leaf.push(position.slot, record) else { return };
        if let Some(upper) = branch.insert(position.leaf + 1, upper) {
            self.branches.insert(position.branch + 1, upper);
        }
    }

    /// Removes a key with all its versions.
    pub(crate) fn remove(&mut self, key: &[u8]) {
        let Position { branch: at, leaf: leaf_at, slot } = self.find(key);
        let Some(branch) = self.branches.get_mut(at) else { return };
        let (Some(leaf), Ok(slot)) = (branch.get_mut(leaf_at), slot) else { return };
        leaf.remove(slot);
        if leaf.entries().len() == 0 {
            branch.remove(leaf_at);
        } else {
            merge_leaf_if_small(branch, leaf_at);
        }
        self.merge_branch_if_small(at);
    }

    /// Removes the keys for which `keep` returns false, in order.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&mut KeyHistory) -> bool) {
        for branch in &mut self.branches {
            branch.retain(|leaf| {
                leaf.retain(&mut keep);
                leaf.entries().len() > 0
            });
            for leaf in 0..branch.len() {
                merge_leaf_if_small(branch, leaf);
            }
        }
        for branch in (0..self.branches.len()).rev() {
            self.merge_branch_if_small(branch);
        }
    }

    /// Entries from `from` up to `end` (exclusive), in key order; `None` means to the last.
    pub(crate) fn range<'a>(
        &'a self,
        from: &[u8],
        end: Option<&'a [u8]>,
    ) -> impl Iterator<Item = &'a KeyHistory> {
        self.range_in_leaves(from, end, |_| true)
    }

    /// Like [`Index::range`], but skips most of each leaf in which no key existed at `revision`.
    /// Queues and locks leave many of those behind until the next compaction.
    pub(crate) fn range_at<'a>(
        &'a self,
        from: &[u8],
        end: Option<&'a [u8]>,
        revision: Revision,
    ) -> impl Iterator<Item = &'a KeyHistory> {
        self.range_in_leaves(from, end, move |leaf| leaf.count_at(revision) != Some(0))
    }

    /// The newest version of each key in a range, unless it is a tombstone.
    pub(crate) fn live<'a>(
        &'a self,
        from: &[u8],
        end: Option<&'a [u8]>,
    ) -> impl Iterator<Item = &'a IndexRecord> {
        self.range_at(from, end, Revision(i64::MAX)).filter_map(KeyHistory::live)
    }

    fn range_in_leaves<'a>(
        &'a self,
        from: &[u8],
        end: Option<&'a [u8]>,
        is_needed: impl Fn(&Leaf) -> bool,
    ) -> impl Iterator<Item = &'a KeyHistory> {
        let start = self.find(from);
        let (Ok(slot) | Err(slot)) = start.slot;
        let mut leaves = self.leaves_from(start);
        let first = leaves.next().and_then(|leaf| leaf.entries().as_slice().get(slot..));
        let later = leaves.flat_map(move |leaf| {
            let entries = leaf.entries().as_slice();
            // The last entry lets the caller count the leaf, and stop or resume there.
            let skipped = if is_needed(leaf) { 0 } else { entries.len().saturating_sub(1) };
            entries.get(skipped..).unwrap_or_default()
        });
        let entries = first.unwrap_or_default().iter().chain(later);
        entries.take_while(move |entry| end.is_none_or(|end| entry.key() < end))
    }

    /// Counts the keys of a range that existed at `revision`, in about `leaves_max` leaves. Returns
    /// the key from which to continue if there are more.
    pub(crate) fn count(
        &self,
        from: &[u8],
        end: Option<&[u8]>,
        revision: Revision,
        leaves_max: usize,
    ) -> (usize, Option<Box<[u8]>>) {
        let is_below_end = |entry: &KeyHistory| end.is_none_or(|end| entry.key() < end);
        let exists = |entry: &&KeyHistory| is_below_end(entry) && entry.at(revision).is_some();
        let start = self.find(from);
        let (Ok(mut skip) | Err(mut skip)) = start.slot;
        let mut count = 0;
        for (looked_at, leaf) in self.leaves_from(start).enumerate() {
            let entries = leaf.entries().as_slice();
            if looked_at >= leaves_max {
                return (count, entries.first().map(|entry| entry.key().into()));
            }
            let is_whole = skip == 0 && entries.last().is_some_and(is_below_end);
            count += match leaf.count_at(revision).filter(|_| is_whole) {
                Some(existing) => existing,
                None => entries.iter().skip(skip).filter(exists).count(),
            };
            if !entries.last().is_some_and(is_below_end) {
                return (count, None);
            }
            skip = 0;
        }
        (count, None)
    }

    fn leaves_from(&self, start: Position) -> impl Iterator<Item = &Leaf> {
        let mut branches = self.branches.get(start.branch..).unwrap_or_default().iter();
        let first = branches.next().map_or(&[][..], Sorted::as_slice);
        first.iter().skip(start.leaf).chain(branches.flat_map(Sorted::as_slice))
    }

    /// The branch and the leaf of a key.
    fn locate(&self, key: &[u8]) -> (usize, usize) {
        let is_at_or_below =
            |branch: &Branch| branch.get(0).is_some_and(|leaf| *leaf.key() <= *key);
        let at = self.branches.partition_point(is_at_or_below).saturating_sub(1);
        let found = self.branches.get(at).map_or(Ok(0), |branch| branch.search(key));
        (at, found.unwrap_or_else(|after| after.saturating_sub(1)))
    }

    fn leaf(&self, branch: usize, leaf: usize) -> Option<&Leaf> {
        self.branches.get(branch)?.get(leaf)
    }

    /// Removes an empty branch, and merges a small one with the next.
    fn merge_branch_if_small(&mut self, at: usize) {
        match self.branches.get(at..) {
            Some([branch, ..]) if branch.len() == 0 => drop(self.branches.remove(at)),
            Some([branch, next, ..]) if branch.may_absorb(next) => {
                let next = self.branches.remove(at + 1);
                if let Some(branch) = self.branches.get_mut(at) {
                    branch.absorb(next);
                }
            }
            _ => {}
        }
    }
}

/// Merges a small leaf with the next one in its branch.
fn merge_leaf_if_small(branch: &mut Branch, at: usize) {
    let Some([leaf, next, ..]) = branch.as_slice().get(at..) else { return };
    if leaf.entries().may_absorb(next.entries()) {
        let next = branch.remove(at + 1);
        if let Some(leaf) = branch.get_mut(at) {
            leaf.absorb(next);
        }
    }
}

#[cfg(test)]
#[path = "index_tests.rs"]
mod tests;
