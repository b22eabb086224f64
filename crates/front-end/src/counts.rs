//! The number of keys in a range, which every list with a limit returns.
//!
//! A count reads all keys of the range. So a server remembers the last ones, and corrects them by
//! the changes that the store keeps: a list of a million keys reads them once. A range that ends
//! like a remembered one reads only the keys before that.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, RandomState};

use bytes::{BufMut, Bytes, BytesMut};
use decube_engine::{Record, Revision};
use parking_lot::Mutex;
use tokio::sync::{Mutex as Turn, MutexGuard};

use crate::error::Error;
use crate::keys::{Keys, Span};
use crate::snapshot::{PAGE_OF_KEYS, Pages, Snapshot};

/// Remembered ranges, and the length of their keys.
const RANGES_MAX: usize = 1_000;
const KEY_BYTES_MAX: usize = 4_096;

/// More changes than this and the number of keys take longer to read than the keys.
const CHANGES_MAX: usize = 1_000;

/// Counts that read keys at the same time.
const TURNS: usize = 64;

/// A range of keys. Those with the same end are neighbours in their order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Interval {
    /// Exclusive; `None` includes the last key.
    end: Option<Bytes>,
    from: Bytes,
}

/// A number of keys at a revision.
#[derive(Clone, Copy)]
struct RangeCount {
    revision: Revision,
    count: usize,
}

pub(crate) struct Counts {
    cached: Mutex<CountCache>,
    turns: [Turn<()>; TURNS],
    hasher: RandomState,
}

#[derive(Default)]
struct CountCache {
    counts: BTreeMap<Interval, RangeCount>,
    /// All ranges, the oldest first.
    order: VecDeque<Interval>,
}

impl Default for Counts {
    fn default() -> Self {
        let turns = std::array::from_fn(|_| Turn::default());
        Self { cached: Mutex::default(), turns, hasher: RandomState::new() }
    }
}

impl Counts {
    /// The longest remembered range that is the last part of this one, or all of it.
    fn last_part(&self, whole: &Interval) -> Option<(Interval, RangeCount)> {
        let cached = self.cached.lock();
        let (part, counted) = cached.counts.range(whole..).next()?;
        let is_inside = part.end == whole.end && part.end.iter().all(|end| part.from <= *end);
        is_inside.then(|| (part.clone(), *counted))
    }

    /// Ranges with the same end are counted one after the other, so that each uses the last result.
    async fn turn(&self, interval: &Interval) -> Option<MutexGuard<'_, ()>> {
        let hash = usize::try_from(self.hasher.hash_one(&interval.end)).unwrap_or_default();
        Some(self.turns.get(hash % TURNS)?.lock().await)
    }

    fn remember(&self, interval: Interval, counted: RangeCount) {
        if interval.from.len() + interval.end.as_ref().map_or(0, Bytes::len) > KEY_BYTES_MAX {
            return;
        }
        let mut cached = self.cached.lock();
        if cached.counts.insert(interval.clone(), counted).is_none() {
            cached.order.push_back(interval);
        }
        if cached.order.len() > RANGES_MAX
            && let Some(oldest) = cached.order.pop_front()
        {
            cached.counts.remove(&oldest);
        }
    }
}

impl Snapshot {
    /// Counts the live keys of an interval at a revision that can be read.
    pub(crate) async fn count(
        &self,
        from: &[u8],
        end: Option<&[u8]>,
        revision: Revision,
    ) -> Result<usize, Error> {
        let counts = &self.storage.counts;
        let whole =
            Interval { end: end.map(Bytes::copy_from_slice), from: Bytes::copy_from_slice(from) };
        let is_cached = counts.last_part(&whole).is_some_and(|(part, _)| part == whole);
        let _turn = if is_cached { None } else { counts.turn(&whole).await };
        let count = if let Some((part, cached)) = counts.last_part(&whole)
            && let Some(rest) =
                self.correct(cached, Span::Interval(&part.from, end), revision).await?
        {
            self.count_keys(from, Some(part.from.as_ref()), revision).await? + rest
        } else {
            self.count_keys(from, end, revision).await?
        };
        counts.remember(whole, RangeCount { revision, count });
        Ok(count)
    }

    /// Remembers the count of the keys after a page that ends with this record.
    pub(crate) fn expect_next_page(
        &self,
        last: &Record,
        end: Option<&[u8]>,
        revision: Revision,
        count: usize,
    ) {
        let mut next = BytesMut::with_capacity(last.key().len() + 1);
        next.put_slice(last.key());
        next.put_u8(0);
        let interval = Interval { end: end.map(Bytes::copy_from_slice), from: next.freeze() };
        self.storage.counts.remember(interval, RangeCount { revision, count });
    }

    /// Returns the count at another revision, if the changes between them are few and still stored.
    async fn correct(
        &self,
        cached: RangeCount,
        span: Span<'_>,
        revision: Revision,
    ) -> Result<Option<usize>, Error> {
        let (first, last) = (cached.revision.min(revision), cached.revision.max(revision));
        let changes = usize::try_from(last.0 - first.0).unwrap_or(usize::MAX);
        if changes == 0 {
            return Ok(Some(cached.count));
        }
        let is_stored = first >= self.head.compact_revision && last <= self.head.revision;
        if !is_stored || changes > cached.count + CHANGES_MAX {
            return Ok(None);
        }
        let (mut created, mut deleted) = (0, 0);
        for (_, event) in self.events_between(first, last).await? {
            if span.contains(&event.key) {
                created += usize::from(!event.is_delete && event.replaced.is_none());
                deleted += usize::from(event.is_delete);
            }
        }
        let (more, less) =
            if revision > cached.revision { (created, deleted) } else { (deleted, created) };
        Ok((cached.count + more).checked_sub(less))
    }

    async fn count_keys(
        &self,
        from: &[u8],
        end: Option<&[u8]>,
        revision: Revision,
    ) -> Result<usize, Error> {
        if end == Some(from) {
            Ok(0)
        } else if revision == self.head.revision {
            self.count_latest(from, end).await
        } else {
            self.count_versions(from, end, revision).await
        }
    }

    async fn count_latest(&self, from: &[u8], end: Option<&[u8]>) -> Result<usize, Error> {
        let mut pages = Pages::new(self, self.storage.keys.latest_between(from, end));
        let mut count = 0;
        while let Some(page) = pages.next(PAGE_OF_KEYS, true).await? {
            count += page.len();
        }
        Ok(count)
    }

    async fn count_versions(
        &self,
        from: &[u8],
        end: Option<&[u8]>,
        revision: Revision,
    ) -> Result<usize, Error> {
        let mut pages = Pages::new(self, self.storage.keys.versions_between(from, end));
        let (mut count, mut last_key) = (0, Bytes::new());
        while let Some(page) = pages.next(PAGE_OF_KEYS, true).await? {
            for (stored, _) in page {
                if let Some((key, written, is_tombstone)) = Keys::parts_of_version(&stored)
                    && written <= revision
                    && key != last_key
                {
                    count += usize::from(!is_tombstone);
                    last_key = key;
                }
            }
        }
        Ok(count)
    }
}
