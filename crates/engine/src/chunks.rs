//! Reading a range of keys in chunks, in key order and at one revision.
//!
//! Between two chunks only the position is kept, neither records nor a pin. A slow reader therefore
//! costs nothing and does not delay compactions. If the rest of its range is compacted, it gets an
//! error, as from etcd.

use std::fmt;
use std::sync::Arc;

use crate::error::Error;
use crate::record::{IndexRecord, Record, message_bytes};
use crate::state::{Span, State};
use crate::store::Core;
use crate::types::{HiddenKeys, KeyRange, Revision};

/// Keys read before the writer may take the lock.
const SLICE_KEYS: usize = 2_048;

/// A range that is being read. See [`crate::Engine::range_chunks`].
pub struct RangeChunks {
    core: Arc<Core>,
    range: KeyRange,
    hidden: HiddenKeys,
    revision: Revision,
    store_revision: Revision,
    /// Generation of the state that is read.
    generation: u64,
    /// The next key; `None` after the last.
    resume: Option<Box<[u8]>>,
}

/// Some keys of a range.
#[derive(Clone, Debug, Default)]
pub struct RangeChunk {
    /// The keys, in order.
    pub records: Vec<Record>,
    /// Whether more keys follow.
    pub more: bool,
}

impl RangeChunks {
    pub(crate) fn open(
        core: &Arc<Core>,
        range: KeyRange,
        revision: Revision,
    ) -> Result<Self, Error> {
        if range.key.is_empty() {
            return Err(Error::KeyEmpty);
        }
        core.meters.reads.count(1);
        let state = core.state.read();
        Ok(Self {
            revision: state.readable(revision)?,
            store_revision: state.published.revision,
            generation: state.generation,
            resume: Some(range.key.as_ref().into()),
            range,
            hidden: HiddenKeys::default(),
            core: Arc::clone(core),
        })
    }

    /// Leaves out keys of an interval, like [`crate::RangeRequest::hidden`].
    #[must_use]
    pub fn without(self, hidden: HiddenKeys) -> Self {
        Self { hidden, ..self }
    }

    /// The store's revision when the read began. The revision that is read may be older.
    #[must_use]
    pub fn store_revision(&self) -> Revision {
        self.store_revision
    }

    /// Reads more keys: at least one if there is one, at most `records_max`, and none after
    /// `bytes_max` is reached.
    pub fn next(&mut self, records_max: usize, bytes_max: usize) -> Result<RangeChunk, Error> {
        let (mut records, mut more) = (Vec::new(), false);
        let mut bytes = 0;
        let core = Arc::clone(&self.core);
        // All value pointers must refer to the same set of files.
        let pin = core.pin.read();
        self.walk(|state, kept| {
            let full = records.len() >= records_max || bytes >= bytes_max;
            more = full && !records.is_empty();
            if !more {
                bytes += message_bytes(kept);
                records.push(state.values.recall(kept));
            }
            !more
        })?;
        let files = core.state.read().values.files();
        drop(pin);
        Ok(RangeChunk { records: files.load_all(records)?, more })
    }

    /// Counts the remaining keys without returning them.
    pub fn count_rest(&mut self) -> Result<i64, Error> {
        let mut count = 0;
        self.walk(|_, _| {
            count += 1;
            true
        })?;
        Ok(count)
    }

    /// Passes keys to `take` from the current position on. A key that `take` rejects is the first
    /// of the next walk.
    fn walk(&mut self, mut take: impl FnMut(&State, &IndexRecord) -> bool) -> Result<(), Error> {
        while self.resume.is_some() {
            self.core.check_open()?;
            let state = self.core.state.read();
            self.check_readable(&state)?;
            let from = self.resume.take().unwrap_or_default();
            self.resume = match Span::of(&self.range) {
                Span::Key(key) => {
                    if let Some(kept) = state.index.get(key).and_then(|key| key.at(self.revision)) {
                        take(&state, kept);
                    }
                    None
                }
                Span::Interval(_, end) => {
                    let parts = self.hidden.visible_parts(&from, end);
                    let mut entries = parts.flat_map(|(from, end)| state.index.range(from, end));
                    let rejected = entries.by_ref().take(SLICE_KEYS).find(|entry| {
                        entry.at(self.revision).is_some_and(|kept| !take(&state, kept))
                    });
                    if let Some(rejected) = rejected {
                        self.resume = Some(rejected.key().into());
                        return Ok(());
                    }
                    entries.next().map(|entry| entry.key().into())
                }
            };
        }
        Ok(())
    }

    /// The read must stop if its revision was compacted or the state was replaced.
    fn check_readable(&self, state: &State) -> Result<(), Error> {
        let compact_revision = state.published.compact_revision;
        if self.revision < compact_revision || state.generation != self.generation {
            return Err(Error::Compacted { compact_revision });
        }
        Ok(())
    }
}

impl fmt::Debug for RangeChunks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RangeChunks").field("range", &self.range).finish_non_exhaustive()
    }
}
