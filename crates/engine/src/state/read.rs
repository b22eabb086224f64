//! Reading a range of keys at one revision.
//!
//! A range is read in slices, so that a long one does not block the writer. The lock is released
//! between two slices, and the scan continues after the last key at the same revision.

use std::cmp::Ordering;

use super::State;
use crate::error::Error;
use crate::record::{IndexRecord, Record};
use crate::types::{KeyRange, RangeRequest, RangeResult, Revision, SortOrder, SortTarget};
use crate::values::OpenFiles;

/// A [`KeyRange`] with etcd's special notations resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Span<'a> {
    /// One key.
    Key(&'a [u8]),
    /// From the first key up to the second one (exclusive), or to the last key. Empty if they are
    /// not in order.
    Interval(&'a [u8], Option<&'a [u8]>),
}

impl<'a> Span<'a> {
    pub(crate) fn of(range: &'a KeyRange) -> Self {
        match range.end.as_ref() {
            [] => Self::Key(&range.key),
            [0] => Self::Interval(&range.key, None),
            end => Self::Interval(&range.key, Some(end)),
        }
    }
}

/// A range read in progress.
#[derive(Debug)]
pub(crate) struct Scan<'a> {
    request: &'a RangeRequest,
    revision: Revision,
    /// The next key; `None` before the first slice.
    resume: Option<Box<[u8]>>,
    records_max: usize,
    records: Vec<IndexRecord>,
    /// With a sort order and a limit: only records that sort before this one can be in the result.
    cutoff: Option<IndexRecord>,
    count: i64,
}

impl<'a> Scan<'a> {
    /// `revision` must be resolved: not zero, not compacted and not in the future.
    pub(crate) fn new(request: &'a RangeRequest, revision: Revision) -> Self {
        let limit = usize::try_from(request.limit).unwrap_or(0);
        let records_max = match limit {
            _ if request.count_only => 0,
            0 => usize::MAX,
            _ if sorts(request) => usize::MAX,
            limit => limit.saturating_add(1),
        };
        Self {
            request,
            revision,
            resume: None,
            records_max,
            records: Vec::new(),
            cutoff: None,
            count: 0,
        }
    }

    pub(crate) fn revision(&self) -> Revision {
        self.revision
    }

    /// Reads up to `keys_max` more keys, or counts them in that number of leaves of the index.
    /// Returns true when the range is complete.
    pub(crate) fn slice(&mut self, state: &State, keys_max: usize) -> bool {
        let (from, end) = match Span::of(&self.request.range) {
            Span::Key(key) => {
                let version = state.index.get(key).and_then(|history| history.at(self.revision));
                self.take(state, version);
                return true;
            }
            Span::Interval(from, end) => (from, end),
        };
        let resume = self.resume.take();
        let from = resume.as_deref().unwrap_or(from);
        let mut parts = self.request.hidden.visible_parts(from, end);
        parts.all(|(from, end)| self.slice_interval(state, from, end, keys_max))
    }

    /// Returns true when the interval is complete, and otherwise sets `resume`.
    fn slice_interval(
        &mut self,
        state: &State,
        from: &[u8],
        end: Option<&[u8]>,
        keys_max: usize,
    ) -> bool {
        let mut entries = state.index.range_at(from, end, self.revision);
        for _ in 0..keys_max {
            if self.records.len() >= self.records_max {
                break;
            }
            let Some(entry) = entries.next() else { return true };
            self.take(state, entry.at(self.revision));
        }
        self.resume = entries.next().map(|entry| entry.key().into());
        if self.records.len() >= self.records_max
            && let Some(next) = self.resume.take()
        {
            // The rest is only counted.
            let (count, next) = state.index.count(&next, end, self.revision, keys_max);
            self.count += i64::try_from(count).unwrap_or(i64::MAX);
            self.resume = next;
        }
        self.resume.is_none()
    }

    /// Sorts and limits the result, and loads the values. `current` is the store's
    /// revision. `files` are those of the state after the last slice.
    pub(crate) fn finish(self, files: &OpenFiles, current: Revision) -> Result<RangeResult, Error> {
        let Self { request, mut records, count, .. } = self;
        if request.sort_target == SortTarget::Value {
            records = files.load_all(records)?.into_iter().map(IndexRecord::from).collect();
        }
        if request.sort_target != SortTarget::Key || request.sort_order == SortOrder::Descend {
            sort(&mut records, request);
        }
        let limit = usize::try_from(request.limit).unwrap_or(0);
        let more = limit > 0 && records.len() > limit;
        if more {
            records.truncate(limit);
        }
        let records = if request.keys_only {
            records.iter().map(IndexRecord::without_value).collect()
        } else {
            files.load_all(records)?
        };
        Ok(RangeResult { revision: current, records, count, more, keys_only: request.keys_only })
    }

    fn take(&mut self, state: &State, version: Option<&IndexRecord>) {
        let Some(kept) = version else { return };
        self.count += 1;
        let request = self.request;
        if self.records.len() < self.records_max
            && (!filters(request) || passes(request, kept))
            && self.cutoff.as_ref().is_none_or(|cutoff| order(request, kept, cutoff).is_lt())
        {
            self.records.push(state.values.recall(kept));
            self.discard_surplus();
        }
    }

    /// Bounds a sorted range by its limit. Values cannot be compared before they are loaded.
    fn discard_surplus(&mut self) {
        let Ok(limit @ 1..) = usize::try_from(self.request.limit) else { return };
        if self.records.len() / 2 > limit && self.request.sort_target != SortTarget::Value {
            sort(&mut self.records, self.request);
            // One more shows that the result is incomplete.
            self.records.truncate(limit + 1);
            self.cutoff = self.records.last().cloned();
        }
    }
}

impl State {
    /// Reads a whole range at once, for a transaction.
    pub(crate) fn range(
        &self,
        request: &RangeRequest,
        revision: Revision,
        current: Revision,
    ) -> Result<RangeResult, Error> {
        let mut scan = Scan::new(request, revision);
        scan.slice(self, usize::MAX);
        scan.finish(&self.values.files(), current)
    }

    /// The live keys of a range in the writer's view, in order.
    pub(crate) fn live_in(&self, range: &KeyRange) -> Vec<IndexRecord> {
        match Span::of(range) {
            Span::Key(key) => self.live(key).cloned().into_iter().collect(),
            Span::Interval(from, end) => self.index.live(from, end).cloned().collect(),
        }
    }
}

/// Whether the result must be sorted before the limit applies. With neither an order nor a
/// filter, etcd takes the first keys in key order, and sorts those.
fn sorts(request: &RangeRequest) -> bool {
    match request.sort_order {
        SortOrder::None => request.sort_target != SortTarget::Key && filters(request),
        SortOrder::Ascend => request.sort_target != SortTarget::Key,
        SortOrder::Descend => true,
    }
}

fn filters(request: &RangeRequest) -> bool {
    request.min_mod_revision != 0
        || request.max_mod_revision != 0
        || request.min_create_revision != 0
        || request.max_create_revision != 0
}

fn passes(request: &RangeRequest, record: &IndexRecord) -> bool {
    let within = |number: Revision, min: i64, max: i64| {
        (min == 0 || number.0 >= min) && (max == 0 || number.0 <= max)
    };
    within(record.mod_revision(), request.min_mod_revision, request.max_mod_revision)
        && within(
            record.create_revision(),
            request.min_create_revision,
            request.max_create_revision,
        )
}

/// The sort is stable, so equal records stay in key order. (etcd does not define their order.)
fn sort(records: &mut [IndexRecord], request: &RangeRequest) {
    records.sort_by(|a, b| order(request, a, b));
}

fn order(request: &RangeRequest, a: &IndexRecord, b: &IndexRecord) -> Ordering {
    let ascending = match request.sort_target {
        SortTarget::Key => a.key().cmp(b.key()),
        SortTarget::Version => a.version().cmp(&b.version()),
        SortTarget::CreateRevision => a.create_revision().cmp(&b.create_revision()),
        SortTarget::ModRevision => a.mod_revision().cmp(&b.mod_revision()),
        SortTarget::Value => a.complete().map(Record::value).cmp(&b.complete().map(Record::value)),
    };
    if request.sort_order == SortOrder::Descend { ascending.reverse() } else { ascending }
}
