//! Encoding a dump.

use std::time::Duration;

use bytes::BufMut;

use super::aligned_buffer::AlignedBuffer;
use super::block::{BLOCK_BYTES, BLOCK_END, BLOCK_HEADER_BYTES, BLOCK_OF_ITEMS, BlockHeader};
use super::item::{HEAD_BYTES, encode_item};
use crate::entry::{DumpHead, DumpItem};
use crate::format::{
    FileHeader, FileKind, HEADER_BYTES, StoreIds, VERSION_WITH_AUTH, VERSION_WITH_POINTERS,
    VERSION_WITHOUT_AUTH, random_salt,
};
use crate::vfs::DISK_BLOCK_BYTES;

/// Length of the header and the head. Their values are known last when a dump is installed, so they
/// can be rewritten separately.
pub(crate) const PREFACE_BYTES: usize = HEADER_BYTES + BLOCK_HEADER_BYTES + HEAD_BYTES;

/// The largest buffer that is kept or allocated in advance. Large values need more, which is
/// released.
const OUT_BYTES_KEPT: usize = 4 << 20;

/// The store and the time of a dump.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DumpOrigin {
    /// The ids of the store.
    pub ids: StoreIds,
    /// Wall time. The remaining time of leases counts from here.
    pub created_at: Duration,
}

/// Encodes a dump from its head, then users and roles, alarms, leases and records in key order, the
/// versions of one key starting with the oldest. It does no IO: the caller takes completed blocks.
#[derive(Debug)]
pub struct DumpEncoder {
    header: FileHeader,
    /// Whether the header is still in `out`.
    has_header: bool,
    /// Complete blocks, then the one that is being filled.
    out: AlignedBuffer,
    /// The start of the incomplete block.
    block_at: usize,
    block_items: u32,
    blocks: u32,
    items: u64,
}

impl DumpEncoder {
    /// Begins a dump. Its header and head can be taken immediately.
    #[must_use]
    pub fn new(origin: &DumpOrigin, head: &DumpHead) -> Self {
        let header = header(origin, head, random_salt(), VERSION_WITHOUT_AUTH);
        let out = preface(&header, head).into();
        let mut encoder = Self {
            header,
            has_header: true,
            out,
            block_at: 0,
            block_items: 0,
            blocks: 1,
            items: 1,
        };
        encoder.begin_block();
        encoder
    }

    /// Adds an item. Do not add the head again. Take nothing before the first user or role, because
    /// the header says whether there are any.
    pub fn push(&mut self, item: &DumpItem) {
        if matches!(item, DumpItem::Auth(_)) {
            self.raise_version(VERSION_WITH_AUTH);
        }
        encode_item(self.out.vec(), item);
        self.block_items += 1;
        self.items += 1;
        if self.out.bytes().len() - self.block_at >= BLOCK_HEADER_BYTES + BLOCK_BYTES {
            self.end_block(BLOCK_OF_ITEMS);
        }
    }

    /// Allows records without their values. Call it before anything is taken.
    pub(crate) fn allow_pointers(&mut self) {
        self.raise_version(VERSION_WITH_POINTERS);
    }

    fn raise_version(&mut self, version: u32) {
        if self.header.version < version {
            self.header.version = version;
            if let Some(header) = self.out.bytes_mut().get_mut(..HEADER_BYTES)
                && self.has_header
            {
                header.copy_from_slice(&self.header.encode());
            }
        }
    }

    /// Ends the dump. No item may follow.
    pub fn finish(&mut self) {
        if self.block_items > 0 {
            self.end_block(BLOCK_OF_ITEMS);
        }
        self.out.vec().put_u64_le(self.items);
        self.end_block(BLOCK_END);
        self.out.truncate(self.block_at);
    }

    /// The number of bytes that can be taken.
    #[must_use]
    pub fn ready_bytes(&self) -> usize {
        self.block_at
    }

    /// Takes all complete blocks.
    pub fn take(&mut self) -> Vec<u8> {
        self.take_for(Vec::new())
    }

    /// Like [`DumpEncoder::take`], but reuses the buffer of an earlier call.
    pub(crate) fn take_for(&mut self, mut space: Vec<u8>) -> Vec<u8> {
        space.clear();
        space.shrink_to(OUT_BYTES_KEPT);
        // Expect the next piece to have the same size.
        space.reserve(self.out.bytes().len().min(OUT_BYTES_KEPT));
        self.take_up_to(self.block_at, space.into()).into()
    }

    /// Takes complete blocks up to a disk block boundary, or all of them after the end. `space`
    /// must be empty and becomes the next buffer.
    pub(crate) fn take_disk_blocks(&mut self, space: AlignedBuffer) -> AlignedBuffer {
        let last = self.out.bytes().len() == self.block_at;
        let whole = self.block_at - self.block_at % DISK_BLOCK_BYTES;
        self.take_up_to(if last { self.block_at } else { whole }, space).aligned()
    }

    fn take_up_to(&mut self, bytes: usize, mut space: AlignedBuffer) -> AlignedBuffer {
        space.vec().extend_from_slice(self.out.bytes().get(bytes..).unwrap_or_default());
        self.out.truncate(bytes);
        self.block_at -= bytes;
        self.has_header &= bytes == 0;
        std::mem::replace(&mut self.out, space)
    }

    /// The beginning of the same dump with another header and head.
    pub(crate) fn preface(&self, origin: &DumpOrigin, head: &DumpHead) -> Vec<u8> {
        preface(&header(origin, head, self.header.salt, self.header.version), head)
    }

    fn begin_block(&mut self) {
        self.block_at = self.out.bytes().len();
        self.out.vec().extend_from_slice(&[0; BLOCK_HEADER_BYTES]);
    }

    fn end_block(&mut self, kind: u32) {
        let block = self.out.bytes_mut().get_mut(self.block_at..).unwrap_or_default();
        let label = BlockLabel { kind, index: self.blocks, items: self.block_items };
        seal(block, self.header.salt, label);
        self.blocks += 1;
        self.block_items = 0;
        self.begin_block();
    }
}

fn header(origin: &DumpOrigin, head: &DumpHead, salt: u32, version: u32) -> FileHeader {
    FileHeader {
        kind: FileKind::Checkpoint,
        version,
        salt,
        ids: origin.ids,
        sequence: head.sequence,
        revision: head.revision,
        created_at: origin.created_at,
    }
}

/// The beginning of a dump: its header, then a block that contains only the head.
fn preface(header: &FileHeader, head: &DumpHead) -> Vec<u8> {
    let mut out = header.encode().to_vec();
    out.extend_from_slice(&[0; BLOCK_HEADER_BYTES]);
    encode_item(&mut out, &DumpItem::Head(*head));
    let label = BlockLabel { kind: BLOCK_OF_ITEMS, index: 0, items: 1 };
    seal(out.get_mut(HEADER_BYTES..).unwrap_or_default(), header.salt, label);
    out
}

/// The part of a block's header that does not follow from its payload.
#[derive(Clone, Copy)]
struct BlockLabel {
    kind: u32,
    index: u32,
    items: u32,
}

/// Fills in the header of a block.
fn seal(block: &mut [u8], salt: u32, label: BlockLabel) {
    let Some((header, payload)) = block.split_at_mut_checked(BLOCK_HEADER_BYTES) else { return };
    let block = BlockHeader {
        index: label.index,
        kind: label.kind,
        items: label.items,
        length: u32::try_from(payload.len()).unwrap_or(u32::MAX),
        checksum: crc32c::crc32c(payload),
    };
    header.copy_from_slice(&block.encode(salt));
}

#[cfg(test)]
pub(super) fn sample_preface(origin: &DumpOrigin, head: &DumpHead, salt: u32) -> Vec<u8> {
    preface(&header(origin, head, salt, VERSION_WITHOUT_AUTH), head)
}
