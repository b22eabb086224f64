//! Writing a whole file, front to back.

use bytes::BufMut;

use crate::meta::Meta;
use crate::page::{FREELIST, PAGE_BYTES, PageHeader, pad};
use crate::tree_writer::{Tree, TreeWriter};

/// The page of the list of free pages, which is empty.
const FREELIST_PAGE: u64 = 2;
const ROOT_PAGE: u64 = 3;

/// A bucket that will be written, with the size of its tree.
#[derive(Clone, Debug)]
pub struct PlannedBucket {
    /// The name.
    pub name: &'static str,
    /// The tree's root and page count, from the counting pass.
    pub tree: Tree,
}

/// Writes a file whose buckets were counted before. Write the same items in the same order.
#[derive(Debug)]
pub struct FileWriter {
    buckets: std::vec::IntoIter<PlannedBucket>,
    /// The pages before the first tree.
    head: Vec<u8>,
    pages: u64,
    /// The first page of the current tree.
    first_page: u64,
    tree: TreeWriter,
    planned: Tree,
}

impl FileWriter {
    /// Begins a file with these buckets, sorted by name. The first of them is then being written.
    ///
    /// # Panics
    /// If the names do not fit on one page.
    #[must_use]
    pub fn new(buckets: Vec<PlannedBucket>) -> Self {
        let (root_pages, first_page) = (1, ROOT_PAGE + 1);
        let mut root = TreeWriter::writing(ROOT_PAGE);
        let mut pages = first_page;
        for bucket in &buckets {
            let mut value = Vec::with_capacity(16);
            value.put_u64_le(pages + bucket.tree.root);
            value.put_u64_le(0); // the sequence, which etcd does not use
            root.push_bucket(bucket.name.as_bytes(), &value);
            pages += bucket.tree.pages;
        }
        assert_eq!(root.finish().pages, root_pages, "the names of the buckets fit on one page");
        let mut head = Vec::with_capacity(4 * PAGE_BYTES);
        for transaction in [0, 1] {
            let page_bytes = u32::try_from(PAGE_BYTES).unwrap_or_default();
            let meta =
                Meta { page_bytes, root: ROOT_PAGE, freelist: FREELIST_PAGE, pages, transaction };
            meta.encode(transaction, &mut head);
        }
        PageHeader { id: FREELIST_PAGE, flags: FREELIST, count: 0, overflow: 0 }.encode(&mut head);
        pad(&mut head);
        head.extend_from_slice(&root.take());
        let mut buckets = buckets.into_iter();
        let planned = buckets.next().map_or(Tree { root: 0, pages: 0 }, |bucket| bucket.tree);
        let tree = TreeWriter::writing(first_page);
        Self { buckets, head, pages, first_page, tree, planned }
    }

    /// The size of the whole file.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }

    /// Adds an item to the current bucket. Its key must be above all earlier ones.
    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        self.tree.push(key, value);
    }

    /// Ends the current bucket and begins the next one, if any.
    ///
    /// # Panics
    /// If the bucket differs from the counted one, because the file would be damaged.
    pub fn end_bucket(&mut self) {
        let tree = self.tree.finish();
        assert_eq!(tree, self.planned, "a bucket has the items that were counted");
        self.head.extend_from_slice(&self.tree.take());
        self.first_page += tree.pages;
        if let Some(next) = self.buckets.next() {
            self.planned = next.tree;
            self.tree = TreeWriter::writing(self.first_page);
        }
    }

    /// The number of bytes that can be taken.
    #[must_use]
    pub fn ready_bytes(&self) -> usize {
        self.head.len() + self.tree.ready_bytes()
    }

    /// Takes the pages that are complete.
    pub fn take(&mut self) -> Vec<u8> {
        let mut ready = std::mem::take(&mut self.head);
        if ready.is_empty() {
            return self.tree.take();
        }
        ready.extend_from_slice(&self.tree.take());
        ready
    }
}
