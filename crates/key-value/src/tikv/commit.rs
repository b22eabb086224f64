//! Writing a batch in two phases.
//!
//! First all keys are locked, which fails if one has a newer version. Then the first key is
//! committed, which decides about the batch. The locks of the other keys refer to it, so any client
//! can finish the batch if this one dies.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::attempts::Attempts;
use super::locks::{is_conflict, sort_errors, unexpected};
use super::regions::{Located, RegionFailure};
use super::wire::tikvpb::{
    BatchRollbackRequest, CommitRequest, Mutation, PrewriteRequest, PrewriteResponse,
};
use super::{SNAPSHOT_AGE_MAX_MS, Tikv};
use crate::{Error, Timestamp, Write};

/// The time after which others may undo a batch whose writer is silent, without the time for its
/// size.
const LOCK_TTL_MS: u64 = 3000;

/// Size for which each phase may take a millisecond longer.
const BYTES_PER_MS: usize = 2048;

/// A batch that may take longer than this locks its first key last, because readers wait for locks.
const LONG_MS: u64 = 1000;

/// Operations of a [`Mutation`].
const PUT: i32 = 0;
const DELETE: i32 = 1;

impl Tikv {
    pub(super) async fn write(
        &self,
        prepared: Timestamp,
        writes: Vec<Write>,
    ) -> Result<Timestamp, Error> {
        let keys: Vec<Bytes> = writes.iter().map(|write| write.key.clone()).collect();
        let Some(primary) = keys.first().cloned() else { return self.next_timestamp().await };
        let extra_ms =
            (writes.iter().map(Located::size_bytes).sum::<usize>() / BYTES_PER_MS) as u64;
        let phase = || Attempts::within(self.timeout + Duration::from_millis(extra_ms));
        let committed = match self.lock_all(prepared, &primary, writes, extra_ms, phase()).await {
            Ok(committed) => committed,
            Err(error) => {
                self.roll_back(prepared, keys, phase()).await;
                return Err(error);
            }
        };
        let first = self.commit_first(prepared, committed, keys.clone(), &mut phase()).await;
        let rest = match first {
            Ok(rest) => rest,
            Err(error) => {
                // A batch that may be committed keeps its locks, from which readers finish it.
                if !matches!(error, Error::Unknown { .. }) {
                    self.roll_back(prepared, keys, phase()).await;
                }
                return Err(error);
            }
        };
        let request = |keys: &[Bytes]| commit_request(prepared, committed, keys);
        if let Err(error) = self.regions.send_all(rest, request, &mut phase()).await {
            tracing::debug!(%error, "readers will finish a batch");
        }
        Ok(committed)
    }

    /// Locks all keys, and returns the timestamp for their commit.
    async fn lock_all(
        &self,
        prepared: Timestamp,
        primary: &Bytes,
        mut writes: Vec<Write>,
        extra_ms: u64,
        mut attempts: Attempts,
    ) -> Result<Timestamp, Error> {
        if extra_ms > LONG_MS {
            self.lock(prepared, primary, writes.split_off(1), extra_ms, &mut attempts).await?;
        }
        self.lock(prepared, primary, writes, extra_ms, &mut attempts).await?;
        let committed = self.timestamps.next(&mut attempts).await?;
        // The safe point may have passed its timestamp, and with it the versions that conflict.
        if self.timestamps.age_ms(prepared) > SNAPSHOT_AGE_MAX_MS {
            return Err(Error::Conflict);
        }
        Ok(committed)
    }

    async fn lock(
        &self,
        prepared: Timestamp,
        primary: &Bytes,
        writes: Vec<Write>,
        extra_ms: u64,
        attempts: &mut Attempts,
    ) -> Result<(), Error> {
        loop {
            // The time of a lock counts from the timestamp at which its batch was prepared.
            let lock_ttl = self.timestamps.age_ms(prepared) + LOCK_TTL_MS + extra_ms;
            let request = |writes: &[Write]| PrewriteRequest {
                mutations: writes.iter().map(mutation).collect(),
                primary_lock: primary.clone(),
                start_version: prepared.0,
                lock_ttl,
                txn_size: writes.len() as u64,
                ..PrewriteRequest::default()
            };
            let replies = self.regions.send_all(writes.clone(), request, attempts).await?;
            let errors = replies.into_iter().flat_map(|PrewriteResponse { errors, .. }| errors);
            let (locks, other) = sort_errors(errors);
            if let Some(error) = other {
                return Err(if is_conflict(&error) { Error::Conflict } else { unexpected(&error) });
            }
            if locks.is_empty() {
                return Ok(());
            }
            self.resolve(locks, attempts).await?;
        }
    }

    /// Commits the first key, with the others of its region. Returns the remaining keys.
    async fn commit_first(
        &self,
        prepared: Timestamp,
        committed: Timestamp,
        keys: Vec<Bytes>,
        attempts: &mut Attempts,
    ) -> Result<Vec<Bytes>, Error> {
        let mut lost: Option<Arc<str>> = None;
        loop {
            let groups = self.regions.group(keys.clone(), attempts).await;
            let groups = groups.map_err(|error| or_unknown(error, lost.as_ref()))?;
            let mut groups = groups.into_iter();
            let Some((region, first)) = groups.next() else { return Ok(Vec::new()) };
            let request = commit_request(prepared, committed, &first);
            let failure = match self.regions.send(&region, request, attempts).await {
                Ok(reply) => match reply.error {
                    None => return Ok(groups.flat_map(|(_, keys)| keys).collect()),
                    // Another client has undone it.
                    Some(error) => {
                        tracing::debug!(?error, "a batch was undone before its commit");
                        return Err(Error::Conflict);
                    }
                },
                Err(failure) => failure,
            };
            if let RegionFailure::Lost(reason) = &failure {
                lost = Some(reason.as_str().into());
            }
            let pause = attempts.pause(failure).await;
            pause.map_err(|error| or_unknown(error, lost.as_ref()))?;
        }
    }

    /// Removes the locks of a batch that is given up, so that nobody waits for them.
    async fn roll_back(&self, prepared: Timestamp, keys: Vec<Bytes>, mut attempts: Attempts) {
        let request = |keys: &[Bytes]| BatchRollbackRequest {
            start_version: prepared.0,
            keys: keys.to_vec(),
            ..BatchRollbackRequest::default()
        };
        if let Err(error) = self.regions.send_all(keys, request, &mut attempts).await {
            tracing::debug!(%error, "the locks of a batch remain until they expire");
        }
    }
}

/// The error of a commit that was given up, of which an earlier attempt may have succeeded.
fn or_unknown(error: Error, lost: Option<&Arc<str>>) -> Error {
    lost.map_or(error, |reason| Error::Unknown { reason: Arc::clone(reason) })
}

fn commit_request(prepared: Timestamp, committed: Timestamp, keys: &[Bytes]) -> CommitRequest {
    CommitRequest {
        start_version: prepared.0,
        commit_version: committed.0,
        keys: keys.to_vec(),
        ..CommitRequest::default()
    }
}

fn mutation(write: &Write) -> Mutation {
    let op = if write.value.is_some() { PUT } else { DELETE };
    Mutation { op, key: write.key.clone(), value: write.value.clone().unwrap_or_default() }
}
