//! The store at one timestamp of its engine.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use decube_engine::{LeaseId, RangeRequest, RangeResult, Record, Revision, SortTarget};
use decube_key_value::{KeyValue, Scan, Timestamp};

use crate::counts::Counts;
use crate::error::Error;
use crate::keys::{Keys, Order, Range, Span};
use crate::selection::{records_needed, select};
use crate::values::{Event, Head, to_record};

/// Pairs in one page, and keys in a page without values.
const PAGE: u32 = 1_000;
pub(crate) const PAGE_OF_KEYS: u32 = 10_000;

/// An engine with the keys of one store.
#[derive(Clone)]
pub(crate) struct Storage {
    pub(crate) engine: Arc<dyn KeyValue>,
    pub(crate) keys: Keys,
    pub(crate) counts: Arc<Counts>,
}

/// A consistent view of the storage engine at one timestamp.
#[derive(Clone)]
pub(crate) struct Snapshot {
    pub(crate) storage: Storage,
    pub(crate) at: Timestamp,
    pub(crate) head: Head,
}

impl Storage {
    /// Reads the current head. Everything that was acknowledged before is in the snapshot.
    pub(crate) async fn snapshot(&self) -> Result<Snapshot, Error> {
        Ok(self.snapshot_with(Vec::new()).await?.0)
    }

    /// Reads the head and, in the same call, other keys of the engine.
    pub(crate) async fn snapshot_with(
        &self,
        mut keys: Vec<Bytes>,
    ) -> Result<(Snapshot, Vec<Option<Bytes>>), Error> {
        keys.push(self.keys.head());
        let at = self.engine.timestamp().await?;
        let mut values = self.engine.get(keys, at).await?;
        let head = values.pop().flatten().ok_or_else(|| Error::Unavailable {
            reason: "the storage cluster has no store with this prefix".into(),
        })?;
        Ok((Snapshot { storage: self.clone(), at, head: Head::decode(&head)? }, values))
    }
}

/// The records that a range finds, in key order, and the number of all its keys.
#[derive(Debug)]
pub(crate) struct RangeRecords {
    pub(crate) records: Vec<Record>,
    pub(crate) count: usize,
}

impl Snapshot {
    /// Handles a read; zero or less means the current revision.
    pub(crate) async fn range(&self, request: &RangeRequest) -> Result<RangeResult, Error> {
        let current = self.head.revision;
        let revision = if request.revision.0 > 0 { request.revision } else { current };
        self.check(revision)?;
        self.range_at(request, revision, current).await
    }

    /// Whether a read of this revision sees the latest versions.
    pub(crate) fn is_current(&self, revision: Revision) -> bool {
        revision.0 <= 0 || revision == self.head.revision
    }

    /// Serves a read of one key at the current revision, whose latest version is known.
    pub(crate) fn range_of_latest(
        &self,
        request: &RangeRequest,
        latest: Option<&Bytes>,
    ) -> Result<RangeResult, Error> {
        let found = RangeRecords::of(latest.map(to_record).transpose()?.into_iter().collect());
        Ok(select(request, found.records, found.count, self.head.revision))
    }

    /// Rejects revisions that cannot be read.
    pub(crate) fn check(&self, revision: Revision) -> Result<(), decube_engine::Error> {
        let Head { revision: current, compact_revision, .. } = self.head;
        if revision > current {
            Err(decube_engine::Error::FutureRevision { current })
        } else if revision < compact_revision {
            Err(decube_engine::Error::Compacted { compact_revision })
        } else {
            Ok(())
        }
    }

    /// Reads a revision that can be read. `current` is for the response.
    pub(crate) async fn range_at(
        &self,
        request: &RangeRequest,
        revision: Revision,
        current: Revision,
    ) -> Result<RangeResult, Error> {
        let found = match Span::of(&request.range) {
            Span::Key(key) if revision == self.head.revision => {
                let found = self.latest(vec![Bytes::copy_from_slice(key)]).await?;
                RangeRecords::of(found.into_iter().flatten().collect())
            }
            Span::Key(key) => {
                RangeRecords::of(self.version(key, revision).await?.into_iter().collect())
            }
            Span::Interval(from, end) => {
                return self.list(request, (from, end), revision, current).await;
            }
        };
        Ok(select(request, found.records, found.count, current))
    }

    async fn list(
        &self,
        request: &RangeRequest,
        (from, end): (&[u8], Option<&[u8]>),
        revision: Revision,
        current: Revision,
    ) -> Result<RangeResult, Error> {
        let (mut records, mut count) = (Vec::new(), 0);
        // The end of the first part that has unread keys, and the count up to there.
        let mut unfinished = None;
        let parts: Vec<_> = request.hidden.visible_parts(from, end).collect();
        for (from, end) in parts {
            let needed = records_needed(request).saturating_sub(records.len());
            let (mut found, is_complete) = if revision == self.head.revision {
                self.latest_between(from, end, needed).await?
            } else {
                self.versions_between(from, end, revision, needed).await?
            };
            count +=
                if is_complete { found.len() } else { self.count(from, end, revision).await? };
            if !is_complete {
                unfinished.get_or_insert((from, end, count));
            }
            records.append(&mut found);
        }
        let result = select(request, records, count, current);
        if let Some(last) = result.records.last()
            && let Some((from, end, count)) = unfinished
            && from <= last.key()
            && request.sort_target == SortTarget::Key
        {
            self.expect_next_page(last, end, revision, count.saturating_sub(result.records.len()));
        }
        Ok(result)
    }

    /// The latest versions of keys, in the order of the keys.
    pub(crate) async fn latest(&self, keys: Vec<Bytes>) -> Result<Vec<Option<Record>>, Error> {
        let Storage { engine, keys: layout, .. } = &self.storage;
        let keys = keys.iter().map(|key| layout.latest(key)).collect();
        let values = engine.get(keys, self.at).await?;
        values.iter().map(|value| value.as_ref().map(to_record).transpose()).collect()
    }

    /// The first latest versions of an interval, up to `needed`, and whether these are all.
    pub(crate) async fn latest_between(
        &self,
        from: &[u8],
        end: Option<&[u8]>,
        needed: usize,
    ) -> Result<(Vec<Record>, bool), Error> {
        let mut pages = Pages::new(self, self.storage.keys.latest_between(from, end));
        let mut records = Vec::new();
        while records.len() < needed {
            let limit = u32::try_from(needed - records.len()).unwrap_or(u32::MAX).min(PAGE);
            let Some(page) = pages.next(limit, false).await? else { return Ok((records, true)) };
            for (_, value) in &page {
                records.push(to_record(value)?);
            }
        }
        Ok((records, false))
    }

    /// The version of a key at a revision.
    async fn version(&self, key: &[u8], revision: Revision) -> Result<Option<Record>, Error> {
        let mut pages = Pages::new(self, self.storage.keys.versions_up_to(key, revision));
        let found = pages.next(1, false).await?.unwrap_or_default();
        let found = found.first().map(|(_, value)| to_record(value)).transpose()?;
        Ok(found.filter(|record| !record.is_tombstone()))
    }

    /// The first versions of an interval at a revision, up to `needed`, and whether these are all.
    async fn versions_between(
        &self,
        from: &[u8],
        end: Option<&[u8]>,
        revision: Revision,
        needed: usize,
    ) -> Result<(Vec<Record>, bool), Error> {
        let mut pages = Pages::new(self, self.storage.keys.versions_between(from, end));
        let (mut records, mut last_key) = (Vec::new(), Bytes::new());
        // Most keys have few versions. Pages grow for the others.
        let mut limit = u32::try_from(needed).unwrap_or(PAGE).min(PAGE);
        while records.len() < needed {
            limit = (2 * limit).min(PAGE);
            let Some(page) = pages.next(limit, false).await? else { return Ok((records, true)) };
            for (stored, value) in page {
                // The newest version is first.
                if let Some((key, written, is_tombstone)) = Keys::parts_of_version(&stored)
                    && written <= revision
                    && key != last_key
                {
                    last_key = key;
                    if !is_tombstone {
                        records.push(to_record(&value)?);
                    }
                }
            }
        }
        // Only these are sorted, if the request has a target without an order.
        records.truncate(needed);
        Ok((records, false))
    }

    /// The next changes after a revision, up to a limit but in whole revisions.
    pub(crate) async fn events_from(
        &self,
        next: Revision,
        limit: u32,
    ) -> Result<Vec<(Order, Event)>, Error> {
        let keys = &self.storage.keys;
        let end = |revision: Revision| keys.event((Revision(revision.0 + 1), 0));
        let range = (keys.event((next, 0)), end(self.head.revision));
        let mut events = self.events(range, limit).await?;
        if events.len() >= limit as usize
            && let Some((last, _)) = events.last()
        {
            let rest = (keys.event((last.0, last.1 + 1)), end(last.0));
            events.extend(self.events(rest, u32::MAX).await?);
        }
        Ok(events)
    }

    /// The changes after a revision, up to and including another one.
    pub(crate) async fn events_between(
        &self,
        after: Revision,
        last: Revision,
    ) -> Result<Vec<(Order, Event)>, Error> {
        let first = |after: Revision| self.storage.keys.event((Revision(after.0 + 1), 0));
        self.events((first(after), first(last)), u32::MAX).await
    }

    async fn events(&self, range: Range, limit: u32) -> Result<Vec<(Order, Event)>, Error> {
        let mut pages = Pages::new(self, range);
        let mut events = Vec::new();
        while events.len() < limit as usize
            && let Some(page) = pages.next(limit.min(PAGE), false).await?
        {
            for (key, value) in page {
                let order = self.storage.keys.order_of_event(&key).unwrap_or_default();
                events.push((order, Event::decode(&value)?));
            }
        }
        Ok(events)
    }

    /// The keys that are attached to a lease, in order.
    pub(crate) async fn attached(&self, id: LeaseId) -> Result<Vec<Bytes>, Error> {
        let keys = &self.storage.keys;
        let mut pages = Pages::new(self, keys.all_attached(id, &[]));
        let mut attached = Vec::new();
        while let Some(page) = pages.next(PAGE_OF_KEYS, true).await? {
            attached.extend(page.into_iter().map(|(key, _)| keys.key_of_attached(&key)));
        }
        Ok(attached)
    }
}

impl RangeRecords {
    fn of(records: Vec<Record>) -> Self {
        Self { count: records.len(), records }
    }
}

/// Reads a range of the engine page by page.
pub(crate) struct Pages<'a> {
    snapshot: &'a Snapshot,
    /// `None` after the last page.
    rest: Option<Range>,
}

impl<'a> Pages<'a> {
    pub(crate) fn new(snapshot: &'a Snapshot, range: Range) -> Self {
        Self { snapshot, rest: Some(range) }
    }

    /// The next page, or `None` if there are no more pairs.
    pub(crate) async fn next(
        &mut self,
        limit: u32,
        keys_only: bool,
    ) -> Result<Option<Vec<(Bytes, Bytes)>>, Error> {
        let Some((start, end)) = self.rest.take() else { return Ok(None) };
        let scan = Scan { start, end: end.clone(), limit, keys_only };
        let page = self.snapshot.storage.engine.scan(scan, self.snapshot.at).await?;
        if page.len() >= limit as usize
            && let Some((last, _)) = page.last()
        {
            let mut next = BytesMut::with_capacity(last.len() + 1);
            next.put_slice(last);
            next.put_u8(0);
            self.rest = Some((next.freeze(), end));
        }
        Ok(Some(page).filter(|page| !page.is_empty()))
    }
}
