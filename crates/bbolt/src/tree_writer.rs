//! Writing one B+ tree from sorted items.
//!
//! A node is written when the next item does not fit, and is then an item of the level above. So
//! the root is written last, and each level needs memory for one node.

use std::mem;

use bytes::BufMut;

use crate::page::{
    BRANCH, ELEMENT_BYTES, HEADER_BYTES, IS_BUCKET, LEAF, PAGE_BYTES, PageHeader, pad,
};

/// The most items in a node; their number has 16 bits.
const ITEMS_MAX: usize = 0xFFFF;

/// The position of a tree that was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tree {
    /// The page of the root, counted from the first page of the tree.
    pub(crate) root: u64,
    /// The number of pages.
    pub(crate) pages: u64,
}

/// Writes a tree, or only counts its pages.
#[derive(Debug)]
pub struct TreeWriter {
    first_page: u64,
    pages: u64,
    /// The nodes that are being filled, the leaf first.
    levels: Vec<Node>,
    /// `None`: only count.
    out: Option<Vec<u8>>,
}

/// A node that is being filled.
#[derive(Debug, Default)]
struct Node {
    items: Vec<Item>,
    first_key: Vec<u8>,
    /// Keys and values.
    data: Vec<u8>,
    /// The size of the page so far, without its header.
    bytes: usize,
    /// Whether this level had other nodes before.
    has_siblings: bool,
}

#[derive(Clone, Copy, Debug)]
struct Item {
    key_bytes: u32,
    value_bytes: u32,
    /// In a leaf, whether the value is a bucket; in a branch, the child's page.
    number: u64,
}

impl TreeWriter {
    /// Counts the pages of a tree without producing them.
    #[must_use]
    pub fn counting() -> Self {
        Self { first_page: 0, pages: 0, levels: vec![Node::default()], out: None }
    }

    pub(crate) fn writing(first_page: u64) -> Self {
        Self { first_page, out: Some(Vec::new()), ..Self::counting() }
    }

    /// Adds an item. Its key must be above all earlier ones.
    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        self.push_at(0, key, value, 0);
    }

    pub(crate) fn push_bucket(&mut self, name: &[u8], bucket: &[u8]) {
        self.push_at(0, name, bucket, u64::from(IS_BUCKET));
    }

    /// Takes the pages that are complete.
    pub(crate) fn take(&mut self) -> Vec<u8> {
        self.out.as_mut().map_or_default(mem::take)
    }

    /// The size of the pages that can be taken.
    pub(crate) fn ready_bytes(&self) -> usize {
        self.out.as_ref().map_or(0, Vec::len)
    }

    /// Completes the tree. Its last pages can then be taken.
    pub fn finish(&mut self) -> Tree {
        let mut level = 0;
        loop {
            let is_root = self.levels.get(level).is_none_or(|node| !node.has_siblings);
            let (page, first_key) = self.write_node(level);
            if is_root {
                return Tree { root: page - self.first_page, pages: self.pages };
            }
            level += 1;
            self.push_at(level, &first_key, &[], page);
        }
    }

    fn push_at(&mut self, level: usize, key: &[u8], value: &[u8], number: u64) {
        if self.levels.len() == level {
            self.levels.push(Node::default());
        }
        let bytes = ELEMENT_BYTES + key.len() + value.len();
        if self.levels.get(level).is_some_and(|node| node.is_full(level, bytes)) {
            let (page, first_key) = self.write_node(level);
            self.push_at(level + 1, &first_key, &[], page);
        }
        let keeps_data = self.out.is_some();
        let Some(node) = self.levels.get_mut(level) else { return };
        if node.items.is_empty() {
            node.first_key.extend_from_slice(key);
        }
        node.items.push(Item { key_bytes: length(key), value_bytes: length(value), number });
        node.bytes += bytes;
        if keeps_data {
            node.data.extend_from_slice(key);
            node.data.extend_from_slice(value);
        }
    }

    /// Writes the node of a level and begins the next one. Returns its page and its first key.
    fn write_node(&mut self, level: usize) -> (u64, Vec<u8>) {
        let id = self.first_page + self.pages;
        let Some(node) = self.levels.get_mut(level) else { return (id, Vec::new()) };
        let pages = (HEADER_BYTES + node.bytes).div_ceil(PAGE_BYTES);
        self.pages += pages as u64;
        if let Some(out) = &mut self.out {
            let header = PageHeader {
                id,
                flags: if level == 0 { LEAF } else { BRANCH },
                count: u16::try_from(node.items.len()).unwrap_or(u16::MAX),
                overflow: u32::try_from(pages - 1).unwrap_or(u32::MAX),
            };
            header.encode(out);
            node.encode(level == 0, out);
            pad(out);
        }
        node.items.clear();
        node.data.clear();
        node.bytes = 0;
        node.has_siblings = true;
        (id, mem::take(&mut node.first_key))
    }
}

impl Node {
    /// Whether an item belongs in the next node. A branch has two items or more, so that each level
    /// has fewer nodes than the one below.
    fn is_full(&self, level: usize, item_bytes: usize) -> bool {
        let items_min = if level == 0 { 1 } else { 2 };
        let overflows = HEADER_BYTES + self.bytes + item_bytes > PAGE_BYTES;
        (overflows && self.items.len() >= items_min) || self.items.len() == ITEMS_MAX
    }

    fn encode(&self, is_leaf: bool, out: &mut Vec<u8>) {
        // The position of a key counts from its element.
        let mut position = self.items.len() * ELEMENT_BYTES;
        for item in &self.items {
            let at = u32::try_from(position).unwrap_or(u32::MAX);
            if is_leaf {
                out.put_u32_le(u32::try_from(item.number).unwrap_or_default());
                out.put_u32_le(at);
                out.put_u32_le(item.key_bytes);
                out.put_u32_le(item.value_bytes);
            } else {
                out.put_u32_le(at);
                out.put_u32_le(item.key_bytes);
                out.put_u64_le(item.number);
            }
            position += item.key_bytes as usize + item.value_bytes as usize;
            position -= ELEMENT_BYTES;
        }
        out.extend_from_slice(&self.data);
    }
}

fn length(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).expect("keys and values are below 4 GiB")
}
