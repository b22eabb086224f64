//! A sorted array of items with keys, which can be searched without reading the keys.
//!
//! Comparing with each key in memory would wait for memory at each step. So their heads are stored
//! next to each other: the eight bytes of each key after the prefix that all keys share. If heads
//! are equal, as for `/pods/here/a` and `/pods/here/b` next to `/pods/there/a`, checksums identify
//! the key. A search usually reads only the key that it finds.

use std::cmp::Ordering;
use std::ops::Range;

use crc32c::crc32c;

/// The maximum number of items. It is small in tests of this crate, so that few keys reach every
/// level of the index.
const LENGTH_MAX: usize = if cfg!(test) { 32 } else { 256 };

/// Heads compared one after the other. They fill two cache lines.
const STRIDE: usize = 16;

/// An item that is sorted by its key.
pub(crate) trait Keyed {
    /// The key. It must not change while the item is in the array.
    fn key(&self) -> &[u8];
}

/// Sorted items with the heads and checksums of their keys.
///
/// For the keys `/pods/a1`, `/pods/a2` and `/pods/b` the prefix is `/pods/` and the heads are `a1`,
/// `a2` and `b`, each as a big-endian number padded with zeros. Heads have the same order as the
/// keys, except that keys with a later difference have equal heads.
#[derive(Debug)]
pub(crate) struct Sorted<T> {
    /// A common prefix of all keys, not necessarily the longest.
    prefix: Box<[u8]>,
    heads: Vec<u64>,
    checksums: Vec<u16>,
    items: Vec<T>,
}

impl<T: Keyed> Sorted<T> {
    pub(crate) fn of(items: Vec<T>) -> Self {
        let prefix = Box::default();
        let mut new = Self { prefix, heads: Vec::new(), checksums: Vec::new(), items };
        new.compute();
        new
    }

    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    pub(crate) fn as_slice(&self) -> &[T] {
        &self.items
    }

    pub(crate) fn get(&self, slot: usize) -> Option<&T> {
        self.items.get(slot)
    }

    pub(crate) fn get_mut(&mut self, slot: usize) -> Option<&mut T> {
        self.items.get_mut(slot)
    }

    /// The position of a key, or where it would be inserted.
    pub(crate) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let Some(rest) = key.strip_prefix(&*self.prefix) else {
            return Err(if *key < *self.prefix { 0 } else { self.items.len() });
        };
        let head = head(rest);
        let start = below(&self.heads, head);
        let same = self.heads.get(start..).unwrap_or_default();
        let end = start + same.iter().take_while(|other| **other == head).count();
        if end - start > 1
            && let Some(slot) = self.slot_among(start..end, key)
        {
            return Ok(slot);
        }
        let same = self.items.get(start..end).unwrap_or_default();
        let found =
            same.binary_search_by(|item| compare_after_prefix(item, self.prefix.len(), rest));
        found.map(|slot| start + slot).map_err(|slot| start + slot)
    }

    /// Inserts an item at the position that [`Sorted::search`] returned. If the array was full,
    /// returns a new one that follows it. Ascending keys leave full arrays, not half-empty ones.
    pub(crate) fn insert(&mut self, slot: usize, item: T) -> Option<Self> {
        if self.len() < LENGTH_MAX {
            self.insert_within(slot, item);
            return None;
        }
        if slot == self.len() {
            return Some(Self::of(vec![item]));
        }
        let mut upper = Self::of(self.items.split_off(LENGTH_MAX / 2));
        self.compute();
        match slot.checked_sub(LENGTH_MAX / 2) {
            Some(upper_slot) => upper.insert_within(upper_slot, item),
            None => self.insert_within(slot, item),
        }
        Some(upper)
    }

    pub(crate) fn remove(&mut self, slot: usize) -> T {
        self.heads.remove(slot);
        self.checksums.remove(slot);
        self.items.remove(slot)
    }

    pub(crate) fn retain(&mut self, keep: impl FnMut(&mut T) -> bool) {
        self.items.retain_mut(keep);
        if self.heads.len() != self.items.len() {
            self.compute();
        }
    }

    /// Changes the key of an item, but not its position.
    pub(crate) fn change(&mut self, slot: usize, change: impl FnOnce(&mut T)) {
        self.items.get_mut(slot).map(change);
        self.compute();
    }

    /// Whether this array is small and can be merged with the next one.
    pub(crate) fn may_absorb(&self, next: &Self) -> bool {
        self.len() < LENGTH_MAX / 4 && self.len() + next.len() <= LENGTH_MAX / 2
    }

    /// Appends the items of the next array.
    pub(crate) fn absorb(&mut self, next: Self) {
        self.items.extend(next.items);
        self.compute();
    }

    /// The position of the key among these slots.
    fn slot_among(&self, mut slots: Range<usize>, key: &[u8]) -> Option<usize> {
        let checksum = checksum(key);
        slots.find(|&slot| {
            self.checksums.get(slot) == Some(&checksum)
                && self.items.get(slot).is_some_and(|item| item.key() == key)
        })
    }

    fn insert_within(&mut self, slot: usize, item: T) {
        let key = item.key();
        let head = key.strip_prefix(&*self.prefix).map(head);
        let checksum = checksum(key);
        self.items.insert(slot, item);
        match head {
            Some(head) => {
                self.heads.insert(slot, head);
                self.checksums.insert(slot, checksum);
            }
            None => self.compute(),
        }
    }

    /// Computes the prefix, the heads and the checksums.
    fn compute(&mut self) {
        self.heads.clear();
        self.checksums.clear();
        let (Some(first), Some(last)) = (self.items.first(), self.items.last()) else { return };
        let pairs = first.key().iter().zip(last.key());
        let shared = pairs.take_while(|(a, b)| a == b).count();
        self.prefix = first.key().iter().copied().take(shared).collect();
        for key in self.items.iter().map(Keyed::key) {
            self.heads.push(head(key.get(shared..).unwrap_or_default()));
            self.checksums.push(checksum(key));
        }
    }
}

fn compare_after_prefix(item: &impl Keyed, prefix_length: usize, rest: &[u8]) -> Ordering {
    item.key().get(prefix_length..).unwrap_or_default().cmp(rest)
}

/// The number of sorted heads below `head`.
///
/// A binary search would wait for memory at each step. This compares with the last heads of all
/// strides at once, and then within one stride.
fn below(heads: &[u64], head: u64) -> usize {
    let (strides, _) = heads.as_chunks::<STRIDE>();
    let start = STRIDE * strides.iter().filter(|[.., last]| *last < head).count();
    start + heads.iter().skip(start).take(STRIDE).filter(|other| **other < head).count()
}

fn head(rest: &[u8]) -> u64 {
    let padded = || {
        let mut bytes = [0; 8];
        bytes.iter_mut().zip(rest).for_each(|(byte, of_key)| *byte = *of_key);
        bytes
    };
    u64::from_be_bytes(rest.first_chunk().copied().unwrap_or_else(padded))
}

fn checksum(key: &[u8]) -> u16 {
    let [low, high, ..] = crc32c(key).to_le_bytes();
    u16::from_le_bytes([low, high])
}
