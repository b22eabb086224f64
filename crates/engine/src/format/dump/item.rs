//! Encoding and decoding one item of a dump.

use std::time::Duration;

use bytes::{Buf, BufMut};

use crate::entry::{DumpHead, DumpItem};
use crate::format::auth::{decode_change, encode_change};
use crate::format::entry::{decode_alarm, encode_alarm};
use crate::format::nanoseconds;
use crate::record::Record;
use crate::types::{LeaseId, Revision};

const ITEM_HEAD: u8 = 1;
const ITEM_LEASE: u8 = 2;
const ITEM_PUT: u8 = 3;
const ITEM_TOMBSTONE: u8 = 4;
const ITEM_ALARM: u8 = 5;
/// Needs a dump of format version 2.
const ITEM_AUTH: u8 = 6;
/// A put without its value, and where that is. Needs a checkpoint of format version 3.
const ITEM_STORED: u8 = 7;

/// Length of the encoded head.
pub(crate) const HEAD_BYTES: usize = 33;

pub(crate) fn encode_item(out: &mut Vec<u8>, item: &DumpItem) {
    match item {
        DumpItem::Head(head) => {
            out.put_u8(ITEM_HEAD);
            out.put_u64_le(head.sequence);
            out.put_u64_le(head.term);
            out.put_i64_le(head.revision.0);
            out.put_i64_le(head.compact_revision.0);
        }
        DumpItem::Auth(change) => {
            out.put_u8(ITEM_AUTH);
            encode_change(out, change);
        }
        DumpItem::Alarm(alarm) => {
            out.put_u8(ITEM_ALARM);
            encode_alarm(out, *alarm);
        }
        DumpItem::Lease { id, ttl_s, expires_at } => {
            out.put_u8(ITEM_LEASE);
            out.put_i64_le(id.0);
            out.put_i64_le(*ttl_s);
            out.put_u64_le(nanoseconds(*expires_at));
        }
        DumpItem::Record(record) => {
            let message = record.message();
            out.put_u8(match record.pointer() {
                Some(_) => ITEM_STORED,
                None if record.is_tombstone() => ITEM_TOMBSTONE,
                None => ITEM_PUT,
            });
            out.put_i64_le(record.mod_revision().0);
            out.put_u32_le(record.sub_revision());
            out.put_u32_le(u32::try_from(message.len()).unwrap_or(u32::MAX));
            out.extend_from_slice(message);
        }
    }
}

/// Creates a record from its revision, its sub-revision, whether it is a tombstone, and its
/// message, like [`Record::decode`].
pub(crate) type MakeRecord<'a> = dyn FnMut(Revision, u32, bool, &[u8]) -> Option<Record> + 'a;

pub(crate) fn decode_item(input: &mut &[u8], record: &mut MakeRecord<'_>) -> Option<DumpItem> {
    match input.try_get_u8().ok()? {
        ITEM_HEAD => Some(DumpItem::Head(DumpHead {
            sequence: input.try_get_u64_le().ok()?,
            term: input.try_get_u64_le().ok()?,
            revision: Revision(input.try_get_i64_le().ok()?),
            compact_revision: Revision(input.try_get_i64_le().ok()?),
        })),
        ITEM_AUTH => decode_change(input).map(DumpItem::Auth),
        ITEM_ALARM => decode_alarm(input).map(DumpItem::Alarm),
        ITEM_LEASE => Some(DumpItem::Lease {
            id: LeaseId(input.try_get_i64_le().ok()?),
            ttl_s: input.try_get_i64_le().ok()?,
            expires_at: Duration::from_nanos(input.try_get_u64_le().ok()?),
        }),
        kind @ (ITEM_PUT | ITEM_TOMBSTONE | ITEM_STORED) => {
            let revision = Revision(input.try_get_i64_le().ok()?);
            let sub_revision = input.try_get_u32_le().ok()?;
            let length = input.try_get_u32_le().ok()?;
            let (message, rest) = input.split_at_checked(length as usize)?;
            *input = rest;
            let made = if kind == ITEM_STORED {
                Record::decode_stored(revision, sub_revision, message)
            } else {
                record(revision, sub_revision, kind == ITEM_TOMBSTONE, message)
            };
            made.map(DumpItem::Record)
        }
        _ => None,
    }
}
