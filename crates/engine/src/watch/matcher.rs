//! Finding the watchers of a key.
//!
//! Watchers of single keys are found by hash. Intervals are sorted by their first key, without
//! duplicates, as an implicit balanced tree: the middle node of a section stores the furthest end
//! in that section. Sections that end before a key are skipped.
//!
//! Such a tree is recomputed after each change. So the intervals are split into small blocks, each
//! with its own tree, and the blocks form another one.

use std::collections::HashMap;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::state::Span;
use crate::types::KeyRange;

const BLOCK_INTERVALS_MAX: usize = if cfg!(test) { 4 } else { 128 };

/// Finds the watchers whose ranges contain a key. Watchers are identified by numbers.
#[derive(Debug, Default)]
pub(crate) struct Matcher {
    keys: HashMap<Bytes, Watchers>,
    blocks: Vec<Block>,
    /// Whether `furthest_end` of the blocks must be recomputed.
    stale: bool,
}

/// The watchers of one range, usually one.
type Watchers = SmallVec<usize, 2>;

#[derive(Debug)]
struct Interval<T = Watchers> {
    from: Bytes,
    end: End,
    content: T,
    furthest_end: End,
}

/// Neighbouring intervals, never none, as the one interval that spans them.
type Block = Interval<Vec<Interval>>;

impl<T> Interval<T> {
    fn new(from: Bytes, end: End, content: T) -> Self {
        Self { from, furthest_end: end.clone(), end, content }
    }
}

impl Block {
    fn of(mut intervals: Vec<Interval>) -> Option<Self> {
        let end = refresh(&mut intervals)?.clone();
        Some(Self::new(intervals.first()?.from.clone(), end, intervals))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Before(Bytes),
    Open,
}

impl End {
    fn is_beyond(&self, key: &[u8]) -> bool {
        match self {
            Self::Before(end) => key < end.as_ref(),
            Self::Open => true,
        }
    }
}

impl Matcher {
    pub(crate) fn insert(&mut self, range: &KeyRange, watcher: usize) {
        let Some(end) = interval_end(range) else {
            self.keys.entry(range.key.clone()).or_default().push(watcher);
            return;
        };
        let (block, found) = self.search(range, &end);
        let interval = Interval::new(range.key.clone(), end, Watchers::from([watcher]));
        match found {
            Ok(at) => {
                if let Some(watchers) = self.watchers_mut(block, at) {
                    watchers.push(watcher);
                }
            }
            Err(at) => self.change_block(block, |intervals| intervals.insert(at, interval)),
        }
    }

    pub(crate) fn remove(&mut self, range: &KeyRange, watcher: usize) {
        let Some(end) = interval_end(range) else {
            if let Some(watchers) = self.keys.get_mut(&range.key) {
                remove_one(watchers, watcher);
                if watchers.is_empty() {
                    self.keys.remove(&range.key);
                }
            }
            return;
        };
        let (block, Ok(at)) = self.search(range, &end) else { return };
        let Some(watchers) = self.watchers_mut(block, at) else { return };
        remove_one(watchers, watcher);
        if watchers.is_empty() {
            self.change_block(block, |intervals| drop(intervals.remove(at)));
        }
    }

    /// Prepares [`Self::find`] after watchers were added or removed.
    pub(crate) fn settle(&mut self) {
        if self.stale {
            refresh(&mut self.blocks);
            self.stale = false;
        }
    }

    /// Calls `found` for each range that contains a key, with all its watchers. The same range
    /// always passes the same slice.
    pub(crate) fn find<'a>(&'a self, key: &[u8], mut found: impl FnMut(&'a [usize])) {
        debug_assert!(!self.stale, "call `settle` after adding or removing watchers");
        if let Some(watchers) = self.keys.get(key) {
            found(watchers);
        }
        stab(&self.blocks, key, &mut |block| stab(block, key, &mut |watchers| found(watchers)));
    }

    /// The block of an interval, and its position there or where it would be inserted.
    fn search(&self, range: &KeyRange, end: &End) -> (usize, Result<usize, usize>) {
        let order = |interval: &Interval| (&interval.from, &interval.end).cmp(&(&range.key, end));
        let is_at_or_below =
            |block: &Block| block.content.first().is_some_and(|first| order(first).is_le());
        let at = self.blocks.partition_point(is_at_or_below).saturating_sub(1);
        (at, self.blocks.get(at).map_or(Err(0), |block| block.content.binary_search_by(order)))
    }

    fn watchers_mut(&mut self, block: usize, at: usize) -> Option<&mut Watchers> {
        Some(&mut self.blocks.get_mut(block)?.content.get_mut(at)?.content)
    }

    /// Changes the intervals of a block, which is created, split or removed as needed.
    fn change_block(&mut self, at: usize, change: impl FnOnce(&mut Vec<Interval>)) {
        let old = self.blocks.get_mut(at).map(|block| std::mem::take(&mut block.content));
        let replaced = at..at + usize::from(old.is_some());
        let mut lower = old.unwrap_or_default();
        change(&mut lower);
        let is_full = lower.len() >= BLOCK_INTERVALS_MAX;
        let upper = if is_full { lower.split_off(lower.len() / 2) } else { Vec::new() };
        lower.shrink_to(2 * lower.len());
        self.blocks.splice(replaced, [lower, upper].into_iter().filter_map(Block::of));
        self.stale = true;
    }
}

/// `None` for a single key.
fn interval_end(range: &KeyRange) -> Option<End> {
    match Span::of(range) {
        Span::Key(_) => None,
        Span::Interval(_, None) => Some(End::Open),
        Span::Interval(_, Some(_)) => Some(End::Before(range.end.clone())),
    }
}

fn remove_one(watchers: &mut Watchers, watcher: usize) {
    if let Some(at) = watchers.iter().position(|other| *other == watcher) {
        watchers.swap_remove(at);
    }
}

fn refresh<T>(stretch: &mut [Interval<T>]) -> Option<&End> {
    let (left, rest) = stretch.split_at_mut(stretch.len() / 2);
    let (middle, right) = rest.split_first_mut()?;
    let furthest = refresh(left).max(refresh(right)).max(Some(&middle.end))?;
    if middle.furthest_end != *furthest {
        middle.furthest_end = furthest.clone();
    }
    Some(&middle.furthest_end)
}

fn stab<'a, T>(stretch: &'a [Interval<T>], key: &[u8], found: &mut impl FnMut(&'a T)) {
    let (left, rest) = stretch.split_at(stretch.len() / 2);
    let Some((middle, right)) = rest.split_first() else { return };
    if !middle.furthest_end.is_beyond(key) {
        return;
    }
    stab(left, key, found);
    if *middle.from <= *key {
        if middle.end.is_beyond(key) {
            found(&middle.content);
        }
        stab(right, key, found);
    }
}

#[cfg(test)]
#[path = "matcher_tests.rs"]
mod tests;
