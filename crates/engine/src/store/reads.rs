//! Reads, which run on the callers' threads.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Core;
use crate::error::Error;
use crate::format::StoreIds;
use crate::format::dump::{MakeRecord, SharedRecords};
use crate::record::Record;
use crate::state::Scan;
use crate::txn::{Plan, View, check_range, read_only};
use crate::types::{
    LeaseId, LeaseStatus, RangeRequest, RangeResult, Status, TxnRequest, TxnResult,
};

/// The reported size of an empty store, one page. It must not be zero, because `etcdctl endpoint
/// status` divides by it.
const DUMP_BYTES_MIN: u64 = 4_096;

/// Keys read before the writer may take the lock.
const SLICE_KEYS: usize = 2_048;

impl Core {
    /// Reads a range. Most reads take one slice and need no pin.
    pub(crate) fn range(&self, request: &RangeRequest) -> Result<RangeResult, Error> {
        check_range(request)?;
        self.meters.reads.count(1);
        self.uncounted_range(request)
    }

    /// Reads a range that [`check_range`] has accepted.
    pub(crate) fn uncounted_range(&self, request: &RangeRequest) -> Result<RangeResult, Error> {
        let mut state = self.state.read();
        let mut current = state.published.revision;
        let version = (state.generation, state.values.forgotten);
        let mut scan = Scan::new(request, state.readable(request.revision)?);
        if scan.slice(&state, SLICE_KEYS) {
            let files = state.values.files();
            drop(state);
            return scan.finish(&files, current);
        }
        drop(state);
        let pin = self.pin.read();
        state = self.state.read();
        let compacted = scan.revision() < state.published.compact_revision;
        if compacted || (state.generation, state.values.forgotten) != version {
            // The revision was compacted, the state replaced, or a file dropped, before it was
            // pinned. A read of the latest revision starts again.
            current = state.published.revision;
            scan = Scan::new(request, state.readable(request.revision)?);
        }
        while !scan.slice(&state, SLICE_KEYS) {
            drop(state);
            state = self.state.read();
        }
        let files = state.values.files();
        drop(state);
        drop(pin);
        scan.finish(&files, current)
    }

    pub(crate) fn read_txn(&self, txn: &TxnRequest) -> Result<TxnResult, Error> {
        let state = self.state.read();
        let view = View::published(&state);
        let plan = Plan::new(&view, txn)?;
        let result = read_only(&view, txn, &plan)?;
        self.meters.reads.count(result.ranges());
        Ok(result)
    }

    pub(crate) fn lease_status(&self, id: LeaseId, with_keys: bool) -> Result<LeaseStatus, Error> {
        let state = self.state.read();
        let published = state.published;
        let lease = state.leases.published(id, published.sequence).ok_or(Error::LeaseNotFound)?;
        let left = lease.deadline.saturating_sub(self.lease_clock.now());
        let keys = if with_keys {
            state.leases.keys(id, &state.index, published.revision)
        } else {
            Vec::new()
        };
        Ok(LeaseStatus {
            id,
            remaining_ttl_s: i64::try_from(left.as_secs()).unwrap_or(i64::MAX).min(lease.ttl_s),
            granted_ttl_s: lease.ttl_s,
            keys,
        })
    }

    pub(crate) fn find_lease_key(
        &self,
        id: LeaseId,
        prefix: &[u8],
        predicate: impl Fn(&[u8]) -> bool,
    ) -> Option<Vec<u8>> {
        let state = self.state.read();
        let mut keys = state.leases.keys_below(id, prefix, &state.index, state.published.revision);
        keys.find(|key| predicate(key)).map(<[u8]>::to_vec)
    }

    pub(crate) fn lease_deadlines(&self) -> Vec<(LeaseId, Duration)> {
        let state = self.state.read();
        let leases = state.leases.all_published(state.published.sequence);
        leases.map(|(id, lease)| (id, lease.deadline)).collect()
    }

    pub(crate) fn leases(&self) -> Vec<LeaseId> {
        let state = self.state.read();
        state.leases.all_published(state.published.sequence).map(|(id, _)| id).collect()
    }

    pub(crate) fn leases_by_expiry(&self) -> Vec<LeaseId> {
        let mut leases: Vec<_> = {
            let state = self.state.read();
            let leases = state.leases.all_published(state.published.sequence);
            leases.map(|(id, lease)| (lease.deadline, id)).collect()
        };
        leases.sort_unstable();
        leases.into_iter().map(|(_, id)| id).collect()
    }

    pub(crate) fn status(&self) -> Status {
        let (storage_failures, storage_failure) = self.checkpointer.failures();
        let StoreIds { cluster_id, member_id } = self.ids();
        let state = self.state.read();
        Status {
            storage_failures,
            storage_failure,
            revision: state.published.revision,
            compact_revision: state.published.compact_revision,
            term: self.term().max(self.member_role.lock().term()),
            log_sequence: state.published.sequence,
            db_size_bytes: DUMP_BYTES_MIN + state.size.bytes as u64,
            db_size_in_use_bytes: DUMP_BYTES_MIN + state.size.bytes_in_use as u64,
            keys: state.size.keys as u64,
            leases: state.leases.len() as u64,
            watchers: self.hub.watchers.load(Ordering::Relaxed) as u64,
            watchers_catching_up: self.hub.catching_up() as u64,
            cluster_id,
            member_id,
            alarms: state.alarms.published().collect(),
            quota_bytes: self.quota_bytes,
            queue_length: self.queue.len() as u64,
            commits: self.counters.commits.load(Ordering::Relaxed),
            commands: self.counters.commands.load(Ordering::Relaxed),
            log_bytes: self.counters.log_bytes.load(Ordering::Relaxed),
        }
    }
}

impl SharedRecords for Core {
    fn decode_with(
        &self,
        decode: &mut dyn FnMut(&mut MakeRecord<'_>) -> Result<(), String>,
    ) -> Result<(), String> {
        let state = self.state.read();
        let mut near = None;
        decode(&mut |revision, sub_revision, tombstone, message| {
            let existing = state.same_version((revision, sub_revision), message, &mut near);
            existing.cloned().or_else(|| Record::decode(revision, sub_revision, tombstone, message))
        })
    }
}
