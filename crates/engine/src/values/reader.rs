//! Reading messages from value files.

use std::cell::RefCell;
use std::io;
use std::path::Path;
use std::sync::Arc;

use crc32c::crc32c;

use super::directory::ValueFile;
use super::output::HEAD_BYTES;
use crate::error::{Error, IoFailure, Named};
use crate::record::{IndexRecord, Record, ValuePointer};

/// Neighbouring messages are read together up to this size.
const READ_BYTES: usize = 256 << 10;

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// The files of a state, by number. Cheap to clone. A clone keeps its files.
///
/// Without files it is `None`: every read takes a clone, and all would write to the same counter.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenFiles(Option<Arc<Vec<Arc<ValueFile>>>>);

impl OpenFiles {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<ValueFile>> {
        self.0.iter().flat_map(|files| files.iter())
    }

    pub(super) fn get(&self, number: u32) -> Option<&Arc<ValueFile>> {
        let files = self.0.as_ref()?;
        files.get(files.binary_search_by_key(&number, |file| file.number).ok()?)
    }

    pub(super) fn contains(&self, number: u32) -> bool {
        self.get(number).is_some()
    }

    pub(super) fn add(&mut self, file: Arc<ValueFile>) {
        let files = Arc::make_mut(self.0.get_or_insert_default());
        let at = files.partition_point(|other| other.number < file.number);
        files.insert(at, file);
    }

    pub(super) fn remove(&mut self, number: u32) {
        if let Some(files) = &mut self.0 {
            Arc::make_mut(files).retain(|file| file.number != number);
        }
    }

    /// Fails if the pointer is beyond the end of its file.
    pub(super) fn check(&self, pointer: ValuePointer) -> Result<(), IoFailure> {
        let end = u64::from(pointer.offset) + u64::from(pointer.length);
        match self.get(pointer.file) {
            Some(file) if end <= file.bytes_at_opening => Ok(()),
            Some(file) => Err(io::ErrorKind::UnexpectedEof.into()).named("read", file.path()),
            None => Err(io::ErrorKind::NotFound.into()).named("read", Path::new("a value file")),
        }
    }

    /// Returns the complete record.
    pub(crate) fn load(&self, indexed: &IndexRecord) -> Result<Record, Error> {
        if let Some(record) = indexed.complete() {
            return Ok(record.clone());
        }
        self.read(indexed).map_err(|failure| unreadable(&failure))
    }

    /// Returns the complete records. Messages that follow each other in a file are read together.
    pub(crate) fn load_all(&self, all: Vec<IndexRecord>) -> Result<Vec<Record>, Error> {
        if self.0.is_none() {
            return Ok(all.into_iter().map(IndexRecord::into_record).collect());
        }
        let mut records = Vec::with_capacity(all.len());
        for run in all.chunk_by(are_adjacent) {
            self.load_run(run, &mut records).map_err(|failure| unreadable(&failure))?;
        }
        Ok(records)
    }

    /// Loads messages that follow each other.
    fn load_run(&self, run: &[IndexRecord], records: &mut Vec<Record>) -> Result<(), IoFailure> {
        let pointers = run
            .first()
            .and_then(IndexRecord::pointer)
            .zip(run.last().and_then(IndexRecord::pointer));
        let Some((first, last)) = pointers else {
            records.extend(run.iter().filter_map(IndexRecord::complete).cloned());
            return Ok(());
        };
        let length = (last.offset - first.offset) as usize + last.length as usize;
        if length > READ_BYTES && run.len() > 1 {
            let (front, back) = run.split_at(run.len() / 2);
            self.load_run(front, records)?;
            return self.load_run(back, records);
        }
        self.with_bytes(first.file, first.offset, length, |bytes| {
            for indexed in run {
                let pointer = indexed.pointer().unwrap_or(first);
                let start = (pointer.offset - first.offset) as usize;
                let message = bytes.get(start..start + pointer.length as usize);
                records.push(decode(indexed, pointer, message.unwrap_or_default())?);
            }
            Ok(())
        })
    }

    /// Reads the message of a version without its value.
    pub(super) fn read(&self, indexed: &IndexRecord) -> Result<Record, IoFailure> {
        let Some(pointer) = indexed.pointer() else {
            return Ok(indexed.without_value());
        };
        let length = pointer.length as usize;
        self.with_bytes(pointer.file, pointer.offset, length, |bytes| {
            decode(indexed, pointer, bytes)
        })
    }

    fn with_bytes<T>(
        &self,
        file: u32,
        offset: u32,
        length: usize,
        work: impl FnOnce(&[u8]) -> io::Result<T>,
    ) -> Result<T, IoFailure> {
        let Some(file) = self.get(file) else {
            let missing = io::Error::other(format!("value file {file} is missing"));
            return Err(missing).named("read", Path::new("a value"));
        };
        BUFFER.with_borrow_mut(|buffer| {
            if buffer.len() < length {
                buffer.resize(length, 0);
            }
            let bytes = buffer.get_mut(..length).unwrap_or_default();
            let read = file.read(offset, bytes).and_then(|()| work(bytes));
            buffer.truncate(READ_BYTES);
            buffer.shrink_to(READ_BYTES);
            read.named("read", file.path())
        })
    }
}

/// Whether the message of `second` directly follows that of `first` in the same file.
fn are_adjacent(first: &IndexRecord, second: &IndexRecord) -> bool {
    let (Some(first), Some(second)) = (first.pointer(), second.pointer()) else { return false };
    let end = u64::from(first.offset) + u64::from(first.length) + HEAD_BYTES as u64;
    first.file == second.file && u64::from(second.offset) == end
}

fn decode(indexed: &IndexRecord, pointer: ValuePointer, message: &[u8]) -> io::Result<Record> {
    let (revision, sub_revision) = indexed.order();
    let record = Record::decode(revision, sub_revision, false, message);
    record
        .filter(|_| crc32c(message) == pointer.checksum)
        .ok_or_else(|| io::Error::other(format!("the value at byte {} is damaged", pointer.offset)))
}

fn unreadable(failure: &IoFailure) -> Error {
    Error::Unreadable { reason: failure.reason() }
}
