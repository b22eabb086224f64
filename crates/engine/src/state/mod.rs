//! The store's state: changed by the writer, shared by readers.
//!
//! The writer applies a change as soon as it is evaluated, above the published revision, and
//! publishes it after it is logged. Readers skip versions above the published revision. So the
//! writer can release the lock in the middle of a batch, and a batch that could not be made durable
//! is never visible.

mod alarms;
mod apply;
mod auth;
mod compaction;
mod history;
mod index;
mod key_history;
mod leaf;
mod loader;
mod read;
mod sorted;

pub(crate) use compaction::Retired;
pub(crate) use history::{Batch, Change};

pub(crate) use index::Index;
pub(crate) use key_history::KeyHistory;
pub(crate) use loader::Loader;
pub(crate) use read::{Scan, Span};

use self::alarms::Alarms;
use self::auth::AuthViews;
use self::history::History;
use self::index::Position;
use crate::broken::{self, Defect};
use crate::entry::DumpHead;
use crate::error::Error;
use crate::lease::LeaseTable;
use crate::record::{IndexRecord, Record, ValuePointer, Version};
use crate::types::{LeaseId, Revision};
use crate::values::Values;
use crate::wire;

/// The state that readers may see: the position after the last durable batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Published {
    pub(crate) revision: Revision,
    pub(crate) compact_revision: Revision,
    pub(crate) sequence: u64,
}

/// The typical size of a record without its value in a checkpoint.
const STORED_RECORD_BYTES: usize = 128;

/// The size of a lease in a dump.
const LEASE_BYTES: usize = 25;

/// Sizes and counts for the status.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Size {
    /// The size of all kept versions.
    pub(crate) bytes: usize,
    /// The size of the latest versions of live keys.
    pub(crate) bytes_in_use: usize,
    /// Live keys.
    pub(crate) keys: usize,
}

/// All data, in memory except for the values that are in files.
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) values: Values,
    pub(crate) index: Index,
    pub(crate) history: History,
    pub(crate) leases: LeaseTable,
    pub(crate) alarms: Alarms,
    pub(crate) auth: AuthViews,
    pub(crate) size: Size,
    /// The writer's view, which is ahead of the published one within a batch.
    pub(crate) revision: Revision,
    pub(crate) compact_revision: Revision,
    pub(crate) sequence: u64,
    pub(crate) published: Published,
    /// The number of earlier states. A reader that releases the lock between slices uses it to
    /// notice a replacement.
    pub(crate) generation: u64,
    /// A panic interrupted a change. Reads of single keys continue, but dumps are rejected.
    half_done: bool,
}

/// The fields of a put that do not follow from the key's state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Put<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
    pub(crate) lease: LeaseId,
    pub(crate) revision: Revision,
    pub(crate) sub_revision: u32,
}

impl State {
    #[cfg(test)]
    pub(crate) fn new() -> Self {
        Self::with(Values::default())
    }

    /// An empty state.
    pub(crate) fn with(values: Values) -> Self {
        let published =
            Published { revision: Revision(1), compact_revision: Revision(-1), sequence: 0 };
        Self {
            values,
            index: Index::default(),
            history: History::default(),
            leases: LeaseTable::default(),
            alarms: Alarms::default(),
            auth: AuthViews::default(),
            size: Size::default(),
            revision: published.revision,
            compact_revision: published.compact_revision,
            sequence: published.sequence,
            published,
            generation: 0,
            half_done: false,
        }
    }

    /// Runs a change of several parts, and detects a panic in between.
    pub(crate) fn change<T>(&mut self, change: impl FnOnce(&mut Self) -> T) -> T {
        let before = std::mem::replace(&mut self.half_done, true);
        let changed = change(self);
        self.half_done = before;
        changed
    }

    pub(crate) fn is_half_done(&self) -> bool {
        self.half_done
    }

    /// The current version of a key in the writer's view.
    pub(crate) fn live(&self, key: &[u8]) -> Option<&IndexRecord> {
        self.index.get(key).and_then(|history| history.live())
    }

    /// The version of a key with this revision and sub-revision.
    pub(crate) fn version(&self, key: &[u8], order: (Revision, u32)) -> Option<&IndexRecord> {
        self.index.get(key)?.versions_from(order.0).find(|kept| kept.order() == order)
    }

    /// Notes that a message was copied to another file.
    pub(crate) fn move_value(
        &mut self,
        key: &[u8],
        order: (Revision, u32),
        from: ValuePointer,
        to: ValuePointer,
    ) {
        if let Some(kept) = self.version(key, order).filter(|kept| kept.pointer() == Some(from)) {
            self.replace_version(&kept.moved(to));
        }
    }

    /// Takes back into memory the values of an `Unwritten` for which the disk had no room.
    pub(crate) fn keep_in_memory(&mut self, unwritten_start: (u32, u32)) {
        for record in self.values.abandon(unwritten_start) {
            self.replace_version(&record.into());
        }
    }

    /// Replaces all references to a version with the same one, whose value is elsewhere.
    fn replace_version(&mut self, moved: &IndexRecord) {
        let order = moved.order();
        let Some(history) = self.index.get_mut(moved.key()) else { return };
        let Some(kept) = history.find_mut(order) else { return };
        *kept = moved.clone();
        if let Some(change) = self.history.find_mut(order) {
            change.record = moved.clone();
        }
        // All writes of the next transaction can have this one as the previous version.
        let mut later = history.versions_from(order.0).filter(|kept| kept.mod_revision() > order.0);
        let Some(next) = later.next() else { return };
        let next_too = later.take_while(|kept| kept.mod_revision() == next.mod_revision());
        for order_of_next in std::iter::once(next).chain(next_too).map(IndexRecord::order) {
            let change = self.history.find_mut(order_of_next);
            let previous = change.and_then(|change| change.previous.as_mut());
            if let Some(previous) = previous.filter(|previous| previous.order() == order) {
                *previous = moved.clone();
            }
        }
    }

    /// Loads a version for the writer.
    ///
    /// # Panics
    /// If its value cannot be read any more: `txn::values` has read it before, because a command that
    /// has begun cannot be rejected.
    pub(crate) fn must_load(&self, kept: &IndexRecord) -> Record {
        self.values.load(kept).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Returns the version with this revision and sub-revision if it is in memory and has the same
    /// message. `near` is the position of the previous key in order, and becomes the position of
    /// this one.
    pub(crate) fn same_version(
        &self,
        order: (Revision, u32),
        message: &[u8],
        near: &mut Option<Position>,
    ) -> Option<&Record> {
        let key = wire::expect_bytes(&mut &*message, 1)?;
        let position =
            near.map_or_else(|| self.index.find(key), |before| self.index.find_after(before, key));
        *near = Some(position);
        let mut versions = self.index.at(position)?.versions_from(order.0);
        let found = versions.find(|kept| kept.order() == order)?.complete();
        found.filter(|record| record.message() == message)
    }

    /// Writes a version of a key, whose position in the index is `position`.
    pub(crate) fn put_at(&mut self, position: Position, put: &Put<'_>) -> Record {
        let current = self.index.at(position).and_then(|history| history.live());
        let (create_revision, version) =
            current.map_or((put.revision, 1), |now| (now.create_revision(), now.version() + 1));
        let record = Record::put(&Version {
            key: put.key,
            value: put.value,
            create_revision,
            mod_revision: put.revision,
            sub_revision: put.sub_revision,
            version,
            lease: put.lease,
        });
        self.apply_at(position, record.clone());
        record
    }

    /// Applies a version or a tombstone that is newer than all others.
    pub(crate) fn apply(&mut self, record: Record) {
        let position = self.index.find(record.key());
        self.apply_at(position, record);
    }

    fn apply_at(&mut self, position: Position, record: Record) {
        let kept = self.values.keep(record);
        let change = self.index_record(position, kept);
        self.history.push(change);
    }

    /// Ends a lease and deletes its keys, in one revision if it has any.
    pub(crate) fn end_lease(&mut self, id: LeaseId) {
        let keys = self.leases.keys(id, &self.index, self.revision);
        let revision = Revision(self.revision.0 + i64::from(!keys.is_empty()));
        for (sub_revision, key) in (0..).zip(keys) {
            self.apply(Record::tombstone(&key, revision, sub_revision));
        }
        self.revision = revision;
        self.leases.end(id);
    }

    /// Updates everything except the history.
    fn index_record(&mut self, position: Position, record: IndexRecord) -> Change {
        let history = self.index.at(position);
        let replaced = history.and_then(|history| history.live());
        let (replaced_bytes, replaced_lease) =
            replaced.map_or((0, LeaseId::NONE), |old| (old.size_bytes(), old.lease()));
        let created = record.create_revision() == record.mod_revision();
        // Not simply the previous version: if a transaction writes a key twice, the previous
        // version of both events is the one before the transaction (as in etcd).
        let known = !created && record.mod_revision() > self.compact_revision;
        let previous = history
            .filter(|_| known)
            .and_then(|history| history.at(Revision(record.mod_revision().0 - 1)))
            .cloned();

        let bytes = record.size_bytes();
        self.size.bytes += bytes;
        self.size.bytes_in_use -= replaced_bytes;
        self.size.keys -= usize::from(replaced_bytes > 0);
        if !record.is_tombstone() {
            self.size.bytes_in_use += bytes;
            self.size.keys += 1;
        }
        if replaced_lease != record.lease() {
            self.leases.detach_later(replaced_lease, record.key());
            self.leases.attach(record.lease(), record.key());
        }
        self.index.push_at(position, record.clone());
        Change { record, previous }
    }

    /// The approximate size of a checkpoint.
    pub(crate) fn checkpoint_bytes(&self) -> u64 {
        let records = if self.values.are_in_files() {
            self.size.bytes.min(self.size.keys * STORED_RECORD_BYTES)
        } else {
            self.size.bytes
        };
        (records + self.leases.len() * LEASE_BYTES) as u64
    }

    /// Resolves the revision of a read: zero or less means the latest published one.
    pub(crate) fn readable(&self, requested: Revision) -> Result<Revision, Error> {
        let Published { revision, compact_revision, .. } = self.published;
        if requested > revision {
            Err(Error::FutureRevision { current: revision })
        } else if requested.0 <= 0 {
            let missed = i64::from(broken::strikes(Defect::StaleRead));
            Ok(Revision(revision.0 - missed).max(compact_revision))
        } else if requested < compact_revision {
            Err(Error::Compacted { compact_revision })
        } else {
            Ok(requested)
        }
    }

    /// Sets the final numbers of a state that was loaded from a dump.
    pub(crate) fn renumber(&mut self, head: &DumpHead) {
        self.revision = head.revision;
        self.compact_revision = head.compact_revision;
        self.sequence = head.sequence;
        self.publish();
    }

    /// Makes everything applied so far visible to readers. It must be durable.
    pub(crate) fn publish(&mut self) {
        self.published = Published {
            revision: self.revision,
            compact_revision: self.compact_revision,
            sequence: self.sequence,
        };
        self.leases.settle(&self.index);
        self.alarms.publish();
        self.auth.publish();
    }
}
