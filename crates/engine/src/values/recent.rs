//! The last written values, in memory.

use std::collections::VecDeque;

use crate::record::{Record, ValuePointer};

/// Enough for watchers that keep up. Older values come from the system's cache of the files.
const BYTES_MAX: usize = 1 << 20;

/// A cache of recently written records, in the order of their pointers.
#[derive(Debug, Default)]
pub(super) struct Recent {
    records: VecDeque<((u32, u32), Record)>,
    bytes: usize,
}

impl Recent {
    /// Adds a record after all others.
    pub(super) fn push(&mut self, pointer: ValuePointer, record: Record) {
        self.bytes += record.size_bytes();
        self.records.push_back(((pointer.file, pointer.offset), record));
    }

    pub(super) fn get(&self, pointer: ValuePointer) -> Option<Record> {
        let requested = (pointer.file, pointer.offset);
        if self.records.front().is_none_or(|(oldest, _)| requested < *oldest) {
            return None;
        }
        let at = self.records.binary_search_by_key(&requested, |(pointer, _)| *pointer).ok()?;
        self.records.get(at).map(|(_, record)| record.clone())
    }

    /// Removes and returns the records from a file and an offset on.
    pub(super) fn take_from(&mut self, start: (u32, u32)) -> impl Iterator<Item = Record> + use<> {
        let at = self.records.partition_point(|(location, _)| *location < start);
        let taken = self.records.split_off(at);
        self.bytes -= taken.iter().map(|(_, record)| record.size_bytes()).sum::<usize>();
        taken.into_iter().map(|(_, record)| record)
    }

    pub(super) fn trim(&mut self) {
        while self.bytes > BYTES_MAX
            && let Some((_, oldest)) = self.records.pop_front()
        {
            self.bytes -= oldest.size_bytes();
        }
    }
}
