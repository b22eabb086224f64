//! Building the state from a dump and the log after it.

use std::time::Duration;

use super::{Change, State};
use crate::entry::{DumpHead, DumpItem, Entry, Frame, Replay};
use crate::error::IoFailure;
use crate::lease::Lease;
use crate::record::Record;
use crate::types::{LeaseId, Revision};
use crate::values::{Usage, Values};

/// Revision and sub-revision.
type Order = (Revision, u32);

/// Values are written to their files in pieces of this size.
const VALUE_BYTES_AT_ONCE: usize = 1 << 20;

/// Receives recovered data. Rejects entries that cannot follow the state.
pub(crate) struct Loader {
    state: State,
    /// The changes of a dump, whose records arrive in key order. They are sorted by their order at
    /// the end. It is stored next to them, because reading it from each record would wait for
    /// memory.
    changes: Vec<(Order, Change)>,
    is_dump_finished: bool,
    /// Whether the log after the dump contains a compaction, whose versions have yet to be dropped.
    compacted: bool,
    /// The used part of the value files, as of the dump.
    usage: Usage,
    /// Why a value file cannot be read or written. Then nothing more is loaded.
    failure: Option<IoFailure>,
}

impl Loader {
    pub(crate) fn new(values: Values) -> Self {
        Self {
            state: State::with(values),
            changes: Vec::new(),
            is_dump_finished: false,
            compacted: false,
            usage: Usage::default(),
            failure: None,
        }
    }

    /// Returns the recovered state, completely published.
    pub(crate) fn finish(mut self) -> Result<State, IoFailure> {
        self.finish_dump();
        self.write_values()?;
        if self.compacted {
            self.state.retire_all();
        }
        self.state.publish();
        self.state.values.end_loading();
        self.failure.map_or(Ok(self.state), Err)
    }

    /// The used part of the value files, as of the dump.
    pub(crate) fn take_usage(&mut self) -> Usage {
        std::mem::take(&mut self.usage)
    }

    /// The reason for an error that is not about the loaded data.
    pub(crate) fn take_failure(&mut self) -> Option<IoFailure> {
        self.failure.take()
    }

    fn record(&mut self, record: Record) -> Result<(), IoFailure> {
        let state = &mut self.state;
        let order = record.order();
        let position = state.index.find_at_end(record.key());
        self.usage.add(&record);
        let kept = state.values.adopt(record)?;
        let change = state.index_record(position, kept);
        if order.0 >= state.compact_revision {
            self.changes.push((order, change));
        }
        self.write_many_values()
    }

    fn write_many_values(&mut self) -> Result<(), IoFailure> {
        if self.state.values.unwritten_bytes() < VALUE_BYTES_AT_ONCE {
            return Ok(());
        }
        self.write_values()
    }

    fn write_values(&mut self) -> Result<(), IoFailure> {
        let Some(unwritten) = self.state.values.take_unwritten() else { return Ok(()) };
        let start = unwritten.start();
        match unwritten.write() {
            Ok(created) => self.state.values.add(created),
            // The log after a dump is short, but a dump may not fit into memory.
            Err(failure) if failure.is_disk_full() && self.is_dump_finished => {
                self.state.keep_in_memory(start);
            }
            Err(failure) => return Err(failure),
        }
        self.state.values.trim();
        Ok(())
    }

    /// Records a failure of a value file.
    fn noted(&mut self, done: Result<(), IoFailure>) -> Result<(), String> {
        done.map_err(|failure| {
            let reason = failure.reason().to_string();
            self.failure.get_or_insert(failure);
            reason
        })
    }

    fn finish_dump(&mut self) {
        self.is_dump_finished = true;
        self.changes.sort_unstable_by_key(|(order, _)| *order);
        self.changes.drain(..).for_each(|(_, change)| self.state.history.push(change));
    }

    fn lease(&mut self, id: LeaseId, ttl_s: i64, expires_at: Duration) -> Result<(), String> {
        if self.state.leases.live(id).is_some() {
            return Err(format!("lease {} is granted twice", id.0));
        }
        let mut lease = Lease::new(ttl_s, self.state.sequence);
        lease.replay_renewal(Duration::ZERO, expires_at);
        self.state.leases.grant(id, lease);
        Ok(())
    }
}

impl Replay for Loader {
    fn restart(&mut self) {
        self.state = State::with(self.state.values.for_next_state());
        self.changes.clear();
        (self.is_dump_finished, self.compacted) = (false, false);
        self.usage = Usage::default();
        self.failure = None;
    }

    fn item(&mut self, item: DumpItem) -> Result<(), String> {
        match item {
            DumpItem::Head(DumpHead { sequence, revision, compact_revision, .. }) => {
                self.state.sequence = sequence;
                self.state.revision = revision;
                self.state.compact_revision = compact_revision;
                Ok(())
            }
            DumpItem::Auth(change) => {
                self.state.auth.apply(&change);
                Ok(())
            }
            DumpItem::Alarm(alarm) => {
                self.state.alarms.set(alarm, true);
                Ok(())
            }
            DumpItem::Lease { id, ttl_s, expires_at } => self.lease(id, ttl_s, expires_at),
            DumpItem::Record(record) => {
                let loaded = self.record(record);
                self.noted(loaded)
            }
        }
    }

    fn frame(&mut self, frame: Frame) -> Result<(), String> {
        self.finish_dump();
        // The store gives every lease its full TTL when it takes over the state.
        self.state.apply_entry(&frame.entry, Duration::ZERO)?;
        self.compacted |= matches!(frame.entry, Entry::Compact { .. });
        self.state.publish();
        let written = self.write_many_values();
        self.noted(written)
    }
}
