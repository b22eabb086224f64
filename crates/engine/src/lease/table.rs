//! The live leases and their keys.
//!
//! The key set of a lease may contain too many keys: a key that was deleted or moved to another
//! lease stays in it until that change is published. The key's version in the index is
//! authoritative, and every reader of a set checks it. An ended lease also stays until then, so
//! that readers see it until its end is durable.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use crate::state::Index;
use crate::types::{LeaseId, Revision};

#[derive(Clone, Debug)]
pub(crate) struct Lease {
    /// The granted TTL, after raising it to the minimum.
    pub(crate) ttl_s: i64,
    /// The expiry time on the `LeaseClock`.
    pub(crate) deadline: Duration,
    /// The expiry time on the wall clock, as in the log. Only other programs use it.
    pub(crate) expires_at: Duration,
    /// The log sequence number of its grant. Readers see the lease when that is published.
    pub(crate) granted_sequence: u64,
    ended: bool,
    keys: BTreeSet<Box<[u8]>>,
}

impl Lease {
    pub(crate) fn new(ttl_s: i64, granted_sequence: u64) -> Self {
        let zero = Duration::ZERO;
        let keys = BTreeSet::new();
        Self { ttl_s, deadline: zero, expires_at: zero, granted_sequence, ended: false, keys }
    }

    /// Resets the remaining time to the TTL.
    pub(crate) fn renew(&mut self, now: Duration, wall: Duration) {
        let ttl = Duration::from_secs(self.ttl_s.unsigned_abs());
        self.deadline = now + ttl;
        self.expires_at = wall + ttl;
    }

    /// Applies a grant or a renewal from the log.
    pub(crate) fn replay_renewal(&mut self, now: Duration, expires_at: Duration) {
        self.renew(now, Duration::ZERO);
        self.expires_at = expires_at;
    }
}

/// All leases by id.
#[derive(Debug, Default)]
pub(crate) struct LeaseTable {
    leases: BTreeMap<LeaseId, Lease>,
    /// Keys to check and remove from their sets when the batch is published.
    detached: Vec<(LeaseId, Box<[u8]>)>,
    /// Leases to remove when the batch is published.
    ended: Vec<LeaseId>,
}

impl LeaseTable {
    /// The lease in the writer's view.
    pub(crate) fn live(&self, id: LeaseId) -> Option<&Lease> {
        self.leases.get(&id).filter(|lease| !lease.ended)
    }

    /// The lease in the writer's view.
    pub(crate) fn live_mut(&mut self, id: LeaseId) -> Option<&mut Lease> {
        self.leases.get_mut(&id).filter(|lease| !lease.ended)
    }

    /// Whether the lease ended in the unpublished batch. Its id is not free until that is
    /// published.
    pub(crate) fn is_ending(&self, id: LeaseId) -> bool {
        self.leases.get(&id).is_some_and(|lease| lease.ended)
    }

    /// The lease if readers may see it: its grant is published.
    pub(crate) fn published(&self, id: LeaseId, sequence: u64) -> Option<&Lease> {
        self.leases.get(&id).filter(|lease| lease.granted_sequence <= sequence)
    }

    /// All leases that readers may see, in order.
    pub(crate) fn all_published(&self, sequence: u64) -> impl Iterator<Item = (LeaseId, &Lease)> {
        let visible = move |lease: &Lease| lease.granted_sequence <= sequence;
        self.leases.iter().filter(move |(_, lease)| visible(lease)).map(|(id, lease)| (*id, lease))
    }

    /// Includes leases of the unpublished batch.
    pub(crate) fn len(&self) -> usize {
        self.leases.len()
    }

    pub(crate) fn grant(&mut self, id: LeaseId, lease: Lease) {
        self.leases.insert(id, lease);
    }

    /// Resets the remaining time of all leases to their TTL.
    pub(crate) fn renew_all(&mut self, now: Duration, wall: Duration) {
        for lease in self.leases.values_mut() {
            lease.renew(now, wall);
        }
    }

    /// Ends a lease. The caller deletes its keys.
    pub(crate) fn end(&mut self, id: LeaseId) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.ended = true;
            self.ended.push(id);
        }
    }

    pub(crate) fn attach(&mut self, id: LeaseId, key: &[u8]) {
        if id != LeaseId::NONE
            && let Some(lease) = self.leases.get_mut(&id)
            && !lease.keys.contains(key)
        {
            lease.keys.insert(key.into());
        }
    }

    pub(crate) fn detach_later(&mut self, id: LeaseId, key: &[u8]) {
        if id != LeaseId::NONE {
            self.detached.push((id, key.into()));
        }
    }

    /// A lease's keys at `revision`, in order.
    pub(crate) fn keys(&self, id: LeaseId, index: &Index, revision: Revision) -> Vec<Vec<u8>> {
        let Some(lease) = self.leases.get(&id) else { return Vec::new() };
        let attached = |key: &&[u8]| has_lease(index, key, revision, id);
        lease.keys.iter().map(AsRef::as_ref).filter(attached).map(<[u8]>::to_vec).collect()
    }

    /// The first key at or after `from` that a lease has at `revision`.
    pub(crate) fn first_key_from(
        &self,
        id: LeaseId,
        from: &[u8],
        index: &Index,
        revision: Revision,
    ) -> Option<&[u8]> {
        let keys =
            self.leases.get(&id)?.keys.range::<[u8], _>((Bound::Included(from), Bound::Unbounded));
        keys.map(AsRef::as_ref).find(|key| has_lease(index, key, revision, id))
    }

    /// The keys with this prefix that a lease has at `revision`.
    pub(crate) fn keys_below<'a>(
        &'a self,
        id: LeaseId,
        prefix: &'a [u8],
        index: &'a Index,
        revision: Revision,
    ) -> impl Iterator<Item = &'a [u8]> {
        let from_prefix = (Bound::Included(prefix), Bound::Unbounded);
        let keys = self.leases.get(&id).map(|lease| lease.keys.range::<[u8], _>(from_prefix));
        keys.into_iter()
            .flatten()
            .map(|key| &key[..])
            .take_while(move |key| key.starts_with(prefix))
            .filter(move |key| has_lease(index, key, revision, id))
    }

    /// Removes ended leases and detached keys after the batch is published.
    pub(crate) fn settle(&mut self, index: &Index) {
        for (id, key) in self.detached.drain(..) {
            let now = index.get(&key).and_then(|history| history.live());
            if now.is_none_or(|record| record.lease() != id)
                && let Some(lease) = self.leases.get_mut(&id)
            {
                lease.keys.remove(&key);
            }
        }
        for id in self.ended.drain(..) {
            self.leases.remove(&id);
        }
    }
}

/// Whether the key is attached to the lease at `revision`.
fn has_lease(index: &Index, key: &[u8], revision: Revision, id: LeaseId) -> bool {
    let version = index.get(key).and_then(|history| history.at(revision));
    version.is_some_and(|record| record.lease() == id)
}
