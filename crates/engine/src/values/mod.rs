//! Values on disk, for stores that are larger than memory.
//!
//! With [`crate::Storage::Disk`] the state keeps keys and numbers in memory, and long values in
//! files, in the order of their writes. The log makes them durable as before. Before a group is
//! published, the writer also appends its values to the current file, without a sync. They are
//! synced before a checkpoint that refers to them, so that a checkpoint and the log after it are
//! always complete.
//!
//! Reads take the references with the lock of the state held, and the values after it is released.
//! Only transactions read values with the lock. The operating system caches the files. The last values are also in [`recent::Recent`], for the
//! watchers that are about to receive them.
//!
//! The log reserves its space, and the files do not. While the disk is full, new values stay in
//! memory, so that the store works until the log has no room either.
//!
//! Compactions leave unused messages in the files. [`reclaim`] copies the rest of such a file to a
//! new one. `docs/internals/store-format.md`, section 10, describes the files.

mod directory;
mod output;
mod reader;
mod recent;
mod reclaim;

use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) use self::directory::{SUFFIX, ValueDirectory, ValueFile};
pub(crate) use self::output::Unwritten;
pub(crate) use self::reader::OpenFiles;
pub(crate) use self::reclaim::{References, sync};

use self::output::Output;
use self::recent::Recent;
use crate::error::{Error, IoFailure};
use crate::options::{Options, Storage};
use crate::record::{IndexRecord, Record};
use crate::state::Change;

/// After a write to a full disk, this many bytes of values stay in memory before the next attempt.
const BACKOFF_BYTES: usize = 1 << 20;

/// The bytes in use in each value file, by file number.
#[derive(Debug, Default)]
pub(crate) struct Usage(BTreeMap<u32, FileUsage>);

#[derive(Clone, Copy, Debug, Default)]
struct FileUsage {
    /// The length of the used messages.
    bytes: u64,
    /// The end of the last one.
    end: u64,
}

impl Usage {
    /// Counts the message of a record whose value is in a file.
    pub(crate) fn add(&mut self, record: &Record) {
        let Some(pointer) = record.pointer() else { return };
        let used = self.0.entry(pointer.file).or_default();
        used.bytes += u64::from(pointer.length);
        used.end = used.end.max(u64::from(pointer.offset) + u64::from(pointer.length));
    }
}

/// The value store. By default all values are in memory.
#[derive(Debug, Default)]
pub(crate) struct Values {
    /// Where the files are, also for a store that no longer writes any.
    directory: Option<Arc<ValueDirectory>>,
    /// `None` if new values stay in memory.
    output: Option<Output>,
    files: OpenFiles,
    /// The number of files that were dropped. Reads in several slices begin again after a change.
    pub(crate) forgotten: u64,
    recent: Recent,
    /// What is left of [`BACKOFF_BYTES`].
    backoff_bytes: usize,
}

impl Values {
    pub(crate) fn new(options: &Options) -> Self {
        match &options.storage {
            Storage::Memory => Self::default(),
            Storage::Log(location) => {
                let directory = Arc::new(ValueDirectory::new(location, options));
                Self { directory: Some(directory), ..Self::default() }
            }
            Storage::Disk(location) => {
                Self::within(Arc::new(ValueDirectory::new(location, options)))
            }
        }
    }

    /// Creates an instance for another state of the same store.
    pub(crate) fn for_next_state(&self) -> Self {
        match (&self.output, &self.directory) {
            (Some(_), Some(directory)) => Self::within(Arc::clone(directory)),
            (_, directory) => Self { directory: directory.clone(), ..Self::default() },
        }
    }

    fn within(directory: Arc<ValueDirectory>) -> Self {
        let output = Some(Output::new(Arc::clone(&directory)));
        Self { directory: Some(directory), output, ..Self::default() }
    }

    /// Whether long values are in files.
    pub(crate) fn are_in_files(&self) -> bool {
        self.output.is_some()
    }

    /// Takes a new version. Its value goes to the next [`Unwritten`] if it is long.
    pub(crate) fn keep(&mut self, record: Record) -> IndexRecord {
        let Some(output) = self.output.as_mut().filter(|output| output.takes(&record)) else {
            return record.into();
        };
        if self.backoff_bytes > 0 {
            self.backoff_bytes = self.backoff_bytes.saturating_sub(record.size_bytes());
            return record.into();
        }
        let pointer = output.append(record.order().1, record.message());
        let indexed = IndexRecord::stored(&record, pointer);
        self.recent.push(pointer, record);
        indexed
    }

    /// Takes a version of a checkpoint, whose value may be in a file.
    pub(crate) fn adopt(&mut self, record: Record) -> Result<IndexRecord, IoFailure> {
        let Some(pointer) = record.pointer() else { return Ok(self.keep(record)) };
        if let Some(directory) = &self.directory
            && !self.files.contains(pointer.file)
        {
            self.files.add(directory.open(pointer.file)?);
        }
        let indexed = IndexRecord::from(record);
        self.files.check(pointer)?;
        match &self.output {
            Some(_) => Ok(indexed),
            None => Ok(self.files.read(&indexed)?.into()),
        }
    }

    /// The files, for loading values after the lock of the state is released.
    pub(crate) fn files(&self) -> OpenFiles {
        self.files.clone()
    }

    /// The same version, complete if it was written recently. Call it before the lock of the state
    /// is released, because the value may not be in its file yet.
    pub(crate) fn recall(&self, indexed: &IndexRecord) -> IndexRecord {
        let recent = indexed.pointer().and_then(|pointer| self.recent.get(pointer));
        recent.map_or_else(|| indexed.clone(), IndexRecord::from)
    }

    /// Like [`Values::recall`], for changes.
    pub(crate) fn recall_all(&self, changes: &mut [Change]) {
        if self.are_in_files() {
            for change in changes {
                change.record = self.recall(&change.record);
                change.previous = change.previous.as_ref().map(|previous| self.recall(previous));
            }
        }
    }

    /// Loads a value with the lock of the state held.
    pub(crate) fn load(&self, indexed: &IndexRecord) -> Result<Record, Error> {
        self.files.load(&self.recall(indexed))
    }

    pub(crate) fn unwritten_bytes(&self) -> usize {
        self.output.as_ref().map_or(0, Output::unwritten_bytes)
    }

    /// Takes the values that must be written before the state is published.
    pub(crate) fn take_unwritten(&mut self) -> Option<Unwritten> {
        let output = self.output.as_mut().filter(|output| output.unwritten_bytes() > 0)?;
        Some(output.take(self.files.clone()))
    }

    /// Ends the current file, and returns the versions of the [`Unwritten`] that begins at `start`.
    pub(crate) fn abandon(&mut self, start: (u32, u32)) -> impl Iterator<Item = Record> + use<> {
        (self.output, self.backoff_bytes) = (self.other_output(), BACKOFF_BYTES);
        self.recent.take_from(start)
    }

    /// The lowest number of a value file that may be incomplete.
    pub(crate) fn unfinished(&self) -> u32 {
        self.output.as_ref().map_or(0, Output::unfinished)
    }

    /// A writer that begins a new file. `None` if new values stay in memory.
    fn other_output(&self) -> Option<Output> {
        let directory = self.directory.as_ref().filter(|_| self.output.is_some())?;
        Some(Output::new(Arc::clone(directory)))
    }

    /// Adds files that were created for unwritten values.
    pub(crate) fn add(&mut self, created: Vec<Arc<ValueFile>>) {
        for file in created {
            self.files.add(file);
        }
    }

    /// Drops a file to which nothing refers.
    pub(crate) fn forget(&mut self, number: u32) {
        self.files.remove(number);
        self.forgotten += 1;
    }

    /// Ends loading. If all values are in memory now, the files are not needed.
    pub(crate) fn end_loading(&mut self) {
        if !self.are_in_files() {
            self.files = OpenFiles::default();
        }
    }

    /// Releases the memory of old values. All of them must be written.
    pub(crate) fn trim(&mut self) {
        self.recent.trim();
    }
}
