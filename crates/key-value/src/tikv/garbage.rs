//! Advances the safe point, below which TiKV removes old versions.
//!
//! The version of a batch's first key is the only record that the batch was committed. If it is
//! removed while another key of the batch is still locked, the next reader rolls that key back. So
//! the safe point never passes a lock:
//!
//! 1. Announce the new safe point. Backups and change feeds can hold it back.
//! 2. Resolve the old locks in all regions.
//! 3. Advance the safe point, at most to the oldest lock that remains.
//!
//! There is one safe point for a whole cluster, and only other programs know which of their old
//! versions they need. So on a cluster with their keys, this only resolves our own locks.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::locks::{sort_errors, unexpected};
use super::timestamps::earlier;
use super::wire::tikvpb::{ScanLockRequest, ScanRequest};
use super::{SNAPSHOT_AGE_MAX_MS, Tikv};
use crate::{Error, Timestamp};

/// Age of the safe point. The margin covers clients that underestimate the age of a snapshot.
const SAFE_POINT_AGE_MS: u64 = SNAPSHOT_AGE_MAX_MS + 60_000;

/// Age from which locks are resolved: long before any collector reaches them.
const LOCK_AGE_MS: u64 = SNAPSHOT_AGE_MAX_MS / 2;

const LOCKS_PER_PAGE: u32 = 1024;

impl Tikv {
    pub(super) async fn collect(&self, prefix: Bytes) -> Result<(), Error> {
        let now = self.next_timestamp().await?;
        let old = earlier(now, LOCK_AGE_MS);
        let end = end_of(&prefix);
        if self.has_keys(Bytes::new(), prefix.clone(), now).await?
            || self.has_keys(end.clone(), Bytes::new(), now).await?
        {
            if !self.is_shared.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    "the storage cluster has keys of other programs, so one of them must collect \
                     its garbage: see `decube manual tikv`"
                );
            }
            return self.resolve_range(&prefix, prefix.clone(), end, old).await.map(drop);
        }
        let target = earlier(now, SAFE_POINT_AGE_MS);
        let allowed = self.driver.announce_safe_point(target, &mut self.attempts()).await?;
        let oldest_lock = self.resolve_range(&prefix, Bytes::new(), Bytes::new(), old).await?;
        let before_locks = oldest_lock.map_or(target, |lock| Timestamp(lock.0.saturating_sub(1)));
        let safe_point = target.min(allowed).min(before_locks);
        self.driver.advance_safe_point(safe_point, &mut self.attempts()).await
    }

    /// Whether a range has a key. A locked one counts, and its lock is left alone.
    async fn has_keys(&self, start: Bytes, end: Bytes, at: Timestamp) -> Result<bool, Error> {
        let request = |start_key, end_key| ScanRequest {
            start_key,
            end_key,
            limit: 1,
            version: at.0,
            key_only: true,
            ..ScanRequest::default()
        };
        let mut next = Some(start);
        while let Some(start) = next {
            let mut attempts = self.attempts();
            let (reply, rest) =
                self.regions.send_first(&start, &end, request, &mut attempts).await?;
            let (locks, other) = sort_errors(reply.error);
            if let Some(error) = other {
                return Err(unexpected(&error));
            }
            if !locks.is_empty() || !reply.pairs.is_empty() {
                return Ok(true);
            }
            next = rest;
        }
        Ok(false)
    }

    /// Resolves the locks of a range that are not newer than `through` and whose keys begin with
    /// `prefix`. Returns the oldest of such locks, and of other programs' locks, that remains.
    async fn resolve_range(
        &self,
        prefix: &[u8],
        start: Bytes,
        end: Bytes,
        through: Timestamp,
    ) -> Result<Option<Timestamp>, Error> {
        let request = |start_key, end_key| ScanLockRequest {
            start_key,
            end_key,
            max_version: through.0,
            limit: LOCKS_PER_PAGE,
            ..ScanLockRequest::default()
        };
        let (mut next, mut oldest) = (Some(start), None);
        while let Some(start) = next {
            let mut attempts = self.attempts();
            let (reply, rest) =
                self.regions.send_first(&start, &end, request, &mut attempts).await?;
            if let Some(error) = reply.error {
                return Err(unexpected(&error));
            }
            next = match reply.locks.last() {
                Some(last) if reply.locks.len() >= LOCKS_PER_PAGE as usize => {
                    Some([&last.key[..], b"\0"].concat().into())
                }
                _ => rest,
            };
            let (own, foreign): (Vec<_>, Vec<_>) =
                reply.locks.into_iter().partition(|lock| lock.key.starts_with(prefix));
            let open = self.resolve_ended(own, &mut attempts).await?;
            let foreign = foreign.iter().map(|lock| Timestamp(lock.lock_version));
            oldest = foreign.chain(open).chain(oldest).min();
        }
        Ok(oldest)
    }
}

/// The first key after all that begin with a prefix, which ends with a byte below 255.
fn end_of(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    if let Some(last) = end.last_mut() {
        *last = last.saturating_add(1);
    }
    end.into()
}
