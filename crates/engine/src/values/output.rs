//! Appending messages to value files.
//!
//! A message gets its pointer at once. Its bytes are written later, outside of all locks.

use std::mem;
use std::sync::Arc;

use bytes::BufMut;
use crc32c::crc32c;

use super::directory::{ValueDirectory, ValueFile};
use super::reader::OpenFiles;
use crate::error::{IoFailure, Named};
use crate::record::{Record, ValuePointer};

/// The size of a message's header: its sub-revision, length and CRC32C.
pub(super) const HEAD_BYTES: usize = 12;

/// The end of the current file.
#[derive(Debug)]
pub(super) struct Output {
    directory: Arc<ValueDirectory>,
    /// Parts of earlier files.
    full: Vec<Piece>,
    /// The unwritten end of the current file; `None` before the first message.
    last: Option<Piece>,
}

/// Bytes of one file.
#[derive(Debug)]
struct Piece {
    file: u32,
    offset: u32,
    bytes: Vec<u8>,
}

/// Messages that have a pointer but are not in their files yet.
#[derive(Debug)]
pub(crate) struct Unwritten {
    directory: Arc<ValueDirectory>,
    files: OpenFiles,
    pieces: Vec<Piece>,
}

impl Output {
    pub(super) fn new(directory: Arc<ValueDirectory>) -> Self {
        Self { directory, full: Vec::new(), last: None }
    }

    /// Whether the value is long enough for a file.
    pub(super) fn takes(&self, record: &Record) -> bool {
        !record.is_tombstone() && record.value().len() >= self.directory.value_bytes_min
    }

    /// Buffers a message, and returns its future location.
    pub(super) fn append(&mut self, sub_revision: u32, message: &[u8]) -> ValuePointer {
        let full = |piece: &Piece| piece.end() >= self.directory.file_bytes;
        if self.last.as_ref().is_some_and(full) {
            self.full.extend(self.last.take());
        }
        let directory = &self.directory;
        let piece = self.last.get_or_insert_with(|| Piece {
            file: directory.next_number(),
            offset: 0,
            bytes: Vec::new(),
        });
        let length = u32::try_from(message.len()).expect("a record is shorter than 4 GiB");
        let checksum = crc32c(message);
        for number in [sub_revision, length, checksum] {
            piece.bytes.put_u32_le(number);
        }
        let offset = piece.end();
        piece.bytes.extend_from_slice(message);
        ValuePointer { file: piece.file, offset, length, checksum }
    }

    /// The number of the current file, or of the next one.
    pub(super) fn unfinished(&self) -> u32 {
        self.last.as_ref().map_or_else(|| self.directory.last_number() + 1, |piece| piece.file)
    }

    pub(super) fn unwritten_bytes(&self) -> usize {
        self.full.iter().chain(&self.last).map(|piece| piece.bytes.len()).sum()
    }

    /// Takes everything that is not written. `files` are the open ones.
    pub(super) fn take(&mut self, files: OpenFiles) -> Unwritten {
        let mut pieces = mem::take(&mut self.full);
        if let Some(last) = &mut self.last {
            let (file, offset, end) = (last.file, last.offset, last.end());
            pieces.push(Piece { file, offset, bytes: mem::take(&mut last.bytes) });
            last.offset = end;
        }
        Unwritten { directory: Arc::clone(&self.directory), files, pieces }
    }
}

impl Piece {
    fn end(&self) -> u32 {
        let bytes = u32::try_from(self.bytes.len()).unwrap_or(u32::MAX);
        self.offset.saturating_add(bytes)
    }
}

impl Unwritten {
    /// The file and the offset at which it begins.
    pub(crate) fn start(&self) -> (u32, u32) {
        self.pieces.first().map_or((u32::MAX, 0), |piece| (piece.file, piece.offset))
    }

    /// Writes the messages, without making them durable. Returns the files that it created.
    pub(crate) fn write(self) -> Result<Vec<Arc<ValueFile>>, IoFailure> {
        let Self { directory, files, pieces } = self;
        let mut created = Vec::new();
        for Piece { file: number, offset, bytes } in pieces {
            let file = if let Some(file) = files.get(number) {
                Arc::clone(file)
            } else {
                let file = directory.create(number)?;
                created.push(Arc::clone(&file));
                file
            };
            file.write(offset, &bytes).named("write", file.path())?;
        }
        Ok(created)
    }
}
