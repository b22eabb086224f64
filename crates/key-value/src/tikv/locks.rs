//! Locks of other transactions: finishes those whose writer is gone, and waits for the others.
//!
//! The lock of a transaction's primary key decides. While it exists and is young enough, the
//! transaction is open. After that it is committed or rolled back, and so are its other keys.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Tikv;
use super::attempts::Attempts;
use super::regions::RegionFailure;
use super::timestamps::milliseconds;
use super::wire::tikvpb::{CheckTxnStatusRequest, KeyError, Lock, ResolveLockRequest};
use crate::{Error, Timestamp};

/// Parts of a store's error by which its API version is known, and what to do. No call returns it.
const UNSUPPORTED: [(&[&str], &str); 2] = [
    (
        &["InvalidKeyMode", "InvalidKeyRangeMode", "Key mode mismatched"],
        "it uses TiKV's API version 2, which DeCube does not support: use a cluster with \
         storage.api-version = 1",
    ),
    (
        &["ApiVersionNotMatched", "Api version in request does not match"],
        "its API version accepts no transactions of DeCube: use a cluster with \
         storage.api-version = 1 and storage.enable-ttl = false",
    ),
];

impl Tikv {
    /// Removes the locks in errors, or waits a moment for their writers.
    pub(super) async fn resolve(
        &self,
        locks: Vec<Lock>,
        attempts: &mut Attempts,
    ) -> Result<(), Error> {
        match self.resolve_ended(locks, attempts).await? {
            Some(_open) => attempts.pause("another transaction has locked a key").await,
            None => Ok(()),
        }
    }

    /// Removes the locks of transactions that have ended. Returns the start of the oldest other one.
    pub(super) async fn resolve_ended(
        &self,
        locks: Vec<Lock>,
        attempts: &mut Attempts,
    ) -> Result<Option<Timestamp>, Error> {
        let mut transactions = BTreeMap::new();
        for lock in locks {
            let key = lock.key.clone();
            transactions.entry(lock.lock_version).or_insert((lock, Vec::new())).1.push(key);
        }
        let mut oldest_open = None;
        for (start, (lock, keys)) in transactions {
            if !self.resolve_one(lock, keys, attempts).await? {
                oldest_open.get_or_insert(Timestamp(start));
            }
        }
        Ok(oldest_open)
    }

    /// Returns whether the transaction of a lock has ended. Then the regions of these keys have none
    /// of its locks any more.
    async fn resolve_one(
        &self,
        lock: Lock,
        keys: Vec<Bytes>,
        attempts: &mut Attempts,
    ) -> Result<bool, Error> {
        let now = self.timestamps.next(attempts).await?.0;
        let expires = milliseconds(lock.lock_version) + lock.lock_ttl;
        let checked = self.regions.send_all(
            vec![lock.primary_lock.clone()],
            |_| CheckTxnStatusRequest {
                primary_key: lock.primary_lock.clone(),
                lock_ts: lock.lock_version,
                current_ts: now,
                // A young transaction may have yet to lock its primary key.
                rollback_if_not_exist: expires < milliseconds(now),
                ..CheckTxnStatusRequest::default()
            },
            attempts,
        );
        let Some(status) = checked.await?.pop() else { return Ok(false) };
        if status.error.is_some() || status.lock_ttl > 0 {
            return Ok(false);
        }
        let resolve = |_: &[_]| ResolveLockRequest {
            start_version: lock.lock_version,
            commit_version: status.commit_version,
            ..ResolveLockRequest::default()
        };
        let replies = self.regions.send_all(keys, resolve, attempts).await?;
        Ok(replies.iter().all(|reply| reply.error.is_none()))
    }
}

/// Separates the locks from other errors, of which it returns the first.
pub(super) fn sort_errors(
    errors: impl IntoIterator<Item = KeyError>,
) -> (Vec<Lock>, Option<KeyError>) {
    let mut locks = Vec::new();
    let mut other = None;
    for error in errors {
        match error.locked {
            Some(lock) => locks.push(lock),
            None => other = other.or(Some(error)),
        }
    }
    (locks, other)
}

/// Whether the same batch can succeed with a later timestamp.
pub(super) fn is_conflict(error: &KeyError) -> bool {
    error.conflict.is_some() || !error.retryable.is_empty()
}

/// An error of a store that is not about a lock.
pub(super) fn unexpected(error: &KeyError) -> Error {
    let is_about = |texts: &[&str]| texts.iter().any(|text| error.abort.contains(text));
    if let Some((_, reason)) = UNSUPPORTED.into_iter().find(|(texts, _)| is_about(texts)) {
        return Error::Unsupported { reason };
    }
    let reason = if error.abort.is_empty() { format!("{error:?}") } else { error.abort.clone() };
    Error::Unavailable { reason: reason.into() }
}

impl From<RegionFailure> for Error {
    fn from(failure: RegionFailure) -> Self {
        match failure {
            RegionFailure::TooLarge => Self::TooLarge,
            failure => Self::Unavailable { reason: failure.to_string().into() },
        }
    }
}
