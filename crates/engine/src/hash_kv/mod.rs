//! A checksum over the kept history, to compare stores.
//!
//! It equals etcd's `HashKV` bit for bit (`server/storage/mvcc/hash.go`): CRC32C over the bucket's
//! name, then over each version in revision order: its revision as etcd's database key, and its
//! message. Compacted versions count only if they are current at the hashed revision.

mod zeros;

use std::collections::VecDeque;

use crc32c::crc32c_append;
use parking_lot::Mutex;

use self::zeros::Zeros;
use crate::error::Error;
use crate::record::{IndexRecord, message_bytes};
use crate::store::Core;
use crate::types::{HashKv, Revision};

/// etcd remembers this many hashes of compacted revisions.
pub(crate) const REMEMBERED_MAX: usize = 10;

/// Keys read before the writer may take the lock.
const SLICE_KEYS: usize = 2_048;

/// Hashes of compacted revisions, computed before their versions are dropped. Each starts from the
/// previous compaction. etcd returns such a hash for exactly that revision.
#[derive(Debug, Default)]
pub(crate) struct CompactionHashes {
    newest_last: Mutex<VecDeque<HashKv>>,
}

impl CompactionHashes {
    /// Discards the hashes, because the state was replaced.
    pub(crate) fn forget(&self) {
        self.newest_last.lock().clear();
    }

    /// Computes the hash of the compaction through `through`; `from` is the previous one. Call it
    /// before versions are dropped, with the store pinned.
    pub(crate) fn remember(&self, core: &Core, from: Revision, through: Revision) {
        let hash = compute(core, from, through, keeps_tombstone(core, through));
        let mut hashes = self.newest_last.lock();
        hashes.push_back(HashKv {
            hash,
            hash_revision: through,
            compact_revision: from,
            revision: through,
        });
        if hashes.len() > REMEMBERED_MAX {
            hashes.pop_front();
        }
    }
}

/// Returns a checksum over the history up to `requested`; zero means the published revision.
pub(crate) fn hash_kv(core: &Core, requested: Revision) -> Result<HashKv, Error> {
    let _pin = core.pin.read();
    let published = core.state.read().published;
    let (revision, compact_revision) = (published.revision, published.compact_revision);
    let remembered = core.hashes.newest_last.lock();
    if let Some(found) = remembered.iter().find(|hash| hash.hash_revision == requested) {
        return Ok(HashKv { revision, ..*found });
    }
    drop(remembered);
    if requested.0 > 0 && requested < compact_revision {
        return Err(Error::Compacted { compact_revision });
    }
    if requested > revision {
        return Err(Error::FutureRevision { current: revision });
    }
    let hash_revision = if requested.0 == 0 { revision } else { requested };
    let hash = compute(core, compact_revision, hash_revision, false);
    Ok(HashKv { hash, hash_revision, compact_revision, revision })
}

/// Whether a compaction keeps a tombstone for a watch that starts exactly there.
fn keeps_tombstone(core: &Core, through: Revision) -> bool {
    let (changes, _) = core.state.read().history.read(through, through, |_| true);
    changes.iter().any(|change| change.record.is_tombstone())
}

/// Computes a hash. The lock is released between slices, so the caller must hold the pin.
/// `any_kept` is whether the calling compaction keeps more than live versions.
fn compute(core: &Core, compact_revision: Revision, through: Revision, any_kept: bool) -> u32 {
    let mut hash = crc32c_append(0, b"key");
    let mut compacted = Vec::new();
    let mut any_kept = any_kept;
    walk(core, |history| {
        if let Some(record) = history.at(through) {
            any_kept = true;
            if record.mod_revision() <= compact_revision {
                compacted.push(record.clone());
            }
        }
    });
    if !any_kept {
        // etcd handles "nothing to keep" like "nothing was compacted".
        walk(core, |history| compacted.extend(history.at(compact_revision).cloned()));
    }
    compacted.sort_unstable_by_key(IndexRecord::order);
    let mut zeros = Zeros::default();
    for indexed in &compacted {
        hash = append(hash, indexed, &mut zeros);
    }
    let mut next = Revision(compact_revision.0 + 1);
    while next <= through {
        let (changes, last) = core.state.read().history.read(next, through, |_| true);
        for change in &changes {
            hash = append(hash, &change.record, &mut zeros);
        }
        next = Revision(last.0 + 1);
    }
    hash
}

fn walk(core: &Core, mut visit: impl FnMut(&crate::state::KeyHistory)) {
    let mut resume = Some(Box::<[u8]>::default());
    while let Some(from) = resume {
        let state = core.state.read();
        let mut entries = state.index.range(&from, None);
        entries.by_ref().take(SLICE_KEYS).for_each(&mut visit);
        resume = entries.next().map(|entry| entry.key().into());
    }
}

/// Hashes a record after its revision as etcd's database key: 8 bytes of revision, `_`, 8 bytes of
/// sub-revision, big endian, and `t` for a tombstone.
fn append(hash: u32, indexed: &IndexRecord, zeros: &mut Zeros) -> u32 {
    let mut key = [b'_'; 18];
    let (order, mark) = key.split_at_mut(17);
    let (revision, sub_revision) = indexed.order();
    let (before, after) = order.split_at_mut(8);
    before.copy_from_slice(&revision.0.to_be_bytes());
    after.get_mut(1..).unwrap_or_default().copy_from_slice(&u64::from(sub_revision).to_be_bytes());
    mark.fill(b't');
    let length = if indexed.is_tombstone() { 18 } else { 17 };
    let hash = crc32c_append(hash, key.get(..length).unwrap_or_default());
    match (indexed.complete(), indexed.pointer()) {
        (Some(record), _) => crc32c_append(hash, record.message()),
        // The checksum is known, so the file need not be read.
        (None, pointer) => {
            zeros.append(hash, message_bytes(indexed))
                ^ pointer.map_or(0, |pointer| pointer.checksum)
        }
    }
}
