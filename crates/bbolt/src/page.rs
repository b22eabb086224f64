//! The header of a page, and the numbers that all pages share.
//!
//! A page begins with a header of 16 bytes. In the pages of trees, one element of 16 bytes for each
//! item follows, then the keys and values. An item that does not fit into one page uses the next
//! ones too (`overflow`).

use bytes::{Buf, BufMut};

/// The size of the pages that are written.
pub const PAGE_BYTES: usize = 4096;

/// The size of a page's header, and of each element.
pub(crate) const HEADER_BYTES: usize = 16;
pub(crate) const ELEMENT_BYTES: usize = 16;

pub(crate) const BRANCH: u16 = 0x01;
pub(crate) const LEAF: u16 = 0x02;
pub(crate) const META: u16 = 0x04;
pub(crate) const FREELIST: u16 = 0x10;

/// The flag of an item whose value is a bucket.
pub(crate) const IS_BUCKET: u32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PageHeader {
    pub(crate) id: u64,
    pub(crate) flags: u16,
    /// The number of items.
    pub(crate) count: u16,
    /// The number of further pages that belong to this one.
    pub(crate) overflow: u32,
}

impl PageHeader {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.id);
        out.put_u16_le(self.flags);
        out.put_u16_le(self.count);
        out.put_u32_le(self.overflow);
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        Some(Self {
            id: bytes.try_get_u64_le().ok()?,
            flags: bytes.try_get_u16_le().ok()?,
            count: bytes.try_get_u16_le().ok()?,
            overflow: bytes.try_get_u32_le().ok()?,
        })
    }
}

/// Adds zeros up to the end of the page.
pub(crate) fn pad(out: &mut Vec<u8>) {
    out.resize(out.len().next_multiple_of(PAGE_BYTES), 0);
}
