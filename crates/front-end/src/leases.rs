//! The remaining times of leases, which only the server that writes has.
//!
//! Renewals are not stored. A server that begins to write gives all leases their full time, so a
//! lease never ends early.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use decube_engine::LeaseId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Shorter waits of the writer count towards the time of leases.
const WAIT_MIN: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug)]
struct Lease {
    ttl_s: i64,
    expires_at: Instant,
}

impl Lease {
    fn granted(ttl_s: i64) -> Self {
        Self { ttl_s, expires_at: Instant::now() + Duration::from_secs(ttl_s.unsigned_abs()) }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Leases(Mutex<BTreeMap<LeaseId, Lease>>);

impl Leases {
    /// Gives these leases their full time.
    pub(crate) fn new(ttls: impl IntoIterator<Item = (LeaseId, i64)>) -> Self {
        let leases = ttls.into_iter().map(|(id, ttl_s)| (id, Lease::granted(ttl_s)));
        Self(Mutex::new(leases.collect()))
    }

    /// Extends the leases by the time since `begun`, in which the writer could not renew them, if
    /// that is longer than usual.
    pub(crate) fn exclude_wait(&self, begun: Instant) {
        let waited = begun.elapsed();
        if waited < WAIT_MIN {
            return;
        }
        for lease in self.0.lock().values_mut() {
            let full = Lease::granted(lease.ttl_s).expires_at;
            if lease.expires_at > begun {
                lease.expires_at = full.min(lease.expires_at + waited);
            }
        }
    }

    /// Up to `limit` leases that have expired.
    pub(crate) fn expired(&self, limit: usize) -> Vec<LeaseId> {
        let now = Instant::now();
        let leases = self.0.lock();
        let expired = leases.iter().filter(|(_, lease)| lease.expires_at <= now);
        expired.map(|(id, _)| *id).take(limit).collect()
    }
}

/// The lease changes of a group of commands.
pub(crate) struct LeaseChanges {
    before: Arc<Leases>,
    /// The time for all requests of the group, however long it waits for the engine.
    begun: Instant,
    /// TTLs of granted leases; `None`: ended.
    pub(crate) ttls: BTreeMap<LeaseId, Option<i64>>,
    renewed: Vec<LeaseId>,
}

impl LeaseChanges {
    pub(crate) fn new(before: Arc<Leases>) -> Self {
        Self { before, begun: Instant::now(), ttls: BTreeMap::new(), renewed: Vec::new() }
    }

    fn remaining(&self, id: LeaseId) -> Duration {
        let leases = self.before.0.lock();
        leases.get(&id).map_or(Duration::ZERO, |lease| lease.expires_at.duration_since(self.begun))
    }

    /// The granted time of a live lease.
    pub(crate) fn ttl_s(&self, id: LeaseId) -> Option<i64> {
        let before = || self.before.0.lock().get(&id).map(|lease| lease.ttl_s);
        self.ttls.get(&id).copied().unwrap_or_else(before)
    }

    /// All live leases, in order.
    pub(crate) fn ids(&self) -> Vec<LeaseId> {
        let mut ids: BTreeSet<_> = self.before.0.lock().keys().copied().collect();
        for (id, ttl_s) in &self.ttls {
            if ttl_s.is_some() {
                ids.insert(*id)
            } else {
                ids.remove(id)
            };
        }
        ids.into_iter().collect()
    }

    /// The remaining seconds of a live lease, rounded down.
    pub(crate) fn remaining_s(&self, id: LeaseId, granted_ttl_s: i64) -> i64 {
        if self.ttls.contains_key(&id) {
            return granted_ttl_s;
        }
        i64::try_from(self.remaining(id).as_secs()).unwrap_or(granted_ttl_s)
    }

    /// Whether a lease of an earlier group has expired and was not renewed since.
    pub(crate) fn is_expired(&self, id: LeaseId) -> bool {
        self.ttl_s(id).is_some()
            && !self.ttls.contains_key(&id)
            && !self.renewed.contains(&id)
            && self.remaining(id).is_zero()
    }

    /// Renews a lease, unless it has expired. Returns its time.
    pub(crate) fn renew(&mut self, id: LeaseId) -> Option<i64> {
        let ttl_s = self.ttl_s(id)?;
        let is_granted = self.ttls.contains_key(&id);
        if !is_granted && self.remaining(id).is_zero() {
            return None;
        }
        self.renewed.push(id);
        Some(ttl_s)
    }

    /// Applies the changes, which are written.
    pub(crate) fn publish(&self) {
        let mut leases = self.before.0.lock();
        for (id, ttl_s) in &self.ttls {
            match ttl_s {
                Some(ttl_s) => drop(leases.insert(*id, Lease::granted(*ttl_s))),
                None => drop(leases.remove(id)),
            }
        }
        for id in &self.renewed {
            if let Some(lease) = leases.get_mut(id) {
                *lease = Lease::granted(lease.ttl_s);
            }
        }
    }
}
