//! Reading a file that may be damaged.
//!
//! bbolt has no checksums except in the meta pages. So every reference, length and order is checked,
//! and each page may belong to one node only, which also ends loops.

use std::fs::File;
use std::os::unix::fs::FileExt;

use bytes::Buf;

use crate::error::Error;
use crate::meta::{META_BYTES, Meta};
use crate::page::{BRANCH, ELEMENT_BYTES, HEADER_BYTES, IS_BUCKET, LEAF, PageHeader};

/// The range of page sizes in use; bbolt takes the operating system's.
const PAGE_BYTES_MIN: u64 = 1 << 10;
const PAGE_BYTES_MAX: u64 = 1 << 24;

/// A larger node cannot contain an item of etcd, and would need much memory.
const NODE_BYTES_MAX: u64 = 1 << 30;

/// An open file.
#[derive(Debug)]
pub struct Database {
    file: File,
    meta: Meta,
    /// One bit for each page that was read.
    seen: Vec<u64>,
}

/// A bucket of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bucket {
    /// The name.
    pub name: Vec<u8>,
    location: BucketRoot,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum BucketRoot {
    Page(u64),
    /// A small bucket is one node inside the tree of buckets.
    Inline {
        page: u64,
        node: Vec<u8>,
    },
}

struct Item<'a> {
    is_bucket: bool,
    key: &'a [u8],
    value: &'a [u8],
}

/// Receives the items of a tree in order.
type Visitor<'a, E> = dyn FnMut(&Item<'_>) -> Result<(), E> + 'a;

impl Database {
    /// Opens a file by its newest valid meta page. Bytes after the last page are ignored.
    pub fn open(file: File) -> Result<Self, Error> {
        let found = file.metadata()?.len();
        let meta = newest_meta(&file)?.ok_or(Error::Foreign)?;
        let expected = meta.pages.saturating_mul(u64::from(meta.page_bytes));
        if found < expected {
            return Err(Error::Truncated { found, expected });
        }
        let words = usize::try_from(meta.pages.div_ceil(64)).unwrap_or_default();
        Ok(Self { file, meta, seen: vec![0; words] })
    }

    /// The length of the file by its meta page.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.meta.pages * u64::from(self.meta.page_bytes)
    }

    /// The buckets, sorted by name.
    pub fn buckets(&mut self) -> Result<Vec<Bucket>, Error> {
        let mut buckets = Vec::new();
        let root = self.meta.root;
        self.walk(root, &mut |item: &Item<'_>| {
            let location = bucket_root(root, item)?;
            buckets.push(Bucket { name: item.key.to_vec(), location });
            Ok::<_, Error>(())
        })?;
        Ok(buckets)
    }

    /// Calls `take` with each key and value of a bucket, in order. Each bucket can be read once.
    pub fn read<E: From<Error>>(
        &mut self,
        bucket: &Bucket,
        mut take: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let root = match &bucket.location {
            BucketRoot::Page(page) | BucketRoot::Inline { page, .. } => *page,
        };
        let mut take = |item: &Item<'_>| {
            if item.is_bucket {
                return Err(damaged(root, "a bucket contains another").into());
            }
            take(item.key, item.value)
        };
        match &bucket.location {
            BucketRoot::Page(page) => self.walk(*page, &mut take),
            BucketRoot::Inline { page, node } => {
                let node = Node::parse(*page, node)?;
                if node.header.flags != LEAF {
                    return Err(damaged(*page, "a small bucket is not a leaf").into());
                }
                node.leaf_items(&mut None, &mut take)
            }
        }
    }

    /// Calls `take` with each item of the tree with this root.
    fn walk<E: From<Error>>(&mut self, root: u64, take: &mut Visitor<'_, E>) -> Result<(), E> {
        let mut last = None;
        // The pages that follow, the next one last.
        let mut waiting: Vec<Child> = vec![(root, None)];
        while let Some((page, expected)) = waiting.pop() {
            let bytes = self.node(page)?;
            let node = Node::parse(page, &bytes)?;
            if node.header.flags == LEAF {
                check_first(page, expected.as_deref(), &node)?;
                node.leaf_items(&mut last, take)?;
                continue;
            }
            if node.header.flags != BRANCH {
                return Err(damaged(page, "it does not belong to a tree").into());
            }
            let mut children = node.children()?;
            children.reverse();
            waiting.append(&mut children);
        }
        Ok(())
    }

    /// Reads a page with its overflow.
    fn node(&mut self, page: u64) -> Result<Vec<u8>, Error> {
        if page < 2 || page >= self.meta.pages {
            return Err(damaged(page, "it is outside of the file"));
        }
        let page_bytes = u64::from(self.meta.page_bytes);
        let mut bytes = vec![0; usize::try_from(page_bytes).unwrap_or_default()];
        self.file.read_exact_at(&mut bytes, page * page_bytes)?;
        let header = PageHeader::decode(&bytes).filter(|header| header.id == page);
        let header = header.ok_or(damaged(page, "it has the number of another page"))?;
        let pages = u64::from(header.overflow) + 1;
        if pages > self.meta.pages - page || pages * page_bytes > NODE_BYTES_MAX {
            return Err(damaged(page, "it is too long"));
        }
        for page in page..page + pages {
            self.mark(page)?;
        }
        if pages > 1 {
            let first = bytes.len();
            bytes.resize(usize::try_from(pages * page_bytes).unwrap_or_default(), 0);
            let rest = bytes.get_mut(first..).unwrap_or_default();
            self.file.read_exact_at(rest, (page + 1) * page_bytes)?;
        }
        Ok(bytes)
    }

    fn mark(&mut self, page: u64) -> Result<(), Error> {
        let (word, bit) = (usize::try_from(page / 64).unwrap_or(usize::MAX), 1 << (page % 64));
        let seen = self.seen.get_mut(word).filter(|seen| **seen & bit == 0);
        *seen.ok_or(damaged(page, "it is used twice"))? |= bit;
        Ok(())
    }
}

/// A page to read, and the key that its parent has for it.
type Child = (u64, Option<Vec<u8>>);

struct Node<'a> {
    page: u64,
    header: PageHeader,
    /// The elements, the keys and the values.
    body: &'a [u8],
}

impl<'a> Node<'a> {
    fn parse(page: u64, bytes: &'a [u8]) -> Result<Self, Error> {
        let header = PageHeader::decode(bytes);
        let body = bytes.get(HEADER_BYTES..);
        let (Some(header), Some(body)) = (header, body) else {
            return Err(damaged(page, "it is too short"));
        };
        if usize::from(header.count) * ELEMENT_BYTES > body.len() {
            return Err(damaged(page, "it has too many items"));
        }
        Ok(Self { page, header, body })
    }

    /// The bytes at a position that counts from an element.
    fn slice(&self, element: usize, position: u32, bytes: u32) -> Result<&'a [u8], Error> {
        let start = element * ELEMENT_BYTES + position as usize;
        let found = self.body.get(start..).and_then(|rest| rest.get(..bytes as usize));
        found.ok_or(damaged(self.page, "an item is outside of it"))
    }

    /// The bytes for keys and values.
    fn room(&self) -> usize {
        self.body.len().saturating_sub(usize::from(self.header.count) * ELEMENT_BYTES)
    }

    /// Rejects items that share bytes: a small file could name more data than fits into memory.
    fn fill(&self, room: &mut usize, bytes: usize) -> Result<(), Error> {
        *room = room.checked_sub(bytes).ok_or(damaged(self.page, "its items overlap"))?;
        Ok(())
    }

    fn elements(&self) -> impl Iterator<Item = (usize, &'a [u8])> {
        let (elements, _) = self.body.as_chunks::<ELEMENT_BYTES>();
        elements.iter().map(<[u8; _]>::as_slice).take(self.header.count.into()).enumerate()
    }

    fn leaf_items<E: From<Error>>(
        &self,
        last: &mut Option<Vec<u8>>,
        take: &mut Visitor<'_, E>,
    ) -> Result<(), E> {
        let mut room = self.room();
        for (at, mut element) in self.elements() {
            let flags = element.get_u32_le();
            let position = element.get_u32_le();
            let (key_bytes, value_bytes) = (element.get_u32_le(), element.get_u32_le());
            let key = self.slice(at, position, key_bytes)?;
            let value = self.slice(at, position.saturating_add(key_bytes), value_bytes)?;
            self.fill(&mut room, key.len() + value.len())?;
            if last.as_deref().is_some_and(|last| last >= key) {
                return Err(damaged(self.page, "its keys are not in order").into());
            }
            let last = last.get_or_insert_default();
            last.clear();
            last.extend_from_slice(key);
            take(&Item { is_bucket: flags & IS_BUCKET != 0, key, value })?;
        }
        Ok(())
    }

    /// The pages of a branch, with their first keys.
    fn children(&self) -> Result<Vec<Child>, Error> {
        let mut children = Vec::with_capacity(self.header.count.into());
        let mut room = self.room();
        for (at, mut element) in self.elements() {
            let (position, key_bytes) = (element.get_u32_le(), element.get_u32_le());
            let key = self.slice(at, position, key_bytes)?;
            self.fill(&mut room, key.len())?;
            children.push((element.get_u64_le(), Some(key.to_vec())));
        }
        if children.is_empty() {
            return Err(damaged(self.page, "it is a branch without items"));
        }
        Ok(children)
    }
}

/// Checks that a leaf does not begin before the key in its branch, as lookups would miss the item.
fn check_first(page: u64, expected: Option<&[u8]>, node: &Node<'_>) -> Result<(), Error> {
    let (Some(expected), Some((at, mut element))) = (expected, node.elements().next()) else {
        return Ok(());
    };
    element.advance(4);
    let (position, key_bytes) = (element.get_u32_le(), element.get_u32_le());
    if node.slice(at, position, key_bytes)? < expected {
        return Err(damaged(page, "it begins before the key in its branch"));
    }
    Ok(())
}

fn bucket_root(root: u64, item: &Item<'_>) -> Result<BucketRoot, Error> {
    let mut value = item.value;
    let found = value.try_get_u64_le().ok().filter(|_| item.is_bucket);
    let page = found.ok_or(damaged(root, "an item of the root is not a bucket"))?;
    value.try_get_u64_le().map_err(|_| damaged(root, "a bucket is too short"))?;
    if page > 0 {
        Ok(BucketRoot::Page(page))
    } else {
        Ok(BucketRoot::Inline { page: root, node: value.to_vec() })
    }
}

/// Finds the valid meta page with the highest transaction. The second one is at the size of a page,
/// which only the first one names; if that is damaged, all sizes are tried, as in bbolt.
fn newest_meta(file: &File) -> Result<Option<Meta>, Error> {
    let first = meta_at(file, 0)?;
    let sizes = std::iter::successors(Some(PAGE_BYTES_MIN), |size| Some(size * 2));
    let sizes = sizes.take_while(|size| *size <= PAGE_BYTES_MAX);
    let mut metas: Vec<Meta> = first.into_iter().collect();
    for size in sizes.filter(|size| first.is_none_or(|meta| u64::from(meta.page_bytes) == *size)) {
        metas.extend(meta_at(file, size)?.filter(|meta| u64::from(meta.page_bytes) == size));
    }
    let valid = |meta: &Meta| (PAGE_BYTES_MIN..=PAGE_BYTES_MAX).contains(&meta.page_bytes.into());
    Ok(metas.into_iter().filter(valid).max_by_key(|meta| meta.transaction))
}

fn meta_at(file: &File, offset: u64) -> Result<Option<Meta>, Error> {
    let mut bytes = [0; META_BYTES];
    match file.read_exact_at(&mut bytes, offset) {
        Ok(()) => Ok(Meta::decode(&bytes)),
        Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn damaged(page: u64, reason: &'static str) -> Error {
    Error::Damaged { page, reason }
}
