//! `RangeStream`: a range in chunks, for lists that are too long for one message.
//!
//! The chunks together are the response of Range. All but the last contain only keys; the last also
//! has the header, the count and `more`. The number of keys in a chunk follows etcd's rule, so that
//! clients receive the same sizes.

use std::iter;
use std::sync::Arc;

use decube_engine::{
    Error, HiddenKeys, RangeChunk, RangeChunks, RangeRequest, SortOrder, SortTarget,
};
use prost::Message as _;
use tonic::Status;

use super::kv;
use crate::convert::{self, Keys};
use crate::grpc::Chunks;
use crate::status;
use crate::store::Store;
use crate::wire::etcdserverpb::{self as pb, ResponseHeader};

/// Number of keys in the first chunk.
const FIRST_KEYS: usize = 10;

/// A chunk ends at this multiple of the intended size, whatever its number of keys: long values may
/// follow many short ones.
const LONGEST_CHUNK: usize = 8;

/// Reads in chunks; linearizable like Range.
pub(crate) fn range_stream(
    store: &Arc<Store>,
    request: pb::RangeRequest,
) -> Result<Chunks, Status> {
    let keys = Keys::of(&request);
    let filtered = is_filtered(&request);
    let translated = convert::range(request.clone(), store.hidden)?;
    check(&translated, filtered)?;
    if translated.count_only || translated.sort_target != SortTarget::Key {
        // With a target but no order, Range sorts, which needs all keys.
        let whole = kv::range(store, request)?;
        return Ok(Box::new(iter::once(Ok(whole))));
    }
    let RangeRequest { range, revision, limit, .. } = translated;
    store.check_read(&range)?;
    let chunks = store.engine.range_chunks(range, revision);
    let mut reading = RangeSender {
        store: Arc::clone(store),
        chunks: chunks.map_err(rejected)?.without(store.hidden),
        keys,
        next_keys: FIRST_KEYS,
        left: usize::try_from(limit).ok().filter(|&limit| limit > 0).unwrap_or(usize::MAX),
        read: 0,
        ended: false,
    };
    // The first chunk is read now, because a rejected call must not start a response.
    let first = reading.chunk()?;
    Ok(Box::new(iter::once(Ok(first)).chain(reading)))
}

/// Rejects the requests that `range_stream` rejects.
pub(crate) fn check_stream(request: &pb::RangeRequest) -> Result<(), Status> {
    check(&convert::range(request.clone(), HiddenKeys::default())?, is_filtered(request))
}

/// Returns the response of Range in chunks.
pub(crate) fn in_chunks(whole: pb::RangeResponse, bytes_target: usize) -> Chunks {
    let pb::RangeResponse { header, kvs, more, count } = whole;
    let (mut kvs, mut keys, mut ended) = (kvs.into_iter(), FIRST_KEYS, false);
    Box::new(iter::from_fn(move || {
        if ended {
            return None;
        }
        let chunk =
            pb::RangeResponse { kvs: kvs.by_ref().take(keys).collect(), ..Default::default() };
        ended = kvs.len() == 0;
        if ended {
            return Some(Ok(pb::RangeResponse { header, more, count, ..chunk }));
        }
        keys = next_keys(keys, chunk.encoded_len(), bytes_target);
        Some(Ok(chunk))
    }))
}

/// Rejects what etcd rejects, in the same order.
fn check(request: &RangeRequest, filtered: bool) -> Result<(), Status> {
    if request.range.key.is_empty() {
        return Err(status::rejection(&Error::KeyEmpty));
    }
    match (request.sort_order, request.sort_target) {
        (SortOrder::None, _) | (SortOrder::Ascend, SortTarget::Key) => {}
        _ => return Err(status::stream_of_sorted()),
    }
    if filtered { Err(status::stream_of_filtered()) } else { Ok(()) }
}

fn is_filtered(request: &pb::RangeRequest) -> bool {
    let pb::RangeRequest { min_mod_revision, max_mod_revision, .. } = request;
    let pb::RangeRequest { min_create_revision, max_create_revision, .. } = request;
    [min_mod_revision, max_mod_revision, min_create_revision, max_create_revision] != [&0; 4]
}

/// A range that is being sent.
struct RangeSender {
    store: Arc<Store>,
    chunks: RangeChunks,
    keys: Keys,
    /// Number of keys in the next chunk.
    next_keys: usize,
    /// Remaining keys of the limit.
    left: usize,
    read: i64,
    ended: bool,
}

impl RangeSender {
    fn chunk(&mut self) -> Result<pb::RangeResponse, Status> {
        let bytes_target = self.store.options.request_bytes_max;
        let keys_max = self.next_keys.min(self.left);
        let bytes_max = match self.keys {
            Keys::Whole => bytes_target.saturating_mul(LONGEST_CHUNK),
            Keys::Metadata { .. } => usize::MAX,
        };
        let chunk = self.chunks.next(keys_max, bytes_max).map_err(rejected)?;
        let RangeChunk { records, more } = chunk;
        self.left -= records.len();
        let keys_read = i64::try_from(records.len()).unwrap_or(i64::MAX);
        self.read += keys_read;
        self.ended = !more || self.left == 0;
        let kvs = records.into_iter().map(|record| self.keys.key_value(record)).collect();
        let chunk = pb::RangeResponse { kvs, ..Default::default() };
        if self.ended {
            let header = self.store.header(self.chunks.store_revision());
            let count =
                self.read + if more { self.chunks.count_rest().map_err(rejected)? } else { 0 };
            return Ok(pb::RangeResponse { header, more, count, ..chunk });
        }
        let bytes = chunk.encoded_len() + unsent_bytes(&self.chunks, keys_read);
        self.next_keys = next_keys(keys_max, bytes, bytes_target);
        Ok(chunk)
    }
}

impl Iterator for RangeSender {
    type Item = Result<pb::RangeResponse, Status>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let chunk = self.chunk();
        self.ended |= chunk.is_err();
        Some(chunk)
    }
}

#[expect(clippy::needless_pass_by_value, reason = "errors are mapped by value")]
fn rejected(error: Error) -> Status {
    status::rejection(&error)
}

/// The size of the read's header and count, which etcd adds to a chunk's size but does not send.
fn unsent_bytes(chunks: &RangeChunks, keys_read: i64) -> usize {
    let header = ResponseHeader { revision: chunks.store_revision().0, ..Default::default() };
    let (header, kvs) = (Some(header), Vec::new());
    pb::RangeResponse { header, kvs, more: true, count: keys_read + 1 }.encoded_len()
}

/// etcd's rule: twice the keys after a chunk below half the intended size, half the keys after a
/// chunk above twice that size.
fn next_keys(keys: usize, bytes: usize, bytes_target: usize) -> usize {
    if bytes < bytes_target / 2 {
        keys.saturating_mul(2)
    } else if bytes > bytes_target.saturating_mul(2) {
        (keys / 2).max(1)
    } else {
        keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_keys_adapts_to_the_intended_size() {
        assert_eq!(next_keys(10, 499, 1_000), 20);
        assert_eq!(next_keys(10, 500, 1_000), 10);
        assert_eq!(next_keys(10, 2_000, 1_000), 10);
        assert_eq!(next_keys(10, 2_001, 1_000), 5);
        assert_eq!(next_keys(1, 2_001, 1_000), 1);
    }
}
