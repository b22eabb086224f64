//! The values of a store in its engine. Each begins with the version of its format.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use decube_engine::{Record, Revision};

use crate::error::Error;
use crate::keys::Order;

const FORMAT: u8 = 1;

/// Marks a tombstone in the order within a revision, which is far smaller.
const TOMBSTONE: u32 = 1 << 31;

/// The part of the store that every batch changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    /// Raised when another server begins to write.
    pub(crate) term: u64,
    /// Raised by each batch.
    pub(crate) batch: u64,
    pub(crate) revision: Revision,
    /// The last compaction; -1 for none.
    pub(crate) compact_revision: Revision,
    /// Random, never zero.
    pub(crate) cluster_id: u64,
    /// Size of the latest versions of all keys.
    pub(crate) live_bytes: u64,
    /// The member whose alarm NOSPACE is raised. There is no quota: operators raise it to reject
    /// writes.
    pub(crate) no_space: Option<u64>,
}

impl Head {
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(58);
        bytes.put_u8(FORMAT);
        bytes.put_u64(self.term);
        bytes.put_u64(self.batch);
        bytes.put_i64(self.revision.0);
        bytes.put_i64(self.compact_revision.0);
        bytes.put_u64(self.cluster_id);
        bytes.put_u64(self.live_bytes);
        bytes.put_u8(self.no_space.is_some().into());
        bytes.put_u64(self.no_space.unwrap_or_default());
        bytes.freeze()
    }

    pub(crate) fn decode(bytes: &Bytes) -> Result<Self, Error> {
        let mut rest = open(bytes)?;
        let mut number = || rest.try_get_u64().map_err(|_short| damaged());
        let mut head = Self {
            term: number()?,
            batch: number()?,
            revision: Revision(number()?.cast_signed()),
            compact_revision: Revision(number()?.cast_signed()),
            cluster_id: number()?,
            live_bytes: number()?,
            no_space: None,
        };
        let is_raised = rest.try_get_u8().map_err(|_short| damaged())? != 0;
        let member_id = rest.try_get_u64().map_err(|_short| damaged())?;
        head.no_space = is_raised.then_some(member_id);
        Ok(head)
    }
}

/// The leader record: the server that orders the writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Seat {
    pub(crate) term: u64,
    /// Raised by the server while it lives.
    pub(crate) beat: u64,
    pub(crate) server_id: u64,
    /// Where other servers reach it; empty if it gave up the seat.
    pub(crate) address: String,
}

impl Seat {
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(25 + self.address.len());
        bytes.put_u8(FORMAT);
        bytes.put_u64(self.term);
        bytes.put_u64(self.beat);
        bytes.put_u64(self.server_id);
        bytes.put_slice(self.address.as_bytes());
        bytes.freeze()
    }

    pub(crate) fn decode(bytes: &Bytes) -> Result<Self, Error> {
        let mut rest = open(bytes)?;
        let term = rest.try_get_u64().map_err(|_short| damaged())?;
        let beat = rest.try_get_u64().map_err(|_short| damaged())?;
        let server_id = rest.try_get_u64().map_err(|_short| damaged())?;
        let address = String::from_utf8(rest.to_vec()).map_err(|_not_text| damaged())?;
        Ok(Self { term, beat, server_id, address })
    }
}

/// Encodes a version or a tombstone.
pub(crate) fn of_record(record: &Record) -> Bytes {
    let mut bytes = BytesMut::with_capacity(13 + record.message().len());
    bytes.put_u8(FORMAT);
    bytes.put_i64(record.mod_revision().0);
    let mark = if record.is_tombstone() { TOMBSTONE } else { 0 };
    bytes.put_u32(record.sub_revision() | mark);
    bytes.put_slice(record.message());
    bytes.freeze()
}

pub(crate) fn to_record(bytes: &Bytes) -> Result<Record, Error> {
    let mut rest = open(bytes)?;
    let revision = Revision(rest.try_get_i64().map_err(|_short| damaged())?);
    let sub_revision = rest.try_get_u32().map_err(|_short| damaged())?;
    let tombstone = sub_revision & TOMBSTONE != 0;
    Record::decode(revision, sub_revision & !TOMBSTONE, tombstone, &rest).ok_or_else(damaged)
}

/// A change without its data, which the versions have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) key: Bytes,
    pub(crate) is_delete: bool,
    /// The version before this revision; `None` if the key was created by it.
    pub(crate) previous: Option<Order>,
    /// The version that this one replaced. It has the same revision if a transaction changed the
    /// key twice.
    pub(crate) replaced: Option<Order>,
}

impl Event {
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(26 + self.key.len());
        bytes.put_u8(FORMAT);
        bytes.put_u8(self.is_delete.into());
        for version in [self.previous, self.replaced] {
            let (revision, sub_revision) = version.unwrap_or_default();
            bytes.put_i64(revision.0);
            bytes.put_u32(sub_revision);
        }
        bytes.put_slice(&self.key);
        bytes.freeze()
    }

    pub(crate) fn decode(bytes: &Bytes) -> Result<Self, Error> {
        let mut rest = open(bytes)?;
        let is_delete = rest.try_get_u8().map_err(|_short| damaged())? != 0;
        let mut version = || {
            let revision = Revision(rest.try_get_i64().map_err(|_short| damaged())?);
            let sub_revision = rest.try_get_u32().map_err(|_short| damaged())?;
            Ok::<_, Error>((revision.0 > 0).then_some((revision, sub_revision)))
        };
        let (previous, replaced) = (version()?, version()?);
        Ok(Self { key: rest, is_delete, previous, replaced })
    }
}

pub(crate) fn of_ttl(ttl_s: i64) -> Bytes {
    let mut bytes = BytesMut::with_capacity(9);
    bytes.put_u8(FORMAT);
    bytes.put_i64(ttl_s);
    bytes.freeze()
}

pub(crate) fn to_ttl(bytes: &Bytes) -> Result<i64, Error> {
    open(bytes)?.try_get_i64().map_err(|_short| damaged())
}

pub(crate) fn of_revision(revision: Revision) -> Bytes {
    of_text(&revision.0.to_be_bytes())
}

pub(crate) fn to_revision(bytes: &Bytes) -> Result<Revision, Error> {
    open(bytes)?.try_get_i64().map(Revision).map_err(|_short| damaged())
}

pub(crate) fn of_text(text: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(1 + text.len());
    bytes.put_u8(FORMAT);
    bytes.put_slice(text);
    bytes.freeze()
}

/// The text in a value; empty if it has another format.
pub(crate) fn text(bytes: &Bytes) -> Bytes {
    open(bytes).unwrap_or_default()
}

/// The value of keys that only need to exist.
pub(crate) fn nothing() -> Bytes {
    Bytes::from_static(&[FORMAT])
}

fn open(bytes: &Bytes) -> Result<Bytes, Error> {
    let mut rest = bytes.clone();
    if rest.try_get_u8().is_ok_and(|format| format == FORMAT) { Ok(rest) } else { Err(damaged()) }
}

fn damaged() -> Error {
    Error::Unavailable {
        reason: "the cluster has a value that this version of DeCube cannot read".into(),
    }
}

#[cfg(test)]
mod tests {
    use decube_engine::{LeaseId, Version};

    use super::*;

    #[test]
    fn values_are_read_back() {
        let head = Head {
            term: 3,
            batch: 4,
            revision: Revision(5),
            compact_revision: Revision(-1),
            cluster_id: 6,
            live_bytes: 7,
            no_space: Some(0),
        };
        assert_eq!(Head::decode(&head.encode()).expect("valid"), head);
        let seat = Seat { term: 3, beat: 9, server_id: 5, address: "host:2379".to_owned() };
        assert_eq!(Seat::decode(&seat.encode()).expect("valid"), seat);
        for replaced in [None, Some((Revision(3), 1))] {
            let is_delete = replaced.is_some();
            let event = Event { key: "a".into(), is_delete, previous: None, replaced };
            assert_eq!(Event::decode(&event.encode()).expect("valid"), event);
        }
        let put = Record::put(&Version {
            key: b"a",
            value: b"",
            create_revision: Revision(2),
            mod_revision: Revision(3),
            sub_revision: 1,
            version: 2,
            lease: LeaseId(-4),
        });
        for record in [put, Record::tombstone(b"a", Revision(4), 0)] {
            assert_eq!(to_record(&of_record(&record)).expect("valid"), record);
        }
        assert!(Head::decode(&Bytes::from_static(&[2; 58])).is_err());
    }
}
