//! The changes of a group of commands, over the snapshot that they are based on.
//!
//! Later commands of the group see the changes of earlier ones. Nothing is written before the whole
//! group is evaluated, so a draft can be dropped and evaluated again.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use decube_engine::{LeaseId, RangeRequest, RangeResult, Record, Revision, Version};
use decube_key_value::Write;

use crate::error::Error;
use crate::keys::{Order, Span};
use crate::leases::{LeaseChanges, Leases};
use crate::selection::{records_needed, select};
use crate::snapshot::{Snapshot, Storage};
use crate::values::{self, Event, Head};

/// Keys in one read, which has a time limit.
const FETCHED_MAX: usize = 5_000;

/// One change of one key.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) record: Record,
    /// The key's version before this revision; `None` if it was created now.
    pub(crate) previous: Option<Record>,
    /// The version that this one replaced; see [`Event`].
    pub(crate) replaced: Option<Order>,
}

/// The uncommitted changes of a group of commands, on top of a snapshot.
pub(crate) struct Draft {
    pub(crate) snapshot: Snapshot,
    pub(crate) head: Head,
    /// All changes, in order.
    pub(crate) changes: Vec<Change>,
    pub(crate) leases: LeaseChanges,
    /// The approximate size of the changes in the engine.
    pub(crate) size_bytes: usize,
    fetched: HashMap<Bytes, Option<Record>>,
    latest: BTreeMap<Bytes, Option<Record>>,
    attachments: BTreeMap<(LeaseId, Bytes), bool>,
    /// The revision that is being written, with the versions before it.
    open: Option<(Revision, HashMap<Bytes, Option<Record>>)>,
}

/// The fields of a put that do not follow from the key's state.
pub(crate) struct Put<'a> {
    pub(crate) key: &'a Bytes,
    pub(crate) value: &'a [u8],
    pub(crate) lease: LeaseId,
}

impl Draft {
    pub(crate) fn new(snapshot: Snapshot, leases: LeaseChanges) -> Self {
        let head = snapshot.head;
        Self {
            snapshot,
            head,
            changes: Vec::new(),
            leases,
            size_bytes: 0,
            fetched: HashMap::new(),
            latest: BTreeMap::new(),
            attachments: BTreeMap::new(),
            open: None,
        }
    }

    /// Begins a group with the keys that its commands will need.
    pub(crate) async fn with(
        storage: &Storage,
        leases: &Arc<Leases>,
        needed: Vec<Bytes>,
    ) -> Result<Self, Error> {
        let leases = LeaseChanges::new(Arc::clone(leases));
        let stored = needed.iter().map(|key| storage.keys.latest(key)).collect();
        let (snapshot, values) = storage.snapshot_with(stored).await?;
        let mut draft = Self::new(snapshot, leases);
        for (key, value) in needed.into_iter().zip(values) {
            draft.fetched.insert(key, value.as_ref().map(values::to_record).transpose()?);
        }
        Ok(draft)
    }

    async fn fetch(&mut self, keys: Vec<Bytes>) -> Result<(), Error> {
        for part in keys.chunks(FETCHED_MAX) {
            let found = self.snapshot.latest(part.to_vec()).await?;
            self.fetched.extend(part.iter().cloned().zip(found));
        }
        Ok(())
    }

    /// Reads the keys that are not known yet.
    pub(crate) async fn fetch_missing(&mut self, keys: &[Bytes]) -> Result<(), Error> {
        let is_cached =
            |key: &&Bytes| self.latest.contains_key(*key) || self.fetched.contains_key(*key);
        let missing = keys.iter().filter(|key| !is_cached(key)).cloned().collect();
        self.fetch(missing).await
    }

    /// The latest version of a key.
    pub(crate) async fn get(&mut self, key: &Bytes) -> Result<Option<Record>, Error> {
        if let Some(cached) = self.latest.get(key).or_else(|| self.fetched.get(key)) {
            return Ok(cached.clone());
        }
        self.fetch(vec![key.clone()]).await?;
        Ok(self.fetched.get(key).cloned().flatten())
    }

    /// All live keys of a range.
    pub(crate) async fn live_in(&mut self, span: Span<'_>) -> Result<Vec<Record>, Error> {
        let (from, end) = match span {
            Span::Key(key) => {
                return Ok(self.get(&Bytes::copy_from_slice(key)).await?.into_iter().collect());
            }
            Span::Interval(from, end) => (from, end),
        };
        let (records, _) = self.snapshot.latest_between(from, end, usize::MAX).await?;
        if !self.changes_any(span) {
            return Ok(records);
        }
        let mut live: BTreeMap<Bytes, Option<Record>> = records
            .into_iter()
            .map(|record| (Bytes::copy_from_slice(record.key()), Some(record)))
            .collect();
        let changed = self.latest.iter().filter(|(key, _)| span.contains(key));
        live.extend(changed.map(|(key, record)| (key.clone(), record.clone())));
        Ok(live.into_values().flatten().collect())
    }

    /// Executes a read within a transaction. Its revision was checked.
    pub(crate) async fn range(&mut self, request: &RangeRequest) -> Result<RangeResult, Error> {
        let current = self.revision();
        let span = Span::of(&request.range);
        if request.revision.0 > 0 {
            return self.snapshot.range_at(request, request.revision, current).await;
        }
        if !self.changes_any(span) {
            let latest = self.snapshot.head.revision;
            return self.snapshot.range_at(request, latest, current).await;
        }
        let mut records = self.live_in(span).await?;
        records.retain(|record| !request.hidden.contains(record.key()));
        let count = records.len();
        // Only these are sorted, if the request has a target without an order.
        records.truncate(records_needed(request));
        Ok(select(request, records, count, current))
    }

    fn changes_any(&self, span: Span<'_>) -> bool {
        match span {
            Span::Key(key) => self.latest.contains_key(key),
            Span::Interval(from, _) => {
                let from = (Bound::Included(from), Bound::Unbounded);
                self.latest.range::<[u8], _>(from).next().is_some_and(|(key, _)| span.contains(key))
            }
        }
    }

    /// Begins a revision, which exists once something is written.
    pub(crate) fn begin(&mut self) {
        self.open = Some((Revision(self.head.revision.0 + 1), HashMap::new()));
    }

    /// The revision for a response: that of the writes since [`Draft::begin`], or the current one.
    pub(crate) fn revision(&self) -> Revision {
        match &self.open {
            Some((revision, before)) if !before.is_empty() => *revision,
            _ => self.head.revision,
        }
    }

    /// Ends the revision.
    pub(crate) fn end(&mut self) -> Revision {
        self.head.revision = self.revision();
        self.open = None;
        self.head.revision
    }

    /// Writes a key, and returns its previous version.
    pub(crate) async fn put(&mut self, put: Put<'_>) -> Result<Option<Record>, Error> {
        let current = self.get(put.key).await?;
        let (revision, sub_revision) = self.next_order();
        let (create_revision, version) = current
            .as_ref()
            .map_or((revision, 1), |now| (now.create_revision(), now.version() + 1));
        let record = Record::put(&Version {
            key: put.key,
            value: put.value,
            create_revision,
            mod_revision: revision,
            sub_revision,
            version,
            lease: put.lease,
        });
        self.apply(put.key.clone(), current.clone(), record);
        Ok(current)
    }

    /// Deletes a key that exists.
    pub(crate) fn delete(&mut self, current: Record) {
        let (revision, sub_revision) = self.next_order();
        let tombstone = Record::tombstone(current.key(), revision, sub_revision);
        self.apply(Bytes::copy_from_slice(current.key()), Some(current), tombstone);
    }

    fn next_order(&self) -> (Revision, u32) {
        let revision = Revision(self.head.revision.0 + 1);
        let same = self.changes.iter().rev();
        let same = same.take_while(|change| change.record.mod_revision() == revision).next();
        (revision, same.map_or(0, |last| last.record.sub_revision() + 1))
    }

    fn apply(&mut self, key: Bytes, current: Option<Record>, record: Record) {
        let old_lease = current.as_ref().map_or(LeaseId::NONE, Record::lease);
        if old_lease != record.lease() {
            for (lease, attached) in [(old_lease, false), (record.lease(), true)] {
                if lease != LeaseId::NONE {
                    self.attachments.insert((lease, key.clone()), attached);
                }
            }
        }
        let bytes = |record: &Record| record.message().len() as u64;
        let (added, removed) = (bytes(&record), current.as_ref().map_or(0, bytes));
        let added = if record.is_tombstone() { 0 } else { added };
        self.head.live_bytes = (self.head.live_bytes + added).saturating_sub(removed);
        let is_new = record.create_revision() == record.mod_revision();
        let replaced = current.as_ref().map(Record::order);
        let (_, before) = self.open.get_or_insert_with(|| (record.mod_revision(), HashMap::new()));
        let before = before.entry(key.clone()).or_insert(current).clone();
        self.latest.insert(key, (!record.is_tombstone()).then(|| record.clone()));
        // The latest version of a key is stored twice.
        self.size_bytes += 2 * record.size_bytes();
        self.changes.push(Change { record, previous: before.filter(|_| !is_new), replaced });
    }

    /// The keys that are attached to a lease, in order.
    pub(crate) async fn attached(&self, id: LeaseId) -> Result<Vec<Bytes>, Error> {
        let stored = self.snapshot.attached(id).await?;
        let mut attached: BTreeMap<_, _> = stored.into_iter().map(|key| (key, true)).collect();
        let changed = self.attachments.iter().filter(|((lease, _), _)| *lease == id);
        attached.extend(changed.map(|((_, key), attached)| (key.clone(), *attached)));
        Ok(attached.into_iter().filter_map(|(key, attached)| attached.then_some(key)).collect())
    }

    /// The batch to commit; `None` if nothing changed. Its first key is the head, so that batches of
    /// different servers exclude each other.
    pub(crate) fn writes(&mut self) -> Option<Vec<Write>> {
        if self.head == self.snapshot.head && self.leases.ttls.is_empty() {
            return None;
        }
        self.head.batch += 1;
        let keys = &self.snapshot.storage.keys;
        let put = |key, value| Write { key, value: Some(value) };
        let mut writes = vec![put(keys.head(), self.head.encode())];
        for Change { record, previous, replaced } in &self.changes {
            let key = Bytes::copy_from_slice(record.key());
            let event = Event {
                key,
                is_delete: record.is_tombstone(),
                previous: previous.as_ref().map(Record::order),
                replaced: *replaced,
            };
            writes.push(put(keys.event(record.order()), event.encode()));
            let version = keys.version(record.key(), record.order(), record.is_tombstone());
            writes.push(put(version, values::of_record(record)));
        }
        writes.extend(self.latest.iter().map(|(key, record)| Write {
            key: keys.latest(key),
            value: record.as_ref().map(values::of_record),
        }));
        writes.extend(
            self.leases.ttls.iter().map(|(id, ttl_s)| Write {
                key: keys.lease(*id),
                value: ttl_s.map(values::of_ttl),
            }),
        );
        writes.extend(self.attachments.iter().map(|((id, key), attached)| Write {
            key: keys.attached(*id, key),
            value: attached.then(values::nothing),
        }));
        Some(writes)
    }
}
