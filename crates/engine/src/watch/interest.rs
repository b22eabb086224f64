//! The event filter of a watcher.

use super::api::{Event, WatchRejection, WatchRequest};
use crate::error::Error;
use crate::record::IndexRecord;
use crate::state::{Change, Span};
use crate::types::{KeyRange, Revision};
use crate::values::OpenFiles;

/// The filter of a watcher: the part of its request that never changes.
#[derive(Debug)]
pub(crate) struct Interest {
    pub(crate) range: KeyRange,
    pub(crate) kinds: Kinds,
}

/// The kinds of events that a watcher receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Kinds {
    prev_kv: bool,
    no_put: bool,
    no_delete: bool,
}

impl Interest {
    /// An empty first key means the smallest possible one (as in etcd).
    pub(crate) fn of(request: WatchRequest) -> Result<Self, WatchRejection> {
        let WatchRequest { mut range, prev_kv, no_put, no_delete, .. } = request;
        if range.key.is_empty() {
            range.key = bytes::Bytes::from_static(b"\0");
        }
        match Span::of(&range) {
            Span::Interval(from, Some(end)) if from >= end => Err(WatchRejection::EmptyRange),
            _ => Ok(Self { range, kinds: Kinds { prev_kv, no_put, no_delete } }),
        }
    }

    pub(crate) fn wants(&self, record: &IndexRecord) -> bool {
        let key = record.key();
        let in_range = match Span::of(&self.range) {
            Span::Key(only) => only == key,
            Span::Interval(from, end) => from <= key && end.is_none_or(|end| key < end),
        };
        in_range && self.kinds.include(record)
    }
}

impl Kinds {
    fn include(self, record: &IndexRecord) -> bool {
        if record.is_tombstone() { !self.no_delete } else { !self.no_put }
    }

    /// Converts changes into events for a watcher that starts at `first`. The keys must already
    /// match.
    pub(crate) fn events_of<'a>(
        self,
        changes: impl IntoIterator<Item = &'a Change>,
        first: Revision,
        files: &OpenFiles,
    ) -> Result<Vec<Event>, Error> {
        let selected = changes
            .into_iter()
            .filter(|change| change.record.mod_revision() >= first && self.include(&change.record));
        selected.map(|change| self.event(change, files)).collect()
    }

    fn event(self, change: &Change, files: &OpenFiles) -> Result<Event, Error> {
        let previous = change.previous.as_ref().filter(|_| self.prev_kv);
        let previous = previous.map(|kept| files.load(kept)).transpose()?;
        Ok(Event { record: files.load(&change.record)?, previous })
    }
}
