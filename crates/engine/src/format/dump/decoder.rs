//! Decoding the bytes of a dump.

use std::fmt;
use std::sync::Arc;

use super::block::BlockReader;
use super::encoder::DumpOrigin;
use super::item::{MakeRecord, decode_item};
use super::order::ItemOrder;
use crate::entry::{DumpHead, DumpItem};
use crate::format::{BadHeader, FileHeader, FileKind, HEADER_BYTES};
use crate::record::Record;

/// Items decoded in one call of [`SharedRecords::decode_with`].
const SLICE_ITEMS: u32 = 1_024;

/// Records that are already in memory. The decoder uses them instead of creating equal copies.
pub(crate) trait SharedRecords: Send + Sync {
    /// Calls `decode` with a function that creates records. It may hold a lock during the call.
    fn decode_with(
        &self,
        decode: &mut dyn FnMut(&mut MakeRecord<'_>) -> Result<(), String>,
    ) -> Result<(), String>;
}

/// Why bytes are not a valid dump.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DumpError {
    /// The bytes are changed, truncated, or not a dump.
    #[error("the dump is damaged at byte {offset}: {reason}")]
    Damaged {
        /// The offset of the damaged block or header.
        offset: u64,
        /// The kind of damage.
        reason: String,
    },
    /// A newer version wrote the dump.
    #[error("the dump has format version {found}, this program reads up to {supported}")]
    Newer {
        /// The dump's version.
        found: u32,
        /// The newest supported version.
        supported: u32,
    },
}

/// Decodes and verifies a dump, piece by piece.
///
/// Each returned item is valid, but only [`DumpDecoder::finish`] proves that none is missing.
#[derive(Default)]
pub struct DumpDecoder {
    /// An incomplete header.
    start: Vec<u8>,
    header: Option<FileHeader>,
    blocks: Option<BlockReader>,
    order: ItemOrder,
    shared: Option<Arc<dyn SharedRecords>>,
    /// Whether the values of records can be in other files.
    allows_pointers: bool,
}

impl DumpDecoder {
    /// Creates a decoder for a new dump.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a decoder that reuses records in memory. A dump usually contains mostly records that
    /// the store already has.
    pub(crate) fn sharing_with(shared: Arc<dyn SharedRecords>) -> Self {
        Self { shared: Some(shared), ..Self::default() }
    }

    /// Creates a decoder for the blocks after the header of a checkpoint that was already read.
    pub(crate) fn after_header(header: &FileHeader) -> Self {
        let blocks = BlockReader::new(header.salt, HEADER_BYTES as u64);
        let (blocks, header) = (Some(blocks), Some(*header));
        Self { blocks, header, allows_pointers: true, ..Self::default() }
    }

    /// Takes the missing part of the header and returns the bytes after it.
    pub(crate) fn begin<'a>(&mut self, bytes: &'a [u8]) -> Result<&'a [u8], DumpError> {
        if self.blocks.is_some() {
            return Ok(bytes);
        }
        let missing = HEADER_BYTES.saturating_sub(self.start.len()).min(bytes.len());
        let (head, rest) = bytes.split_at(missing);
        self.start.extend_from_slice(head);
        if self.start.len() == HEADER_BYTES {
            let header = FileHeader::decode(&self.start, FileKind::Checkpoint)?;
            self.blocks = Some(BlockReader::new(header.salt, HEADER_BYTES as u64));
            self.header = Some(header);
        }
        Ok(rest)
    }

    /// Takes the next bytes and passes on the items that they complete. An error of `take` is
    /// reported as damage of the block.
    pub fn feed(
        &mut self,
        bytes: &[u8],
        take: &mut dyn FnMut(DumpItem) -> Result<(), String>,
    ) -> Result<(), DumpError> {
        let rest = self.begin(bytes)?;
        let Self { blocks: Some(blocks), order, shared, allows_pointers, .. } = self else {
            return Ok(());
        };
        let mut slice = Vec::new();
        blocks.feed(rest, &mut |mut payload, items| {
            for first in (0..items).step_by(SLICE_ITEMS as usize) {
                let count = SLICE_ITEMS.min(items - first);
                decode_slice(&mut payload, count, shared.as_deref(), &mut slice)?;
                for item in slice.drain(..) {
                    order.check(&item)?;
                    if !*allows_pointers && has_pointer(&item) {
                        return Err("its values are in other files".into());
                    }
                    take(item)?;
                }
            }
            if payload.is_empty() {
                Ok(())
            } else {
                Err("a block contains bytes after its items".into())
            }
        })
    }

    /// Takes the next bytes and verifies the blocks that they complete, without decoding items.
    pub(crate) fn skim(&mut self, bytes: &[u8]) -> Result<(), DumpError> {
        let rest = self.begin(bytes)?;
        self.blocks.as_mut().map_or(Ok(()), |blocks| blocks.feed(rest, &mut |_, _| Ok(())))
    }

    /// The origin of the dump, after its header was read.
    #[must_use]
    pub fn origin(&self) -> Option<DumpOrigin> {
        let FileHeader { ids, created_at, .. } = self.header?;
        Some(DumpOrigin { ids, created_at })
    }

    /// The head of the dump, after it was read.
    #[must_use]
    pub fn head(&self) -> Option<DumpHead> {
        self.order.head()
    }

    /// Verifies that the dump is complete. Returns its length in bytes.
    pub fn finish(&self) -> Result<u64, DumpError> {
        let bytes = self.finish_skimming()?;
        self.head().map(|_| bytes).ok_or_else(|| damaged_at_start("it has no head"))
    }

    /// Like [`DumpDecoder::finish`], for a dump whose items were not decoded.
    pub(crate) fn finish_skimming(&self) -> Result<u64, DumpError> {
        let blocks = self.blocks.as_ref();
        blocks.ok_or_else(|| damaged_at_start("the header is incomplete"))?.finish()
    }
}

impl fmt::Debug for DumpDecoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { header, blocks, .. } = self;
        f.debug_struct("DumpDecoder").field("header", header).field("blocks", blocks).finish()
    }
}

/// Decodes `count` items. The shared records are unlocked before the items are passed on.
fn decode_slice(
    payload: &mut &[u8],
    count: u32,
    shared: Option<&dyn SharedRecords>,
    items: &mut Vec<DumpItem>,
) -> Result<(), String> {
    let mut decode = |record: &mut MakeRecord<'_>| {
        for _ in 0..count {
            items.push(decode_item(payload, record).ok_or("an item is malformed")?);
        }
        Ok(())
    };
    match shared {
        Some(shared) => shared.decode_with(&mut decode),
        None => decode(&mut Record::decode),
    }
}

/// Whether the item is a record whose value is in a value file.
fn has_pointer(item: &DumpItem) -> bool {
    matches!(item, DumpItem::Record(record) if record.pointer().is_some())
}

fn damaged_at_start(reason: &str) -> DumpError {
    DumpError::Damaged { offset: 0, reason: reason.to_owned() }
}

impl From<BadHeader> for DumpError {
    fn from(bad: BadHeader) -> Self {
        match bad {
            BadHeader::Damaged(reason) => damaged_at_start(reason),
            BadHeader::Newer { found, supported } => Self::Newer { found, supported },
        }
    }
}
