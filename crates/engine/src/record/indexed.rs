//! A key version as the index stores it: complete, or with a pointer instead of its value.
//!
//! The engine `disk` writes messages to value files ([`crate::values`]). In memory remain the key
//! and the numbers, as at the beginning of the message, then the lease, and a pointer to the
//! message in its file:
//!
//! ```text
//! | count | mod i64 | sub u32 | tail u32 | length | 1 key, 2 create, 3 mod, 4 version | 6 lease | pointer
//! ```

use bytes::{Buf, BufMut};

use super::{HEADER_BYTES, NO_TAIL, Record, STORED};
use crate::types::{LeaseId, Revision};
use crate::wire;

/// Length of an encoded [`ValuePointer`].
const POINTER_BYTES: usize = 16;

/// The location of an encoded version in a value file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ValuePointer {
    /// The number of the file.
    pub(crate) file: u32,
    /// The offset of the message.
    pub(crate) offset: u32,
    /// The length of the message.
    pub(crate) length: u32,
    /// The CRC32C of the message.
    pub(crate) checksum: u32,
}

impl ValuePointer {
    fn encode(self, bytes: &mut Vec<u8>) {
        for number in [self.file, self.offset, self.length, self.checksum] {
            bytes.put_u32_le(number);
        }
    }
}

/// A key version in the index: the whole record, or a pointer to its value. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IndexRecord(Record);

impl From<Record> for IndexRecord {
    /// Also takes records of a checkpoint, which may be without their values.
    fn from(record: Record) -> Self {
        Self(record)
    }
}

impl IndexRecord {
    /// The same version, with its value replaced by a pointer.
    pub(crate) fn stored(record: &Record, pointer: ValuePointer) -> Self {
        let head = record.message().len() - record.tail().len();
        let lease = record.lease();
        Self(Record::encode(record.mod_revision(), record.sub_revision(), |bytes| {
            bytes.extend_from_slice(record.message().get(..head).unwrap_or_default());
            wire::put_varint(bytes, 6, lease.0);
            pointer.encode(bytes);
            super::length(head) | STORED
        }))
    }

    /// The same version with a new pointer, after its message was copied.
    pub(crate) fn moved(&self, pointer: ValuePointer) -> Self {
        let Some(head) = self.0.message().len().checked_sub(POINTER_BYTES) else {
            return self.clone();
        };
        Self(Record::encode(self.mod_revision(), self.0.sub_revision(), |bytes| {
            bytes.extend_from_slice(self.0.message().get(..head).unwrap_or_default());
            pointer.encode(bytes);
            self.0.0.header.header.tail
        }))
    }

    /// The complete record, unless the value is in a file.
    pub(crate) fn complete(&self) -> Option<&Record> {
        self.pointer().is_none().then_some(&self.0)
    }

    /// The record with an empty value if it is in a file.
    pub(crate) fn without_value(&self) -> Record {
        if self.pointer().is_none() {
            return self.0.clone();
        }
        Record::put(&super::Version {
            key: self.key(),
            value: &[],
            create_revision: self.create_revision(),
            mod_revision: self.mod_revision(),
            sub_revision: self.0.sub_revision(),
            version: self.version(),
            lease: self.lease(),
        })
    }

    /// The record as it is, possibly without its value.
    pub(crate) fn into_record(self) -> Record {
        self.0
    }

    pub(crate) fn pointer(&self) -> Option<ValuePointer> {
        self.0.pointer()
    }

    pub(crate) fn key(&self) -> &[u8] {
        self.0.key()
    }

    pub(crate) fn mod_revision(&self) -> Revision {
        self.0.mod_revision()
    }

    pub(crate) fn create_revision(&self) -> Revision {
        self.0.create_revision()
    }

    pub(crate) fn version(&self) -> i64 {
        self.0.version()
    }

    pub(crate) fn lease(&self) -> LeaseId {
        self.0.lease()
    }

    pub(crate) fn is_tombstone(&self) -> bool {
        self.0.is_tombstone()
    }

    pub(crate) fn order(&self) -> (Revision, u32) {
        self.0.order()
    }

    /// The size of the complete record, wherever its value is.
    pub(crate) fn size_bytes(&self) -> usize {
        self.0.size_bytes()
    }
}

impl Record {
    /// The message's location, if the value is not in memory. Only records of a checkpoint can be
    /// without their values.
    pub(crate) fn pointer(&self) -> Option<ValuePointer> {
        let tail = self.0.header.header.tail;
        if tail & STORED == 0 || tail == NO_TAIL {
            return None;
        }
        let mut pointer = self.stored_tail().1;
        let mut next = || pointer.try_get_u32_le().unwrap_or_default();
        Some(ValuePointer { file: next(), offset: next(), length: next(), checksum: next() })
    }

    /// Decodes a record without its value from a checkpoint.
    pub(crate) fn decode_stored(
        mod_revision: Revision,
        sub_revision: u32,
        bytes: &[u8],
    ) -> Option<Self> {
        let mut rest = bytes;
        wire::expect_bytes(&mut rest, 1)?;
        wire::expect_varint(&mut rest, 2)?;
        if wire::expect_varint(&mut rest, 3)? != mod_revision.0 {
            return None;
        }
        wire::expect_varint(&mut rest, 4)?;
        let tail = u32::try_from(bytes.len() - rest.len()).ok()? | STORED;
        let (mut lease, _pointer) =
            rest.split_at_checked(rest.len().checked_sub(POINTER_BYTES)?)?;
        wire::expect_varint(&mut lease, 6)?;
        lease.is_empty().then(|| {
            Self::encode(mod_revision, sub_revision, |out| {
                out.extend_from_slice(bytes);
                tail
            })
        })
    }

    /// The encoded lease and value pointer of a record without its value.
    pub(super) fn stored_tail(&self) -> (&[u8], &[u8]) {
        let tail = (self.0.header.header.tail & !STORED) as usize;
        let tail = self.message().get(tail..).unwrap_or_default();
        tail.split_at(tail.len().saturating_sub(POINTER_BYTES))
    }
}

/// The part of a record's size that its message adds.
pub(crate) fn message_bytes(indexed: &IndexRecord) -> usize {
    indexed.size_bytes() - HEADER_BYTES
}
