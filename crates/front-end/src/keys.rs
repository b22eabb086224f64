//! The keys of a store in its engine. All begin with the store's prefix and a letter:
//!
//! | key | value |
//! |---|---|
//! | `h` | the head: term, revision, last compaction |
//! | `s` | the seat: the server that writes |
//! | `p` | the secret of the servers |
//! | `f` | the first revision, if it is above 1 |
//! | `r` | the engine's epoch, after a rollback |
//! | `k` key | the latest version of a live key |
//! | `v` key, revision | each version and tombstone, the newest first |
//! | `e` revision | a change: its key, and the version that it replaced |
//! | `l` lease | its TTL |
//! | `a` lease, key | nothing: the key is attached to the lease |
//!
//! A revision has eight bytes, and four for the order within it. In the key of a version another
//! byte marks tombstones, so that keys are counted without their values.

use bytes::{BufMut, Bytes, BytesMut};
use decube_engine::{KeyRange, LeaseId, Revision};

/// The order of a write: its revision and sub-revision.
pub(crate) type Order = (Revision, u32);

/// Length of the last part of a version's key.
const VERSION_BYTES: usize = 13;

/// Builds the keys of one store.
#[derive(Clone, Debug)]
pub(crate) struct Keys(Bytes);

/// A range of the engine's keys; the end is exclusive.
pub(crate) type Range = (Bytes, Bytes);

impl Keys {
    pub(crate) fn new(prefix: Bytes) -> Self {
        Self(prefix)
    }

    pub(crate) fn head(&self) -> Bytes {
        self.begin(b'h', 0).freeze()
    }

    pub(crate) fn seat(&self) -> Bytes {
        self.begin(b's', 0).freeze()
    }

    pub(crate) fn secret(&self) -> Bytes {
        self.begin(b'p', 0).freeze()
    }

    pub(crate) fn first_revision(&self) -> Bytes {
        self.begin(b'f', 0).freeze()
    }

    pub(crate) fn epoch(&self) -> Bytes {
        self.begin(b'r', 0).freeze()
    }

    pub(crate) fn latest(&self, key: &[u8]) -> Bytes {
        let mut bytes = self.begin(b'k', key.len());
        bytes.put_slice(key);
        bytes.freeze()
    }

    /// The latest versions of an interval; see [`Span`].
    pub(crate) fn latest_between(&self, from: &[u8], end: Option<&[u8]>) -> Range {
        (self.latest(from), end.map_or_else(|| self.after(b'k'), |end| self.latest(end)))
    }

    /// The begin of all versions of a key.
    fn versions(&self, key: &[u8]) -> BytesMut {
        let mut bytes = self.begin(b'v', key.len() + 2 + VERSION_BYTES);
        for &byte in key {
            bytes.put_u8(byte);
            if byte == 0 {
                bytes.put_u8(0xff);
            }
        }
        bytes.put_slice(&[0, 1]);
        bytes
    }

    /// A version, which was written in this order.
    pub(crate) fn version(
        &self,
        key: &[u8],
        (revision, sub_revision): Order,
        is_tombstone: bool,
    ) -> Bytes {
        let mut bytes = self.versions(key);
        bytes.put_u64(!revision.0.cast_unsigned());
        bytes.put_u32(!sub_revision);
        bytes.put_u8(is_tombstone.into());
        bytes.freeze()
    }

    /// The parts of a version's key: the begin of all versions of that key, the revision, and
    /// whether it is a tombstone.
    pub(crate) fn parts_of_version(stored: &Bytes) -> Option<(Bytes, Revision, bool)> {
        let (of, version) = stored.split_at_checked(stored.len().checked_sub(VERSION_BYTES)?)?;
        let (revision, rest) = version.split_first_chunk()?;
        let revision = Revision((!u64::from_be_bytes(*revision)).cast_signed());
        Some((stored.slice_ref(of), revision, rest.last() == Some(&1)))
    }

    /// All versions of an interval.
    pub(crate) fn versions_between(&self, from: &[u8], end: Option<&[u8]>) -> Range {
        let end = end.map_or_else(|| self.after(b'v'), |end| self.versions(end).freeze());
        (self.versions(from).freeze(), end)
    }

    /// The versions of a key up to a revision.
    pub(crate) fn versions_up_to(&self, key: &[u8], revision: Revision) -> Range {
        let mut end = self.versions(key);
        end.put_slice(&[0xff; VERSION_BYTES]);
        (self.version(key, (revision, u32::MAX), false), end.freeze())
    }

    pub(crate) fn event(&self, (revision, sub_revision): Order) -> Bytes {
        let mut bytes = self.begin(b'e', 12);
        bytes.put_u64(revision.0.cast_unsigned());
        bytes.put_u32(sub_revision);
        bytes.freeze()
    }

    /// The order in the key of an event.
    pub(crate) fn order_of_event(&self, key: &[u8]) -> Option<Order> {
        let (revision, sub_revision) = key.get(self.0.len() + 1..)?.split_at_checked(8)?;
        let revision = u64::from_be_bytes(revision.try_into().ok()?).cast_signed();
        Some((Revision(revision), u32::from_be_bytes(sub_revision.try_into().ok()?)))
    }

    pub(crate) fn lease(&self, id: LeaseId) -> Bytes {
        let mut bytes = self.begin(b'l', 8);
        bytes.put_i64(id.0);
        bytes.freeze()
    }

    pub(crate) fn leases(&self) -> Range {
        (self.begin(b'l', 0).freeze(), self.after(b'l'))
    }

    /// The id in the key of a lease.
    pub(crate) fn id_of_lease(&self, key: &[u8]) -> Option<LeaseId> {
        let id = key.get(self.0.len() + 1..)?.try_into().ok()?;
        Some(LeaseId(i64::from_be_bytes(id)))
    }

    pub(crate) fn attached(&self, id: LeaseId, key: &[u8]) -> Bytes {
        let mut bytes = self.begin(b'a', 8 + key.len());
        bytes.put_i64(id.0);
        bytes.put_slice(key);
        bytes.freeze()
    }

    /// The attached keys of a lease, from `from` on.
    pub(crate) fn all_attached(&self, id: LeaseId, from: &[u8]) -> Range {
        let next = id.0.cast_unsigned().checked_add(1);
        let end = next.map_or_else(
            || self.after(b'a'),
            |next| self.attached(LeaseId(next.cast_signed()), &[]),
        );
        (self.attached(id, from), end)
    }

    /// The key in an attachment.
    pub(crate) fn key_of_attached(&self, key: &Bytes) -> Bytes {
        key.slice((self.0.len() + 9).min(key.len())..)
    }

    fn begin(&self, letter: u8, more: usize) -> BytesMut {
        let mut bytes = BytesMut::with_capacity(self.0.len() + 1 + more);
        bytes.put_slice(&self.0);
        bytes.put_u8(letter);
        bytes
    }

    fn after(&self, letter: u8) -> Bytes {
        self.begin(letter + 1, 0).freeze()
    }
}

/// A [`KeyRange`] with etcd's special notations resolved.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Span<'a> {
    /// One key.
    Key(&'a [u8]),
    /// From the first key up to the second one (exclusive), or to the last key.
    Interval(&'a [u8], Option<&'a [u8]>),
}

impl<'a> Span<'a> {
    pub(crate) fn of(range: &'a KeyRange) -> Self {
        match range.end.as_ref() {
            [] => Self::Key(&range.key),
            [0] => Self::Interval(&range.key, None),
            end => Self::Interval(&range.key, Some(end)),
        }
    }

    pub(crate) fn contains(self, key: &[u8]) -> bool {
        match self {
            Self::Key(only) => only == key,
            Self::Interval(from, end) => from <= key && end.is_none_or(|end| key < end),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_sorted_by_key_and_the_newest_is_first() {
        let keys = Keys::new("p/".into());
        let version = |key: &[u8], revision, sub_revision| {
            keys.version(key, (Revision(revision), sub_revision), sub_revision == 1)
        };
        let sorted = [
            version(b"a", 9, 1),
            version(b"a", 9, 0),
            version(b"a", 2, 0),
            version(b"a\0", 3, 0),
            version(b"a\0\0", 3, 0),
            version(b"a\x01", 3, 0),
            version(b"b", 3, 0),
        ];
        assert!(sorted.is_sorted());
        let (start, end) = keys.versions_between(b"a\0", Some(b"b"));
        let between = sorted.iter().map(|key| start <= *key && *key < end);
        assert!(between.eq([false, false, false, true, true, true, false]));
        let (start, end) = keys.versions_up_to(b"a", Revision(8));
        let between = sorted.iter().map(|key| start <= *key && *key < end);
        assert!(between.eq([false, false, true, false, false, false, false]));
    }

    #[test]
    fn keys_are_read_back() {
        let keys = Keys::new("p/".into());
        let order = (Revision(7), 3);
        assert_eq!(keys.order_of_event(&keys.event(order)), Some(order));
        let version =
            |is_tombstone| Keys::parts_of_version(&keys.version(b"a", order, is_tombstone));
        let (of, revision, is_tombstone) = version(true).expect("valid");
        assert_eq!((revision, is_tombstone), (Revision(7), true));
        assert_eq!(version(false), Some((of, revision, false)));
        assert_eq!(keys.id_of_lease(&keys.lease(LeaseId(-5))), Some(LeaseId(-5)));
        assert_eq!(keys.key_of_attached(&keys.attached(LeaseId(-1), b"key")), "key");
        let (start, end) = keys.all_attached(LeaseId(-1), b"");
        let attached = keys.attached(LeaseId(-1), b"\xff\xff");
        assert!(start < attached && attached < end);
    }
}
